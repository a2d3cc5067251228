"""Settings that brokers take at run time: set where they differ from the spec, taken away again where it has them no more."""

from dataclasses import replace

from automq_operator.decide.values import Deferral, Plan
from automq_operator.memory import Memory
from automq_operator.steps import SetConfigs
from automq_operator.world import World

_SUBJECT = "settings"
_RETENTION = "log.retention.ms"
_RETENTIONS_AT_START = frozenset({"log.retention.minutes", "log.retention.hours"})
_DEFAULT_RETENTION_MS = 7 * 24 * 3_600_000


def plan_configs(world: World, memory: Memory) -> Plan:
    """One step for all that differs; none while nothing does. No broker restarts for it."""
    wanted = dict(world.configs_wanted)
    if world.configs is None:
        old = Deferral(subject=_SUBJECT, gate="old brokers", reason=f"brokers are too old to take {_listed(wanted)}")
        return Plan(deferrals=(old,) if wanted else (), memory=memory)
    present = dict(world.configs)
    upserts = {name: value for name, value in wanted.items() if present.get(name) != value}
    deletes = sorted(name for name in memory.configs if name in present and name not in wanted)
    memory = replace(memory, configs=tuple(sorted({*wanted, *deletes})))
    kept = {name: present[name] for name in deletes if _keeps_records(world, name, present[name])}
    waits: tuple[Deferral, ...] = ()
    if kept and not _is_rolled_out(world):
        deletes = [name for name in deletes if name not in kept]
        reason = f"so that no record goes early, until every broker runs in its new form: {_with_values(kept)}"
        waits = (Deferral(subject=_SUBJECT, gate="old form", reason=reason),)
    if not upserts and not deletes:
        return Plan(deferrals=waits, memory=memory)
    told = [f"{name} is to be {value}" for name, value in upserts.items()]
    told += [f"{name} is no longer given" for name in deletes]
    step = SetConfigs(upserts=tuple(upserts.items()), deletes=tuple(deletes), reason="; ".join(told))
    return Plan(steps=(step,), deferrals=waits, memory=memory)


def why_retention_is_at_stake(world: World) -> str:
    """SAFETY: the new form may lack the hours that a refused retention was to replace, and the default would count."""
    is_missing = world.configs is not None and _RETENTION not in dict(world.configs)
    return f"{_RETENTION} is not in force yet" if is_missing and _RETENTION in dict(world.configs_wanted) else ""


def _keeps_records(world: World, name: str, value: str) -> bool:
    """SAFETY: what takes its place may be read only at a start, or be its mistyped name. Records would go meanwhile."""
    if name != _RETENTION:
        return name == "log.cleanup.policy" and "delete" not in value
    is_short = value.isdecimal() and int(value) <= _DEFAULT_RETENTION_MS
    return not is_short or not _RETENTIONS_AT_START.isdisjoint(world.configs_at_start)


def _is_rolled_out(world: World) -> bool:
    """One that is away may come back in its old form."""
    are_there = all(world.instance(place.node_id) is not None for place in world.places)
    return are_there and all(each.revision == world.revision for each in world.instances)


def _with_values(kept: dict[str, str]) -> str:
    return ", ".join(f"{name} stays {value}" for name, value in kept.items())


def _listed(wanted: dict[str, str]) -> str:
    return f"{', '.join(wanted)} without a restart"


__all__ = ["plan_configs", "why_retention_is_at_stake"]
