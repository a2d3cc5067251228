"""Limits how long the loading of coordinator partitions blocks the event loop.

Most batches in these logs hold one commit, and a loop iteration on a busy broker takes milliseconds. With one batch per
iteration, groups and transactions would be unavailable for minutes after a move.
"""

from typing import Final

from automq_broker.concurrency.time_slicer import Priority, TimeSlicer

_RECORDS_PER_SLICE: Final = 500
"""COST: a few milliseconds."""


class LoadSlicer(TimeSlicer):
    """Makes the loading of a coordinator's partitions yield to the event loop regularly, so that requests are served.

    All partitions of a topic share one, so that fifty loads delay requests no longer than one does.
    """

    def __init__(self) -> None:
        super().__init__(_RECORDS_PER_SLICE, Priority.URGENT)
