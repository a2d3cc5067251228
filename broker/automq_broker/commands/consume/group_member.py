"""Lets `automq consume --group` join a consumer group and commit its offsets.

The committed offsets cover only printed records, however the run ends.
"""

import signal
import sys
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Any, Final

import click

from automq_broker.commands.common.kafka_client import Cluster, library, translating_errors
from automq_broker.commands.common.partitions import offsets_at
from automq_broker.commands.common.retry import retry_indefinitely, with_retries
from automq_broker.contract import stop_signals
from automq_broker.kernel.errors import Refused

MEMBER_SETTINGS: Final = {
    "enable_auto_commit": True,
    "auto_commit_interval_ms": 1000,
    "enable_auto_offset_store": False,
}
"""Settings with which librdkafka commits only the offsets from `Membership.note`: every second, on a rebalance and on
close.
"""
_OFFSET_FETCH_S: Final = 10.0
_LAST_COMMIT_S: Final = 45.0
"""Timeout of the final commit.

It outlasts a failover, and equals the default session timeout, after which the commit is rejected anyway.
"""
_LEAVING_S: Final = 5.0
_NOT_COMMITTED: Final = (
    "the group coordinator did not respond to the final commit, so the next run may print records again"
)
_DELETED: Final = (
    "topic {topic} was deleted while it was read; if it was recreated, `automq group describe` shows whether "
    "the group has offsets of the old one"
)


class Membership:
    """Joins and leaves a consumer group for `automq consume`, and commits the offsets of the printed records.

    `start` ("earliest" or "latest") applies to partitions without a committed offset.
    """

    def __init__(self, cluster: Cluster, admin: Any, consumer: Any, topic: str, start: str) -> None:
        self._kafka = library()
        self._cluster = cluster
        self._admin = admin
        self._consumer = consumer
        self._topic = topic
        self._start = start
        self._own: set[int] = set()
        self._noted: dict[int, int] = {}
        self._leaving_s: float | None = _LAST_COMMIT_S
        """Timeout for closing, which makes the final commit unless `commit` did.

        None if a commit still uses the consumer, which closing would free.
        """
        self.has_joined = False
        self._first_added = 0
        """The first partition that was added after the group started. Such partitions are read from their beginning."""

    def join(
        self, partitions: Collection[int], print_pending: Callable[[], None], gives_up: Callable[[], bool]
    ) -> None:
        """Subscribe to the topic.

        `print_pending` is called before partitions are revoked, because the next owner would print their records again.
        Waits for partitions without a leader until `gives_up()` is true.
        """

        def assigned(_consumer: Any, given: list[Any]) -> None:
            self._assign(given, retry_indefinitely(lambda: self._starts_of_new(given), gives_up))

        def revoked(_consumer: Any, taken: list[Any]) -> None:
            print_pending()
            self._own -= {each.partition for each in taken}

        self._first_added = len(partitions)
        with suppress(Refused):  # the join waits for a missing coordinator and reports other errors
            self._first_added = self._behind_known(partitions)
        with translating_errors(self._cluster):
            self._consumer.subscribe([self._topic], on_assign=assigned, on_revoke=revoked)

    def note(self, next_offsets: Mapping[int, int]) -> None:
        """Store offsets for the next commit. All records before them have been printed."""
        own = [self._kafka.TopicPartition(self._topic, *each) for each in next_offsets.items() if each[0] in self._own]
        if own:
            with translating_errors(self._cluster):
                self._consumer.store_offsets(offsets=own)
                # Auto-commit only moves offsets forwards, so the next run would skip records up to the old offset.
                if any(each.offset < self._noted.get(each.partition, 0) for each in own):
                    self._consumer.commit(offsets=own, asynchronous=True)
            self._noted |= {each.partition: each.offset for each in own}

    def commit(self) -> None:
        """Commit synchronously. Raises Refused on failure, which auto-commit would not report."""
        self._leaving_s = _LEAVING_S
        with translating_errors(self._cluster):
            try:
                _in_time(lambda: self._consumer.commit(asynchronous=False), _LAST_COMMIT_S)
            except TimeoutError:
                self._leaving_s = None
                raise Refused(_NOT_COMMITTED) from None
            except self._kafka.KafkaException as error:
                code = error.args[0].code()
                # A deleted topic has no offsets to resume from
                if code == self._kafka.KafkaError.UNKNOWN_TOPIC_OR_PART:
                    click.echo(_DELETED.format(topic=self._topic), err=True)
                elif code != self._kafka.KafkaError._NO_OFFSET:
                    raise

    def leave(self) -> None:
        """Close the consumer. If the member cannot leave, the group removes it when its session expires."""
        if self._leaving_s is not None:
            with suppress(TimeoutError):
                _in_time(self._consumer.close, self._leaving_s)

    def _behind_known(self, partitions: Collection[int]) -> int:
        """Return one more than the highest partition with a committed offset, or the partition count for a new group.

        ORDER: call this before joining, because the other members of a new group then commit their start offsets.
        """
        requested = [self._kafka.TopicPartition(self._topic, each) for each in partitions]
        with translating_errors(self._cluster):
            found = self._consumer.committed(requested, _OFFSET_FETCH_S)
        return 1 + max([each.partition for each in found if each.offset >= 0] or partitions)

    def _assign(self, partitions: list[Any], starts: Mapping[int, int]) -> None:
        """Assign partitions and store a start offset for those without one.

        Otherwise the next run would skip records that arrived in between.
        """
        for each in partitions:
            each.offset = starts.get(each.partition, each.offset)
        assign = self._consumer.incremental_assign if self._is_incremental() else self._consumer.assign
        with translating_errors(self._cluster):
            assign(partitions)
        self.has_joined = True
        self._own |= {each.partition for each in partitions}
        self.note(starts)

    def _is_incremental(self) -> bool:
        """Whether the --command-config file selects incremental rebalancing."""
        given = self._cluster.properties
        return given.get("group.protocol") == "consumer" or "cooperative" in given.get(
            "partition.assignment.strategy", ""
        )

    def _starts_of_new(self, partitions: list[Any]) -> dict[int, int]:
        if not partitions:
            return {}
        found = with_retries(
            self._cluster, self._admin, lambda timeout_s: self._consumer.committed(partitions, timeout_s)
        )
        new = [each.partition for each in found if each.offset < 0 and each.error is None]
        older = [each for each in new if each < self._first_added]
        added = [each for each in new if each >= self._first_added]
        return self._offsets(older, self._start) | self._offsets(added, "earliest")

    def _offsets(self, partitions: list[int], where: str) -> dict[int, int]:
        return offsets_at(self._cluster, self._admin, self._topic, partitions, where) if partitions else {}


def _in_time(call: Callable[[], object], timeout_s: float) -> None:
    """Run `call` in a thread and raise its error or TimeoutError. librdkafka would wait forever for a frozen coordinator."""
    pool = ThreadPoolExecutor(1)
    done = pool.submit(call)
    pool.shutdown(wait=False)
    done.result(timeout_s)


@contextmanager
def deferred_stop_signals() -> Iterator[list[signal.Signals]]:
    """Defer stop signals until the block ends, and yield the list of signals received. A second signal exits at once.

    KeyboardInterrupt can be raised anywhere, even in the middle of a write, which would leave it unknown what was
    printed.
    """
    received: list[signal.Signals] = []

    def handle(number: int, _frame: object) -> None:
        received.append(signal.Signals(number))
        if len(received) > 1:
            return
        time.sleep(stop_signals.ECHO_S)  # a duplicate of the signal still reaches this handler
        # Use the default action, because Python handlers do not run while librdkafka waits for a missing broker.
        # Exclude SIGHUP, which a closed terminal sends repeatedly.
        for each in before.keys() - {signal.SIGHUP}:
            signal.signal(each, signal.SIG_DFL)

    heard = [each for each in stop_signals.heard() if signal.getsignal(each) is not signal.SIG_IGN]
    before = {each: signal.getsignal(each) for each in heard}
    for each in heard:
        signal.signal(each, handle)
    try:
        yield received
    finally:
        for each, handler in before.items():
            signal.signal(each, handler)
    if received:
        sys.exit(128 + received[0])
