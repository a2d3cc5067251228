"""The controller's rules for hiding, expiring, undeleting and purging records. `metadata.hidden` tells the protocol."""

from collections.abc import Mapping
from itertools import chain
from typing import Final

from automq_broker.contract.trash import HOLD_CONFIG
from automq_broker.kernel.errors import NotMine
from automq_broker.metadata import features, former_configs, hidden, links
from automq_broker.metadata.control import streams, topics
from automq_broker.metadata.decision import Decision
from automq_broker.metadata.hidden import ExpireHidden, HideRecords, LowerStarts, PurgeHidden, UndeleteRecords
from automq_broker.metadata.keyspaces import HidingStep
from automq_broker.metadata.records import ConfigsChanged
from automq_broker.metadata.rows import UNDELETIONS_CONFIG, ResourceType
from automq_broker.metadata.state_tables import StateTables
from automq_broker.metadata.tables import Stream, Topic

_STEPS_MAX: Final = 24


def hide(state: StateTables, command: HideRecords) -> Decision[None]:
    """Raise the visible start. It never passes the committed end."""
    stream = _checked_stream(state, command)
    if command.start_offset <= hidden.visible_start(state, stream.stream_id):
        return Decision((), None)
    steps = _appended(
        hidden.steps_of(state, stream), HidingStep(command.start_offset, command.now_ms, command.until_ms)
    )
    keyspace = hidden.keyspace_of(state.stored_topics[stream.topic_id])
    return Decision((keyspace.record({stream.stream_id: steps}),), None)


def _appended(steps: tuple[HidingStep, ...], new: HidingStep) -> tuple[HidingStep, ...]:
    """Return the steps with a new last one. Steps with one deadline are joined, as are the closest two beyond the limit.

    A joined step has the earlier `since_ms`, from which an erasure counts, and the later deadline.
    """
    steps = (*steps, new)
    if len(steps) > 1 and steps[-2].until_ms == new.until_ms:
        place = len(steps) - 2
    elif len(steps) > _STEPS_MAX:
        places = (each for each in range(len(steps) - 1) if steps[each].until_ms != hidden.PURGED)
        place = min(places, key=lambda each: steps[each + 1].until_ms - steps[each].since_ms)
    else:
        return steps
    first, second = steps[place : place + 2]
    joined = HidingStep(second.offset, first.since_ms, max(first.until_ms, second.until_ms))
    return (*steps[:place], joined, *steps[place + 2 :])


def expire(state: StateTables, command: ExpireHidden) -> Decision[None]:
    """Raise the stored start, unless the records were undeleted meanwhile."""
    _checked_stream(state, command)
    return streams.advance_start(state, command)


def _checked_stream(state: StateTables, command: HideRecords | ExpireHidden) -> Stream:
    features.check_has_undo(state)
    stream = streams.committed_up_to(state, command)
    name = state.stored_topics[stream.topic_id].name
    if hidden.undeletions(state.configs(ResourceType.TOPIC, name)) != command.undeletions:
        raise NotMine(f"the records of {name} were undeleted meanwhile")
    return stream


def undelete(state: StateTables, command: UndeleteRecords) -> Decision[None]:
    """Drop a topic's steps since a time, and refuse its leaders' commands that are still on their way."""
    features.check_has_undo(state)
    topic = topics.existing(state, command.topic_id)
    configs = state.configs(ResourceType.TOPIC, topic.name)
    upserts = {UNDELETIONS_CONFIG: str(hidden.undeletions(configs) + 1)}
    if command.sets_hold and HOLD_CONFIG not in configs:
        upserts[HOLD_CONFIG] = str(command.now_ms)
    before = hidden.keyspace_of(topic).read(state)
    return _changed(topic, upserts, {key: hidden.kept_by_undeletion(before[key], command.since_ms) for key in before})


def lower_starts(state: StateTables, command: LowerStarts) -> Decision[None]:
    """Lower the visible starts of a link's copy, and refuse its leaders' commands that are still on their way."""
    topic = topics.existing(state, command.topic_id)
    configs = state.configs(ResourceType.TOPIC, topic.name)
    if links.unpromoted(configs) is None:
        raise NotMine(f"{topic.name} no longer follows a link")
    before = hidden.keyspace_of(topic).read(state)
    starts = zip(command.stream_ids, command.start_offsets, strict=True)
    steps = {key: hidden.lowered(state, state.streams[key], start) for key, start in starts if key in before}
    if all(each == before[key] for key, each in steps.items()):
        return Decision((), None)
    return _changed(topic, {UNDELETIONS_CONFIG: str(hidden.undeletions(configs) + 1)}, steps)


def purge(state: StateTables, command: PurgeHidden) -> Decision[None]:
    """Make a topic's steps due and final, and forget its former configs."""
    features.check_has_undo(state)
    topic = topics.existing(state, command.topic_id)
    before = hidden.keyspace_of(topic).read(state)
    due = {key: (HidingStep(steps[-1].offset, steps[0].since_ms, hidden.PURGED),) for key, steps in before.items()}
    return _changed(topic, former_configs.after_purge(command.now_ms), due)


def _changed(topic: Topic, upserts: Mapping[str, str], steps: Mapping[int, tuple[HidingStep, ...]]) -> Decision[None]:
    flat = tuple(chain.from_iterable(upserts.items()))
    configs = ConfigsChanged(resource_type=ResourceType.TOPIC, resource_name=topic.name, upserts=flat, deletes=())
    left, gone = {key: each for key, each in steps.items() if each}, [key for key, each in steps.items() if not each]
    return Decision((configs, hidden.keyspace_of(topic).record(left, gone)) if steps else (configs,), None)
