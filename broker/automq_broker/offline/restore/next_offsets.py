"""Chooses where the restored partitions continue: beyond the offsets that the source may have used since the point.

A backup cannot know them, so the gap grows with the point's age. A later restore of the same point then also continues
beyond an earlier one. If the source still has its metadata, they give a bound that needs no assumption.
"""

from contextlib import suppress
from random import Random

from automq_broker.contract.offset_gaps import GAP_OFFSETS, gap_size
from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.metadata import offset_gaps
from automq_broker.metadata.keyspaces import RestoreOrigin
from automq_broker.metadata.state import State
from automq_broker.offline.bucket import DeadlineBucket
from automq_broker.offline.metadata import read_cluster


async def add_gaps(state: State, source: DeadlineBucket, origin: RestoreOrigin, rng: Random) -> None:
    """Store a gap at the end of each stream of a restored cluster's state."""
    size = gap_size(origin.restored_ms - origin.point_ms)
    ends = {key: offset_gaps.known_end(state, stream) + size for key, stream in state.streams.items()}
    with suppress(Refused, Corrupt):  # a backup has no metadata, and a cluster may have lost them
        _, present = await read_cluster(source, rng)
        for key in ends.keys() & present.streams.keys() if present.cluster_id == origin.source_cluster_id else ():
            ends[key] = max(ends[key], offset_gaps.known_end(present, present.streams[key]) + GAP_OFFSETS)
    for record in offset_gaps.added(state, {key: (state.streams[key].committed_end, end) for key, end in ends.items()}):
        state.replay(record)
