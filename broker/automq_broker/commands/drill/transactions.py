"""The load of `automq drill --transactions`, in which the commit acknowledges a record."""

from collections.abc import Callable, Sequence
from concurrent.futures import Future
from enum import Enum, auto
from typing import Any, Final

from automq_broker.commands.common.kafka_client import library
from automq_broker.commands.drill.clients import Brokers, Clients
from automq_broker.commands.drill.load import Load
from automq_broker.commands.drill.partition import Partition, Schedule
from automq_broker.commands.drill.plan import Plan
from automq_broker.commands.drill.records import DECOY, Records
from automq_broker.commands.drill.stalls import Awaited, Wait

_TRANSACTION_S: Final = 0.1
"""How long a transaction takes records. This is the commit interval of Kafka Streams with exactly-once."""
_DECOY_EVERY: Final = 50
"""After this many commits, one transaction is aborted on purpose. No consumer may get its records."""


class _State(Enum):
    """Where the producer is in its cycle. INITIALIZING, COMMITTING and ABORTING each wait for a call in a thread."""

    NEW = auto()
    INITIALIZING = auto()
    OPEN = auto()
    FLUSHING = auto()
    COMMITTING = auto()
    ABORTING = auto()


class _CommitWait(Wait):
    """The wait for the next commit, which one stalled partition or the coordinator can delay."""

    def __init__(self, unwritten: Callable[[], list[Partition]]) -> None:
        super().__init__(Awaited.TRANSACTIONS)
        self._unwritten = unwritten

    def source(self) -> tuple[int | None, Sequence[int]]:
        """Return the first leader that holds the transaction up with its partitions, or else the coordinator."""
        leaders = {each.number: each.acks.source()[0] for each in self._unwritten()}
        if not leaders:
            return super().source()
        first = leaders[min(leaders)]
        return first, [number for number, leader in leaders.items() if leader == first]


class TransactionalLoad(Load):
    """Sends records in one transaction at a time.

    A transaction is aborted if one of its writes failed, or its commit was never requested. Otherwise a failed commit has
    an unknown outcome, even after a successful abort: an earlier attempt may have reached the coordinator.
    """

    def __init__(
        self, plan: Plan, clients: Clients, partitions: Sequence[Partition], schedule: Schedule, records: Records
    ) -> None:
        super().__init__(plan, clients, partitions, schedule, records)
        self._wait = _CommitWait(self._unwritten)
        self._state = _State.NEW
        self._call: Future[Any] = Future()
        self._spans: dict[int, range] = {}
        """The records of the current transaction, by partition."""
        self._first_sent: float | None = None
        self._has_written = False
        self._has_failed_write = False
        self._commits_since_decoy = 0
        self._undecided: list[dict[int, range]] = []
        """Transactions with an unknown outcome whose markers may still be on their way. The next commit ends that."""

    def waits(self) -> list[Wait]:
        """Return the wait for the next commit."""
        return [self._wait]

    def is_settled(self) -> bool:
        """Whether every partition's last record is committed, and no transaction has begun since."""
        return self._state is _State.OPEN and super().is_settled()

    def _prepare(self, now: float) -> bool:
        """Advance the transaction, and return whether records may be sent, which needs an open one."""
        if self._is_broken:
            self._wait.begin(now)
            return False
        if self._state is not _State.OPEN:
            self._wait.begin(now)
        match self._state:
            case _State.NEW:
                self._start(_State.INITIALIZING)
            case _State.OPEN:
                if self._first_sent is not None and now - self._first_sent >= _TRANSACTION_S:
                    self._state = _State.FLUSHING
            case _State.FLUSHING:
                # ORDER: commit and abort would run the remaining delivery callbacks in their own thread.
                # The commit is requested even after a failed write, because only its error names the cause.
                if not any(each.in_flight for each in self._partitions):
                    self._start(_State.COMMITTING if self._spans else _State.ABORTING)
            case _State.INITIALIZING | _State.COMMITTING | _State.ABORTING:
                if self._call.done():
                    self._finish(self._call.result(), now)
        return self._state is _State.OPEN

    def _start(self, state: _State) -> None:
        calls = {
            _State.INITIALIZING: self._producer.init_transactions,
            _State.COMMITTING: self._producer.commit_transaction,
            _State.ABORTING: self._producer.abort_transaction,
        }
        self._state, self._call = state, self._clients.in_background(calls[state])

    def _finish(self, error: Any, now: float) -> None:
        """Handle the result of the call that the current state waits for."""
        if error is None:
            if self._state is _State.COMMITTING:
                self._note_committed(now)
            elif self._schedule.ended is not None and super().is_settled():  # the load ended during a decoy
                self._wait.advance(now, is_waiting=False)
            self._begin()
            return
        self._fail(error)
        if error.retriable():
            self._start(self._state)
        elif error.txn_requires_abort() and self._state is _State.COMMITTING:
            self._note_failed()
            self._start(_State.ABORTING)
        else:
            self._is_broken = True

    def _begin(self) -> None:
        self._state, self._first_sent, self._has_written, self._has_failed_write = _State.OPEN, None, False, False
        try:
            self._producer.begin_transaction()
        except library().KafkaException as error:
            self._fail(error.args[0])
            self._is_broken = True
            return
        if self._commits_since_decoy >= _DECOY_EVERY:
            self._state, self._commits_since_decoy = _State.FLUSHING, 0
            for partition in self._partitions:
                self._produce(partition, DECOY)

    def _note_committed(self, now: float) -> None:
        for number, span in self._spans.items():
            partition = self._partitions[number]
            partition.checker.sent.acknowledged.add_range(span)
            partition.expect_deliveries(now)
            for sequence in span:
                self._measure(partition, sequence, now)
        self._wait.advance(now, is_waiting=False)
        self._commits_since_decoy += 1
        self.ambiguous += self._undecided
        self._spans, self._undecided = {}, []

    def _note_failed(self) -> None:
        if self._state is _State.COMMITTING and not self._has_failed_write:
            self._undecided.append(self._spans)
        else:
            for number, span in self._spans.items():
                self._partitions[number].checker.sent.aborted.add_range(span)
        self._spans = {}

    def _unwritten(self) -> list[Partition]:
        """Return the partitions that delay the transaction. Before its first write, the coordinator delays all of them."""
        return [each for each in self._partitions if each.in_flight and self._has_written]

    def _owed(self, partition: Partition, due_count: int) -> int:
        is_waiting_for_commit = not self._schedule.is_running and partition.number in self._spans
        return 0 if is_waiting_for_commit else super()._owed(partition, due_count)

    def _on_sent(self, partition: Partition, span: range, now: float) -> None:
        self._spans[partition.number] = range(self._spans.get(partition.number, span).start, span.stop)
        self._first_sent = now if self._first_sent is None else self._first_sent
        self._wait.begin(now)

    def _on_written(self, partition: Partition, sequence: int) -> None:
        self._has_written = True
        partition.acks.advance(self._clients.now(), is_waiting=False)

    def _on_brokers(self, brokers: Brokers) -> None:
        super()._on_brokers(brokers)
        if brokers.coordinator is not None:
            self._wait.served_by(brokers.coordinator)

    def _on_delivery(self, error: Any, message: Any) -> None:
        super()._on_delivery(error, message)
        self._has_failed_write |= error is not None

    def _replace_producer(self, now: float) -> None:
        self._note_failed()
        self._state = _State.NEW
        super()._replace_producer(now)
