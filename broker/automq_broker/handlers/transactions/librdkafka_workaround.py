"""A workaround for librdkafka's transactional producer, which hangs if its cached group coordinator has left the cluster.

The producer then neither sends TxnOffsetCommit nor times out, and looks up the coordinator again only when one of its
connections opens or closes (confluentinc/librdkafka#5511). Its transaction coordinator sees AddOffsetsToTxn followed by
silence, and closes the connection. A producer that was only slow reconnects, and its transaction continues.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from automq_broker.engine.partitions.leadership import Leader
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.stale_coordinators import is_librdkafka
from automq_broker.wire.schema import ZERO_UUID

_AFTER_A_MOVE_S: Final = 2.0
_WITHOUT_A_MOVE_S: Final = 15.0
"""Seconds of silence before the close if the coordinator has not changed, as it may have left before the request.

This is longer than the default session timeout, during which a dead broker is still named as the coordinator.
"""


class OffsetsWatch:
    """Detects a librdkafka producer that is stalled after AddOffsetsToTxn.

    Closing the connection ends the watch, so the watch waits until the producer would find a group coordinator.
    """

    def __init__(self, coordinator: Callable[[], Leader | None]) -> None:
        self._coordinator = coordinator
        self._first = self._last = coordinator()

    def is_stalled(self, silent_s: float) -> bool:
        """Whether to close the connection. This is called about once a second.

        A new coordinator counts only on the second call, because by then the other brokers name it too.
        """
        before, self._last = self._last, self._coordinator()
        if self._last is None or self._last != before:
            return False
        return silent_s >= (_WITHOUT_A_MOVE_S if self._last == self._first else _AFTER_A_MOVE_S)


def watch(partition: int, context: RequestContext) -> None:
    """Start watching a librdkafka producer that is about to commit to this `__consumer_offsets` partition.

    EndTxn ends the watch.
    """
    if is_librdkafka(context.peer.software_name):
        coordinator = partial(context.services.engine.leader, GROUPS_TOPIC, ZERO_UUID, partition, context.listener)
        context.peer.is_stalled = OffsetsWatch(coordinator).is_stalled
