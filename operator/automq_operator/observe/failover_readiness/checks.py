"""Checks what each broker of a cluster would need to fail over unattended, and lists what is missing.

The checks only read. Their calls go through the shared `CheckCache`, so clusters share the results about permissions and
nodes.
"""

import asyncio
import json
from collections.abc import AsyncIterator, Iterator
from decimal import Decimal
from functools import partial
from itertools import islice
from typing import Final

from automq_operator import kube, names
from automq_operator.failover_readiness import FailoverReadiness, Gap, Missing
from automq_operator.kube import ForbiddenError, KubeApi, Object
from automq_operator.manifests.adopter import LEAST_REQUESTS
from automq_operator.manifests.cluster import Cluster
from automq_operator.manifests.pods import pod_defaults
from automq_operator.observe.api.check_cache import CheckCache, Failure
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.failover_readiness import node_fit
from automq_operator.observe.nodes import leases
from automq_operator.observe.nodes.cloud_instances import Provider
from automq_operator.observe.volumes.exclusive import AUTO_MODE_DRIVER
from automq_operator.observe.volumes.topology import is_regional, node_selector_terms
from automq_operator.world import Status, Volume, World

_PERMISSION_KEPT_S: Final = 120.0
_ROOM_KEPT_S: Final = 240.0
_DRY_RUN_KEPT_S: Final = 240.0
_NODES_READ_MAX: Final = 10
"""The most nodes of a zone whose pods are listed. If they are all full and the zone has more, one is assumed to have room."""
_PERMISSIONS: Final = {
    "patch nodes/status": ("patch", kube.NODE, "", "status"),
    f"get Leases in {leases.NAMESPACE}": ("get", kube.LEASE, leases.NAMESPACE, ""),
}

Finding = tuple[Missing, str]


class ReadinessChecks:
    """One run of the checks, over the objects that a reconcile has observed."""

    def __init__(
        self,
        *,
        api: KubeApi,
        cache: CheckCache,
        provider: Provider | None,
        snapshot: Snapshot,
        cluster: Cluster,
        world: World,
        paused: frozenset[int],
    ) -> None:
        self._api = api
        self._cache = cache
        self._provider = provider
        self._snapshot = snapshot
        self._cluster = cluster
        self._world = world
        self._paused = paused
        self._hosts = {each.node_id: each.host for each in world.instances}
        self._serving = {
            each.node_id: self._hosts.get(each.node_id, "") for each in world.brokers if each.status is Status.ACTIVE
        }
        self._accepting: dict[str, list[Object]] = {}
        """The nodes that accept an adopter, by the node affinity of a volume and by pool."""
        self._detach_error = ""

    async def run(self) -> FailoverReadiness:
        """Check each desired broker that has a WAL."""
        volumes = {each.node_id: each for each in self._world.volumes if each.is_in_bucket or each.has_disk}
        checked = tuple(sorted(slot.node_id for slot in self._world.slots if slot.node_id in volumes))
        disks = {each.disk for each in volumes.values()}
        by_name = {
            each["metadata"]["name"]: each for each in self._snapshot.volumes or () if each["metadata"]["name"] in disks
        }
        found: dict[Finding, list[int]] = {}
        for count, node_id in enumerate(checked, 1):
            volume = volumes[node_id]
            async for finding in self._of_broker(volume, by_name.get(volume.disk, {})):
                found.setdefault(finding, []).append(node_id)
            if count % 50 == 0:
                await asyncio.sleep(0)  # with cached results, nothing else lets the reconcilers run
        gaps = [Gap(reason=reason, message=message, node_ids=tuple(ids)) for (reason, message), ids in found.items()]
        gaps.sort(key=lambda each: list(Missing).index(each.reason))
        return FailoverReadiness(
            checked=checked, gaps=tuple(gaps), is_unattended=self._cluster.spec.failover.unattended
        )

    async def _of_broker(self, volume: Volume, disk: Object) -> AsyncIterator[Finding]:
        host = self._hosts.get(volume.node_id) or volume.host
        if self._world.pause_reason or volume.node_id in self._paused:
            yield Missing.PAUSED, "the operator starts no failover while the cluster or the broker is paused"
        if not any(each != volume.node_id and (not host or node != host) for each, node in self._serving.items()):
            yield Missing.OTHER_BROKER, "no other broker serves on another node"
        if finding := await self._node_for_adopter(volume, disk, host):
            yield finding
        if volume.is_in_bucket:
            return
        if finding := self._declaration(volume, disk):
            yield finding
        for finding in self._setting_and_driver(volume):
            yield finding
        if finding := await self._permissions():
            yield finding
        if finding := await self._forced_detach(volume, host):
            yield finding

    def _declaration(self, volume: Volume, disk: Object) -> Finding | None:
        if not disk or not self._cluster.pool_of(volume.node_id).has_regional_volumes:
            return None
        if is_regional(disk):
            return None
        risk = "its topics are zonal, and their newest records do not survive the loss of that zone"
        return Missing.VOLUME_NOT_REGIONAL, f"wal.durability is regional, but the volume cannot leave its zone: {risk}"

    def _setting_and_driver(self, volume: Volume) -> Iterator[Finding]:
        if not self._cluster.spec.failover.unattended:
            yield Missing.UNATTENDED_OFF, "failover.unattended is false, so a failover waits for proof of death"
        if self._snapshot.volumes is not None and not volume.is_exclusive:
            driver = f"this volume of the driver {volume.driver}" if volume.driver else "a volume without a CSI driver"
            yield (
                Missing.VOLUME_NOT_EXCLUSIVE,
                f"exclusive attachment is not guaranteed with {driver}, so a failover waits for proof of death",
            )

    async def _permissions(self) -> Finding | None:
        snapshot = self._snapshot
        read = {kube.NODE: snapshot.nodes, kube.VOLUME: snapshot.volumes, kube.ATTACHMENT: snapshot.attachments}
        if unreadable := [kind.plural for kind, found in read.items() if found is None]:
            return Missing.PERMISSION, f"the operator may not read {', '.join(unreadable)}"
        denied = []
        for name, request in _PERMISSIONS.items():
            is_allowed = await self._cache.result(request, _PERMISSION_KEPT_S, partial(self._api.may, *request))
            if isinstance(is_allowed, Failure):
                return Missing.CHECK_FAILED, f"cannot check the permission to {name}: {is_allowed.message}"
            if not is_allowed:
                denied.append(name)
        if not denied:
            return None
        advice = "set unattendedFailover.enabled in the operator's chart"
        return Missing.PERMISSION, f"the operator may not {' or '.join(denied)}; {advice}"

    async def _forced_detach(self, volume: Volume, host: str) -> Finding | None:
        """Make EC2's dry run. AWS logs a denied call, so a cluster that would never force a detach makes none.

        A dry run checks only permissions, so it says nothing about EKS Auto Mode.
        """
        is_needed = self._cluster.spec.failover.unattended and volume.is_exclusive and volume.can_force_detach
        if is_needed and volume.driver == AUTO_MODE_DRIVER:
            risk = "so a dead node can keep its WAL volume until AWS replaces it"
            advice = "keep the WALs in S3 (wal.type: S3)"
            return Missing.FORCED_DETACH, f"EC2 very likely refuses a forced detach on EKS Auto Mode, {risk}; {advice}"
        machine = found.machine if (found := self._world.host(host)) else ""
        if not is_needed or self._provider is None or not machine.startswith("aws://"):
            return None
        request = machine, self._cluster.spec.failover.proof.region, volume.handle
        refusal = await self._cache.result(request, _DRY_RUN_KEPT_S, partial(self._provider.check_detach, *request))
        if not isinstance(refusal, Failure):
            return None
        # EC2's messages name the volume. One example stands for all brokers.
        self._detach_error = self._detach_error or refusal.message
        return (
            Missing.FORCED_DETACH,
            f"a failover requires ec2:DetachVolume, and its dry run failed: {self._detach_error}",
        )

    async def _node_for_adopter(self, volume: Volume, disk: Object, host: str) -> Finding | None:
        if self._snapshot.nodes is None:
            return None
        terms, where = self._places_for_adopter(volume, disk)
        others = [each for each in self._accepting_nodes(terms, volume.node_id) if each["metadata"]["name"] != host]
        if not others:
            rules = "matches the nodeSelector and tolerations of brokers.template"
            return Missing.NODE, f"no other Ready, schedulable node{where} {rules}"
        for node in others[:_NODES_READ_MAX]:
            name, namespace = node["metadata"]["name"], self._cluster.namespace
            taken = await self._taken(name, "") or await self._taken(name, namespace)
            if taken is None or isinstance(taken, Failure):
                why = taken.message if taken else "the operator may not list pods"
                return Missing.CHECK_FAILED, f"cannot list the pods of node {name}: {why}"
            if node_fit.has_room(node, taken, LEAST_REQUESTS):
                return None
        if len(others) > _NODES_READ_MAX:
            return None
        needs = f"{LEAST_REQUESTS['cpu']} of CPU and {LEAST_REQUESTS['memory']} of memory"
        return Missing.NODE, f"no other node{where} has room for an adopter pod with {needs}"

    def _places_for_adopter(self, volume: Volume, disk: Object) -> tuple[list[Object], str]:
        """Return the node affinity terms that the adopter's node must match, and the same in words.

        A volume that is declared regional must survive its broker's zone, so it needs a node in another one.
        """
        terms, zone = node_selector_terms(disk), self._cluster.zone_of(volume.node_id)
        where = f" in zone {' or '.join(volume.zones)}" if volume.zones else ""
        if not self._world.can_leave_zone(volume.node_id):
            return _with_zone(terms, "In", zone), where
        if zone and self._cluster.pool_of(volume.node_id).has_regional_volumes:
            others = (each for each in volume.zones if each != zone)
            return _with_zone(terms, "NotIn", zone), f" in zone {' or '.join(others)}"
        return terms, where

    def _accepting_nodes(self, terms: list[Object], node_id: int) -> list[Object]:
        """Return the nodes that can attach a volume and accept an adopter, in a stable order that suits the cache."""
        key = json.dumps([terms, names.pool_of(node_id)])
        if key not in self._accepting:
            pod_spec = pod_defaults(self._cluster.pool_of(node_id))
            nodes = sorted(self._snapshot.nodes or (), key=lambda each: each["metadata"]["name"])
            accepting = (each for each in nodes if node_fit.matches(each, terms) and node_fit.accepts(each, pod_spec))
            self._accepting[key] = list(islice(accepting, _NODES_READ_MAX + 2))
        return self._accepting[key]

    async def _taken(self, node: str, namespace: str) -> dict[str, Decimal] | Failure | None:
        """Return the requests of a node's pods in one namespace, or in all ("").

        Return None if the operator may not list them. Adopters do not preempt, so pods of every priority count.
        """

        async def read() -> dict[str, Decimal] | None:
            try:
                return node_fit.requested(await self._api.list_all(kube.POD, namespace, fields=f"spec.nodeName={node}"))
            except ForbiddenError:
                return None

        return await self._cache.result((kube.POD, node, namespace), _ROOM_KEPT_S, read)


def _with_zone(terms: list[Object], operator: str, zone: str) -> list[Object]:
    """Restrict the terms to the nodes in a zone (In), or outside of it (NotIn)."""
    if not zone:
        return terms
    here = {"key": names.TOPOLOGY_ZONE, "operator": operator, "values": [zone]}
    return [each | {"matchExpressions": [*(each.get("matchExpressions") or ()), here]} for each in terms or [{}]]
