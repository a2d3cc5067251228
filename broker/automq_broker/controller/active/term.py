"""The active controller's loop that validates requested metadata changes and commits them to S3 in batches.

One PUT is in flight at a time.

Commands queue up during a commit. When it is confirmed, they are decided together on a draft of the confirmed state.
Readers see the image, which only confirmed commits change, and a response is sent after the commit that it depends on.
A term ends by release or by Overtaken; commands in flight then get OutcomeUnknown.

ORDER: delta object, head PUT confirmed, state, subscribers, responses.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from automq_broker.concurrency.time_slicer import Priority, TimeSlicer, run_sliced
from automq_broker.controller.active.leadership import ControllerLeadership
from automq_broker.controller.config import ControllerConfig
from automq_broker.controller.log.deletions import NEVER, delta_due_in
from automq_broker.controller.log.head_store import HeadStore, MetadataLost
from automq_broker.controller.log.image import WAKES_PER_ITERATION, MetadataImage
from automq_broker.controller.log.snapshots import SnapshotMaintenance, TermCounters, encode_in_slices
from automq_broker.kernel.errors import AutomqError, Bug, ClientFault, Fenced, NotMine, Refused, Retry
from automq_broker.metadata.commands import AllocateProducerIds, Command, SetConfigs
from automq_broker.metadata.control import failovers, producer_ids
from automq_broker.metadata.invariants import check_draft
from automq_broker.metadata.points import AddPoint, last_number
from automq_broker.metadata.records import Record
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.state import State
from automq_broker.ports import Clock, NotController, OutcomeUnknown

_SWEEPS_APART_S = 300.0
"""Seconds between garbage collections.

The metadata is read back as often: a quiet cluster may write no snapshot for weeks.
"""

_READ_BACKS_APART_S = 10.0
"""COST: a broker that cannot load the metadata asks every second, and the cause may be local to that broker."""

_ROWS_PER_SLICE = 128
_ROWS_PER_BATCH = 6_000
_REFUSALS = (ClientFault, Retry, NotMine, Fenced, Refused)
"""The errors with which `decide` refuses a command. Any other exception is a bug and ends the process."""


class CommandOutcome(NamedTuple):
    """The controller's answer to a requested metadata change, with the metadata commit number on which it is based."""

    seq: int
    answer: object


class _PendingCommand(NamedTuple):
    """A requested metadata change that waits in the active controller's queue for the next commit."""

    command: Command[Any]
    answered: "asyncio.Future[CommandOutcome]"
    precondition: Callable[[State], None]


class Term:
    """Validates and commits metadata changes during one period in which this broker is the active controller.

    The image must be at the head; `hold` runs the term and `enqueue` adds commands.
    """

    def __init__(
        self,
        *,
        bucket: HeadStore,
        clock: Clock,
        leadership: ControllerLeadership,
        image: MetadataImage,
        config: ControllerConfig,
        counters: TermCounters,
        confirms_every_answer: bool,
    ) -> None:
        """`confirms_every_answer` makes commands that changed nothing wait for a PUT of the head too.

        A cluster with followers needs this: a controller that was replaced during a pause would otherwise respond from
        stale state.
        """
        self._clock = clock
        self._began_ms = clock.now_ms()
        self._confirms_every_answer = confirms_every_answer
        self._leadership = leadership
        self._image = image
        self._config = config
        self._counters = counters
        self._wake = asyncio.Event()
        self._maintenance = SnapshotMaintenance(bucket, self._wake.set, counters)
        self._queue: deque[_PendingCommand] = deque()
        self._batch: list[_PendingCommand] = []
        self._point_snapshots: dict[AddPoint, asyncio.Future[list[bytes] | None]] = {}
        self._is_stopping = False
        self._is_over = False
        self._swept_at = clock.monotonic()
        self._is_read_back_due = False
        self._read_back_at = float("-inf")
        self._is_in_doubt = False
        self._delta_due_at = NEVER
        """When the batches inside the head must move to a delta object. See `log.deletions`."""

    @property
    def waiting(self) -> int:
        """The number of commands that are queued or in the commit in flight."""
        return len(self._batch) + len(self._queue)

    def stop(self) -> None:
        """Commit the queued commands, then release leadership."""
        self._is_stopping = True
        self._wake.set()

    def doubt(self) -> None:
        """Check now whether this process still leads, because another broker knows a newer head."""
        self._is_in_doubt = True
        self._wake.set()

    def read_back(self) -> None:
        """Check now whether the stored metadata must be rewritten, because another broker cannot load it."""
        if self._clock.monotonic() - self._read_back_at >= _READ_BACKS_APART_S:
            self._is_read_back_due = True
            self._wake.set()

    def enqueue(
        self, command: Command[Any], precondition: Callable[[State], None] = lambda _: None
    ) -> "asyncio.Future[CommandOutcome]":
        """Queue a command, and return a future that completes when its outcome is durable or cannot be determined.

        `precondition` gets the state on which the command is decided, and refuses the command by raising. Raises Retry
        if the queue is full, and NotController if the term is over or stopping. The future raises Bug, NotController or
        OutcomeUnknown.
        """
        if self._is_over or self._is_stopping:
            raise NotController("this broker is stepping down as controller")
        if len(self._queue) >= self._config.queue_max:
            raise Retry(f"{len(self._queue)} metadata commands wait already", 0.5)
        if isinstance(command, SetConfigs) and command.resource_type == ResourceType.TOPIC:
            command = replace(command, now_ms=self._clock.now_ms())
        waiting = _PendingCommand(command, asyncio.get_running_loop().create_future(), precondition)
        self._queue.append(waiting)
        self._wake.set()
        return waiting.answered

    def snapshot_after(self, command: AddPoint) -> "asyncio.Future[list[bytes] | None]":
        """Return a future of the snapshot of exactly the state in which a queued command adds its point.

        The result is None if the command adds no point, or if the term ends first.
        """
        return self._point_snapshots.setdefault(command, asyncio.get_running_loop().create_future())

    async def hold(self) -> None:
        """Commit and renew until `stop`, then release leadership. Raises Overtaken when leadership was lost."""
        try:
            self._start_sweep()
            inherited = (each for batch in self._leadership.own_head.inline_batches() for each in batch.records())
            self._note_deletions(inherited)
            while not self._is_stopping or self._queue:
                await self._step()
            if self._delta_due_at != NEVER:
                self._delta_due_at = self._clock.monotonic()
                await self._commit(())
            await self._maintenance.drop()
            await self._leadership.release()
        except MetadataLost:
            self._is_over = True
            await self._maintenance.leave_last_snapshot(self._image.state, self._image.seq)
            raise
        finally:
            self._is_over = True
            while self._queue:
                _settle(self._queue.popleft(), NotController("leadership was lost"))
            for command in list(self._point_snapshots):
                self._deliver_snapshot(command, None)
            await self._maintenance.drop()

    async def _step(self) -> None:
        self._maintenance.reap()
        if not self._maintenance.is_busy:
            await self._start_maintenance()
        await self._leadership.wait_until_writable()  # before the batch is taken, so that late commands join it
        is_renewal_due = await self._is_silent()
        if self._queue:
            await self._commit_batch()
        elif is_renewal_due or self._is_in_doubt:
            await self._commit(())
            self._counters.renewals += 1

    async def _start_maintenance(self) -> None:
        if self._leadership.is_snapshot_due or self._maintenance.has_found_loss:
            await self._maintenance.start_snapshot(
                self._image.state, self._leadership.own_head.seq, self._leadership.new_nonce()
            )
        elif self._is_read_back_due:
            self._is_read_back_due, self._read_back_at = False, self._clock.monotonic()
            self._maintenance.start_read_back(self._leadership.own_head)
        elif self._clock.monotonic() - self._swept_at >= _SWEEPS_APART_S:
            self._is_read_back_due = True
            self._start_sweep()

    def _start_sweep(self) -> None:
        self._swept_at = self._clock.monotonic()
        self._maintenance.start_sweep(self._leadership.own_head)

    async def _is_silent(self) -> bool:
        """Wait for work; return True if none arrived before the head is due for renewal."""
        if self._queue or self._is_stopping or self._is_in_doubt:
            return False
        self._wake.clear()
        silent_s = self._clock.monotonic() - self._leadership.committed_at
        try:
            async with asyncio.timeout(max(0.0, self._config.renew_interval_s - silent_s)):
                await self._wake.wait()
        except TimeoutError:
            return True
        return False

    async def _commit_batch(self) -> None:
        started, last_point = self._clock.monotonic(), last_number(self._image.state)
        batch = self._batch = [self._queue.popleft() for _ in range(min(len(self._queue), self._config.batch_max))]
        try:
            records, answers = await self._decide(batch)
            self._queue.extendleft(reversed(batch[len(answers) :]))
            del batch[len(answers) :]
            if records or self._confirms_every_answer:
                await self._commit(records)
        except BaseException as error:
            lost = (
                error
                if isinstance(error, Bug)
                else OutcomeUnknown(f"the outcome is unknown, retry at the new controller: {error}")
            )
            for waiting in batch:
                _settle(waiting, lost)
            raise
        finally:
            self._batch = []
        self._counters.commands += len(batch)
        self._counters.last_commit_s = self._clock.monotonic() - started
        self._counters.commit_s += self._counters.last_commit_s
        self._counters.batches += 1
        await self._respond(batch, answers)
        if isinstance(command := batch[-1].command, AddPoint) and command in self._point_snapshots:
            is_added = last_number(self._image.state) > last_point
            self._deliver_snapshot(command, await encode_in_slices(self._image.state) if is_added else None)

    def _deliver_snapshot(self, command: AddPoint, pieces: list[bytes] | None) -> None:
        if not (wanted := self._point_snapshots.pop(command)).done():
            wanted.set_result(pieces)

    async def _respond(self, batch: list[_PendingCommand], answers: list[object]) -> None:
        """Complete the commands of a confirmed commit in order. If the term is cancelled, the rest complete at once."""
        seq, slicer = self._image.seq, TimeSlicer(WAKES_PER_ITERATION, Priority.URGENT)
        left = zip(batch, answers, strict=True)
        try:
            for waiting, answer in left:
                _settle(waiting, CommandOutcome(seq, answer))
                await slicer.spend()
            if len(batch) > WAKES_PER_ITERATION:
                await asyncio.sleep(0)  # COST: the last senders' next commands would need a commit of their own
        finally:
            for waiting, answer in left:
                _settle(waiting, CommandOutcome(seq, answer))

    async def _decide(self, batch: list[_PendingCommand]) -> tuple[list[Record], list[object]]:
        """Decide commands in order on a private draft, each seeing the changes of the earlier ones.

        Commands after the first `_ROWS_PER_BATCH` changed rows stay undecided, because a broker replays a batch without
        yielding. So do those after an `AddPoint`, whose snapshot must have no later change.
        """
        state = self._image.state
        draft = state.draft()
        records: list[Record] = []
        answers: list[object] = []

        def add(decided: Sequence[Record]) -> None:
            for record in decided:
                draft.replay(record)
            records.extend(decided)

        slicer, touched = TimeSlicer(_ROWS_PER_SLICE, Priority.URGENT), 0
        for waiting in batch:
            if isinstance(waiting.command, AllocateProducerIds):
                add(producer_ids.skipped_to(draft, self._began_ms))
            try:
                waiting.precondition(draft)
                decision = draft.decide(waiting.command)
            except _REFUSALS as refusal:
                answers.append(refusal)
            else:
                history = failovers.noted(draft, waiting.command, decision.records, self._clock.now_ms())
                add((*decision.records, *history))
                answers.append(decision.result)
            before, touched = touched, draft.touched_rows
            if touched >= _ROWS_PER_BATCH or isinstance(waiting.command, AddPoint):
                break
            await slicer.spend(1 + touched - before)
        await run_sliced(check_draft(state, draft), Priority.URGENT)
        return records, answers

    def _note_deletions(self, records: Iterable[Record]) -> None:
        due_at = self._clock.monotonic() + delta_due_in(self._image.state, records)
        self._delta_due_at = min(self._delta_due_at, due_at)

    async def _commit(self, records: Sequence[Record]) -> None:
        snapshot = self._maintenance.take_snapshot()
        self._note_deletions(records)
        needs_delta = self._delta_due_at <= self._clock.monotonic()
        data = await self._leadership.commit(records, snapshot, needs_delta=needs_delta)
        if not self._leadership.own_head.inline:
            self._delta_due_at = NEVER
        self._is_in_doubt = False
        self._counters.commits += 1
        self._image.add(self._leadership.own_head.seq, data, records)
        if snapshot is not None:
            self._counters.snapshots += 1
            self._start_sweep()


def _settle(waiting: _PendingCommand, outcome: "CommandOutcome | AutomqError") -> None:
    if waiting.answered.done():
        return
    if isinstance(outcome, AutomqError):
        waiting.answered.set_exception(outcome)
    else:
        waiting.answered.set_result(outcome)
