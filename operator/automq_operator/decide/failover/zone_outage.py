"""Detects that a whole zone is unreachable, and describes what is affected and what an administrator can do."""

from collections.abc import Sequence
from typing import Final

from automq_operator.decide.failover.silence import cut_off_brokers, is_controller_cut_off
from automq_operator.decide.model import Deferral, ZoneOutage
from automq_operator.gates import Gate
from automq_operator.world import Broker, InstanceState, Status, World

GATE: Final = Gate.ZONE_UNREACHABLE
_IDS_MAX: Final = 12
_COORDINATORS: Final = {
    "__consumer_offsets": "group",
    "__transaction_state": "transaction",
    "__share_group_state": "share",
}
"""The kind of coordinator that the leader of each internal topic's partition is."""


def unreachable_zones(world: World) -> dict[str, list[Broker]]:
    """Return the unreachable zones with their brokers.

    A zone is unreachable if none of its brokers serves, and either it has no ready host or at least two brokers are
    silent. One silent broker says nothing about its zone.
    """
    by_zone: dict[str, list[Broker]] = {}
    zones = {slot.node_id: slot.zone for slot in world.slots}
    for broker in world.brokers:
        if broker.node_id in zones or broker.has_unserved_partitions:
            by_zone.setdefault(zones.get(broker.node_id) or broker.zone, []).append(broker)
    if len(by_zone) < 2:
        return {}
    cut_off = cut_off_brokers(world)
    return {zone: each for zone, each in sorted(by_zone.items()) if zone and _is_lost(world, zone, each, cut_off)}


def _is_lost(world: World, zone: str, brokers: Sequence[Broker], cut_off: frozenset[int]) -> bool:
    is_down = [each.status is not Status.ACTIVE or each.node_id in cut_off for each in brokers]
    if zone in world.zones_without_hosts:
        return all(is_down)
    silent = {each.node_id for each in world.instances if each.state is InstanceState.SILENT} | cut_off
    return len(brokers) > 1 and all(is_down) and all(each.node_id in silent for each in brokers)


def zones_to_avoid(world: World) -> tuple[str, ...]:
    """Return the zones where no adopter of a WAL in a bucket should run: a broker there is silent, and no other serves."""
    silent = {each.node_id for each in world.memory.silences if world.is_wal_in_bucket(each.node_id)}
    serving = {each.node_id for each in world.brokers if each.status is Status.ACTIVE} - silent
    suspect = {slot.zone for slot in world.slots if slot.node_id in silent}
    return tuple(sorted(suspect - {slot.zone for slot in world.slots if slot.node_id in serving} - {""}))


def zone_outages(world: World) -> tuple[ZoneOutage, ...]:
    """Describe each unreachable zone."""
    return tuple(_outage(world, zone, brokers) for zone, brokers in unreachable_zones(world).items())


def as_deferral(outage: ZoneOutage) -> Deferral:
    """Return the outage as an entry of `status.blocked`, the log and `automq-operator plan`."""
    return Deferral(subject=f"zone {outage.zone}", gate=GATE, reason=f"it is unreachable: {outage.advice}")


def _outage(world: World, zone: str, brokers: Sequence[Broker]) -> ZoneOutage:
    offline = sum(max(each.partitions_open, each.partitions_assigned) for each in brokers)
    has_disks = not all(world.is_wal_in_bucket(each.node_id) for each in brokers)
    ids = ", ".join(str(each.node_id) for each in brokers[:_IDS_MAX])
    ids += f" and {len(brokers) - _IDS_MAX} more" if len(brokers) > _IDS_MAX else ""
    affected = f"broker {ids} is down" if len(brokers) == 1 else f"brokers {ids} are down"
    if not offline:
        reason, effect = "PartitionsServed", "other zones serve all partitions"
        choices = _return_after_loss(zone) if has_disks else "They start again when the zone returns"
    else:
        is_automatic = zone not in world.zones_without_hosts and all(
            world.needs_no_proof(each.node_id) for each in brokers
        )
        reason = "DecisionNeeded" if has_disks and not is_automatic else "TakeoverPending"
        effect = f"{offline} of {max(world.partitions, offline)} partitions are offline{_coordinators(world, brokers)}"
        choices = (_MOVE if is_automatic else _choices_with_disks(world, zone)) if has_disks else _TAKEOVER
    advice = f"{affected}, and {effect}. {choices}"
    return ZoneOutage(zone=zone, reason=reason, offline_partitions=offline, advice=advice)


_TAKEOVER: Final = "The WALs are in the bucket, so the operator takes them over and no record is lost"
_MOVE: Final = "The zone still has Ready nodes, so the operator tries to move the volumes there, and no record is lost"


def _coordinators(world: World, brokers: Sequence[Broker]) -> str:
    """Return the clause about the coordinators on these brokers. Brokers of older releases do not report them."""
    parts = []
    for topic, kind in _COORDINATORS.items():
        lost, total = (
            sum(dict(each.internal_partitions).get(topic, 0) for each in of) for of in (brokers, world.brokers)
        )
        if lost:
            parts.append(f"{lost} of {total} {kind} coordinators")
    return f", including {' and '.join(parts)}, whose clients stop in all zones" if parts else ""


def _choices_with_disks(world: World, zone: str) -> str:
    if is_controller_cut_off(world):
        return (
            "The controller is in that zone and still reaches the bucket, so the brokers in other zones are fenced. "
            "Either wait for the zone, which loses nothing, or stop its machines, so that another broker becomes the "
            "controller"
        )
    if world.is_unattended:
        return (
            "The failover continues without loss once the zone has a Ready node, which a node autoscaler may add soon. "
            "Only if the zone itself is down and you cannot wait, give up the records that its brokers had not "
            f"uploaded: automq cluster accept-wal-loss --zone {zone}"
        )
    return (
        "Either wait for the zone, which loses nothing, or give up the records that its brokers had not uploaded: "
        f"automq cluster accept-wal-loss --zone {zone}"
    )


def _return_after_loss(zone: str) -> str:
    return (
        f"Keep the volumes in zone {zone}: if the loss of their WALs was accepted, `automq wal export` can recover "
        "the records once the zone returns"
    )
