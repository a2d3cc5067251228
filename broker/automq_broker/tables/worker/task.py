"""The loop of one table: read records, convert them to rows, and commit the rows with their offsets."""

import logging
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final, Protocol

from automq_broker.concurrency.backoff import Backoff
from automq_broker.contract.offset_gaps import distance
from automq_broker.contract.tables import ERASURE_CHECKS, State
from automq_broker.contract.terminal import shell_command
from automq_broker.tables import CaughtUp, TableVersion
from automq_broker.tables.errors import HaltedError, UnavailableError, UnfitSchemaError
from automq_broker.tables.worker.cluster import Cluster, Offsets
from automq_broker.tables.worker.messages import Job, Progress
from automq_broker.tables.worker.quarantine import Quarantine, Stretch, stretch_of
from automq_broker.tables.worker.reader import Batch, next_offsets
from automq_broker.tables.worker.tombstones import TombstoneWatch, missed_tombstone

log = logging.getLogger("automq.tables")

FIRST_COMMIT_S: Final = 5.0
"""The longest time for which the first rows after a start stay uncommitted."""
_IDLE_CHECK_S: Final = 5.0
_UPKEEP_PAUSE_S: Final = 2.0
_UPKEEP_MARGIN_S: Final = 5.0
"""Unfinished upkeep does not continue this close to a commit, which it would delay."""
_RETRY_MAX_S: Final = 10.0
_HALTED_RETRY_MAX_S: Final = 30.0


class Writer(Protocol):
    """The part of `iceberg.writer.TableWriter` that a task uses."""

    @property
    def position(self) -> Mapping[int, int]: ...
    @property
    def version(self) -> TableVersion: ...
    @property
    def is_full(self) -> bool: ...
    @property
    def last_commit_ms(self) -> int | None: ...
    @property
    def caught_up(self) -> CaughtUp | None: ...
    @property
    def location(self) -> str: ...
    def append(self, rows: Any, /) -> None: ...
    def commit(self, offsets: Mapping[int, int], caught_up: CaughtUp | None, /) -> bool: ...
    def count_bad_rows(self) -> int | None: ...
    def upkeep(self, erasure_requested_ms: int, /) -> bool: ...
    def close(self) -> None: ...


class Reader(Protocol):
    """The interface of `reader.Reader` and `ordering.OrderedReader`."""

    def read(self) -> Batch: ...
    def close(self) -> None: ...


class Converter(Protocol):
    """The interface of `rows.converter.RowConverter` and `rows.changes.ChangeConverter`."""

    def convert(self, records: Sequence[Any], /) -> list[Any]: ...
    def reject(self, record: Any, reason: str, /) -> Any: ...
    def reject_rows(self, rows: Any, records: Sequence[Any], reason: str, /) -> Any: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Dependencies:
    """What a task uses of the brokers, the catalog and the process."""

    cluster: Cluster
    open_writer: Callable[[Job], Writer]
    open_reader: Callable[[Job, Offsets], Reader]
    new_converter: Callable[[Job, TableVersion], Converter]
    quarantine: Quarantine
    now: Callable[[], float]
    """A monotonic clock, in seconds."""

    now_ms: Callable[[], int]
    """The time since the epoch."""


@dataclass(slots=True, kw_only=True)
class _Session:
    """An open table and a consumer at its position. Dropping a session loses nothing: its records are read again."""

    writer: Writer
    reader: Reader
    converter: Converter
    tombstones: TombstoneWatch | None
    """None for an append table."""

    committed: Offsets
    offsets: Offsets
    """The position after the rows that have been appended."""

    checked_at: float
    behind: set[int]
    """The partitions whose end has not been reached yet."""

    unchecked: Batch | None = None
    """A batch that was read, and whose check for missed tombstones must be repeated."""

    work: deque[Batch] = field(default_factory=deque)
    rows: int = 0
    bad_rows: int = 0
    first_rows_due: float = float("inf")
    upkeep_due: float = float("inf")
    has_committed_rows: bool = False
    has_caught_up: bool = False
    must_commit: bool = False
    """Whether a commit comes before any more rows, as it must after a commit with an unknown outcome."""


class TableTask:
    """Writes one topic to its table. The caller repeats `step`, which blocks, and calls `finish` at the end."""

    def __init__(self, job: Job, dependencies: Dependencies) -> None:
        self._job = job
        self._uses = dependencies
        self._session: _Session | None = None
        self._retry = Backoff(0.5, _RETRY_MAX_S)
        self._halted_retry = Backoff(2.0, _HALTED_RETRY_MAX_S)
        self._one_by_one = Stretch({})
        """Records among which one halts the table. They are written singly, so that those before it can be committed."""
        self._blocker: tuple[int, int] | None = None
        """The partition and offset of the record that halts the table."""
        self._unreadable: int | None = None
        """A partition that has delivered nothing since its last error."""
        self.progress = Progress(job=job)

    def follow(self, job: Job | None) -> bool:
        """Return whether the task can continue with this job. An erasure needs no new task, which would delay deletions."""
        if job is None or replace(job, erasure_requested_ms=self._job.erasure_requested_ms) != self._job:
            return False
        if job != self._job and self._session is not None:
            self._session.upkeep_due = self._uses.now()
        self._job = job
        return True

    def step(self) -> float:
        """Process at most one batch or commit, and return the seconds to wait before the next step."""
        try:
            if self._session is None:
                self._session = self._open()
            self._advance(self._session)
        except HaltedError as error:
            self.close()
            self._set_state(State.HALTED, str(error))
            return self._halted_retry.next_s()
        except UnavailableError as error:
            self._set_state(State.WAITING, str(error))
            return self._retry.next_s()
        if self._session is not None and self._blocker is None and self._unreadable is None:
            self._set_state(State.RUNNING, "")
            self._retry.reset()
            self._halted_retry.reset()
        return 0.0

    def finish(self) -> None:
        """Try once to commit the buffered rows, and close the table."""
        session = self._session
        try:
            if session is not None and (session.offsets != session.committed or _renews_caught_up(session)):
                self._commit(session)
        except (HaltedError, UnavailableError) as error:
            log.warning("buffered rows were not committed and will be read again", extra=self._details(str(error)))
        self.close()

    def close(self) -> None:
        """Drop the buffered rows. The next step opens the table again."""
        session, self._session = self._session, None
        if session is not None:
            session.writer.close()
            session.reader.close()
        self._uses.quarantine.close()

    def _open(self) -> _Session:
        job = self._job
        writer = self._uses.open_writer(job)
        try:
            if self.progress.position != writer.position:
                self.progress = replace(self.progress, stored_bad_rows=writer.count_bad_rows())
            self._note(writer)
            offsets = self._first_offsets(writer.position)
            self._uses.quarantine.version = writer.version
            converter = self._uses.new_converter(job, writer.version)
            tombstones = None
            if job.config.is_upsert:
                tombstones = TombstoneWatch(job, self._uses.cluster, self._uses.now_ms, writer.caught_up)
            reader = self._uses.open_reader(job, offsets)
        except BaseException:
            writer.close()
            raise
        self._unblock(offsets)
        return _Session(
            writer=writer,
            reader=reader,
            converter=converter,
            tombstones=tombstones,
            committed=dict(offsets),
            offsets=offsets,
            checked_at=self._uses.now(),
            behind=set(offsets),
            upkeep_due=self._next_erasure_check(),
        )

    def _first_offsets(self, position: Mapping[int, int]) -> Offsets:
        """Return where to start reading. Raises HaltedError if the topic does not have the table's position."""
        topic, partitions = self._job.topic, range(self._job.partitions)
        starts = self._uses.cluster.start_offsets(topic, partitions)
        if not position:
            return starts
        ends = self._uses.cluster.end_offsets(topic, partitions, stable=False)
        # Every commit names all partitions, so one that is missing was added later and began at 0.
        offsets = {number: position.get(number, 0) for number in partitions}
        gaps = self._uses.cluster.skipped(topic, offsets, ends)
        for number, offset in offsets.items():
            if offset < starts[number]:
                raise HaltedError(
                    f"offsets {offset} to {starts[number] - 1} of partition {number} were deleted before they reached "
                    f"the table; run `{shell_command('automq tables reset', topic)}` to continue without them"
                )
            if distance(gaps.get(number, ()), ends[number], offset) > 0:
                raise HaltedError(
                    f"the table is at offset {offset} of partition {number}, which ends at {ends[number]}; run "
                    f"`{shell_command('automq tables reset', topic)}` to continue at the end"
                )
        return offsets

    def _advance(self, session: _Session) -> None:
        if self._is_commit_due(session):
            if self._commit(session):
                self._upkeep(session)
            return
        next_commit = session.checked_at + self._job.config.commit_interval_ms / 1000
        if session.upkeep_due <= self._uses.now() < next_commit - _UPKEEP_MARGIN_S:
            self._upkeep(session)
        if not session.work:
            session.work.append(self._read(session))
        batch = session.work[0]
        if len(batch.records) > 1 and (parts := self._parts(batch.records)) is not None:
            session.work.popleft()
            session.work.extendleft([replace(batch, records=()), *(Batch(part) for part in reversed(parts))])
            return
        if batch.records and not self._write(session, batch.records):
            return
        session.work.popleft()
        for number, offset in (*next_offsets(batch.records).items(), *batch.ends.items()):
            session.offsets[number] = max(offset, session.offsets[number])
            if number == self._unreadable:
                self._unreadable = None
        session.behind -= batch.ends.keys()
        self._unblock(session.offsets)
        if self._uses.quarantine.release(session.offsets):
            session.must_commit = True  # another crash must not lead back to the same records
        if batch.error:
            # Opening the table again tells a deleted offset from a passing failure.
            self._unreadable = batch.failed_partition
            self.finish()
            raise UnavailableError(batch.error)

    def _read(self, session: _Session) -> Batch:
        if session.tombstones is None:
            return session.reader.read()
        session.tombstones.advance(session.offsets)
        if session.unchecked is None:
            session.unchecked = session.reader.read()
        missed = session.tombstones.missed(session.unchecked, session.offsets)
        batch, session.unchecked = session.unchecked, None
        if missed is not None:
            self._blocker = missed
            raise missed_tombstone(self._job.topic, *missed)
        return batch

    def _parts(self, records: Sequence[Any]) -> list[Sequence[Any]] | None:
        """Return the parts in which the records must be written, or None if they can be written together."""
        if self._one_by_one.overlaps(records):
            return [[each] for each in records]
        if self._uses.quarantine.crash_of(records) is not None:
            return [records[: len(records) // 2], records[len(records) // 2 :]]
        return None

    def _write(self, session: _Session, records: Sequence[Any]) -> bool:
        """Append the rows of the records. Returns False if the session was closed instead."""
        appended: list[Any] = []
        try:
            tables = self._convert(session, records)
            try:
                for table in tables:
                    appended.append(self._append(session, table, records))
            except UnavailableError:
                self.close()
                raise
        except MemoryError:
            self._uses.quarantine.suspect(records)
            self.close()
            raise UnavailableError("the table's process ran out of memory") from None
        except HaltedError:
            if self._blocker is not None and stretch_of(records).contains(*self._blocker):
                raise  # the cause is not fixed yet, and a commit at every retry would make small files
            if appended:
                self.close()
            else:
                self.finish()
            if len(records) > 1:
                self._one_by_one = stretch_of(records)
                return False
            self._one_by_one, self._blocker = Stretch({}), (records[0].partition(), records[0].offset())
            raise
        if not session.rows and not session.has_committed_rows:
            session.first_rows_due = self._uses.now() + FIRST_COMMIT_S
        session.rows += len(records)
        session.bad_rows += sum(len(table) - table["_error"].null_count for table in appended)
        return True

    def _append(self, session: _Session, rows: Any, records: Sequence[Any]) -> Any:
        """Append the rows, or bad rows in their place if their schema does not fit and that is tolerated. Return them."""
        try:
            session.writer.append(rows)
        except UnfitSchemaError as error:
            if not self._job.config.keeps_unfit_records:
                raise
            rows = session.converter.reject_rows(rows, records, error.problem)
            session.writer.append(rows)
        return rows

    def _convert(self, session: _Session, records: Sequence[Any]) -> list[Any]:
        quarantine = self._uses.quarantine
        if len(records) == 1 and (crash := quarantine.crash_of(records)) is not None:
            return [session.converter.reject(records[0], crash)]
        with quarantine.watching(records):
            return session.converter.convert(records)

    def _unblock(self, offsets: Offsets) -> None:
        if self._blocker is not None and offsets[self._blocker[0]] > self._blocker[1]:
            self._blocker = None

    def _is_commit_due(self, session: _Session) -> bool:
        now, interval_s = self._uses.now(), self._job.config.commit_interval_ms / 1000
        if session.must_commit:
            return True
        if session.offsets == session.committed:
            return now >= session.checked_at + max(interval_s, _IDLE_CHECK_S)
        if session.writer.is_full or now >= session.checked_at + interval_s:
            return True
        is_caught_up = session.rows > 0 and not session.behind and not session.has_caught_up
        return self._blocker is None and (is_caught_up or now >= session.first_rows_due)

    def _commit(self, session: _Session) -> bool:
        """Commit the buffered rows, and return whether the session is still open.

        Without progress, the writer only checks whether another writer has changed the table's position.
        """
        started_at, has_progress = self._uses.now(), session.offsets != session.committed
        if has_progress:
            self._check_topic()
        session.must_commit = True
        watch = session.tombstones if has_progress or _renews_caught_up(session) else None
        is_committed = session.writer.commit(
            session.offsets if has_progress else {}, watch.caught_up if watch else None
        )
        session.must_commit = False
        if not is_committed:
            log.warning("the table's position was changed by another writer", extra=self._details())
            self.close()
            return False
        self._note(session.writer)
        if has_progress:
            before = self.progress
            self.progress = replace(
                before,
                rows=before.rows + session.rows,
                bad_rows=before.bad_rows + session.bad_rows,
                stored_bad_rows=None if (stored := before.stored_bad_rows) is None else stored + session.bad_rows,
                commits=before.commits + 1,
            )
            log.debug("committed", extra=self._details() | {"rows": session.rows, "bad_rows": session.bad_rows})
        if session.rows:
            session.has_committed_rows, session.first_rows_due = True, float("inf")
            session.has_caught_up = not session.behind
        session.committed, session.checked_at = dict(session.offsets), started_at
        session.rows = session.bad_rows = 0
        return True

    def _check_topic(self) -> None:
        """Raise HaltedError if the topic was recreated. Records carry no topic id, so the buffer may hold those of both."""
        topic = self._job.topic
        if self._uses.cluster.topic_ids([topic]).get(topic) not in (None, self._job.topic_id):
            raise HaltedError(
                f"the topic was deleted and created again; run `{shell_command('automq tables reset', topic)}`"
            )

    def _upkeep(self, session: _Session) -> None:
        session.upkeep_due = self._next_erasure_check()
        try:
            if session.writer.upkeep(self._job.erasure_requested_ms):
                session.upkeep_due = self._uses.now() + _UPKEEP_PAUSE_S
        except UnavailableError as error:
            log.warning("table upkeep failed and will be tried again", extra=self._details(str(error)))

    def _next_erasure_check(self) -> float:
        pause_s = self._job.erasure_deadline_ms / 1000 / ERASURE_CHECKS if self._job.config.is_upsert else float("inf")
        return self._uses.now() + pause_s

    def _note(self, writer: Writer) -> None:
        self.progress = replace(
            self.progress,
            position=dict(writer.position),
            last_commit_ms=writer.last_commit_ms,
            location=writer.location,
        )

    def _set_state(self, state: State, reason: str) -> None:
        if state != self.progress.state:
            level = {State.HALTED: logging.ERROR, State.WAITING: logging.WARNING}.get(state, logging.INFO)
            log.log(level, f"table is {state}", extra=self._details(reason))
        if (state, reason) != (self.progress.state, self.progress.reason):
            self.progress = replace(self.progress, state=state, reason=reason)

    def _details(self, reason: str = "") -> dict[str, Any]:
        return {"topic": self._job.topic, "table": self._job.table, "reason": reason or None}


def _renews_caught_up(session: _Session) -> bool:
    return session.tombstones is not None and session.tombstones.is_worth_storing(session.writer.caught_up)
