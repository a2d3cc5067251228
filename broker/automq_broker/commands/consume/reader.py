"""Reads the records of a topic for `automq consume`, many at a time, and prints them."""

import sys
import time
from collections.abc import Callable, Mapping, Sequence
from itertools import compress, count
from typing import Any

import click

from automq_broker.commands.common.kafka_client import Cluster, explain, library, translating_errors
from automq_broker.commands.common.partitions import offsets_at, partitions_of
from automq_broker.commands.consume.formats import Format
from automq_broker.commands.consume.group_member import MEMBER_SETTINGS, Membership
from automq_broker.commands.consume.topic_recreation import TopicWatch
from automq_broker.kernel.errors import Refused

_POLL_S = 0.2
_QUIET_MIN_S = 0.1
"""Minimum idle timeout. A shorter one could expire between two records that are both available."""
_JOINING_S = 10.0
"""Minimum wait for a group assignment.

An empty group delays its first rebalance (3 s by default), so a shorter --timeout would never read.
"""
_RECORDS_MAX = 1000
"""The most records in one write."""
_MEMBER_BYTES_MAX = 8192
"""The size of a group member's writes. While its output is slow, it cannot poll, commit or stop before a write ends."""
_LINE_BYTES = 32
"""An estimate of what a line has besides key and value."""
_STILL_S = 10.0
"""Idle time before --until-end warns that it is stuck. Clients retry forever if a broker cannot read a partition."""
_WITHOUT_GROUP = {"enable_auto_commit": False, "enable_auto_offset_store": False}
_REFILL_MS = 20
"""How long librdkafka stops fetching when its queue is full. Its default of 1 s is ten times as long as the queue lasts."""
_HELD = "an open transaction holds back the rest: `automq transaction find-hanging --all` shows its producer"
_UNREADABLE = "the brokers' logs and `automq verify` show what cannot be read"
_NOT_JOINED = (
    "--timeout expired before the group assigned its partitions, so there may be unread records: a killed "
    "member keeps its partitions for its session.timeout.ms, 45 s by default"
)


class Reader:
    """Reads a topic's records and prints them to standard output, for `automq consume`.

    `_ends` holds the offset at which to stop reading each partition.
    """

    def __init__(self, cluster: Cluster, topic: str, group: str | None, start: str, lines: Format) -> None:
        self._kafka = library()
        self._cluster = cluster
        self._topic = topic
        self._start = start
        self._admin = cluster.admin()
        self._partitions = partitions_of(cluster, self._admin, topic)
        self._lines = lines
        self._received: list[Any] = []
        """The records, errors and ends of partitions that are not handled yet, in the order of their arrival."""
        self._printed = 0
        self._waited_s = 0.0
        """Total time spent polling.

        Unlike the wall clock, it does not advance while the output stalls or the process is stopped.
        """
        self._ends: dict[int, int] | None = None
        self._next: dict[int, int] = {}
        self._stable_ends: dict[int, int] = {}
        # The properties file may be an application's. Reading a topic must not change the offsets of that application's
        # group.
        fixed = {**MEMBER_SETTINGS, "group_id": group} if group else _WITHOUT_GROUP
        # Start offsets are always explicit, so a reset happens only if an offset was deleted. "latest" would then skip
        # all remaining records.
        settings = cluster.having(enable_partition_eof=True, **fixed).config(
            group_id="automq-consume", auto_offset_reset="earliest", fetch_queue_backoff_ms=_REFILL_MS
        )
        with translating_errors(cluster):
            self._consumer = self._kafka.Consumer(settings)
        self._member: Membership | None = None
        self._watch = TopicWatch(self._admin, topic, self._places, settings.get("isolation.level", "read_committed"))

    def subscribe(self, gives_up: Callable[[], bool]) -> None:
        """Join the group and subscribe to the topic."""
        reset = self._cluster.properties.get("auto.offset.reset", self._start)
        start = "earliest" if reset in ("earliest", "smallest", "beginning") else "latest"
        self._member = Membership(self._cluster, self._admin, self._consumer, self._topic, start)
        self._member.join(self._partitions, self._handle_received, gives_up)

    def assign(self, partition: int | None, offset: int | None, until_end: bool) -> None:
        """Assign all partitions, or one, without joining a group. Raises Refused if the partition does not exist."""
        if partition is not None and partition not in self._partitions:
            raise Refused(f"topic {self._topic} has no partition {partition}; it has {len(self._partitions)}")
        wanted = list(self._partitions) if partition is None else [partition]
        starts = offsets_at(self._cluster, self._admin, self._topic, wanted, self._start)
        if offset is not None and partition is not None:
            end = offsets_at(self._cluster, self._admin, self._topic, wanted, "latest")[partition]
            starts = {partition: min(offset, end)}
        self._next = dict(starts)
        if until_end:
            ends = offsets_at(self._cluster, self._admin, self._topic, wanted, "latest")
            self._ends = {number: end for number, end in ends.items() if starts[number] < end}
        with translating_errors(self._cluster):
            self._consumer.assign([self._kafka.TopicPartition(self._topic, each, at) for each, at in starts.items()])

    def run(self, max_messages: int | None, timeout_s: float | None, signals: Sequence[int]) -> int:
        """Print records until a limit is reached or `signals` is not empty. Return the number of records printed."""
        self._read(max_messages, timeout_s, signals)
        if self._member is not None:
            self._member.commit()
        if self._ends is not None and self._printed:
            self._watch.refuse_a_mixture()
        return self._printed

    def left(self) -> str:
        """Describe the partitions that were not read to their end, with their positions. Return "" if there are none."""
        by_cause: dict[str, list[str]] = {}
        for number, end in sorted((self._ends or {}).items()):
            cause = _HELD if self._stable_ends.get(number) == self._next[number] else _UNREADABLE
            by_cause.setdefault(cause, []).append(f"partition {number} is at offset {self._next[number]} of {end}")
        return "; ".join(f"{', '.join(places)}; {cause}" for cause, places in by_cause.items())

    def _read(self, max_messages: int | None, timeout_s: float | None, signals: Sequence[int]) -> None:
        quiet_since = self._waited_s
        has_warned = False
        while not signals and not self._is_at_end():
            self._watch.check(self._waited_s)
            was_joining, printed = self._is_joining(), self._printed
            self._receive(_RECORDS_MAX if max_messages is None else min(_RECORDS_MAX, max_messages - printed))
            if self._received:
                self._handle_received()
            elif self._ends and self._watch.is_deleted:  # checked last: records already fetched may reach the end
                raise Refused(f"topic {self._topic} was deleted before it was read to its end")
            if self._printed > printed or (was_joining and not self._is_joining()):
                quiet_since = self._waited_s
            if self._ends and not has_warned and self._waited_s - quiet_since >= _STILL_S:
                has_warned = True
                click.echo(f"no records arrived for {_STILL_S:g} s: {self.left()}", err=True)
            if self._printed == max_messages or self._times_out(self._waited_s - quiet_since, timeout_s):
                return

    def _is_at_end(self) -> bool:
        return self._ends is not None and not self._ends

    def _is_joining(self) -> bool:
        return self._member is not None and not self._member.has_joined

    def _times_out(self, quiet_s: float, timeout_s: float | None) -> bool:
        """Whether the idle timeout has expired. Prints a warning if the member has no assignment yet."""
        if timeout_s is None or quiet_s < max(timeout_s, _JOINING_S if self._is_joining() else _QUIET_MIN_S):
            return False
        if self._is_joining():
            click.echo(_NOT_JOINED, err=True)
        return True

    def _receive(self, most: int) -> None:
        """Wait for one message, and then take those that have arrived already, up to `most` in all."""
        began = time.monotonic()
        message = self._consumer.poll(_POLL_S)
        self._waited_s += min(time.monotonic() - began, _POLL_S)
        if message is None:
            return
        self._received.append(message)
        if self._member is None:
            self._received += self._consumer.consume(most - 1, 0) if most > 1 else ()
            return
        # SAFETY: a member takes one message at a time. A rebalance inside `consume` would commit before the records
        # that the call has collected are printed, and the next owner would print them again.
        size = 0
        for _ in range(most - 1):
            size += len(message) + len(message.key() or b"") + _LINE_BYTES
            if size >= _MEMBER_BYTES_MAX or (message := self._consumer.poll(0)) is None:
                return
            self._received.append(message)

    def _handle_received(self) -> None:
        """Print the records and judge the other messages, in their order."""
        messages, self._received = self._received, []
        start = 0
        for index in compress(count(), map(self._kafka.Message.error, messages)):
            self._print(messages[start:index])
            if self._is_at_end():
                return
            self._judge(messages[index])
            start = index + 1
        self._print(messages[start:])

    def _print(self, records: list[Any]) -> None:
        """ORDER: write the records, then store their offsets. Offsets of records that were not written are never stored."""
        last = dict(zip(map(self._kafka.Message.partition, records), records, strict=True))
        next_offsets = {number: each.offset() + 1 for number, each in last.items()}
        ends = self._ends
        if ends is not None and any(offset > ends.get(number, -1) for number, offset in next_offsets.items()):
            records = [each for each in records if each.offset() < ends.get(each.partition(), -1)]
        if records:
            sys.stdout.buffer.write(self._lines(records))
            sys.stdout.buffer.flush()
            self._printed += len(records)
        self._advance(next_offsets)

    def close(self) -> None:
        """Leave the group, if there is one."""
        if self._member is None:
            self._consumer.close()
        else:
            self._member.leave()

    def _places(self) -> dict[int, int | None]:
        return {each.partition: self._next.get(each.partition) for each in self._consumer.assignment()}

    def _advance(self, next_offsets: Mapping[int, int]) -> None:
        """Record that all wanted records before these offsets are printed."""
        if self._member is not None:
            self._member.note(next_offsets)
        self._next |= next_offsets
        for number, offset in next_offsets.items():
            self._watch.heard(number)
            if self._ends is not None and offset >= self._ends.get(number, offset):
                self._ends.pop(number, None)

    def _judge(self, message: Any) -> None:
        error = message.error()
        if error.code() == self._kafka.KafkaError._PARTITION_EOF:
            # With read_committed, librdkafka's default, EOF comes at the last stable offset.
            self._stable_ends[message.partition()] = message.offset()
            # Store the end offset. Otherwise, after a topic was recreated, the group keeps an offset beyond the end
            # until a record arrives.
            self._advance({message.partition(): message.offset()})
        elif error.code() == self._kafka.KafkaError.GROUP_AUTHORIZATION_FAILED and self._member is None:
            return  # librdkafka looks for a coordinator even without a group
        elif not error.retriable():
            raise Refused(explain(self._cluster, error))
