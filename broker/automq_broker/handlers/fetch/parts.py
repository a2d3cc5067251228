"""Helpers for serving a Fetch for thousands of partitions in parts, one in each loop iteration.

Each partition is read in one step, so its row is consistent. Different partitions are read at different times.
"""

from collections.abc import Callable, Iterable, Iterator
from copy import copy
from typing import TypeVar

from automq_broker.concurrency.time_slicer import SLICE_COST, Priority, TimeSlicer, run_sliced
from automq_broker.handlers.common.request_parts import PART_PARTITIONS, parts_of
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.steps import mapped
from automq_broker.wire.apis.k01_fetch import FetchableTopicResponse, FetchRequest

T = TypeVar("T")
R = TypeVar("R")


def split(request: FetchRequest) -> Iterator[FetchRequest]:
    """Yield requests that each name some of the partitions."""
    for topics in parts_of(request.topics, "partitions"):
        part = copy(request)
        part.topics = topics
        yield part


def join(topics: list[FetchableTopicResponse], first: int) -> None:
    """Merge the topic at index `first`, with which a part begins, into the previous one if it continues that."""
    if 0 < first < len(topics):
        before, after = topics[first - 1 : first + 1]
        if (before.topic, before.topic_id) == (after.topic, after.topic_id):
            before.partitions.extend(topics.pop(first).partitions)


async def next_part(context: RequestContext, taken_bytes: int = 0) -> None:
    """Let other work run. The records read so far are reserved meanwhile, so that other fetches do not take their memory."""
    context.peer.reserve(taken_bytes)
    await TimeSlicer(priority=Priority.URGENT).spend(SLICE_COST)
    context.peer.reserve(0)


async def scan(function: Callable[[T], R], parts: Iterable[T]) -> list[R]:
    """Return `function` of each part, for a function that does very little for each partition."""
    return await run_sliced(mapped(function, parts, PART_PARTITIONS), Priority.URGENT)
