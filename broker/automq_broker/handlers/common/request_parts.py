"""Divides a Produce or Fetch request for thousands of partitions into parts, each of which is served in one slice."""

from collections.abc import Iterable, Iterator
from copy import copy
from typing import Final, TypeVar

T = TypeVar("T")

WHOLE_PARTITIONS_MAX: Final = 1024
"""A request for up to this many partitions is served in one piece, which costs less."""

PART_PARTITIONS: Final = 128


def parts_of(topics: Iterable[T], field: str) -> Iterator[list[T]]:
    """Yield a request's topics in order, in parts. `field` names a topic's list of partitions.

    A topic with too many partitions for one part is replaced by copies that each have some of them. Every part but the
    last therefore has between one and two times PART_PARTITIONS.
    """
    part, size = [], 0
    for topic in topics:
        partitions = getattr(topic, field)
        for first in range(0, len(partitions) or 1, PART_PARTITIONS):
            piece, some = topic, partitions[first : first + PART_PARTITIONS]
            if len(some) < len(partitions):
                piece = copy(topic)
                setattr(piece, field, some)
            part.append(piece)
            size += len(some) or 1
            if size >= PART_PARTITIONS:
                yield part
                part, size = [], 0
    if part:
        yield part
