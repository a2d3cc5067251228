"""An AutoMQCluster on an in-memory Kubernetes: API server, controllers, fake brokers that follow their pods, and operators.

`harmed` collects safety violations: a takeover of a live broker's volume, or a pod or volume taken from one, or
brokers with and without TLS between them.
"""

import asyncio
import atexit
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import takewhile
from typing import Any, TypeVar
from uuid import UUID, uuid5

from automq_broker.admin import user_actions
from automq_broker.admin.table_views import page_of, table_configs
from automq_broker.admin.topic_actions import TopicActions, topics
from automq_broker.contract import admin, durability, release
from automq_broker.contract.admin.restore import RestoredFrom
from automq_broker.contract.admin.views import CAPABILITIES
from automq_broker.contract.durability import Durability
from automq_broker.contract.dynamic_configs import DYNAMIC_CONFIGS
from automq_broker.contract.tables import Report
from automq_broker.groups.messages import FetchAnswer
from automq_broker.groups.record_values import CommittedOffset
from automq_broker.kernel.steps import finish
from automq_broker.settings import load_settings, variable_name
from automq_broker.settings.listeners import parse_addresses
from automq_broker.settings.live import LiveConfigs
from automq_operator import kube, names
from automq_operator.broker_api import (
    Address,
    BrokerMetrics,
    Metadata,
    NoAnswerError,
    RefusedError,
    encoded,
    parse_answer,
)
from automq_operator.kube import Object
from automq_operator.manifests import config
from automq_operator.manifests.adopter import read_about
from automq_operator.manifests.cluster import Installation
from automq_operator.observe.api.snapshot import ObjectReader, PollingReader, SharedCaches
from automq_operator.observe.nodes.cloud_instances import MachineState, ProviderError
from automq_operator.observe.pods import brokers as pods
from automq_operator.platforms.kubernetes.platform import GoneError, KubernetesPlatform
from automq_operator.platforms.kubernetes.reconciler import Reconciler
from fakes.kubernetes.admission import opened
from fakes.kubernetes.api import FakeKubeApi
from fakes.kubernetes.controllers import Controllers
from fakes.metadata.admin_api import FixedClock, respond
from fakes.metadata.meta_port import MetaPort
from fakes.metadata.meta_world import MetaWorld

A = TypeVar("A", bound=admin.Answer)
_VOLUMES = UUID("5d0b3f5e-0000-4000-8000-000000000000")
_PER_BROKER = 4
_LOOP = asyncio.new_event_loop()
"""A shared event loop. Tests run tens of thousands of single reconciles, and a loop for each adds a tenth to their time."""
atexit.register(_LOOP.close)
S3 = {"bucket": "orders-kafka", "region": "eu-central-1"}


@dataclass(slots=True)
class Node:
    """A broker's entry in the cluster metadata."""

    status: admin.BrokerStatus
    epoch: int
    open: int = 0
    assigned: int = 0
    cordoned: bool = False
    cordoned_by: str = ""
    permanently_drained: str | None = None
    """The process that a permanent drain was last requested for."""
    copies_held: int = 0
    copies_to_move: int = 0
    clean: bool = False
    rescue: UUID | None = None
    is_given_up: bool = False
    """Whether the loss of its WAL was accepted."""
    rack: str = ""
    is_regional: bool = False
    process: str = ""
    """The pod and container from which the broker registered."""
    advertised: str = "INTERNAL://elsewhere.example:9091"
    protocols: str = ""
    """Both values as the broker's settings file had them at startup."""
    moved: float = 0.0
    """The broker's total traffic, in bytes."""
    utilised: dict[str, float] = field(default_factory=dict)
    """The broker's utilisation counters, by their names in BrokerMetrics."""


@dataclass(slots=True)
class KubeWorld:
    """The cluster `orders` in namespace `shop`, with nodes n1, n2, ... spread over the zones round robin."""

    api: FakeKubeApi
    controllers: Controllers
    brokers: dict[int, Node] = field(default_factory=dict)
    epoch: int = 0
    harmed: list[str] = field(default_factory=list)
    managed_configs: tuple[str, ...] = ()
    configs: dict[str, str] = field(default_factory=dict)
    """Dynamic configs of all brokers."""
    features_available: dict[str, int] = field(default_factory=dict)
    has_copies: bool = False
    has_regional_topics: bool = False
    """Whether some topic sets automq.durability=regional."""
    copies_across_zones: bool = False
    """Whether brokers with a disk report that they copy topics to another zone."""
    followers: dict[int, int | None] = field(default_factory=dict)
    """The follower of each leader of __consumer_offsets."""
    scalings: list[tuple[int, int, str]] | None = field(default_factory=list)
    """The scaling reports that brokers received, or None for brokers that refuse them."""
    readiness_reports: list[Object] = field(default_factory=list)
    """The reports of failover readiness that brokers received."""
    misses_cluster_id: bool = False
    """Whether starting brokers read their file as it was before the operator added the cluster id."""
    lost_uncordons: int = 0
    """The number of upcoming uncordon requests that reach no controller."""
    refuses: str = ""
    """A config name for which brokers reject every value."""
    is_bucket_up: bool = True
    utilisation: dict[str, float] = field(default_factory=dict)
    """The rate of each utilisation counter at every broker. Empty for a release without these counters."""
    traffic: float = 0.0
    """Bytes per second of every broker that has partitions, in and out."""
    is_provider_up: bool = True
    may_detach: bool = True
    unheard: set[str] = field(default_factory=set)
    """Uids of pods whose broker sends no heartbeats."""
    hung: set[str] = field(default_factory=set)
    """Uids of pods whose broker neither sends heartbeats nor responds, on a healthy node."""
    asked: list[str] = field(default_factory=list)
    meta: MetaWorld | None = None
    """The metadata about topics and users, or None for brokers that do not support these requests."""
    read: list[str] = field(default_factory=list)
    table_reports: dict[str, Report] = field(default_factory=dict)
    table_coordinator: int = 2
    """The broker that has `table_reports`."""
    """Requests about topics."""
    configured: list[str] = field(default_factory=list)
    """Requested changes of `configs`."""
    forgotten: dict[int, Node] = field(default_factory=dict)
    """The unregistered brokers, as they were last."""
    logins: dict[int, admin.ServiceAccountLogin] = field(default_factory=dict)
    """What each broker says about its own ServiceAccount token."""
    secrets: dict[int, int] = field(default_factory=dict)
    """How many inter-broker secrets each broker has seen; one by default."""
    stopped: set[str] = field(default_factory=set)
    clusters: list[str] = field(default_factory=list)
    """Ids of all clusters that brokers have created. The bucket holds the last one, unless it is empty."""
    is_bucket_empty: bool = True
    empty_endpoints: set[str] = field(default_factory=set)
    """Host names of other stores, with an empty bucket of the same name."""
    elsewhere: dict[int, Node] = field(default_factory=dict)
    """Brokers of the cluster "stray", which they created in such a store."""
    elsewhere_epoch: int = 1
    """The controller epoch of the cluster "stray"."""
    wal_denied_images: set[str] = field(default_factory=set)
    """Images whose brokers are ready although their WAL bucket denies them."""
    old_images: set[str] = field(default_factory=set)
    """Images of release 0.4.0."""
    previous_images: set[str] = field(default_factory=set)
    """Images of release 0.5.0, which reports no number."""
    refusals: list[str] = field(default_factory=list)
    """Last lines of brokers that did not start."""
    waited_for: list[int] = field(default_factory=list)
    """Brokers whose requests kept the operator waiting until the timeout, in order."""

    restored_from: RestoredFrom | None = None
    """The origin that brokers report, if a restore has filled the bucket."""

    def __post_init__(self) -> None:
        self.controllers.start = self._start

    @classmethod
    def of(
        cls, nodes: int = 4, zones: Sequence[str] = ("a",), fake: type[FakeKubeApi] = FakeKubeApi, **changes: Any
    ) -> "KubeWorld":
        """Return a world with nodes and no resource yet."""
        api = fake(**changes)
        world = cls(api, Controllers(api))
        for number in range(nodes):
            world.controllers.add_node(f"n{number + 1}", zones[number % len(zones)])
        api.before_write = world._watch
        return world

    def create(self, name: str = "orders", **spec: Any) -> Object:
        """Create the resource, like `kubectl apply`. It has only the protections that `spec` gives it."""
        return self.api.put(
            {
                "apiVersion": kube.CLUSTER.api_version,
                "kind": kube.CLUSTER.kind,
                "metadata": {"name": name, "namespace": "shop"},
                "spec": opened({"storage": {"s3": S3}} | spec),
            }
        )

    async def state(self, machine: str, region: str | None, volume: str) -> MachineState:
        """Return the machine's true state as a cloud provider, unless the provider is set not to answer."""
        if not self.is_provider_up:
            raise ProviderError("UnauthorizedOperation")
        self.asked.append(machine)
        name = f"n{machine.rpartition('/i-')[2]}"
        return MachineState.STOPPED if name in self.controllers.dead else MachineState.ALIVE

    async def force_detach(self, machine: str, region: str | None, volume: str) -> None:
        """Detach the volume from the machine as a cloud provider."""
        await self.check_detach(machine, region, volume)
        name = f"n{machine.rpartition('/i-')[2]}"
        if name not in self.controllers.dead | self.controllers.frozen:
            self.harmed.append(f"forced detach from {name}, which responds")
        self.controllers.forced.append(place := (volume.removeprefix("vol-"), name))
        self.controllers.forced_at.setdefault(place, self.api.now)

    async def check_detach(self, machine: str, region: str | None, volume: str) -> None:
        """Check the permission for a forced detach as a cloud provider."""
        if not self.is_provider_up or not self.may_detach:
            raise ProviderError("UnauthorizedOperation")

    @property
    def may_take_volumes(self) -> bool:
        """Whether the operator may take over a fenced broker's volume without proof of death."""
        given = self.resource["spec"].get("failover", {}).get("unattended", True)
        return bool(given) and self.controllers.driver == "ebs.csi.aws.com"

    def _is_heard(self, pod: Object) -> bool:
        is_silent = pod["metadata"]["uid"] in self.unheard | self.hung
        return not is_silent and pod["spec"]["nodeName"] not in self.controllers.frozen

    def change(self, **spec: Any) -> None:
        """Change the resource's spec, like `kubectl apply`. None removes a field."""
        resource = asyncio.run(self.api.get(kube.CLUSTER, "shop", "orders"))
        resource["spec"] = opened({key: each for key, each in (resource["spec"] | spec).items() if each is not None})
        self.api.put(resource)

    @property
    def resource(self) -> Object:
        """The stored resource."""
        return self.api.objects[kube.CLUSTER.kind, "shop", "orders"]

    @property
    def status(self) -> Object:
        """The resource's status."""
        found: Object = self.resource.get("status", {})
        return found

    def condition(self, kind: str) -> Object:
        """Return one condition, or {} if it is absent."""
        return next((each for each in self.status.get("conditions", ()) if each["type"] == kind), {})

    def operator(
        self,
        name: str = "orders",
        views: ObjectReader | None = None,
        dynamic: frozenset[str] = DYNAMIC_CONFIGS,
        ahead_s: float = 0.0,
        version: str = "0.1.0",
        priority_class: str = "automq-adopter",
        is_ipv6: bool = False,
    ) -> Reconciler:
        """Return a new operator with no memory. Without `views` it lists on every reconcile. Its clock may be ahead."""
        clock, own_clock = self._now, partial(self._now, ahead_s)
        platform = KubernetesPlatform(
            api=self.api,
            shared=SharedCaches(self.api, clock, views or PollingReader(self.api, clock, ())),
            namespace="shop",
            name=name,
            installation=Installation(
                image_repository="automq/broker",
                version=version,
                tables_image=f"automq/tables:{version}",
                dynamic_configs=dynamic,
                adopter_priority_class=priority_class,
                is_ipv6=is_ipv6,
            ),
            connect=self._connect,
            now=own_clock,
            provider=self,
        )
        return Reconciler(platform, self.api, now=own_clock, interval_s=10.0)

    def _now(self, ahead_s: float = 0.0) -> float:
        return self.api.now + ahead_s

    def _connect(self, addresses: Mapping[int, Address], token: str) -> "Brokers":
        for node_id, address in addresses.items():
            # A watch that lags may show the pod before this one, at another address.
            pod = self.pod(node_id)
            is_same = pod is not None and pod["status"].get("podIP") == address.host
            if is_same and self.protocols_of(pod) == {"PLAINTEXT" if address.trust else "SSL"}:
                self.harmed.append(f"a call of broker {node_id} with the wrong protocol")
        return Brokers(self, tuple(addresses))

    def run(self, reconciler: Reconciler, turns: int, *, seconds: float = 2.0) -> None:
        """Run reconciles, and advance the fake cluster between them."""
        _LOOP.run_until_complete(self._reconcile(reconciler, turns, seconds))

    async def go(self, reconciler: Reconciler, turns: int, *, seconds: float = 2.0) -> None:
        """Like `run`, within one event loop, for an operator with informers."""
        for _ in range(turns):
            await self.api.announce()
            if not await self._reconcile(reconciler, 1, seconds):
                return

    async def _reconcile(self, reconciler: Reconciler, turns: int, seconds: float) -> bool:
        """Run reconciles. Return False once the resource is gone."""
        for _ in range(turns):
            try:
                await reconciler.reconcile()
            except GoneError:
                return False
            self.pass_time(seconds)
        return True

    def settle(self, reconciler: Reconciler, turns: int = 60) -> None:
        """Run until a reconcile changes nothing. Fail if that never happens."""
        for _ in range(turns):
            before = len(self.api.writes)
            self.run(reconciler, 1)
            if len(self.api.writes) == before and self.condition("Ready").get("status") == "True":
                return
        raise AssertionError(f"not settled: {self.status}, last writes {self.api.writes[-8:]}")

    def pass_time(self, seconds: float = 2.0) -> None:
        """Advance the controllers, then the brokers and adopters."""
        self.api.now += seconds
        for broker in self.brokers.values():
            broker.moved += seconds * self.traffic if broker.open else 0.0
            for name, rate in self.utilisation.items():
                broker.utilised[name] = broker.utilised.get(name, 0.0) + seconds * rate
        self.controllers.step()
        self._follow()

    def pod(self, node_id: int) -> Object | None:
        """Return a broker's pod, or None."""
        return next((each for each in self.api.of("Pod") if pods.node_id_of(each) == node_id), None)

    def adopters(self) -> list[Object]:
        """Return the pods of all adopters."""
        return [each for each in self.api.of("Pod") if names.RECOVERY in each["metadata"].get("annotations", {})]

    # --- brokers

    def file_of(self, pod: Object) -> str:
        """Return the settings that a broker would read if it started now."""
        return self._file(pod, names.config_file(pods.node_id_of(pod)))

    def adopter_file_of(self, pod: Object) -> str:
        """Return the settings that an adopter's arguments name."""
        args = pod["spec"]["containers"][0]["args"]
        return self._file(pod, args[args.index("--config") + 1].removeprefix(f"{names.CONFIG_DIR}/"))

    def _file(self, pod: Object, key: str) -> str:
        maps = (self.api.objects.get(("ConfigMap", "shop", name), {}) for name in config.mounted(pod["spec"]))
        return "".join(each.get("data", {}).get(key, "") for each in maps)

    def protocols_of(self, pod: Object) -> set[str]:
        """Return what a broker's or an adopter's settings accept between brokers; nothing if its ConfigMap is gone."""
        if not (text := self._file(pod, names.COMMON_KEY)):
            return set()
        if "INTERNAL:SSL" not in text:
            return {"PLAINTEXT"}
        return {"SSL", "PLAINTEXT"} if "automq.tls.allow.plaintext=true" in text else {"SSL"}

    def is_old(self, pod: Object) -> bool:
        """Whether the pod runs a release that is too old for the operator."""
        return pod["spec"]["containers"][0]["image"] in self.old_images

    def is_elsewhere(self, pod: Object | None) -> bool:
        """Whether the pod's bucket is in one of the other stores."""
        return (
            bool(self.empty_endpoints) and pod is not None and any(map(self.file_of(pod).count, self.empty_endpoints))
        )

    def _start(self, pod: Object) -> str:
        """Start a broker. It creates a cluster in an empty bucket, unless its settings name a cluster id."""
        if pods.node_id_of(pod) is None:
            return ""
        text = self.file_of(pod)
        reported = "" if self.misses_cluster_id else text.partition("\nautomq.cluster.id=")[2].partition("\n")[0]
        is_empty = self.is_bucket_empty or self.is_elsewhere(pod)
        if self.is_elsewhere(pod) and reported in ("", "stray"):
            return ""
        if reported and is_empty:
            refusal = f"automq.cluster.id is {reported}, but the bucket prefix holds no cluster: wrong bucket or prefix"
        elif reported and reported != self.clusters[-1]:
            refusal = f"the bucket prefix belongs to cluster {self.clusters[-1]}, this broker to cluster {reported}"
        else:
            self.clusters += [f"kafka-{len(self.clusters) + 1}"] if is_empty else []
            self.is_bucket_empty = False
            return ""
        self.refusals.append(refusal)
        return refusal

    def lives(self, node_id: int) -> bool:
        """Whether the broker's process runs and has finished starting, whether or not it is reachable."""
        pod = self.pod(node_id)
        if pod is None or self.controllers.hangs(pod):
            return False
        return "running" in _state(pod) and pod["spec"]["nodeName"] not in self.controllers.dead

    def _follow(self) -> None:
        running = {node: each for each in self.api.of("Pod") if (node := pods.node_id_of(each)) is not None}
        for node_id, pod in running.items():
            if self.lives(node_id) and self.is_elsewhere(pod):
                self.elsewhere.setdefault(node_id, Node(admin.BrokerStatus.ACTIVE, 1))
            elif self.lives(node_id):
                self._live(node_id, pod)
        for node_id, broker in self.brokers.items():
            pod = running.get(node_id)
            is_heard = self.lives(node_id) and self._is_heard(pod)
            if broker.status in (admin.BrokerStatus.ACTIVE, admin.BrokerStatus.RECOVERING) and not is_heard:
                self._end(node_id, broker, pod)
        for adopter in self.adopters():
            if "running" in _state(adopter) and not self.controllers.hangs(adopter):
                self._drain(adopter)
        alive = [each for node_id, each in running.items() if self.lives(node_id)]
        spoken = [self.protocols_of(each) for each in (*alive, *self.adopters()) if "running" in _state(each)]
        if {"SSL"} in spoken and {"PLAINTEXT"} in spoken:
            self.harmed.append("brokers that cannot talk to each other")
        self._spread()

    def registered(self, node_id: int) -> Node:
        """Return a broker's registration, or its last one if it was unregistered."""
        return self.brokers.get(node_id) or self.forgotten[node_id]

    def _live(self, node_id: int, pod: Object) -> None:
        broker = self.brokers.setdefault(node_id, Node(admin.BrokerStatus.STOPPED, 0))
        process = f"{pod['metadata']['uid']}/{pod['status']['containerStatuses'][0]['restartCount']}"
        is_heard = self._is_heard(pod)
        if broker.process != process or (broker.status is admin.BrokerStatus.STOPPED and is_heard):
            self.epoch += 1
            broker.status, broker.epoch, broker.rescue = admin.BrokerStatus.RECOVERING, self.epoch, None
            broker.process, broker.clean = process, False
            broker.rack = pod["metadata"]["labels"].get(names.ZONE_LABEL, "")
            broker.is_regional = all(each["name"] != names.CLAIM for each in _mounts(pod))
            broker.is_regional |= f"{durability.WAL_SETTING}=regional" in self.file_of(pod)
            broker.advertised = self._advertised(pod)
            broker.protocols = self.file_of(pod).partition("listener.security.protocol.map=")[2].partition("\n")[0]
        elif broker.status in (admin.BrokerStatus.RECOVERING, admin.BrokerStatus.FENCED) and is_heard:
            broker.status = admin.BrokerStatus.ACTIVE

    def _advertised(self, pod: Object) -> str:
        """Return the advertised listeners. An environment variable overrides the file."""
        variables = {each["name"]: each.get("value") for each in pod["spec"]["containers"][0]["env"]}
        in_file = self.file_of(pod).partition("advertised.listeners=")[2].partition("\n")[0]
        return str(variables.get(variable_name("advertised.listeners")) or in_file)

    def _end(self, node_id: int, broker: Node, pod: Object | None) -> None:
        """End a broker. A graceful stop empties its WAL and hands over its partitions; any other exit leaves them open."""
        code = _state(pod).get("terminated", {}).get("exitCode") if pod else 0
        node = pod["spec"].get("nodeName") if pod else None
        if code == 0 and node not in self.controllers.dead | self.controllers.frozen:
            broker.status, broker.clean, broker.open, broker.assigned = admin.BrokerStatus.STOPPED, True, 0, 0
        else:
            broker.status = admin.BrokerStatus.FENCED

    def _drain(self, adopter: Object) -> None:
        key, about = read_about(adopter)
        broker = self.brokers[key.node_id]
        if not self.adopter_file_of(adopter):
            self.controllers.finish(adopter, 1)
        elif broker.epoch == about["grantedEpoch"] and broker.status is admin.BrokerStatus.RESCUING:
            broker.open, broker.assigned, broker.clean = 0, 0, True
            broker.status = admin.BrokerStatus.STOPPED
            self.controllers.finish(adopter, 0)
        else:
            self.controllers.finish(adopter, 4)

    def _spread(self) -> None:
        """Give every eligible broker partitions. A cordoned broker keeps its partitions while no other can take them."""
        active = [each for each in self.brokers.values() if each.status is admin.BrokerStatus.ACTIVE]
        if not all(each.cordoned for each in active):
            for broker in active:
                is_emptied = broker.cordoned and not self.is_last_regional(broker)
                broker.open = broker.assigned = 0 if is_emptied else _PER_BROKER

    @property
    def is_regional_needed(self) -> bool:
        """Whether some topic must stay on regional brokers."""
        is_default = self.configs.get(durability.DEFAULT_CONFIG) == "regional"
        return (self.has_regional_topics or is_default) and not self.copies_across_zones

    def is_last_regional(self, broker: Node) -> bool:
        """Whether the broker has regional partitions that no other broker can take."""
        others = (each for each in self.brokers.values() if each is not broker and each.status == "ACTIVE")
        has_target = any(each.is_regional and not each.cordoned for each in others)
        return broker.is_regional and self.is_regional_needed and not has_target

    def _watch(self, verb: str, kind: kube.Kind, name: str) -> None:
        """Record a safety violation if a pod or attachment is deleted while its broker is alive."""
        if verb != "delete" or kind not in (kube.POD, kube.ATTACHMENT, kube.CLAIM):
            return
        for node_id in self.brokers:
            pod = self.pod(node_id)
            if pod is None or not self.lives(node_id):
                continue
            status = self.brokers[node_id].status
            is_revoked = status == "RESCUING" or (status == "STOPPED" and not self._is_heard(pod))
            if is_revoked and kind is not kube.CLAIM and self.may_take_volumes:
                continue
            claim = f"wal-{pod['metadata']['name']}"
            bound = self.api.objects.get(("PersistentVolumeClaim", "shop", claim), {"spec": {}})
            volume = bound["spec"].get("volumeName", "")
            if name in (pod["metadata"]["name"], claim, f"csi-{volume}-{pod['spec']['nodeName']}"):
                self.harmed.append(f"{verb} {kind.kind} {name}")


@dataclass(slots=True)
class Brokers:
    """A fake admin client (act.context.Brokers) for the brokers at the given addresses."""

    world: KubeWorld
    node_ids: tuple[int, ...]

    def _answering(self, node_ids: Sequence[int]) -> list[int]:
        found = []
        for node_id in node_ids:
            pod = self.world.pod(node_id)
            broker = self.world.brokers.get(node_id)
            is_cut_off = pod is None or pod["spec"].get("nodeName") in self.world.controllers.frozen
            is_cut_off = is_cut_off or pod["metadata"]["uid"] in self.world.hung
            if broker is not None and self.world.lives(node_id) and not is_cut_off:
                found.append(node_id)
        return found

    def _wait_for_first(self, node_ids: Sequence[int]) -> bool:
        """Whether any of these brokers responds."""
        self.world.waited_for += takewhile(lambda each: not self._answering([each]), node_ids)
        return bool(self._answering(node_ids))

    async def metadata(self, node_ids: Sequence[int]) -> Metadata | None:
        """Return the newest metadata that these brokers report."""
        by_store = {self.world.is_elsewhere(self.world.pod(each)): each for each in self._answering(node_ids)[::-1]}
        answers = [self._metadata_of(node_id, is_elsewhere) for is_elsewhere, node_id in by_store.items()]
        return max(answers, key=lambda each: each.age_order, default=None)

    def _metadata_of(self, node_id: int, is_elsewhere: bool) -> Metadata:
        brokers = self.world.elsewhere if is_elsewhere else self.world.brokers
        epoch = self.world.elsewhere_epoch if is_elsewhere else 1
        active = [each for each, broker in sorted(brokers.items()) if broker.status is admin.BrokerStatus.ACTIVE]
        cluster = admin.Cluster(
            cluster_id="stray" if is_elsewhere else self.world.clusters[-1],
            answered_by=node_id,
            controller=admin.Controller(node_id=active[0] if active else None, epoch=epoch),
            brokers=Counter(each.status for each in brokers.values()),
            topics=1,
            partitions=100,
            partitions_open=100,
            partitions_moving=0,
            recoveries=0,
            service_account_login=self.world.logins.get(node_id),
            configs=self.world.configs,
            managed_configs=self.world.managed_configs,
            features_available=self.world.features_available,
            features_off=tuple(self.world.features_available),
            restored_from=None if is_elsewhere else self.world.restored_from,
            durability=self._durability(),
            **self._release(self.world.pod(node_id)),
        )
        return Metadata(cluster, tuple(_as_answer(each, broker) for each, broker in sorted(brokers.items())))

    def _release(self, pod: Object) -> dict[str, object]:
        if self.world.is_old(pod):
            return {"capabilities": CAPABILITIES[:-2]}
        is_previous = pod["spec"]["containers"][0]["image"] in self.world.previous_images
        return {"capabilities": CAPABILITIES, "release": "" if is_previous else release.NUMBER}

    def _durability(self) -> admin.ClusterDurability:
        world = self.world
        has_pool = any(each.is_regional and each.open for each in world.brokers.values())
        followers = tuple(
            admin.Follower(leader=leader, leader_zone="", follower=each) for leader, each in world.followers.items()
        )
        offsets = admin.TopicDurability(wanted="zonal", effective="zonal", partitions_pending=0, followers=followers)
        return admin.ClusterDurability(
            is_enabled=True,
            default=world.configs.get(durability.DEFAULT_CONFIG, "zonal"),
            internal={"__consumer_offsets": offsets} if followers else {},
            only_zonal=() if has_pool else ("__consumer_offsets",),
            is_regional_needed=world.is_regional_needed,
            copies_across_zones=world.copies_across_zones,
            followers=(admin.Follower(leader=0, leader_zone="a", follower=1),) if world.has_copies else (),
        )

    async def read(self, node_id: int, call: admin.Call, model: type[A], **query: str | int) -> A:
        """Answer a read request with the broker's real code."""
        if not self._wait_for_first([node_id]):
            raise NoAnswerError("it does not answer")
        if call is admin.CLUSTER:
            return self._metadata_of(node_id, self.world.is_elsewhere(self.world.pod(node_id))).cluster
        if call is admin.TOPIC_POLICIES and self.world.meta is None:
            return model(policies=())
        if self.world.meta is None:
            raise RefusedError("there is nothing here")
        if call in (admin.TRASH, admin.TOPIC_POLICIES):
            self.world.read.append(call.name)
            return await self._by_real_route(node_id, call, model, b"", **query)
        if call is admin.TABLES:
            return model.model_validate(self._tables(node_id, **query).model_dump())
        assert call is admin.TOPICS
        self.world.read.append(call.name)
        return model.model_validate(finish(topics(self.world.meta.state, **query)).model_dump())

    async def _by_real_route(self, node_id: int, call: admin.Call, model: type[A], body: bytes, **query: Any) -> A:
        response = await respond(self.world.meta, call, int(self.world.api.now * 1000), body, **query)
        return parse_answer(node_id, response.status, response.body, model)

    def _tables(self, node_id: int, after: Any, limit: Any) -> admin.Tables:
        world = self.world
        assert world.meta is not None
        if node_id != world.table_coordinator:
            return admin.Tables(tables=(), ask=world.table_coordinator)
        offsets = {name: {0: CommittedOffset(0, -1, each.to_metadata())} for name, each in world.table_reports.items()}
        configs = finish(table_configs(world.meta.state, after, limit))
        return finish(
            page_of(world.meta.state, configs, FetchAnswer(offsets=offsets), int(world.api.now * 1000), limit)
        )

    async def figures(self, node_id: int) -> BrokerMetrics | None:
        """Return the broker's counters, which grow with time."""
        if not self._answering([node_id]):
            return None
        moved, secrets = self.world.brokers[node_id].moved, self.world.secrets.get(node_id, 1)
        is_failing = self.world.controllers.lacks_bucket(self.world.pod(node_id))
        is_denied = self.world.pod(node_id)["spec"]["containers"][0]["image"] in self.world.wal_denied_images
        figures = BrokerMetrics(
            moved, moved, 0.0, 1.0, secrets=secrets, is_bucket_failing=is_failing or is_denied, is_wal_denied=is_denied
        )
        return replace(figures, **self.world.brokers[node_id].utilised)

    async def change(self, node_ids: Sequence[int], call: admin.Call, model: type[A], question: Any) -> A:
        """Apply a change as the controller does."""
        if not self._wait_for_first(node_ids):
            raise NoAnswerError("no broker answers")
        if len(question.model_dump_json(exclude_unset=True).encode()) > admin.BODY_BYTES_MAX:
            raise RefusedError("Request Entity Too Large")
        if call.name == "configs":
            return model(configs=self._configure(question))
        if call is admin.FEATURES:
            known = self.world.brokers
            silent = [each for each in known if known[each].status != "STOPPED" and not self.world.lives(each)]
            if silent:
                raise RefusedError(f"Broker {silent[0]} does not support this feature.")
            self.world.features_available = dict(self.world.features_available.items() - question.levels.items())
            return model(levels=question.levels)
        if call is admin.RELEASE_CLUSTER_HOLDS:
            assert self.world.restored_from is not None
            holds = tuple(each for each in self.world.restored_from.holds if each not in question.holds)
            self.world.restored_from = self.world.restored_from.model_copy(update={"holds": holds})
            return model(holds=holds)
        if call is admin.SCALING:
            if self.world.scalings is None:
                raise RefusedError("there is no such page")
            self.world.scalings.append((question.brokers_before, question.brokers_after, question.reason))
            return model(at_ms=0, kind="scaling", subject="", decision="", reason=question.reason)
        if call is admin.FAILOVER_READINESS:
            self.world.readiness_reports.append(question.model_dump())
            return model(kept_seconds=180)
        if call is admin.USERS:
            assert self.world.meta is not None
            return model.model_validate((await user_actions.apply(question, MetaPort(self.world.meta))).model_dump())
        if call in (admin.RESTORE_TOPIC, admin.RELEASE_HOLD, admin.APPLY_TOPIC_POLICIES):
            return await self._by_real_route(self._answering(node_ids)[0], call, model, encoded(question))
        if call is admin.APPLY_TOPICS:
            assert self.world.meta is not None
            metadata = MetaPort(self.world.meta)
            actions = TopicActions(metadata, FixedClock(), LiveConfigs(load_settings(), metadata))
            return model.model_validate((await actions.apply(question)).model_dump())
        broker = self.world.brokers[question.node_id]
        match call.name:
            case "rescue":
                return self._rescue(broker, question)
            case "adopt-done":
                if broker.open or broker.epoch != question.broker_epoch:
                    raise RefusedError("partitions are open, or the epoch is another one")
                broker.status, broker.clean = admin.BrokerStatus.STOPPED, True
                return model(node_id=question.node_id, status=broker.status)
            case "forget":
                if broker.status != "STOPPED" or broker.open or broker.assigned:
                    raise RefusedError("it has not stopped, or has partitions")
                self.world.forgotten[question.node_id] = self.world.brokers.pop(question.node_id)
                return model(node_id=question.node_id)
            case "drain":
                pod = self.world.pod(question.node_id)
                if pod and self.world.lives(question.node_id) and self.world.controllers.lacks_bucket(pod):
                    raise NoAnswerError("no controller has answered")
                if question.is_cancelled and self.world.lost_uncordons:
                    self.world.lost_uncordons -= 1
                    raise NoAnswerError("no controller has answered")
                if not question.is_cancelled and self.world.is_last_regional(broker):
                    self.world.harmed.append(f"drain of broker {question.node_id}, the last regional one")
                    raise RefusedError("no other regional broker serves")
                if not broker.cordoned or question.by in ("", broker.cordoned_by):
                    broker.cordoned, broker.cordoned_by = not question.is_cancelled, question.by
                if not (question.is_cancelled and question.by and broker.status == "STOPPED"):
                    broker.permanently_drained = broker.process if question.is_permanent else None
                self.world._spread()
                return model(node_id=question.node_id, moves=0, partitions_left=broker.open, reason="")
            case _:
                raise AssertionError(call.name)

    def _configure(self, question: Any) -> dict[str, str]:
        if question.managed is not None:
            self.world.managed_configs = question.managed
            return self.world.configs
        if self.world.refuses in question.set:
            raise RefusedError(f"{self.world.refuses}: not an integer")
        if (default := question.set.get(durability.DEFAULT_CONFIG)) is not None:
            has_pool = any(each.is_regional for each in self.world.brokers.values())
            if default == "regional" and not (has_pool or self.world.copies_across_zones):
                self.world.harmed.append("a default durability that the brokers refuse")
        kept = {key: value for key, value in self.world.configs.items() if key not in question.unset}
        self.world.configs = kept | question.set
        self.world.configured.append(f"set {sorted(question.set)} unset {sorted(question.unset)}")
        return self.world.configs

    def _rescue(self, broker: Node, question: Any) -> Any:
        if broker.rescue == question.rescue and broker.status is admin.BrokerStatus.RESCUING:
            return admin.RescueGranted(node_id=question.node_id, broker_epoch=broker.epoch)
        if broker.epoch != question.broker_epoch:
            raise RefusedError("the node is at another epoch")
        is_sealable = broker.is_regional or self.world.may_take_volumes
        if self.world.lives(question.node_id) and not (is_sealable and broker.status is admin.BrokerStatus.FENCED):
            self.world.harmed.append(f"takeover of broker {question.node_id}, which lives")
        self.world.epoch += 1
        broker.epoch, broker.status, broker.rescue = self.world.epoch, admin.BrokerStatus.RESCUING, question.rescue
        return admin.RescueGranted(node_id=question.node_id, broker_epoch=broker.epoch)


def _as_answer(node_id: int, broker: Node) -> admin.Broker:
    return admin.Broker(
        node_id=node_id,
        status=broker.status,
        broker_epoch=broker.epoch,
        rack=broker.rack,
        endpoints=_endpoints(broker.advertised, broker.protocols),
        volume_uuid=UUID(int=0) if broker.is_given_up else uuid5(_VOLUMES, str(node_id)),
        volume_handle="",
        is_clean=broker.clean,
        is_cordoned=broker.cordoned,
        cordoned_by=broker.cordoned_by,
        is_drain_permanent=broker.permanently_drained == broker.process,
        copies_held=broker.copies_held,
        copies_to_move=broker.copies_to_move,
        partitions_assigned=broker.assigned,
        partitions_open=broker.open,
        internal_partitions={"__consumer_offsets": 1} if broker.open else {},
        rescue=broker.rescue,
        durability=Durability.REGIONAL if broker.is_regional else Durability.ZONAL,
    )


def _endpoints(advertised: str, protocols: str) -> tuple[admin.Endpoint, ...]:
    """Parse the advertised listeners with the broker's real code."""
    found = parse_addresses("advertised.listeners", [each for each in advertised.split(",") if each])
    spoken = dict(each.split(":") for each in protocols.split(",") if each)
    return tuple(
        admin.Endpoint(
            listener=each.name, host=each.host, port=each.port, security_protocol=spoken.get(each.name, "PLAINTEXT")
        )
        for each in found
    )


def _mounts(pod: Object) -> list[Object]:
    container = pod["spec"]["containers"][0]
    return [*container.get("volumeMounts", ()), *container.get("volumeDevices", ())]


def _state(pod: Object) -> Object:
    found: Object = next(iter(pod["status"].get("containerStatuses") or ()), {}).get("state", {})
    return found
