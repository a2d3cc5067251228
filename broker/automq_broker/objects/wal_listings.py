"""Plans listings of the WALs in a bucket that leave out their deleted segments.

A busy broker deletes four segments a second. In a versioned bucket each leaves a delete marker, and S3 can take minutes
for a listing across millions of them. A listing can begin anywhere, but it ends only where its prefix does. So the plan
has one listing for each known node, and a few for the node ids between them.
"""

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from automq_broker.kernel.ids import NodeId
from automq_broker.objects.keys import WAL_PREFIX, wal_node_prefix

_NODE_DIGITS: Final = len(wal_node_prefix(NodeId(0))) - len(WAL_PREFIX) - len("/")
_NODES_END: Final = 10**_NODE_DIGITS


class Listing(NamedTuple):
    """The arguments of `Bucket.list`."""

    prefix: str
    start_after: str


def wal_listings(skipped_through: Mapping[NodeId, str]) -> list[Listing]:
    """Return listings that together have each WAL object once, except a node's keys up to the given one."""
    firsts = sorted({NodeId(0), *skipped_through})
    listings: list[Listing] = []
    for first, end in zip(firsts, [*firsts[1:], _NODES_END], strict=True):
        start_after = skipped_through.get(first, "")
        listings += _listings_of_nodes(first, end, start_after)
    return listings


def _listings_of_nodes(first: int, end: int, start_after: str) -> Iterator[Listing]:
    """Cover the nodes from `first` to just before `end`, each time with the shortest prefix that does not reach `end`."""
    while first < end:
        free_digits = max(each for each in range(_NODE_DIGITS + 1) if _next_multiple(first, 10**each) <= end)
        node_prefix = wal_node_prefix(NodeId(first))
        prefix = node_prefix[: len(WAL_PREFIX) + _NODE_DIGITS - free_digits]
        yield Listing(prefix, max(start_after, node_prefix))
        first = _next_multiple(first, 10**free_digits)


def _next_multiple(number: int, step: int) -> int:
    return (number // step + 1) * step
