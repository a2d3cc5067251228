"""Detects that a whole zone is unreachable, and describes what is affected and what an administrator can do."""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from automq_operator import names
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


def zones_to_avoid(world: World, node_id: int, *, is_first_attempt: bool) -> tuple[str, ...]:
    """Return the zones where this broker's adopter should not run: a broker there is silent, and no other serves.

    A volume may have no other place, so its later adopters run wherever it can be attached.
    """
    silent = {each.node_id for each in world.memory.silences if world.can_leave_zone(each.node_id)}
    serving = {each.node_id for each in world.brokers if each.status is Status.ACTIVE} - silent
    suspect = {slot.zone for slot in world.slots if slot.node_id in silent}
    suspect -= {slot.zone for slot in world.slots if slot.node_id in serving} | {""}
    has_other_zone = bool(set(world.zones_of_volume(node_id)) - suspect - world.zones_without_hosts)
    may_avoid = world.is_wal_in_bucket(node_id) or (is_first_attempt and has_other_zone)
    return tuple(sorted(suspect)) if may_avoid else ()


def zone_outages(world: World) -> tuple[ZoneOutage, ...]:
    """Describe each unreachable zone."""
    return tuple(_outage(world, zone, brokers) for zone, brokers in unreachable_zones(world).items())


def as_deferral(outage: ZoneOutage) -> Deferral:
    """Return the outage as an entry of `status.blocked`, the log and `automq-operator plan`."""
    return Deferral(subject=f"zone {outage.zone}", gate=GATE, reason=f"it is unreachable: {outage.advice}")


def _outage(world: World, zone: str, brokers: Sequence[Broker]) -> ZoneOutage:
    offline = _offline(brokers)
    affected = f"{_named(brokers)} {'is' if len(brokers) == 1 else 'are'} down"
    if not offline:
        reason, effect = "PartitionsServed", "other zones serve all partitions"
        has_kept = any(each.is_wal_given_up or not world.can_leave_zone(each.node_id) for each in brokers)
        choices = _return_after_loss(zone) if has_kept else "They start again when the zone returns"
    else:
        effect = f"{offline} of {max(world.partitions, offline)} partitions are offline{_coordinators(world, brokers)}"
        by_outlook: dict[_Outlook, list[Broker]] = {}
        for each in brokers:
            if _offline([each]):
                by_outlook.setdefault(_outlook(world, zone, each), []).append(each)
        reason = "TakeoverPending" if all(each.is_automatic for each in by_outlook) else "DecisionNeeded"
        choices = _advice(by_outlook)
    advice = f"{affected}, and {effect}. {choices}"
    return ZoneOutage(zone=zone, reason=reason, offline_partitions=offline, advice=advice)


def _offline(brokers: Sequence[Broker]) -> int:
    return sum(max(each.partitions_open, each.partitions_assigned) for each in brokers)


def _named(brokers: Sequence[Broker]) -> str:
    ids = ", ".join(str(each.node_id) for each in brokers[:_IDS_MAX])
    ids += f" and {len(brokers) - _IDS_MAX} more" if len(brokers) > _IDS_MAX else ""
    return f"broker {ids}" if len(brokers) == 1 else f"brokers {ids}"


class _Outlook(NamedTuple):
    """How a broker's offline partitions come back, and whether that needs no administrator."""

    is_automatic: bool
    advice: str


_TAKEOVER: Final = _Outlook(True, "The WALs are in the bucket, so they are taken over and no record is lost")
_MOVE: Final = _Outlook(
    True, "The zone still has Ready nodes, so the operator tries to move the volumes there, and no record is lost"
)
_MOVE_AWAY: Final = _Outlook(
    True,
    "The volumes are regional, so the operator moves them to another zone, and no record is lost. If a volume does "
    "not detach, stop its machine",
)
_NEEDS_PROOF: Final = _Outlook(
    False,
    "The volumes are regional, and move to another zone without loss once their nodes are proven dead. If you are "
    f"certain that the machines are off, taint the nodes {names.OUT_OF_SERVICE}=nodeshutdown:NoExecute",
)
_NEEDS_REGIONAL_BROKER: Final = _Outlook(
    False, "No record is lost, but regional topics wait for a regional broker. Start one in another zone"
)
_COPIES_ARE_SAFE: Final = "A partition with a copy in another zone loses no record, whatever you decide"


def _outlook(world: World, zone: str, broker: Broker) -> _Outlook:
    node_id = broker.node_id
    if world.durability and broker.is_regional and not broker.partitions_open and not _has_regional_broker(world):
        return _NEEDS_REGIONAL_BROKER
    if world.is_wal_in_bucket(node_id):
        return _TAKEOVER
    if world.can_leave_zone(node_id) and set(world.zones_of_volume(node_id)) - world.zones_without_hosts - {zone}:
        instance = world.instance(node_id)
        is_proven = instance is None or instance.proof is not None
        return _MOVE_AWAY if is_proven or world.needs_no_proof(node_id) else _NEEDS_PROOF
    if zone not in world.zones_without_hosts and world.needs_no_proof(node_id):
        return _MOVE
    choices = _choices_with_disks(world, "ID" if broker.is_regional else f"--zone {zone}")
    is_copied = world.durability is not None and world.durability.copies_across_zones and not broker.is_regional
    return _Outlook(False, f"{_COPIES_ARE_SAFE}. {choices}" if is_copied else choices)


def _has_regional_broker(world: World) -> bool:
    return any(each.is_regional and each.status is Status.ACTIVE for each in world.brokers)


def _advice(by_outlook: Mapping[_Outlook, Sequence[Broker]]) -> str:
    """Return the advice for all brokers, or for each group if they differ, as two pools do. A decision comes last."""
    if len(by_outlook) == 1:
        return next(iter(by_outlook)).advice
    return ". ".join(
        f"For the {_offline(brokers)} of {_named(brokers)}: {each.advice[0].lower()}{each.advice[1:]}"
        for each, brokers in sorted(by_outlook.items(), key=lambda item: not item[0].is_automatic)
    )


def _coordinators(world: World, brokers: Sequence[Broker]) -> str:
    """Return the clause about the coordinators on these brokers."""
    parts = []
    for topic, kind in _COORDINATORS.items():
        lost, total = (
            sum(dict(each.internal_partitions).get(topic, 0) for each in of) for of in (brokers, world.brokers)
        )
        if lost:
            parts.append(f"{lost} of {total} {kind} coordinators")
    return f", including {' and '.join(parts)}, whose clients stop in all zones" if parts else ""


def _choices_with_disks(world: World, given_up: str) -> str:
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
            f"uploaded: automq cluster accept-wal-loss {given_up}"
        )
    return (
        "Either wait for the zone, which loses nothing, or give up the records that its brokers had not uploaded: "
        f"automq cluster accept-wal-loss {given_up}"
    )


def _return_after_loss(zone: str) -> str:
    return (
        f"Keep the volumes in zone {zone}: if the loss of their WALs was accepted, `automq wal export` can recover "
        "the records once the zone returns"
    )
