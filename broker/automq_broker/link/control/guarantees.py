"""Gives a promoted topic the guarantees of its source: durability, deletion protection, validation and retention hold.

A copy does not get them while it follows, because it could then wait for a broker that may lead it, or could not be
copied again. The exception is the hold, without which the log cleaner would compact the copy.

1. Each synchronisation of configs records the source's guarantees (`record`), so a failover needs no source.
2. Just before a topic is promoted, `give` sets them. A config that a user has set on the copy stays as it is.
3. A promotion is refused for a guarantee that this cluster cannot give (`missing`). A failover goes on without it. The
   status names it before and afterwards, and `give_late` sets it as soon as that is possible.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from functools import cache, partial
from typing import Final

from automq_broker.concurrency.many_tasks import run_each
from automq_broker.concurrency.time_slicer import Priority
from automq_broker.contract.admin.links import LinkProblem
from automq_broker.contract.durability import TOPIC_CONFIG, Durability
from automq_broker.contract.trash import HOLD_CONFIG
from automq_broker.kernel.errors import ClientFault
from automq_broker.link.control.context import Context, Linked, listed, problem
from automq_broker.metadata import durability, keyspaces, links, schemas_topic
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.configs.topic import SCHEMA_VALIDATION
from automq_broker.metadata.links import Link, TopicState
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.state_tables import StateTables

MISSING: Final = "GuaranteeMissing"
"""The reason of every problem and warning about a guarantee."""

_HELD: Final = f"{HOLD_CONFIG}=true"


async def record(context: Context, link: Link, found: Mapping[str, tuple[str, ...]]) -> None:
    """Store the guarantees of the source's topics, by topic name, and let the hold of each copy follow the source's."""
    state, stored = context.metadata.state, keyspaces.LINK_GUARANTEES.of(link.name)
    held = (name for name, now in found.items() if _HELD in (*now, *(stored.get(state, name) or ())))
    await run_each((_follow_hold(context, name, _HELD in found[name]) for name in held), Priority.URGENT)
    await _store(context, link, found)


async def _follow_hold(context: Context, topic: str, is_held: bool) -> None:
    """Set or end the hold of a copy whose source has or had one. Other holds are from a restore of this cluster."""
    configs = context.metadata.state.configs(ResourceType.TOPIC, topic)
    if links.unpromoted(configs) is not None and is_held != (HOLD_CONFIG in configs):
        release = SetConfigs(resource_type=ResourceType.TOPIC, resource_name=topic, upserts={}, deletes=(HOLD_CONFIG,))
        await context.metadata.submit(_setting(context, topic, HOLD_CONFIG, "true") if is_held else release)


async def _store(context: Context, link: Link, wanted: Mapping[str, tuple[str, ...]]) -> None:
    state, stored = context.metadata.state, keyspaces.LINK_GUARANTEES.of(link.name)
    if changed := {name: now for name, now in wanted.items() if now != (stored.get(state, name) or ())}:
        upserts = {name: now for name, now in changed.items() if now}
        await context.metadata.submit(stored.command(upserts, changed.keys() - upserts.keys()))


def missing(context: Context, link: Link, topics: Sequence[Linked], *, is_failover: bool) -> list[LinkProblem]:
    """Return a problem for each guarantee that some of these topics lack after a promotion or failover."""
    state = context.metadata.state
    obstacle = cache(partial(_obstacle, state, is_failover=is_failover))
    promoted = {each.name for each in topics if each.row.state is TopicState.PROMOTED}
    lacking = defaultdict(list)
    for topic, configs in _due(state, link, topics).items():
        for name, value in configs.items():
            if why := obstacle(name, value) or ("the topic's other configs prevent it" if topic in promoted else ""):
                lacking[name, value, why].append(topic)
    return [
        problem(
            "",
            MISSING,
            f"the source has {name}={value} on {listed(names)}, which this cluster cannot give ({why}). To do without "
            "it, " + ("release the hold at the source" if name == HOLD_CONFIG else f"set {name} to another value here"),
        )
        for (name, value, why), names in sorted(lacking.items())
    ]


def hold_warnings(context: Context, topics: Sequence[Linked]) -> list[LinkProblem]:
    """Return a warning that names the topics whose retention is on hold, if there are any."""
    state = context.metadata.state
    held = [each.name for each in topics if HOLD_CONFIG in state.configs(ResourceType.TOPIC, each.name)]
    message = f"retention and compaction stay on hold until you run `automq topic release`: {listed(held)}"
    return [problem("", "RetentionHeld", message)] if held else []


async def give(context: Context, link: Link, topics: Sequence[Linked], *, is_failover: bool) -> list[str]:
    """Set the guarantees that this cluster can give, and say why each of the others was not set."""
    state, refusals = context.metadata.state, []
    obstacle = cache(partial(_obstacle, state, is_failover=is_failover))

    async def give_one(topic: str, name: str, value: str) -> None:
        if not (why := obstacle(name, value)):
            try:
                await context.metadata.submit(_setting(context, topic, name, value))
            except ClientFault as fault:
                why = str(fault)
        if why:
            refusals.append(f"{topic} cannot get {name}={value} ({why})")

    due = _due(state, link, topics)
    await run_each(
        (give_one(topic, *each) for topic, configs in due.items() for each in configs.items()), Priority.URGENT
    )
    return sorted(refusals)


async def give_late(context: Context, link: Link, topics: Iterable[Linked]) -> None:
    """Set what promoted topics still lack, and forget what they have, so that a user can remove it."""
    recorded = keyspaces.LINK_GUARANTEES.of(link.name).read(context.metadata.state)
    promoted = [each for each in topics if each.row.state is TopicState.PROMOTED and each.name in recorded]
    await give(context, link, promoted, is_failover=True)
    due = _due(context.metadata.state, link, promoted)
    left = {each.name: tuple(map("=".join, due.get(each.name, {}).items())) for each in promoted}
    await _store(context, link, left)


def _due(state: StateTables, link: Link, topics: Iterable[Linked]) -> dict[str, dict[str, str]]:
    """Return the source's guarantees that each topic neither has by default nor has a value of its own for."""
    recorded, policy = keyspaces.LINK_GUARANTEES.of(link.name).read(state), durability.Policy(state)
    due: dict[str, dict[str, str]] = defaultdict(dict)
    for topic in (each.name for each in topics if each.name in recorded):
        own = state.configs(ResourceType.TOPIC, topic)
        for name, _, value in (each.partition("=") for each in recorded[topic]):
            if name not in own and not (name == TOPIC_CONFIG and policy.wanted(topic) is Durability.REGIONAL):
                due[topic][name] = value
    return due


def _obstacle(state: StateTables, name: str, value: str, *, is_failover: bool) -> str:
    """Say why no topic can get this config now without becoming unavailable to its producers, or return ""."""
    try:
        durability.check_configs(state, ResourceType.TOPIC, "", {name: value})
    except ClientFault as fault:
        return str(fault)
    if name == TOPIC_CONFIG and not durability.Policy(state).leaders(Durability.REGIONAL):
        return "no regional broker serves"
    if name == SCHEMA_VALIDATION.name:
        if not schemas_topic.is_on(state):
            return "the built-in schema registry is off"
        if is_failover and links.linked(state.configs(ResourceType.TOPIC, schemas_topic.SCHEMAS_TOPIC)) is None:
            return f"no link copies {schemas_topic.SCHEMAS_TOPIC}, so the producers' schema ids would be rejected"
    return ""


def _setting(context: Context, topic: str, name: str, value: str) -> SetConfigs:
    """Return the command that sets a config. The hold is described as `true`, and stored as the time when it began."""
    upserts = {name: str(context.clock.now_ms()) if name == HOLD_CONFIG else value}
    return SetConfigs(resource_type=ResourceType.TOPIC, resource_name=topic, upserts=upserts, deletes=())
