"""Clusters in their desired state: the real operator builds each over the fakes, then all are put into one API server."""

import time

from automq_operator import kube, names
from automq_operator.kube import Object
from automq_operator.spec import secure_defaults
from fakes.kubernetes.api import FakeKubeApi
from fakes.kubernetes.world import S3, Brokers, KubeWorld
from fakes.metadata.meta_world import MetaWorld

NAMESPACE = "shop"
_TURNS_MAX = 120
_IDS_PER_CLUSTER = 100_000
_ZONES = ("a", "b", "c")


def settled(number: int, brokers: int, *, is_closed: bool = False) -> KubeWorld:
    """Build one cluster on its own nodes, with uids and resource versions that no other cluster uses."""
    world = KubeWorld.of(0, now=time.time() - 3600.0)
    world.api._uid = world.api._version = (number + 1) * _IDS_PER_CLUSTER
    for place in range(brokers):
        world.controllers.add_node(f"n{number * brokers + place + 1}", _ZONES[place % len(_ZONES)])
    name = f"orders-{number:02d}"
    world.create(
        name,
        brokers={"replicas": brokers},
        storage={"s3": S3 | {"prefix": name}},
        **(secure_defaults() if is_closed else {}),
    )
    reconciler = world.operator(name)
    for _ in range(_TURNS_MAX):
        before = len(world.api.writes)
        world.run(reconciler, 1)
        if len(world.api.writes) == before and _is_ready(world.api.objects[kube.CLUSTER.kind, NAMESPACE, name]):
            world.meta = MetaWorld()
            for node_id in world.brokers:
                world.meta.start(node_id)
            return world
    raise AssertionError(f"{name} does not settle: {world.api.writes[-5:]}")


def add_claims(world: KubeWorld, topics: int, users: int) -> None:
    """AutoMQTopics and AutoMQUsers of the world's cluster, which the measured operator is to create."""
    labels = {names.CLUSTER_LABEL: world.api.of(kube.CLUSTER.kind)[0]["metadata"]["name"]}
    topic = {"partitions": 3, "config": {"retention.ms": "86400000"}}
    user = {"allow": [{"topics": ["app-*"], "groups": ["app"], "to": ["Read"]}], "quotas": {"producerByteRate": "10Mi"}}
    for kind, count, spec in ((kube.TOPIC, topics, topic), (kube.USER, users, user)):
        for number in range(count):
            metadata = {"name": f"app-{number}", "namespace": NAMESPACE, "labels": labels}
            world.api.put({"apiVersion": kind.api_version, "kind": kind.kind, "metadata": metadata, "spec": spec})


def unready_claims(api: FakeKubeApi) -> int:
    """How many AutoMQTopics and AutoMQUsers are not Ready."""
    return sum(not _is_ready(each) for kind in kube.ENTITY_KINDS for each in api.of(kind.kind))


def _is_ready(resource: Object) -> bool:
    conditions = resource.get("status", {}).get("conditions", ())
    return any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)


def joined(worlds: list[KubeWorld], api: FakeKubeApi) -> dict[str, Brokers]:
    """Put everything into one API server; brokers by the address of their pods, which is made here."""
    found = {}
    for number, world in enumerate(worlds):
        asked = Brokers(world, tuple(sorted(world.brokers)))
        for node_id in asked.node_ids:
            pod = world.pod(node_id)
            assert pod is not None
            pod["status"]["podIP"] = f"127.1.{number}.{node_id + 1}"
            found[pod["status"]["podIP"]] = asked
        api.objects |= world.api.objects
    api._version = api._uid = (len(worlds) + 1) * _IDS_PER_CLUSTER
    return found
