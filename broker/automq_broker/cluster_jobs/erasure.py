"""Runs on the controller for POST /v1/erase: erases deleted records on all brokers now, and checks the result.

Each step covers what was deleted before it began, so an erasure ends although producers and retention continue. Its state
is only in memory. Every step can be repeated, so a new controller starts the erasure again.

An erasure destroys nothing that can be undone. It leaves the trash and hidden records, and fails until they are purged.
Objects and WALs are shared, so it also frees the bytes that other topics have already lost for good.
"""

import asyncio
import contextlib
import logging
import random
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import islice
from uuid import UUID

from automq_broker.cluster_jobs.broadcast import Send
from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.contract import admin, tables
from automq_broker.contract.admin.erasure import EraseRequest, Erasure
from automq_broker.contract.durability import WalKind
from automq_broker.contract.restore import RELEASE_COMMAND, Hold
from automq_broker.engine.erasure import ErasureStep, TopicSelection
from automq_broker.engine.point_contents import DeletedRecords
from automq_broker.engine.retention.object_gc import ObjectGarbageCollector
from automq_broker.engine.retention.point_gc import PointCollector
from automq_broker.kernel.errors import NotMine, Refused, Retry
from automq_broker.kernel.ids import NodeId, ObjectId, StreamId
from automq_broker.kernel.steps import Steps
from automq_broker.metadata import durability, hidden, points, restored, trash
from automq_broker.metadata.commands import CATCH_UP
from automq_broker.metadata.keyspaces import Point
from automq_broker.metadata.rows import NO_VOLUME, NodeRow, NodeStatus, ResourceType, original_name
from automq_broker.metadata.state import State
from automq_broker.objects import keys
from automq_broker.ports import Bucket, BucketDenied, BucketUnavailable, Metadata, PeerDenied, PeerUnavailable
from automq_broker.wal import segments
from automq_broker.wire.apis.k20013_erase_step import EraseStepRequest, EraseStepResponse

audit = logging.getLogger("automq.audit")

_KEYS_MAX = 100
_TOPICS_NAMED = 5
_CLEANING_ROUNDS_MAX = 4
_MOVE_PAUSE_S = 2.0


@dataclass(slots=True)
class _FoundTopics:
    """The selected topics whose records an erasure does not reach, and the patterns that match no topic."""

    trashed: dict[UUID, str] = field(default_factory=dict)
    held: list[str] = field(default_factory=list)
    with_table: list[str] = field(default_factory=list)
    unmatched: set[str] = field(default_factory=set)


@dataclass(slots=True)
class _Run:
    """The progress of one erasure."""

    request: EraseRequest
    selection: TopicSelection
    step: str = "waiting for the previous erasure"
    problems: list[str] = field(default_factory=list)
    objects_deleted: int = 0
    points: tuple[int, ...] = ()
    found: _FoundTopics = field(default_factory=_FoundTopics)
    unpurged: list[str] = field(default_factory=list)
    is_finished: bool = False


class ClusterErasure:
    """Runs the erasures that administrators request, one at a time.

    `send` can reach any broker, including this one. `buckets` are those in which other brokers' WALs may be.
    """

    def __init__(
        self,
        *,
        node_id: NodeId,
        metadata: Metadata,
        sweeper: ObjectGarbageCollector,
        point_collector: PointCollector,
        deleted_in: Callable[[Point], Awaitable[DeletedRecords]],
        buckets: Sequence[Bucket],
        send: Send[EraseStepRequest, EraseStepResponse],
        rng: random.Random,
    ) -> None:
        self._node_id = node_id
        self._metadata = metadata
        self._sweeper = sweeper
        self._point_collector = point_collector
        self._deleted_in = deleted_in
        self._buckets = buckets
        self._send = send
        self._rng = rng
        self._runs: dict[UUID, _Run] = {}
        self._waiting: dict[tuple[tuple[str, ...], ...], _Run] = {}
        """The erasures that have not begun, by their patterns. Only they cover all deletions before a request."""
        self._is_requested = asyncio.Event()

    async def request(self, request: EraseRequest) -> Erasure:
        """Start an erasure unless its key is known, and return its progress.

        Raises NotMine unless this is the controller, and Refused for an invalid pattern.
        """
        if not self._metadata.is_active_controller:
            raise NotMine("only the controller erases")
        if (run := self._runs.get(request.erasure)) is None:
            patterns = request.topics, request.exclude_topics
            run = self._waiting.setdefault(patterns, _Run(request, TopicSelection(*patterns)))
            self._runs[request.erasure] = run
            self._is_requested.set()
            selected = {"topics": list(request.topics), "exclude_topics": list(request.exclude_topics)}
            audit.info("erasure requested", extra={"erasure": str(request.erasure), "by": "(admin token)", **selected})
            if len(self._runs) > _KEYS_MAX:
                del self._runs[next(iter(self._runs))]
        return Erasure(
            is_finished=run.is_finished,
            step="" if run.is_finished else run.step,
            problems=tuple(run.problems[: admin.PAGE_ROWS_MAX]),
            objects_deleted=run.objects_deleted,
            trashed_topics=len(run.found.trashed),
            trashed_names=tuple(islice(run.found.trashed.values(), _TOPICS_NAMED)),
            points=run.points,
            unpurged_topics=tuple(run.unpurged[: admin.PAGE_ROWS_MAX]),
            table_topics=tuple(run.found.with_table[: admin.PAGE_ROWS_MAX]),
            unmatched_patterns=tuple(sorted(run.found.unmatched)),
        )

    async def run(self) -> None:
        """Run the requested erasures, forever."""
        while True:
            await self._is_requested.wait()
            run = self._waiting.pop(next(iter(self._waiting)))
            if not self._waiting:
                self._is_requested.clear()
            try:
                await self._erase(run)
            except (NotMine, Retry, Refused) as error:
                run.problems.append(f"the erasure stopped while {run.step}: {error}")
            run.is_finished = True
            audit.info("erasure finished", extra={"objects": run.objects_deleted, "problems": len(run.problems)})

    async def _erase(self, run: _Run) -> None:
        run.step = "uploading and erasing the WALs, applying retention and compacting by key"
        await self._metadata.submit(CATCH_UP)
        # ORDER: the trash and the holds are read first. A purge or release during the erasure may come too late for it.
        run.found = await run_sliced(_find_topics(self._metadata.state, run))
        is_cluster_held = restored.is_held(self._metadata.state, Hold.RETENTION)
        nodes, brokers = list(self._metadata.state.nodes.values()), []
        for node in nodes:
            if node.status is NodeStatus.STOPPED:
                if problem := await self._why_wal_remains(node):
                    run.problems.append(problem)
            elif node.status is not NodeStatus.ACTIVE:
                run.problems.append(f"broker {node.node_id} is {node.status.name}; try again when it is active")
            else:
                brokers.append(node.node_id)
        await self._clean(run, brokers)
        # ORDER: retention has hidden records in the first step. Those that expire from now on may miss the rewrites.
        run.unpurged = await run_sliced(_with_hidden_records(self._metadata.state, run))
        run.problems += _kept_on_purpose(run, is_cluster_held=is_cluster_held)
        run.step = "rewriting objects"
        # An object that its own broker could not rewrite gets another try in the check, which reports it.
        await self._on_all(run, brokers, ErasureStep.REWRITE)
        run.problems += await self._on_all(run, [self._node_id], ErasureStep.REWRITE_ALL)
        run.step = "deleting objects and listing the bucket"
        await self._point_collector.collect()
        # ORDER: these are read before the brokers catch up and give up their id blocks.
        state = self._metadata.state
        pinning = points.with_pinned_objects(state)
        object_ids, leases = list(map(ObjectId, state.deleting_entries)), list(map(ObjectId, state.blocks))
        for point in pinning:
            deleted = await self._deleted_in(point)
            deleted = deleted._replace(topics=await run_sliced(_selected(deleted.topics, run.selection)))
            if deleted:
                run.points += (point.number,)
                run.problems.append(_delay_by(point, deleted))
        problems = await self._on_all(run, brokers, ErasureStep.RELEASE)
        run.problems += problems
        running = {
            each.node_id for each in self._metadata.state.nodes.values() if each.status is not NodeStatus.STOPPED
        }
        if problems or not running <= set(brokers):
            run.problems.append(
                "replaced objects stay for s3.object.delete.retention.minutes, because a broker that did not take part "
                "may still read them"
            )
            return
        erased = await self._sweeper.erase(object_ids, leases)
        run.objects_deleted = erased.deleted
        if erased.remaining:
            count, example = len(erased.remaining), erased.remaining[0]
            run.problems.append(
                f"the bucket did not delete {count} objects, such as {example}; check its policy and locks"
            )
        run.problems += (
            f"the bucket has a saved copy of records of broker {node_id}; try again when that broker has a follower"
            for node_id in erased.copied_leaders
        )
        if erased.held_back:
            run.problems.append(
                f"{erased.held_back}. They may be the only copy of records. If the metadata is not outdated, delete "
                "them with `automq cluster sweep-orphans`"
            )

    async def _why_wal_remains(self, node: NodeRow) -> str:
        """Return why a stopped broker's WAL may hold deleted records, or "" if it is in a bucket and has no records."""
        forget = f"run `automq cluster forget {node.node_id}`"
        if durability.wal_of(self._metadata.state, node).kind is WalKind.BUCKET:
            for bucket in self._buckets:
                with contextlib.suppress(BucketDenied, BucketUnavailable):
                    if await _has_empty_wal(bucket, node.node_id):
                        return ""
            fix = "Start it, and repeat the erasure while it runs"
        elif node.volume == NO_VOLUME:
            return (
                f"the WAL of broker {node.node_id} was given up, and may hold deleted records. Delete it, and {forget}"
            )
        else:
            fix = f"Start it. If it was removed for good, {forget} and delete its WAL file or volume"
        return f"broker {node.node_id} is stopped, and its WAL ({node.volume.handle}) may hold deleted records. {fix}"

    async def _clean(self, run: _Run, brokers: list[NodeId]) -> None:
        """Run the first step until no partition has moved during it. Neither of its leaders may have cleaned such a one."""
        unsure: Collection[StreamId] | None = None
        for _ in range(_CLEANING_ROUNDS_MAX):
            before = await run_sliced(_leader_epochs(self._metadata.state, unsure))
            problems = await self._on_all(run, brokers, ErasureStep.CLEAN)
            after = await run_sliced(_leader_epochs(self._metadata.state, before))
            unsure = {key for key, epoch in after.items() if epoch is None or epoch != before[key]}
            if run.problems or not unsure:
                run.problems += problems
                return
            await asyncio.sleep(_MOVE_PAUSE_S)
        run.problems += problems
        run.problems.append(f"{len(unsure or ())} partitions are moving or have no leader; see `automq cluster moves`")

    async def _on_all(self, run: _Run, brokers: list[NodeId], step: ErasureStep) -> list[str]:
        """Run a step on these brokers, and return their problems. One that does not answer is removed from the list."""
        if not self._metadata.is_active_controller:
            raise NotMine("the controller changed")
        request = EraseStepRequest(
            job_id=self._rng.getrandbits(63),
            step=step,
            topics=list(run.request.topics),
            excluded_topics=list(run.request.exclude_topics),
        )
        problems: list[str] = []

        async def on_one(node_id: NodeId) -> None:
            try:
                while not (response := await self._send(node_id, request)).is_finished:
                    pass  # each call waits for some seconds
            except (PeerUnavailable, PeerDenied) as error:
                brokers.remove(node_id)
                run.problems.append(f"broker {node_id} did not answer: {error}")
            else:
                problems.extend(f"broker {node_id}: {each}" for each in response.problems)

        await asyncio.gather(*map(on_one, brokers))
        return problems


def _kept_on_purpose(run: _Run, *, is_cluster_held: bool) -> Iterator[str]:
    """Describe the records that stay until their owner gives them up."""
    if run.unpurged:
        yield (
            f"removed records of {_some_of(run.unpurged)} can still be undeleted. "
            "To give them up, run `automq topic purge NAME --removed` for each topic"
        )
    if run.found.trashed:
        yield (
            f"the trash keeps {_some_of(run.found.trashed.values())}. "
            "To give them up, run `automq topic purge NAME` for each topic"
        )
    if is_cluster_held:
        yield (
            "the cluster was restored, and its hold keeps expired and replaced records readable. "
            f"Run `{RELEASE_COMMAND} --only {Hold.RETENTION}`"
        )
    if run.found.held:
        yield (
            f"a hold keeps expired and replaced records readable in {_some_of(run.found.held)}. "
            "Run `automq topic release NAME` for each topic"
        )


def _delay_by(point: Point, deleted: DeletedRecords) -> str:
    if deleted.topics:
        what = f"keeps deleted records of {_some_of(deleted.topics)}"
        what += ", and earlier deleted ones of any topic," if deleted.has_earlier else ""
    elif deleted.has_earlier:
        what = "keeps records that were deleted before it was taken"
    else:
        what = f"could not be checked ({deleted.failure}), and may keep deleted records"
    expiry = datetime.fromtimestamp(point.expires_ms // 1000, UTC)
    return (
        f"restore point {point.number} {what} until {expiry:%Y-%m-%dT%H:%M:%SZ}; "
        f"wait, or run `automq point delete {point.number}`"
    )


def _some_of(names: Collection[str]) -> str:
    more = f" and {len(names) - _TOPICS_NAMED} more" if len(names) > _TOPICS_NAMED else ""
    return ", ".join(islice(names, _TOPICS_NAMED)) + more


async def _has_empty_wal(bucket: Bucket, node_id: NodeId) -> bool:
    """Whether the broker's WAL is in this bucket, and consists only of its claim and of seals, which have no records."""
    has_claim, last = False, ""
    while page := await bucket.list(keys.wal_node_prefix(node_id), last):
        for each in page:
            if each.key == keys.wal_claim_key(node_id):
                has_claim = True
            elif each.size > segments.HEADER_BYTES:
                return False
        last = page[-1].key
    return has_claim


def _leader_epochs(state: State, only: Collection[StreamId] | None) -> Steps[dict[StreamId, int | None]]:
    """Return the leader epoch of each partition outside the trash, or None for one that is not open."""
    found: dict[StreamId, int | None] = {}
    for stream_id in map(StreamId, list(state.streams if only is None else only)):
        head = state.stream_head(stream_id)
        if head is not None and head.topic_id not in state.trash:
            found[stream_id] = head.epoch if head.is_open else None
        yield 2
    return found


def _find_topics(state: State, run: _Run) -> Steps[_FoundTopics]:
    found = _FoundTopics(unmatched=set(run.request.topics))
    # ORDER: both lists are copied at once, so that a topic which is restored or deleted meanwhile is in one of them.
    trashed = dict(state.trash)
    names = list(state.topic_ids)
    for topic_id, topic in trashed.items():
        found.unmatched.difference_update(run.selection.including(topic.name))
        if run.selection.has(topic.name):
            found.trashed[topic_id] = topic.name
        yield 2 * run.selection.cost
    for name in names:
        found.unmatched.difference_update(run.selection.including(name))
        if run.selection.has(name):
            configs = state.configs(ResourceType.TOPIC, name)
            if trash.held_since_ms(configs) is not None:
                found.held.append(name)
            if tables.is_enabled(configs):
                found.with_table.append(name)
        yield 2 * run.selection.cost
    return found


def _with_hidden_records(state: State, run: _Run) -> Steps[list[str]]:
    """Return the selected topics with hidden records, also those that have gone to the trash during the erasure."""
    names = []
    for topic_id in list(state.stored_topics):
        topic = None if topic_id in run.found.trashed else state.stored_topics.get(topic_id)
        if topic is not None and hidden.keyspace_of(topic).resource in state.config_rows:
            names.append(original_name(topic.name))
        yield 5
    return (yield from _selected(names, run.selection))


def _selected(names: Sequence[str], selection: TopicSelection) -> Steps[list[str]]:
    selected = []
    for name in names:
        if selection.has(name):
            selected.append(name)
        yield selection.cost
    return selected
