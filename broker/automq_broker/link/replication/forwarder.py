"""Handles the batches that producers send to a linked topic: forwards them to the source, holds them, or refuses them.

A batch is forwarded unchanged, and acknowledged only when the copy has brought it back into the WAL. So the partition
knows the producer's sequence numbers, and recognizes a retry after promotion. While a topic is being promoted, batches
are held in arrival order. They are then appended here, or forwarded if the promotion is given up.

A producer's batches keep their order by two rules:

- When a batch gets a retriable error, so do the producer's later batches.
- A producer that the partition does not know has one batch under way at a time, because the source would accept its
  second batch even if it had refused the first.

If the source deletes or compacts a batch before it is copied back, its producer still continues after the promotion.
That fails only if the link is deleted, and the partition then moves before the producer's next batch.
"""

import asyncio
from collections import Counter, defaultdict, deque
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from automq_broker.engine.engine import Engine
from automq_broker.engine.partition import Appended, Partition
from automq_broker.engine.produce.appender import Done
from automq_broker.engine.produce.header_check import checked_header
from automq_broker.engine.produce.sender import Sender, has_hung_up
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.ids import Offset
from automq_broker.link.replication.fetcher import LinkCounters, error_name
from automq_broker.link.replication.follower import FORWARDING_LAG_S_MAX, Follower
from automq_broker.link.source import Produced, Source, SourceError, TopicPartition
from automq_broker.log.batch_validation import check_batch
from automq_broker.metadata.links import Link, TopicState
from automq_broker.ports import Buffer
from automq_broker.wire.batches import BatchHeader
from automq_broker.wire.codes import ErrorCode

Forward = Callable[[Partition, Buffer, Done, float, Sender | None], None]
"""See `Forwarder.append`."""

_BYTES_MAX: Final = 64 << 20
_BATCH_OVERHEAD_BYTES: Final = 1024
_REQUESTS_IN_FLIGHT_MAX: Final = 5
"""Per source broker. Further batches wait, and then share a request."""

_TIMEOUT_SHARE: Final = 0.9
"""A batch gets its error before the producer's own timeout closes the connection."""

_PASSED_ON: Final = frozenset(
    {
        ErrorCode.CORRUPT_MESSAGE,
        ErrorCode.DUPLICATE_SEQUENCE_NUMBER,
        ErrorCode.INVALID_PRODUCER_EPOCH,
        ErrorCode.INVALID_RECORD,
        ErrorCode.INVALID_TIMESTAMP,
        ErrorCode.MESSAGE_TOO_LARGE,
        ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
        ErrorCode.POLICY_VIOLATION,
        ErrorCode.RECORD_LIST_TOO_LARGE,
        ErrorCode.UNKNOWN_PRODUCER_ID,
        ErrorCode.UNSUPPORTED_COMPRESSION_TYPE,
        ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT,
    }
)
"""The source's errors that concern the batch. All others concern the link, and reach the producer as retriable errors."""

_NOT_STORED: Final = frozenset({ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.TOPIC_AUTHORIZATION_FAILED})
"""Of the others, those after which the source certainly lacks the batch."""


@dataclass(slots=True, eq=False)
class _Batch:
    """A producer's batch from its arrival until its response."""

    data: bytes
    header: BatchHeader
    done: Done | None
    """None once the producer has its response."""
    sender: Sender | None
    timer: asyncio.TimerHandle | None = None
    is_at_source: bool = False
    """Whether it is in a request that the source has not answered."""
    produced: Produced | None = None


@dataclass(slots=True, eq=False)
class _Queue:
    """One partition's batches in arrival order. All in `sent` arrived before those in `waiting`."""

    follower: Follower
    waiting: deque[_Batch] = field(default_factory=deque)
    sent: dict[_Batch, None] = field(default_factory=dict)


_Request = dict[TopicPartition, tuple[_Queue, _Batch]]
_Answer = Awaitable[Mapping[TopicPartition, Produced]]


class Forwarder:
    """Takes the batches for this broker's linked partitions, and answers each exactly once."""

    def __init__(
        self,
        *,
        engine: Engine,
        followers: Mapping[Partition, Follower],
        source_of: Callable[[Link], Source],
        counters: Mapping[str, LinkCounters],
    ) -> None:
        self._engine = engine
        self._clock = engine.outside.clock
        self._followers = followers
        self._source_of = source_of
        self._counters = counters
        self._queues: dict[Follower, _Queue] = {}
        self._unanswered: Counter[Follower] = Counter()
        self._in_flight: Counter[tuple[str, int]] = Counter()
        self._is_flush_scheduled = False
        self.held_bytes = 0

    def append(self, partition: Partition, batch: Buffer, done: Done, timeout_s: float, sender: Sender | None) -> None:
        """Take a client's batch, like `Engine.append`. Raises ClientFault if it is invalid or the topic takes no writes."""
        log, now_ms = partition.log, self._clock.now_ms()
        header = checked_header(batch, log)
        check_batch(header, log.settings, now_ms)
        if (follower := self._followers.get(partition)) is None:
            raise ClientFault(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        reason = self._refusal(follower, header)
        if reason is None and self.held_bytes >= _BYTES_MAX:
            reason = "has too many batches waiting for its source"
        if reason is not None:
            log.producers.resends.skip(header, now_ms)
            if not header.is_transactional:
                self._report(follower, f"the link {reason}")
            raise _read_only(follower, reason)
        queue = self._queues.get(follower) or self._queues.setdefault(follower, _Queue(follower))
        held = _Batch(bytes(batch[: header.size_bytes]), header, done, sender)
        held.timer = asyncio.get_running_loop().call_later(timeout_s * _TIMEOUT_SHARE, self._expire, queue, held)
        queue.waiting.append(held)
        self.held_bytes += len(held.data) + _BATCH_OVERHEAD_BYTES
        self._schedule_flush()

    def _refusal(self, follower: Follower, header: BatchHeader) -> str | None:
        """Return why the link takes no such batch now, as the end of a sentence about the link."""
        state, link = follower.row.state, follower.link
        if header.is_transactional:
            return "does not forward transactions"
        if state is TopicState.FAILING_OVER or (state is TopicState.DRAINING and not link.is_paused):
            return None
        if state is not TopicState.FOLLOWING or link.is_paused or follower.failure is not None:
            return f"forwards nothing while the topic is {'paused' if link.is_paused else state}"
        return self._forwarding_refusal(follower, header) if link.forwards else "copies it and forwards no writes"

    def _forwarding_refusal(self, follower: Follower, header: BatchHeader) -> str | None:
        if 0 <= header.producer_id < follower.partition.log.producers.local_ids_from:
            return "cannot forward a producer id that the source may have issued too; restart the producer"
        if follower.lag_s(self._clock.monotonic()) > FORWARDING_LAG_S_MAX:
            return f"forwards nothing while {follower.error or 'the copy lags behind the source'}"
        return None

    def _report(self, follower: Follower, error: str) -> None:
        """Show in the partition's progress why a batch was not forwarded, unless the link is not meant to forward it."""
        link = follower.link
        if link.forwards and not link.is_paused and follower.row.state is TopicState.FOLLOWING:
            follower.forwarding_error, follower.forwarding_failed_at = error, self._clock.monotonic()

    def is_forwarding(self, follower: Follower) -> bool:
        """Whether the source has yet to answer a batch of this partition."""
        return follower in self._unanswered

    # --- events of a partition

    def changed(self, follower: Follower) -> None:
        """Handle a change of the topic's state or of the link."""
        if (queue := self._queues.get(follower)) is not None:
            for held in list(queue.waiting):
                if held.done is not None and (reason := self._refusal(follower, held.header)) is not None:
                    self._refuse(queue, held, _read_only(follower, reason))
            self._schedule_flush()

    def copied(self, follower: Follower) -> None:
        """Acknowledge the batches that the copy has brought back."""
        if (queue := self._queues.get(follower)) is None:
            return
        log = follower.partition.log
        for held in list(queue.sent):
            produced = held.produced
            if produced is not None and produced.base_offset + held.header.last_offset_delta < log.end_offset:
                del queue.sent[held]
                follower.forwarding_error = ""
                self._learn_if_deleted(follower, held.header, produced.base_offset)
                appended = Appended(Offset(produced.base_offset), produced.append_time_ms, log.start_offset)
                self._engine.appender.when_durable(partial(self._finish(held), appended), follower.partition.is_copied)
        self._schedule_flush()

    def _learn_if_deleted(self, follower: Follower, header: BatchHeader, base_offset: int) -> None:
        """Record the sequence numbers of a batch that the source deleted or compacted before it was copied.

        A retry of the batch is then recognized. A later leader may lack these numbers, so a promoted log lets the
        producer skip them (`PartitionLog.cut_offset`).
        """
        producers, last_offset = follower.partition.log.producers, base_offset + header.last_offset_delta
        if header.producer_id >= 0:
            known = producers.find(header.producer_id)
            if known is None or known.last_offset < base_offset:
                producers.update(header, last_offset, header.max_timestamp, self._clock.now_ms())

    def reset(self, follower: Follower) -> None:
        """Give up the forwarded batches that have not come back.

        SAFETY: the source's log may have been replaced, so other records may come back at their offsets.
        """
        self.copied(follower)
        if (queue := self._queues.get(follower)) is not None:
            for held in list(queue.sent):
                if held.done is not None:
                    self._refuse(queue, held, _unknown_outcome(follower, "stopped copying before the batch came back"))

    def released(self, follower: Follower) -> None:
        """Append the held batches of a partition that was promoted, or refuse those of one that has closed."""
        self.reset(follower)
        queue = self._queues.pop(follower, None)
        while queue is not None and queue.waiting:
            held = queue.waiting[0]
            if has_hung_up(held.sender):
                self._expire(queue, held)
                continue
            done = self._finish(queue.waiting.popleft())
            try:
                self._engine.append(follower.partition, held.data, done, sender=held.sender)
            except ClientFault as fault:
                done(fault)

    # --- sending

    def _schedule_flush(self) -> None:
        if not self._is_flush_scheduled:
            self._is_flush_scheduled = True
            asyncio.get_running_loop().call_soon(self._flush)

    def _flush(self) -> None:
        self._is_flush_scheduled = False
        requests: defaultdict[tuple[str, int], list[_Request]] = defaultdict(list)
        for follower, queue in list(self._queues.items()):
            if not (queue.waiting or queue.sent):
                del self._queues[follower]
            elif follower.is_confirmed and follower.has_caught_up and follower.row.state is TopicState.FOLLOWING:
                target = follower.link.name, follower.broker
                for place in range(_REQUESTS_IN_FLIGHT_MAX - self._in_flight[target]):
                    if (held := self._next(queue)) is None:
                        break
                    if place == len(requests[target]):
                        requests[target].append({})
                    requests[target][place][follower.key] = queue, held
        for target, of_broker in requests.items():
            for request in of_broker:
                self._send(target, request)

    def _next(self, queue: _Queue) -> _Batch | None:
        """Move the next batch that may be forwarded to `sent`, and answer those before it that need no forwarding."""
        log = queue.follower.partition.log
        while queue.waiting:
            held = queue.waiting[0]
            header = held.header
            known = log.producers.find(header.producer_id)
            if has_hung_up(held.sender):
                self._expire(queue, held)
            elif known is not None and known.epoch == header.producer_epoch:
                if (seen := known.find(header.base_sequence, header.last_sequence)) is None:
                    break
                appended = Appended(Offset(seen.first_offset), seen.timestamp, log.start_offset, is_duplicate=True)
                self._engine.appender.when_durable(
                    partial(self._finish(queue.waiting.popleft()), appended), queue.follower.partition.is_copied
                )
            elif header.producer_id < 0:
                break
            elif any(each.header.producer_id == header.producer_id for each in queue.sent):
                return None
            elif known is not None or self._admits_newcomer(queue, held):
                break
        else:
            return None
        queue.sent[queue.waiting.popleft()] = None
        return held

    def _admits_newcomer(self, queue: _Queue, held: _Batch) -> bool:
        """Whether an unknown producer may begin with this batch. If not, the batch is refused."""
        try:
            queue.follower.partition.log.producers.resends.check_newcomer(held.header, self._clock.now_ms())
        except ClientFault as fault:
            self._refuse(queue, held, fault)
            return False
        return True

    def _send(self, target: tuple[str, int], request: _Request) -> None:
        name, broker = target
        for queue, held in request.values():
            held.is_at_source = True
            self._unanswered[queue.follower] += 1
            self._counters[name].forwarded_bytes += len(held.data)
        self._in_flight[target] += 1
        link = next(iter(request.values()))[0].follower.link
        # ORDER: the source sends the requests in the order of these calls.
        answer = self._call_source(link, broker, request)
        self._engine.supervisor.start(f"link {name} produce", self._produce(link, broker, request, answer))

    def _call_source(self, link: Link, broker: int, request: _Request) -> _Answer:
        try:
            return self._source_of(link).produce(broker, {key: held.data for key, (_, held) in request.items()})
        except SourceError as error:
            failed: asyncio.Future[Mapping[TopicPartition, Produced]] = asyncio.get_running_loop().create_future()
            failed.set_exception(error)
            return failed

    async def _produce(self, link: Link, broker: int, request: _Request, answer: _Answer) -> None:
        results: Mapping[TopicPartition, Produced] = {}
        problem = ""
        try:
            results = await answer
        except SourceError as error:
            self._counters[link.name].source_errors[error.reason] += 1
            problem = f"got no answer from its source: {error}"
        self._in_flight[link.name, broker] -= 1
        for key, (queue, held) in request.items():
            held.is_at_source = False
            self._unanswered[queue.follower] -= 1
            if not self._unanswered[queue.follower]:
                del self._unanswered[queue.follower]
            if held.done is None:
                self.held_bytes -= len(held.data) + _BATCH_OVERHEAD_BYTES
            elif problem:
                self._report(queue.follower, f"the link {problem}")
                self._refuse(queue, held, _unknown_outcome(queue.follower, problem))
            else:
                self._answered(queue, held, results[key])
        self._schedule_flush()

    def _answered(self, queue: _Queue, held: _Batch, produced: Produced) -> None:
        follower, code = queue.follower, produced.error
        if not code:
            held.produced = produced
            self.copied(follower)
        elif code in _PASSED_ON:
            del queue.sent[held]
            self._finish(held)(ClientFault(code, produced.message or ""))
        else:
            self._counters[follower.link.name].source_errors[error_name(code)] += 1
            problem = f"got {error_name(code)} from its source"
            is_denied = code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
            self._report(follower, f"the link {problem}" + ": its login needs Write on the topic" * is_denied)
            self._refuse(
                queue,
                held,
                _read_only(follower, problem) if code in _NOT_STORED else _unknown_outcome(follower, problem),
            )

    # --- responses

    def _expire(self, queue: _Queue, held: _Batch) -> None:
        follower = queue.follower
        if not has_hung_up(held.sender):
            self._report(follower, "a batch was not forwarded and copied back before its producer's timeout")
        if held in queue.sent:
            self._refuse(queue, held, _unknown_outcome(follower, "did not copy the batch back in time"))
        else:
            self._refuse(
                queue, held, _read_only(follower, f"held the batch too long; the topic is {follower.row.state}")
            )
        self._schedule_flush()

    def _refuse(self, queue: _Queue, first: _Batch, fault: ClientFault) -> None:
        """Refuse a batch that its producer will send again, together with that producer's later batches."""
        producer_id = first.header.producer_id
        queue.follower.partition.log.producers.resends.skip(first.header, self._clock.now_ms())
        batches = [*queue.sent, *queue.waiting]
        later = batches[batches.index(first) + 1 :] if producer_id >= 0 else []
        refused = [(first, fault)]
        for held in later:
            if held.header.producer_id == producer_id:
                text = "must forward the producer's previous batch first"
                error = _unknown_outcome if held in queue.sent else _read_only
                refused.append((held, error(queue.follower, text)))
        for held, its_fault in refused:
            if held in queue.sent:
                del queue.sent[held]
            else:
                queue.waiting.remove(held)
            self._finish(held)(its_fault)

    def _finish(self, held: _Batch) -> Done:
        """Release a batch that has left its queue, and return the callback for its response."""
        done, held.done = held.done, None
        assert done is not None
        assert held.timer is not None
        held.timer.cancel()
        if not held.is_at_source:
            self.held_bytes -= len(held.data) + _BATCH_OVERHEAD_BYTES
        return done


def _read_only(follower: Follower, reason: str) -> ClientFault:
    text = f"Topic {follower.key.topic} is read-only until it is promoted: link {follower.link.name} {reason}."
    return ClientFault(ErrorCode.NOT_ENOUGH_REPLICAS, text)


def _unknown_outcome(follower: Follower, reason: str) -> ClientFault:
    return ClientFault(ErrorCode.REQUEST_TIMED_OUT, f"Link {follower.link.name} {reason}.")
