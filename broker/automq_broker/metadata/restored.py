"""Queries about a cluster after `automq restore` or `automq rescue`: where it came from, and which work is on hold."""

from automq_broker.contract.restore import Hold
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.keyspaces import RESTORE_HOLDS, RESTORE_ORIGIN, RestoreOrigin
from automq_broker.metadata.records import ConfigsChanged
from automq_broker.metadata.state_tables import StateTables

_ORIGIN = "origin"


def origin(state: StateTables) -> RestoreOrigin | None:
    """Return what the cluster was restored from, or None if it was not restored."""
    return RESTORE_ORIGIN.get(state, _ORIGIN)


def of_restored_cluster(restored_from: RestoreOrigin) -> tuple[ConfigsChanged, ...]:
    """Return the records that store the origin and set every hold."""
    return RESTORE_ORIGIN.record({_ORIGIN: restored_from}), RESTORE_HOLDS.record(dict.fromkeys(map(str, Hold), ""))


def of_rescued_cluster(state: StateTables, now_ms: int) -> ConfigsChanged:
    """Return the record that puts retention on hold, unless it is on hold already."""
    return RESTORE_HOLDS.record({Hold.RETENTION.value: RESTORE_HOLDS.read(state).get(Hold.RETENTION, str(now_ms))})


def holds_of_restore(state: StateTables) -> tuple[str, ...]:
    """Return the holds that the restore has set. SAFETY: `spec.restore.release` must not release a later rescue's hold."""
    return tuple(name for name, since in RESTORE_HOLDS.read(state).items() if not since)


def held_since_ms(state: StateTables) -> dict[str, int]:
    """Return when each hold was set."""
    restored_ms = found.restored_ms if (found := origin(state)) else 0
    return {name: int(since or restored_ms) for name, since in RESTORE_HOLDS.read(state).items()}


def holds(state: StateTables) -> tuple[str, ...]:
    """Return the holds that are not released yet."""
    return tuple(RESTORE_HOLDS.read(state))


def is_held(state: StateTables, hold: Hold) -> bool:
    """Whether this work waits for its release."""
    return hold in RESTORE_HOLDS.read(state)


def is_link_held(state: StateTables, name: str) -> bool:
    """Whether a link must stay paused. A link that was created after the restore is not held."""
    found = origin(state) if is_held(state, Hold.LINKS) else None
    return found is not None and name in found.links


def releasing(released: tuple[Hold, ...]) -> SetConfigs:
    """Return the command that releases holds."""
    return RESTORE_HOLDS.command(deletes=map(str, released))
