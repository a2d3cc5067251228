"""The metadata of cluster links: the links, their topics and groups, the commands that change them, and queries.

A link copies topics from another Kafka cluster, the source, with the same offsets. Links and their other state are
stored in `keyspaces`. A linked topic's row is a hidden config of that topic, so it is deleted with the topic.
`control.links` has the rules of the commands.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import lru_cache
from typing import Final
from uuid import UUID

from automq_broker.contract.offset_gaps import Gaps
from automq_broker.kernel.ids import BrokerEpoch, NodeId
from automq_broker.metadata import json_rows, keyspaces
from automq_broker.metadata.commands import Command, SetConfigs
from automq_broker.metadata.internal_topics import INTERNAL_PARTITIONS
from automq_broker.metadata.link_rows import EARLIEST as EARLIEST  # noqa: PLC0414
from automq_broker.metadata.link_rows import OWN_GROUPS as OWN_GROUPS  # noqa: PLC0414
from automq_broker.metadata.link_rows import Gap as Gap  # noqa: PLC0414
from automq_broker.metadata.link_rows import LastKnown as LastKnown  # noqa: PLC0414
from automq_broker.metadata.link_rows import Link as Link  # noqa: PLC0414
from automq_broker.metadata.rows import LINK_CONFIG, NO_UUID, ResourceType, TopicRow
from automq_broker.metadata.state_tables import StateTables

NOT_SEALED: Final = -1
"""The cut offset of a partition that its leader has not sealed."""

UNCHECKED_MS: Final = 1
"""The value in `LinkedTopic.caught_up_ms` of a compacted partition that may have missed a tombstone."""

ALL_TOPICS: Final = NO_UUID
"""The key of the `LastKnown` row that stands for the topics without a row of their own."""

_OWN_IDS_FROM: Final = 1 << 50
"""Kafka counts producer ids from 0. This broker starts at the time in microseconds, which is above this value."""

_NO_IDS: Final = 1 << 63


class TopicState(StrEnum):
    """The state of a linked topic. Only a PROMOTED topic stores writes of local clients."""

    FOLLOWING = "following"
    """The leaders copy from the source, and forward produce requests to it if the link does."""
    PAUSED = "paused"
    """Nothing is copied or forwarded."""
    DRAINING = "draining"
    """Promotion has begun. Nothing is forwarded. Once `may_seal` is set, each leader copies to the end and seals."""
    FAILING_OVER = "failing-over"
    """The source is no longer asked. Each leader aborts the open transactions and seals."""
    DEMOTING = "demoting"
    """A local topic is about to follow. It refuses new writes, and each leader seals once its transactions have ended."""
    PROMOTED = "promoted"
    """The topic is an ordinary topic. The row keeps the cut offsets."""
    FAILED = "failed"
    """Copying has stopped for `reason`. The topic stays readable."""


class Reason(StrEnum):
    """Why a linked topic has failed."""

    DIVERGED = "Diverged"
    """The source's log differs from the copy, or ends before it."""
    SOURCE_GONE = "SourceGone"
    """The topic was deleted at the source."""
    SOURCE_REPLACED = "SourceReplaced"
    """The source's topic has another topic id, or the address leads to another cluster."""
    OVERRUN = "Overrun"
    """The source deleted records before they were copied. Only earlier releases set it; this one stores a `Gap`."""
    TOO_LATE = "TooLate"
    """The source's log cleaner removed a tombstone or a transaction marker before it was copied."""
    OLD_FORMAT = "OldFormat"
    """The source holds a message of format v0 or v1."""
    CORRUPT_BATCH = "CorruptBatch"
    """The source repeatedly returned a batch with a wrong checksum or size."""
    BATCH_TOO_LARGE = "BatchTooLarge"
    """A batch is larger than this broker's WAL accepts."""


NEXT_STATES: Final[Mapping[TopicState, frozenset[TopicState]]] = {
    state: frozenset({state, *map(TopicState, names.split())})
    for state, names in {
        TopicState.FOLLOWING: "paused draining failing-over failed",
        TopicState.PAUSED: "following failing-over failed",
        TopicState.DRAINING: "following promoted failing-over failed",
        TopicState.FAILING_OVER: "promoted",
        TopicState.DEMOTING: "following promoted",
        TopicState.PROMOTED: "demoting",
        TopicState.FAILED: "following failing-over",
    }.items()
}
"""The legal changes of state. A change may also keep the state. A failed topic follows again only if `can_resume`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LinkedTopic:
    """The link state of one topic."""

    link: str
    state: TopicState
    attempt: int = 0
    """The number of changes of this row by `ChangeLinkedTopics`. Seals belong to one attempt."""
    source_topic_id: UUID = NO_UUID
    """NO_UUID if the source has no topic ids."""
    since_ms: int = 0
    """When the topic entered its state."""
    reason: str = ""
    """A `Reason` while the topic is FAILED; otherwise a word for why the last promotion was given up."""
    detail: str = ""
    """A sentence for users about the failure, or about why the last promotion was given up."""
    may_seal: bool = False
    """While DRAINING: writes to the source have stopped, so the leaders may seal."""
    has_fenced_source: bool = False
    """Whether the link may have added ACLs at the source that deny writes. It is set before they are added."""
    has_opened_source: bool = False
    """Whether those ACLs include an ALLOW rule, which keeps readers in at a source that allows by default."""
    cutover_topics: int = 0
    """While DRAINING: the number of topics with the same `since_ms` that are promoted together."""
    producers_stopped: bool = False
    """Whether the user has stated that no producer writes to the source."""
    deadline_ms: int = 0
    """When an unfinished promotion is given up."""
    has_failed_over: bool = False
    """Whether the topic is or was cut without asking the source, whose later records then differ. `change_of` sets it."""
    cut_offsets: tuple[int, ...] = ()
    """By partition index: the sealed end, or NOT_SEALED. Only `SealPartitions` sets them."""
    caught_up_ms: tuple[int, ...] = ()
    """By partition index: a time at which the copy had reached the source's end, or 0 if it never has.

    `MarkCaughtUp` sets each once, and renews it only for compacted topics. See also `UNCHECKED_MS`.
    """

    def cut_offset(self, index: int) -> int:
        """Return a partition's sealed end, or NOT_SEALED."""
        return self.cut_offsets[index] if index < len(self.cut_offsets) else NOT_SEALED

    def is_sealed(self, partitions: int) -> bool:
        """Whether all partitions of a topic with this many partitions are sealed."""
        return len(self.cut_offsets) == partitions and NOT_SEALED not in self.cut_offsets


# --- commands ---


@dataclass(frozen=True, slots=True, kw_only=True)
class PutLink(Command[None]):
    """Asks the controller to create or change a link.

    `link.version` must be the stored version + 1, and 1 for a new link; otherwise the command raises NotMine. It raises
    ClientFault for an invalid name or pattern. A repeat succeeds.
    """

    link: Link


@dataclass(frozen=True, slots=True, kw_only=True)
class DeleteLink(Command[None]):
    """Asks the controller to delete a link with its groups, ACL records and the rows of its promoted topics.

    Raises Refused while the link has a topic that is not promoted. A repeat succeeds.
    """

    name: str


@dataclass(frozen=True, slots=True, kw_only=True)
class NewLinkedTopic:
    """One topic of `LinkTopics`. If a topic with this name and `topic_id` exists, it is adopted as it is."""

    name: str
    topic_id: UUID
    partitions: int
    source_topic_id: UUID = NO_UUID
    configs: Mapping[str, str] = field(default_factory=dict)
    replication_factor: int = 1
    state: TopicState = TopicState.FOLLOWING
    """FOLLOWING, PAUSED or DEMOTING. An existing topic that clients may be writing to must begin as DEMOTING."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LinkTopics(Command[None]):
    """Asks the controller to create topics and mark them as linked, all in one commit or not at all.

    The commit also creates `__transaction_state` if it is missing. Raises what CreateTopic raises, and Refused for an
    unknown link, a topic that follows another link, or a cluster whose `transaction.version` is 0. A repeat succeeds.
    """

    link: str
    topics: tuple[NewLinkedTopic, ...]
    now_ms: int
    transactions_topic_partitions: int = INTERNAL_PARTITIONS


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicChange:
    """One topic of `ChangeLinkedTopics`. Use `change_of` to build it."""

    topic_id: UUID
    expected_state: TopicState
    row: LinkedTopic
    """The new row. Its `attempt` must be the stored attempt + 1."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeLinkedTopics(Command[None]):
    """Asks the controller to replace the rows of linked topics, all in one commit or not at all.

    Raises NotMine if a topic is gone or is not at the expected state and attempt, and Refused for a change that
    `NEXT_STATES` lacks. A change to PROMOTED keeps the cut offsets, and is refused from DRAINING and FAILING_OVER unless
    every partition is sealed. Any other change clears them. A repeat succeeds.
    """

    changes: tuple[TopicChange, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Seal:
    """One partition of `SealPartitions`."""

    stream_id: int
    stream_epoch: int
    attempt: int
    end: int


@dataclass(frozen=True, slots=True, kw_only=True)
class SealPartitions(Command[None]):
    """Tells the controller that a leader appends nothing more to these partitions during their topics' attempts.

    A seal is ignored unless the topic is at that attempt, the sender has the stream open at that epoch, and `end` is the
    end of the stream's data in the bucket. So no loss of a WAL can give the sealed offsets to other records.
    """

    node_id: NodeId
    broker_epoch: BrokerEpoch
    seals: tuple[Seal, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class MarkCaughtUp(Command[None]):
    """Tells the controller that the copies of these partitions had reached the source's end at `at_ms`."""

    stream_ids: tuple[int, ...]
    at_ms: int


def change_of(topic: TopicRow, present: LinkedTopic, wanted: LinkedTopic) -> TopicChange:
    """Return the change from a topic's `present` row to `wanted`, which `dataclasses.replace` derived from it."""
    stays = present.has_failed_over and wanted.state is TopicState.PROMOTED
    has_failed_over = stays or wanted.state is TopicState.FAILING_OVER
    row = replace(wanted, attempt=present.attempt + 1, has_failed_over=has_failed_over, cut_offsets=(), caught_up_ms=())
    return TopicChange(topic_id=topic.topic_id, expected_state=present.state, row=row)


def moving_groups(link_name: str, group_ids: Iterable[str], now_ms: int) -> SetConfigs:
    """Return the command that records groups as moved. The link never changes a moved group's offsets again."""
    return keyspaces.LINK_MOVED_GROUPS.of(link_name).command(dict.fromkeys(group_ids, now_ms))


def following_groups(link_name: str, group_ids: Iterable[str]) -> SetConfigs:
    """Return the command that makes moved groups followed again."""
    return keyspaces.LINK_MOVED_GROUPS.of(link_name).command(deletes=group_ids)


def marking_local(link_name: str, added: Iterable[str] = (), removed: Iterable[str] = ()) -> SetConfigs:
    """Return the command that changes the set of `local_groups`."""
    return keyspaces.LINK_LOCAL_GROUPS.of(link_name).command(dict.fromkeys(added), removed)


def leaving_out(link_name: str, added: Iterable[str] = (), removed: Iterable[str] = ()) -> SetConfigs:
    """Return the command that changes the set of `left_out_topics`."""
    return keyspaces.LINK_LEFT_OUT_TOPICS.of(link_name).command(dict.fromkeys(added), removed)


# --- queries ---


def can_resume(row: LinkedTopic) -> bool:
    """Whether a failed topic may follow again. Earlier releases set these reasons also for a copy that can continue."""
    return row.state is TopicState.FAILED and row.reason in (Reason.OVERRUN, Reason.TOO_LATE)


def adopted_ms(state: StateTables, link_name: str, topic_id: UUID) -> int | None:
    """Return when the link adopted a local topic, or None if it did not. Earlier releases do not store the time."""
    return keyspaces.LINK_ADOPTIONS.of(link_name).get(state, topic_id)


def linked_ms(state: StateTables, link_name: str, topic_id: UUID) -> int:
    """Return when the link created or adopted one of its topics."""
    return adopted_ms(state, link_name, topic_id) or state.stored_topics[topic_id].created_ms


def copy_since_ms(state: StateTables, link_name: str, topic_id: UUID) -> int:
    """Return when one of a link's topics last became a copy."""
    demoted_ms = keyspaces.LINK_DEMOTIONS.of(link_name).get(state, topic_id)
    return demoted_ms or linked_ms(state, link_name, topic_id)


def last_known(state: StateTables, link_name: str, topic_id: UUID) -> LastKnown:
    """Return what is stored about a topic at its source."""
    keyspace = keyspaces.LINK_LAST_KNOWN.of(link_name)
    stored = keyspace.get(state, topic_id) or keyspace.get(state, ALL_TOPICS)
    return stored or LastKnown(reached_ms=copy_since_ms(state, link_name, topic_id))


def source_gaps(state: StateTables, link_name: str, stream_id: int) -> Gaps:
    """Return the offsets that the source is known to skip in the partition of which this stream is the copy."""
    return keyspaces.LINK_SOURCE_GAPS.of(link_name).get(state, stream_id) or ()


def gap_of(state: StateTables, link: Link, name: str, topic_id: UUID, index: int) -> Gap | None:
    """Return a partition's latest gap. Rows of an earlier copy or link with the same name are ignored."""
    gap = keyspaces.LINK_GAPS.of(link.name).get(state, (name, index))
    return gap if gap is not None and gap.topic_id == topic_id and gap.at_ms >= link.created_ms else None


def gaps(state: StateTables, link: Link, topic: TopicRow) -> dict[int, Gap]:
    """Return the latest gap of each of a topic's partitions that has one, by index."""
    if not keyspaces.LINK_GAPS.of(link.name).read(state):
        return {}
    found = (gap_of(state, link, topic.name, topic.topic_id, index) for index in range(len(topic.partitions)))
    return {index: gap for index, gap in enumerate(found) if gap is not None}


def is_compacted(cleanup_policy: str | None) -> bool:
    """Whether a topic with this `cleanup.policy` is compacted. Its old records are current, so a link copies it whole."""
    return "compact" in (each.strip() for each in (cleanup_policy or "").split(","))


def is_deleted_by_retention(cleanup_policy: str) -> bool:
    """Whether `retention.ms` and `retention.bytes` apply to a topic with this `cleanup.policy`."""
    return "delete" in (each.strip() for each in cleanup_policy.split(","))


def has_links(state: StateTables) -> bool:
    """Whether the cluster has any link."""
    return bool(keyspaces.LINKS.read(state))


def all_links(state: StateTables) -> list[Link]:
    """Return the links, by name."""
    stored = keyspaces.LINKS.read(state)
    return [stored[name] for name in sorted(stored)]


def link_named(state: StateTables, name: str) -> Link | None:
    """Return the link with this name."""
    return keyspaces.LINKS.get(state, name)


def linked(configs: Mapping[str, str]) -> LinkedTopic | None:
    """Return the row in a topic's configs (`TopicRow.configs`), or None if the topic is not linked."""
    text = configs.get(LINK_CONFIG)
    return None if text is None else _linked(text)


def unpromoted(configs: Mapping[str, str]) -> LinkedTopic | None:
    """Return the row in a topic's configs if the topic refuses local writes."""
    row = linked(configs)
    return None if row is None or row.state is TopicState.PROMOTED else row


def local_ids_from(state: StateTables, row: LinkedTopic) -> int:
    """Return the lowest producer id that belongs to a local producer in the log of an unpromoted topic.

    A local producer's batch reaches a following topic only if it was forwarded, so only such ids are forwarded.
    """
    if row.state is TopicState.DEMOTING:
        return 0
    link = link_named(state, row.link)
    return _OWN_IDS_FROM if link is not None and link.forwards else _NO_IDS


def linked_topics(state: StateTables, link_name: str | None = None) -> list[tuple[TopicRow, LinkedTopic]]:
    """Return the topics of one link, or of all links, by name. This scans all resources that have configs."""
    if not has_links(state):
        return []
    resources = state.config_rows.items()
    names = sorted(name for (kind, name), own in resources if LINK_CONFIG in own and kind == ResourceType.TOPIC)
    rows = ((topic, linked(topic.configs)) for topic in map(state.topic, names) if topic is not None)
    return [(topic, row) for topic, row in rows if row is not None and link_name in (None, row.link)]


def link_covering_topic(state: StateTables, name: str) -> Link | None:
    """Return the first link whose patterns select this topic name, and that has not left it out."""
    selecting = (link for link in all_links(state) if link.covers_topic(name))
    return next((link for link in selecting if name not in left_out_topics(state, link.name)), None)


def copying_link(state: StateTables, name: str) -> str | None:
    """Return the name of the link that copies this topic until its promotion, or that would create it, or None."""
    if name in state.topic_ids:
        row = unpromoted(state.configs(ResourceType.TOPIC, name))
        return None if row is None else row.link
    link = link_covering_topic(state, name)
    return None if link is None else link.name


def left_out_topics(state: StateTables, link_name: str) -> Mapping[str, None]:
    """Return the names that the link does not copy again: those of dropped topics and of topics that it has promoted."""
    return keyspaces.LINK_LEFT_OUT_TOPICS.of(link_name).read(state)


def moved_groups(state: StateTables, link_name: str) -> Mapping[str, int]:
    """Return the link's moved groups, each with the time of its move in ms."""
    return keyspaces.LINK_MOVED_GROUPS.of(link_name).read(state)


def local_groups(state: StateTables, link_name: str) -> Mapping[str, None]:
    """Return those of the `moved_groups` that did not come from the source."""
    return keyspaces.LINK_LOCAL_GROUPS.of(link_name).read(state)


@lru_cache(maxsize=16_384)
def _linked(text: str) -> LinkedTopic:
    return json_rows.decode(LinkedTopic, text)
