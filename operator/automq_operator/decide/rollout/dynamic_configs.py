"""Plans dynamic broker configs: sets those that differ from the spec, and removes those that the spec has dropped."""

import math
from dataclasses import replace

from automq_operator.decide.model import Deferral, Plan
from automq_operator.gates import Gate
from automq_operator.persisted_state import Memory
from automq_operator.steps import SetConfigs
from automq_operator.world import World

_SUBJECT = "settings"
_RETENTION = "log.retention.ms"
_POLICY = "log.cleanup.policy"
_SHOWN_MAX = 200


def plan_configs(world: World, memory: Memory) -> Plan:
    """Plan one step for all differences, if there are any. No broker restarts for it."""
    wanted = dict(world.configs_wanted)
    if world.configs is None:
        return Plan(memory=memory)
    present = dict(world.configs)
    upserts = {name: value for name, value in wanted.items() if present.get(name) != value}
    deletes = sorted({*memory.configs, *(world.configs_managed or ())} & (present.keys() - wanted.keys()))
    memory = replace(memory, configs=tuple(sorted({*wanted, *deletes})))
    kept = {name: present[name] for name in (*upserts, *deletes) if _keeps_records(world, name, present, wanted)}
    waits: tuple[Deferral, ...] = ()
    if kept and not _is_rolled_out(world):
        upserts = {name: value for name, value in upserts.items() if name not in kept}
        deletes = [name for name in deletes if name not in kept]
        reason = f"so that no record is deleted early, until every broker runs the new revision: {_with_values(kept)}"
        waits = (Deferral(subject=_SUBJECT, gate=Gate.OLD_FORM, reason=reason),)
    if not upserts and not deletes:
        return Plan(steps=_record_names(world, memory), deferrals=waits, memory=memory)
    changes = [f"{name} is to be {_shortened(value)}" for name, value in upserts.items()]
    changes += [f"{name} is no longer given" for name in deletes]
    step = SetConfigs(upserts=tuple(upserts.items()), deletes=tuple(deletes), reason="; ".join(changes))
    return Plan(steps=(step,), deferrals=waits, memory=memory)


def _record_names(world: World, memory: Memory) -> tuple[SetConfigs, ...]:
    """Store in the cluster's metadata which configs are the operator's, so that a recreated resource can drop them.

    It waits for the end of a rollout, because a controller of an earlier release refuses the request.
    """
    if world.configs_managed in (None, memory.configs) or not _is_rolled_out(world):
        return ()
    reason = f"the operator manages {', '.join(memory.configs) or 'no config'}"
    return (SetConfigs(upserts=(), deletes=(), managed=memory.configs, reason=reason),)


def why_retention_is_at_stake(world: World) -> str:
    """Return why a restart could shorten retention, or "".

    SAFETY: the new revision may lack the static retention that a rejected dynamic setting was to replace, so the
    default would apply.
    """
    if world.configs is None or not world.may_retention_change:
        return ""
    present, wanted = dict(world.configs), dict(world.configs_wanted)
    if _RETENTION in wanted and _RETENTION not in present:
        return f"{_RETENTION} is not in force yet"
    return f"{_POLICY} is not in force yet" if _deletes_by_age(present) and not _deletes_by_age(wanted) else ""


def _keeps_records(world: World, name: str, present: dict[str, str], wanted: dict[str, str]) -> bool:
    """Whether this setting retains records that would be deleted if it changed now.

    SAFETY: its replacement may be read only at startup, or have a mistyped name.
    """
    if name == _RETENTION and name not in wanted:
        value = float(present[name]) if present[name].isdecimal() else math.inf
        return value > world.retention_at_start_ms
    if name != _POLICY or _deletes_by_age(present) or not _deletes_by_age(wanted):
        return False
    needs_start = _RETENTION not in wanted and world.may_retention_change
    return name not in wanted or needs_start


def _deletes_by_age(configs: dict[str, str]) -> bool:
    return "delete" in configs.get(_POLICY, "delete")


def _is_rolled_out(world: World) -> bool:
    """Whether every broker exists and has the desired revision. A missing pod may come back with its old revision."""
    are_there = all(world.instance(place.node_id) is not None for place in world.existing_slots)
    return are_there and all(each.revision == world.revision for each in world.instances)


def _shortened(value: str) -> str:
    """Shorten a value for logs and Events. A zone map can have 32 kB."""
    return value if len(value) <= _SHOWN_MAX else f"{value[:_SHOWN_MAX]}... ({len(value)} characters)"


def _with_values(kept: dict[str, str]) -> str:
    return ", ".join(f"{name} stays {value}" for name, value in kept.items())
