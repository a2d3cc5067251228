"""Fixtures and helpers for tests of AutoMQTopics and AutoMQUsers."""

import asyncio
import base64
from typing import Any

from automq_broker.contract import admin
from automq_broker.metadata import features, keyspaces
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.rows import ResourceType, is_hidden_config
from automq_broker.security.acls import AclAuthorizer, Kind, Operation, Resource
from automq_broker.security.credentials import Credentials
from automq_operator import kube
from automq_operator.entities.topics.reconciler import TopicReconciler
from automq_operator.entities.users.reconciler import UserReconciler
from automq_operator.kube import Object
from fakes.kubernetes.entities import EntityFixture
from fakes.kubernetes.world import Brokers, KubeWorld
from fakes.metadata.meta_world import MetaWorld


class Topics(EntityFixture):
    """An entity fixture for AutoMQTopics."""

    def __init__(self, world: KubeWorld | None = None) -> None:
        super().__init__(TopicReconciler, world)

    def topic(self, name: str) -> tuple[int, dict[str, str]] | None:
        """Return the topic's partition count and configs in Kafka, or None if it does not exist."""
        row = self.meta.state.topic(name)
        stored = self.meta.state.configs(ResourceType.TOPIC, name)
        configs = {key: value for key, value in stored.items() if not is_hidden_config(key)}
        return (len(row.partitions), configs) if row else None

    def configure(self, name: str, **configs: str) -> None:
        """Set topic configs, as kafka-configs does."""
        upserts = {key.replace("_", "."): value for key, value in configs.items()}
        self.meta.do(SetConfigs(resource_type=ResourceType.TOPIC, resource_name=name, upserts=upserts))

    def post(self, call: admin.Call, **fields: Any) -> None:
        """Call the admin API, as an administrator's command does."""
        asyncio.run(Brokers(self.world, (0,)).change((0,), call, call.answer, call.question(**fields)))


def as_new_cluster(meta: MetaWorld) -> None:
    """Give the metadata the feature levels and the trash of a cluster that this release has created."""
    meta.state.replay(features.of_new_cluster())


CLOSED = {
    "listeners": [{"name": "secure", "tls": True, "authentication": ["ScramSha512", "Plain"]}],
    "security": {"tls": {"generated": {}}, "authorization": {}},
}
READS = [{"topics": ["orders-*"], "groups": ["shop"], "to": ["Read"]}]


class Users(EntityFixture):
    """An entity fixture for AutoMQUsers."""

    def __init__(self, world: KubeWorld | None = None, **spec: Any) -> None:
        super().__init__(UserReconciler, world, **(spec or CLOSED))

    def secret(self, name: str) -> dict[str, str]:
        """Return the Secret's data as a pod that mounts it sees it."""
        found: Object = self.world.api.objects.get(("Secret", "shop", name), {"data": {}})
        return {key: base64.b64decode(value).decode() for key, value in found["data"].items()}

    def put(self, name: str, encoding: str = "utf-8", **data: str) -> None:
        """Create a Secret that the operator does not own."""
        before = self.world.api.objects.get(("Secret", "shop", name), {"metadata": {"name": name, "namespace": "shop"}})
        encoded = {key: base64.b64encode(value.encode(encoding)).decode() for key, value in data.items()}
        self.world.api.put({"apiVersion": "v1", "kind": "Secret", "metadata": before["metadata"], "data": encoded})

    def logs_in(self, user: str, password: str) -> bool:
        stored = self.meta.state.configs(ResourceType.BROKER, keyspaces.SCRAM_CREDENTIALS.name)
        return Credentials(stored, b"").is_password(user, password)

    def may(self, user: str, operation: Operation, topic: str) -> bool:
        rules = AclAuthorizer(
            lambda: self.meta.state.configs(ResourceType.BROKER, keyspaces.ACLS.name),
            frozenset(),
            allows_by_default=False,
        )
        return rules.allows(f"User:{user}", "10.0.0.1", operation, Resource(Kind.TOPIC, topic))


def relabel(kafka: Topics | Users, name: str, labels: dict[str, str]) -> None:
    resource = kafka.resource(name)
    kafka.world.api.put(resource | {"metadata": resource["metadata"] | {"labels": labels}})


def fail(kafka: Topics | Users, kind: kube.Kind, name: str) -> None:
    """Fail writes of this object with HTTP 500, as an unavailable webhook does."""

    def admit(_: str, written: kube.Kind, its_name: str) -> None:
        if (written, its_name) == (kind, name):
            raise kube.UnavailableError("Internal error occurred: failed calling webhook")

    kafka.world.api.before_write = admit


def with_two_users() -> tuple[Users, dict[str, str]]:
    kafka = Users()
    for name in ("app", "leaver"):
        kafka.apply(name, allow=READS)
    kafka.reconcile()
    return kafka, {name: kafka.secret(name)["password"] for name in ("app", "leaver")}
