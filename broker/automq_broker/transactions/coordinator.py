"""The transaction coordinator's state machine for one `__transaction_state` partition.

It writes each decision, and then sends responses and markers.

Usage: feed an event with the time, and execute the effects in order. Report every `Append` through `on_appended` in
request order, every `TakeId` through `on_id`, and the partitions of `SendMarkers` through `on_marked`. Call `on_tick`
no later than `next_deadline()`.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator
from enum import Enum
from functools import partial
from itertools import count

from automq_broker.kernel.errors import Bug
from automq_broker.kernel.incremental_scan import IncrementalScan
from automq_broker.kernel.state_machine import Append, Now, Reply, Token
from automq_broker.kernel.timers import Timers
from automq_broker.transactions import decisions
from automq_broker.transactions.config import EPOCH_PER_TRANSACTION, TransactionConfig
from automq_broker.transactions.decisions import Decision
from automq_broker.transactions.entry import Decide, Entry, WaitingRequest
from automq_broker.transactions.messages import (
    AbortedByCoordinator,
    AddRequest,
    Answer,
    Effect,
    EndRequest,
    InitRequest,
    SendMarkers,
    TakeId,
    TransactionRecord,
    VerifyAnswer,
)
from automq_broker.transactions.transaction import NO_ID, State, TopicPartition, Transaction
from automq_broker.wire.codes import ErrorCode

_AGAIN_MS = 1000
"""The retry delay for a failed write that no request waits for."""

_RESPONSE_MARGIN_MS = 1000
"""The time that a response may need to reach its client."""
_RELEASE_MARGIN_MS = 2000
"""The time that a held commit may need to be written and answered."""


class TimerKind(Enum):
    """The kinds of timeout that the transaction coordinator tracks."""

    TIMEOUT = "timeout"
    """A transaction is open for too long."""
    COMPLETION = "completion"
    """All markers are written, but the completion record failed and is retried."""
    REQUEST_WAIT = "request_wait"
    """A request has waited too long for the id's change in flight."""
    EXPIRY = "expiry"
    """The partition is due to be scanned for unused ids."""


_EXPIRY_KEY = ("", TimerKind.EXPIRY)

Written = Callable[[ErrorCode, Now], list[Effect]]


class Coordinator:
    """Runs the transactions of the transactional ids that belong to one `__transaction_state` partition.

    Each `on_` method takes an event and returns its effects without
    blocking.

    `level` returns the finalized transaction.version, which applies to the coordinator's own aborts. `orders` numbers
    the marker requests, and must keep counting if a coordinator is reloaded at the same coordinator epoch.
    `floor(name)` returns the lowest producer id of which the log has lost nothing; an id below it has its transaction
    ended and is deleted.
    """

    def __init__(
        self,
        config: TransactionConfig,
        level: Callable[[], int],
        orders: Iterator[int] | None = None,
        floor: Callable[[str], int] = lambda _: 0,
    ) -> None:
        self.config = config
        self._level = level
        self._floor = floor
        self._entries: dict[str, Entry] = {}
        self._timers: Timers[tuple[str, TimerKind]] = Timers()
        self._expiry = IncrementalScan(config.expiration_check_ms)
        self._written: dict[int, Written] = {}
        self._for_ids: dict[int, tuple[str, Decide, Token | None]] = {}
        self._tickets = 0
        self._orders = orders or count(1)
        self._is_unloaded = False
        self._committing: set[str] = set()
        """The ids whose commit is being written, or is durable and not complete."""
        self._held: list[tuple[str, Effect]] | None = None
        """The ids and appends of the commits that wait for a restore point; None unless commits are held."""
        self.release_due_ms: int | None = None
        """The monotonic time from which a held commit would miss its transaction's timeout; None if none is held."""

    # --- requests ---

    def on_init(self, request: InitRequest, token: Token, now: Now) -> list[Effect]:
        """Handle InitProducerId. An open transaction is aborted first, and the caller must retry."""
        if not 0 < request.timeout_ms <= self.config.timeout_ms_max:
            return [Reply(token, Answer(ErrorCode.INVALID_TRANSACTION_TIMEOUT))]

        def decide(present: Transaction | None, is_changing: bool, new_id: int) -> Decision | None:
            return decisions.init(present, request, self._level(), new_id, now.wall_ms, is_changing=is_changing)

        return self._decide(request.transactional_id, decide, token, now)

    def on_add(self, request: AddRequest, token: Token, now: Now) -> list[Effect]:
        """Handle AddPartitionsToTxn and similar requests.

        The reply waits for durability, since partitions then accept records.
        """

        def decide(present: Transaction | None, is_changing: bool, _: int) -> Decision:
            return decisions.add(present, request, now.wall_ms, is_changing=is_changing)

        return self._decide(request.transactional_id, decide, token, now, add=request)

    def on_end(self, request: EndRequest, token: Token, now: Now) -> list[Effect]:
        """Handle EndTxn, and reply when the decision is durable. The markers follow."""

        def decide(present: Transaction | None, is_changing: bool, new_id: int) -> Decision | None:
            return decisions.end(present, request, new_id, now.wall_ms, is_changing=is_changing)

        return self._decide(request.transactional_id, decide, token, now)

    def on_verify(self, request: AddRequest, token: Token, now: Now) -> list[Effect]:
        """Run `verify` for a partition, and add its stream if another topic had the name when the producer added it.

        A refusal is fatal for the producer, so a replaced coordinator must not send one.
        """
        error, missing = self.verify(request)
        code = ErrorCode.TRANSACTION_ABORTABLE if missing else error
        if (
            code is ErrorCode.NONE
            and (present := self.find(request.transactional_id))
            and request.streams - present.streams
        ):

            def decide(present: Transaction | None, is_changing: bool, _: int) -> Decision:
                # SAFETY: the request must not wait, or it could join the producer's next transaction.
                return decisions.add(present, request, now.wall_ms, is_changing=is_changing)._replace(may_wait=False)

            return self._decide(request.transactional_id, decide, token, now)
        return [Reply(token, Answer(code), needs_log=code not in (ErrorCode.NONE, ErrorCode.CONCURRENT_TRANSACTIONS))]

    def verify(self, request: AddRequest) -> VerifyAnswer:
        """Check that partitions are already in the transaction, for producers that must add them explicitly."""
        entry = self._entries.get(request.transactional_id)
        return decisions.verify(None if entry is None else entry.value, request)

    def _decide(
        self,
        name: str,
        decide: Decide,
        token: Token | None,
        now: Now,
        new_id: int = NO_ID,
        *,
        add: AddRequest | None = None,
    ) -> list[Effect]:
        entry = self._entries.get(name)
        present = None if entry is None else entry.value
        decision = decide(present, entry is not None and entry.is_changing, new_id)
        if decision is None:
            ticket = self._ticket()
            self._for_ids[ticket] = (name, decide, token)
            return [TakeId(ticket)]
        answer, value, is_promise, may_wait = decision
        if value is not None:
            then = partial(_given_up, name, value) if token is None else partial(_answered, [token], answer)
            return self._change(entry or self._create(name), value, then)
        if token is None:
            return []
        if may_wait and entry is not None and self.config.request_wait_ms:
            waiting = WaitingRequest(now.monotonic_ms + self._wait_ms(present, add), decide, token, add)
            entry.waiting.append(waiting)
            due_ms = self._timers.get((name, TimerKind.REQUEST_WAIT))
            if due_ms is None or waiting.deadline_ms < due_ms:
                self._timers.set((name, TimerKind.REQUEST_WAIT), waiting.deadline_ms)
            return []
        return [Reply(token, answer, needs_log=is_promise)]

    def _wait_ms(self, present: Transaction | None, add: AddRequest | None) -> int:
        """Return how long a request may wait. librdkafka's requests time out just before its transaction timeout."""
        usual_ms = self.config.request_wait_ms
        if present is None or add is None or add.version >= EPOCH_PER_TRANSACTION:
            return usual_ms
        return max(usual_ms, min(self.config.add_wait_ms_max, present.timeout_ms - _RESPONSE_MARGIN_MS))

    def _resume(self, entry: Entry, now: Now) -> list[Effect]:
        """Process the id's waiting requests in arrival order, now that no change is in flight."""
        effects: list[Effect] = []
        while entry.waiting and not entry.is_busy:
            if (adds := entry.take_adds()) is not None:
                effects += self._add_together(entry, *adds, now)
            else:
                _, decide, token, _ = entry.waiting.popleft()
                effects += self._decide(entry.name, decide, token, now)
        return effects

    def _add_together(self, entry: Entry, request: AddRequest, tokens: list[Token], now: Now) -> list[Effect]:
        answer, value, is_promise, _ = decisions.add(entry.value, request, now.wall_ms, is_changing=False)
        if value is None:
            return [Reply(token, answer, needs_log=is_promise) for token in tokens]
        return self._change(entry, value, partial(_answered, tokens, answer))

    def _expire_waiting(self, entry: Entry, now: Now) -> list[Effect]:
        expired = [each.token for each in entry.waiting if each.deadline_ms <= now.monotonic_ms]
        entry.waiting = deque(each for each in entry.waiting if each.deadline_ms > now.monotonic_ms)
        if entry.waiting:
            self._timers.set((entry.name, TimerKind.REQUEST_WAIT), min(each.deadline_ms for each in entry.waiting))
        return [Reply(token, Answer(ErrorCode.CONCURRENT_TRANSACTIONS)) for token in expired]

    def on_id(self, ticket: int, new_id: int | None, now: Now) -> list[Effect]:
        """Decide again with a new producer id (None if none was available), because the state may have changed meanwhile."""
        waiting = self._for_ids.pop(ticket, None)
        if waiting is None:  # unloaded: the waiting callers already got an error
            return []
        name, decide, token = waiting
        if new_id is not None:
            return self._decide(name, decide, token, now, new_id)
        return [] if token is None else [Reply(token, Answer(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS))]

    # --- changes ------------------------------------------------------------------------------------------------------

    def _change(self, entry: Entry, value: Transaction | None, then: Written) -> list[Effect]:
        """Write an id's next state. It takes effect only when it is durable; a failed write changes nothing."""
        if entry.is_changing:
            raise Bug(f"two changes of the transactional id {entry.name} at a time")
        entry.is_changing = True

        def written(fault: ErrorCode, now: Now) -> list[Effect]:
            entry.is_changing = False
            if fault is ErrorCode.NONE:
                entry.value = value
            if not _is_committing(entry.value):
                self._committing.discard(entry.name)
            if entry.value is None:
                self._entries.pop(entry.name, None)
            effects = then(fault, now)
            if fault is ErrorCode.NONE and value is not None and not self._is_unloaded:
                effects += self._go_on(entry, value, now)
            return effects + self._resume(entry, now)

        ticket = self._ticket()
        self._written[ticket] = written
        append = Append(ticket, (TransactionRecord(entry.name, value),))
        if _is_committing(value):
            if self._held is not None:
                self._held.append((entry.name, append))
                due_ms = (self._timers.get((entry.name, TimerKind.TIMEOUT)) or 0) - _RELEASE_MARGIN_MS
                self.release_due_ms = due_ms if self.release_due_ms is None else min(due_ms, self.release_due_ms)
                return []
            self._committing.add(entry.name)
        return [append]

    def hold_commits(self) -> None:
        """Delay the writes of new commit decisions until `on_released`.

        A held commit is already decided, as with a slow WAL. Neither its timeout nor a new producer can abort it.
        """
        self._held = self._held or []

    def on_released(self, _now: Now) -> list[Effect]:
        """Write the held commits."""
        held, self._held, self.release_due_ms = self._held or [], None, None
        self._committing.update(name for name, _ in held)
        return [append for _, append in held]

    @property
    def is_committing(self) -> bool:
        """Whether a commit that is not held still lacks a marker or its completion record."""
        return bool(self._committing)

    def _go_on(self, entry: Entry, value: Transaction, now: Now) -> list[Effect]:
        """Start the timeout or the markers that a durable state requires, whichever coordinator wrote it."""
        key = (entry.name, TimerKind.TIMEOUT)
        if value.state is State.ONGOING:
            if not self._level():
                self._timers.set(key, now.monotonic_ms + 1)
            elif self._timers.get(key) is None:  # set once per transaction, so that no wall clock change moves its end
                self._timers.set(key, now.monotonic_ms + value.timeout_ms)
            return []
        self._timers.cancel(key)
        if not value.state.is_prepared:
            return []
        entry.order, entry.unmarked = next(self._orders), set(value.partitions)
        if not value.partitions:
            return self._complete(entry, now)
        is_commit = value.state is State.PREPARE_COMMIT
        return [
            SendMarkers(
                entry.name,
                entry.order,
                value.identity,
                is_commit,
                value.client_version,
                value.partitions,
                value.streams,
            )
        ]

    def on_marked(self, name: str, order: int, partitions: Iterable[TopicPartition], now: Now) -> list[Effect]:
        """Record that partitions have written the markers of request `order`, or were deleted."""
        entry = self._entries.get(name)
        if entry is None or entry.order != order or not entry.unmarked:
            return []
        entry.unmarked.difference_update(partitions)
        return [] if entry.unmarked else self._complete(entry, now)

    def _complete(self, entry: Entry, now: Now) -> list[Effect]:
        """Write the completion after all markers. The state is still the prepared one, since nothing else can change it."""
        value = entry.value
        if value is None or not value.state.is_prepared:
            raise Bug(f"markers of the transactional id {entry.name}, which has not ended a transaction")

        def written(fault: ErrorCode, now: Now) -> list[Effect]:
            if fault is not ErrorCode.NONE:
                self._timers.set((entry.name, TimerKind.COMPLETION), now.monotonic_ms + _AGAIN_MS)
            return []

        is_retired = value.producer_id < self._floor(entry.name)
        return self._change(entry, None if is_retired else value.completed(now.wall_ms), written)

    # --- time and durability ------------------------------------------------------------------------------------------

    def next_deadline(self) -> int | None:
        """Return the monotonic ms at which `on_tick` is due, or None."""
        return self._timers.next_deadline()

    def on_tick(self, now: Now) -> list[Effect]:
        """Handle expired deadlines, such as transaction timeouts and the expiration of unused ids."""
        effects: list[Effect] = []
        for name, kind in self._timers.due(now.monotonic_ms):
            entry = self._entries.get(name)
            if kind is TimerKind.EXPIRY:
                effects += self._expire(now)
            elif entry is None:
                continue
            elif kind is TimerKind.COMPLETION:
                effects += self._complete(entry, now)
            elif kind is TimerKind.REQUEST_WAIT:
                effects += self._expire_waiting(entry, now)
            else:
                effects += self._time_out(entry, now)
        return effects

    def on_appended(self, ticket: int, fault: ErrorCode, now: Now) -> list[Effect]:
        """Handle an append's outcome: NONE means durable; otherwise nothing was written and clients get `fault`."""
        return self._written.pop(ticket)(fault, now)

    def on_switched_off(self, now: Now) -> list[Effect]:
        """Abort all open transactions, because producers are refused from now on."""
        for entry in self._entries.values():
            if entry.value is not None and entry.value.state is State.ONGOING:
                self._timers.set((entry.name, TimerKind.TIMEOUT), now.monotonic_ms)
        return self.on_tick(now)

    def _time_out(self, entry: Entry, now: Now) -> list[Effect]:
        overdue = entry.value  # the next transaction may have begun by the time a new producer id comes

        def decide(present: Transaction | None, is_changing: bool, new_id: int) -> Decision | None:
            if is_changing or present is None or present is not overdue or present.state is not State.ONGOING:
                return Decision(Answer(ErrorCode.CONCURRENT_TRANSACTIONS))
            aborted = decisions.abort(present, self._level(), new_id, now.wall_ms)
            return None if aborted is None else Decision(Answer(ErrorCode.NONE), aborted)

        self._timers.set((entry.name, TimerKind.TIMEOUT), now.monotonic_ms + _AGAIN_MS)  # unless it ends before
        return self._decide(entry.name, decide, None, now)

    def _expire(self, now: Now) -> list[Effect]:
        """Delete ids that have been unused for long. Some applications create one for each task and checkpoint."""
        effects: list[Effect] = []

        def visit(name: str) -> int:
            if (entry := self._entries.get(name)) and entry.is_idle_since(now.deletion_ms - self.config.expiration_ms):
                effects.extend(self._change(entry, None, _no_reply))
            return 1

        self._timers.set(_EXPIRY_KEY, self._expiry.step(now.monotonic_ms, self._entries, visit))
        return effects

    # --- loading and unloading ------------------------------------------------------------------------------------------

    def load(self, records: Iterable[TransactionRecord]) -> None:
        """Build the state from the latest record of each id. Call before the first event."""
        for record in records:
            name, value = record.transactional_id, record.value
            if value is not None:
                # SAFETY: the floor is durable, so every later coordinator decides the same without a record.
                is_retired = value.producer_id < self._floor(name)
                self._entries[name] = Entry(name, value.retired() if is_retired else value.reloaded())

    def on_loaded(self, now: Now) -> list[Effect]:
        """Resume the previous coordinator's work: restart timeouts and send the markers of decided transactions, possibly
        again.
        """
        self._timers.set(_EXPIRY_KEY, now.monotonic_ms + self.config.expiration_check_ms)
        effects: list[Effect] = []
        for entry in list(self._entries.values()):
            if entry.value is None:
                effects += self._change(entry, None, _no_reply)
                continue
            if _is_committing(entry.value):
                self._committing.add(entry.name)
            if entry.value.state is State.ONGOING:
                left_ms = decisions.left_ms(entry.value, now.wall_ms)
                self._timers.set((entry.name, TimerKind.TIMEOUT), now.monotonic_ms + left_ms)
            effects += self._go_on(entry, entry.value, now)
        return effects

    def on_unload(self, now: Now) -> list[Effect]:
        """Fail waiting requests, because the partition is moving.

        Appends in flight are still reported and reply to their callers. So are the held commits.
        """
        self._is_unloaded = True
        refused: Answer = Answer(ErrorCode.NOT_COORDINATOR)
        waiting = [token for _, _, token in self._for_ids.values() if token is not None]
        waiting += [each.token for entry in self._entries.values() for each in entry.waiting]
        for entry in self._entries.values():
            entry.waiting.clear()
        self._for_ids.clear()
        self._entries.clear()
        self._timers = Timers()
        return [*self.on_released(now), *(Reply(token, refused) for token in waiting)]

    def names(self) -> list[str]:
        """Return all transactional ids."""
        return list(self._entries)

    # --- queries ---

    def find(self, name: str) -> Transaction | None:
        """Return an id's durable state, or None."""
        entry = self._entries.get(name)
        return None if entry is None else entry.value

    def listed(self) -> Iterator[tuple[str, Transaction]]:
        """Yield all ids with their durable states."""
        return ((name, entry.value) for name, entry in self._entries.items() if entry.value is not None)

    def statistics(self) -> dict[str, int]:
        """Return counts for metrics: ids by state, and appends in flight."""
        by_state = Counter(value.state for _, value in self.listed())
        counts = {f"transactions_{state.name.lower()}": by_state[state] for state in State}
        return {**counts, "appends": len(self._written)}

    def oldest_ms(self) -> int | None:
        """Return the start time of the oldest incomplete transaction, or None."""
        return min((value.started_ms for _, value in self.listed() if not value.state.is_idle), default=None)

    # --- internals ---

    def _create(self, name: str) -> Entry:
        entry = self._entries[name] = Entry(name)
        return entry

    def _ticket(self) -> int:
        self._tickets += 1
        return self._tickets


def _is_committing(value: Transaction | None) -> bool:
    return value is not None and value.state is State.PREPARE_COMMIT


def _given_up(name: str, value: Transaction, fault: ErrorCode, _: Now) -> list[Effect]:
    return [AbortedByCoordinator(name, value.timeout_ms)] if fault is ErrorCode.NONE else []


def _answered(tokens: list[Token], answer: Answer, fault: ErrorCode, _now: Now) -> list[Effect]:
    return [Reply(token, answer if fault is ErrorCode.NONE else Answer(fault)) for token in tokens]


def _no_reply(_fault: ErrorCode, _now: Now) -> list[Effect]:
    return []
