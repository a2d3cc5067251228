"""Lists and changes topics, and lists their tables and the trash, through the admin API, in pages and batches."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple, assert_never
from uuid import UUID

from automq_broker.contract import admin
from automq_broker.contract.admin.refusals import Refusal
from automq_broker.contract.admin.trash import (
    ReleaseHoldRequest,
    Restored,
    RestoreRequest,
    Trash,
    TrashChanged,
    TrashedTopic,
)

from automq_operator.act.context import Brokers
from automq_operator.broker_api import REQUEST_BYTES_MAX, NoAnswerError, NotUnderstoodError, RefusedError, encoded
from automq_operator.entities.topics.planner import ChangeTopic, CreateTopic, DeleteTopic, Topic, TopicStep

_BATCH_TOPICS: Final = 200
_PAGE_TABLES: Final = 200
_BATCH_PARTITIONS: Final = 5_000
"""Half the brokers' limit per request: the brokers choose the partition count of a topic that specifies none."""


class Listing(NamedTuple):
    """All non-internal topics by name, the trash by topic id, and the counter that orders listings by age."""

    topics: dict[str, Topic]
    trash: dict[UUID, TrashedTopic]
    created: int


async def all_topics(
    brokers: Brokers, answering: Sequence[int], created: int, needs_trash: Callable[[Mapping[str, Topic]], bool]
) -> Listing:
    """List the topics, and the trash only if `needs_trash` says so for these topics.

    A response older than `created` is ignored, because it may lack a topic that exists. Raises NoAnswerError or
    RefusedError.
    """
    for node_id in answering:
        try:
            topics, seen = await _topics_of(brokers, node_id)
            if seen >= created:
                # ORDER: afterwards and from the same broker, so that the trash has every deletion that the list shows.
                return Listing(topics, await _trash_of(brokers, node_id) if needs_trash(topics) else {}, seen)
        except NoAnswerError:
            continue
    raise NoAnswerError("no broker reports an up-to-date list of topics")


async def _topics_of(brokers: Brokers, node_id: int) -> tuple[dict[str, Topic], int]:
    found: dict[str, Topic] = {}
    after: str | None = ""
    created: int | None = None
    while after is not None:
        page = await brokers.read(node_id, admin.TOPICS, admin.Topics, after=after, limit=admin.PAGE_ROWS_MAX)
        for each in page.topics:
            if not each.is_internal:
                found[each.name] = Topic(
                    name=each.name,
                    topic_id=each.topic_id,
                    partitions=each.partitions,
                    replicas=each.replicas,
                    configs=each.configs,
                    link=each.link,
                    durability=each.durability,
                    held_since_ms=each.held_since_ms,
                )
        # The first page is the oldest one.
        created = page.created if created is None else created
        after = page.next
    return found, created or 0


async def _trash_of(brokers: Brokers, node_id: int) -> dict[UUID, TrashedTopic]:
    found: dict[UUID, TrashedTopic] = {}
    after: str | None = ""
    while after is not None:
        page = await brokers.read(node_id, admin.TRASH, Trash, after=after, limit=admin.PAGE_ROWS_MAX)
        found |= {each.topic_id: each for each in page.topics}
        after = page.next
    return found


async def restore(brokers: Brokers, answering: Sequence[int], topic_id: UUID, *, may_swap: bool) -> None:
    """Restore a topic from the trash under its own name. Raises NoAnswerError or RefusedError."""
    await brokers.change(answering, admin.RESTORE_TOPIC, Restored, RestoreRequest(topic_id=topic_id, swap=may_swap))


async def release_hold(brokers: Brokers, answering: Sequence[int], topic_id: UUID) -> None:
    """Let the records of a restored topic expire again. Raises NoAnswerError or RefusedError."""
    await brokers.change(answering, admin.RELEASE_HOLD, TrashChanged, ReleaseHoldRequest(topic_id=topic_id))


async def all_tables(brokers: Brokers, answering: Sequence[int]) -> dict[str, admin.Table] | None:
    """Return the Iceberg tables by topic, or None if they are unknown now."""
    for node_id in answering:
        try:
            return await _tables_of(brokers, node_id, answering)
        except (NoAnswerError, RefusedError):  # the topics' conditions do not depend on their tables
            continue
    return None


async def _tables_of(brokers: Brokers, node_id: int, answering: Sequence[int]) -> dict[str, admin.Table] | None:
    found: dict[str, admin.Table] = {}
    after: str | None = ""
    while after is not None:
        page = await brokers.read(node_id, admin.TABLES, admin.Tables, after=after, limit=_PAGE_TABLES)
        if page.ask is not None:
            if page.ask in answering:
                with suppress(NoAnswerError):
                    return await _tables_of(brokers, page.ask, ())
            return None
        found |= {each.topic: each for each in page.tables}
        after = page.next
    return found


async def apply(brokers: Brokers, answering: Sequence[int], steps: Collection[TopicStep]) -> dict[UUID, Refusal]:
    """Send all steps, and return the brokers' reasons for rejections by topic id. Raises NoAnswerError or RefusedError."""
    refused: dict[UUID, Refusal] = {}
    for batch in _batches(step for step in steps if not _replicas(step)):
        refused |= await _send(brokers, answering, batch)
    # Release 0.5.0 rejects a whole request that names replicas, which must not hold back the other topics.
    for batch in _batches(filter(_replicas, steps)):
        try:
            refused |= await _send(brokers, answering, batch)
        except NotUnderstoodError as error:
            refusal = Refusal(code="", message=f"spec.replicas needs brokers of the operator's release: {error}")
            refused |= {each.topic_id: refusal for each in batch.create}
            refused |= {each.topic_id: refusal for each in batch.change}
    return refused


async def _send(brokers: Brokers, answering: Sequence[int], batch: admin.TopicsRequest) -> dict[UUID, Refusal]:
    return (await brokers.change(answering, admin.APPLY_TOPICS, admin.TopicsChanged, batch)).refusals


def _replicas(step: TopicStep) -> dict[str, Any]:
    """Return the field that sets the step's replication factor, if it has one."""
    return {} if isinstance(step, DeleteTopic) or step.replicas is None else {"replicas": step.replicas}


def _batches(steps: Iterable[TopicStep]) -> Iterator[admin.TopicsRequest]:
    batch: list[TopicStep] = []
    size = partitions = 0
    for step in steps:
        added = len(encoded(_request([step])))
        more = 0 if isinstance(step, DeleteTopic) else step.partitions or 1
        is_full = (
            size + added > REQUEST_BYTES_MAX or partitions + more > _BATCH_PARTITIONS or len(batch) == _BATCH_TOPICS
        )
        if batch and is_full:
            yield _request(batch)
            batch, size, partitions = [], 0, 0
        batch.append(step)
        size += added
        partitions += more
    if batch:
        yield _request(batch)


def _request(steps: Sequence[TopicStep]) -> admin.TopicsRequest:
    create: list[admin.NewTopic] = []
    change: list[admin.TopicChange] = []
    delete: list[UUID] = []
    for step in steps:
        match step:
            case CreateTopic():
                create.append(
                    admin.NewTopic(
                        name=step.topic,
                        topic_id=step.topic_id,
                        partitions=step.partitions,
                        configs=dict(step.configs),
                        **_replicas(step),
                    )
                )
            case ChangeTopic():
                change.append(
                    admin.TopicChange(
                        topic_id=step.topic_id,
                        partitions=step.partitions,
                        set=dict(step.upserts),
                        unset=step.deletes,
                        **_replicas(step),
                    )
                )
            case DeleteTopic():
                delete.append(step.topic_id)
            case _:
                assert_never(step)
    return admin.TopicsRequest(create=tuple(create), change=tuple(change), delete=tuple(delete))
