"""Finds the newest metadata of a cluster in its own bucket, also if the head is lost, or in a backup target."""

from contextlib import suppress
from random import Random

from automq_broker.controller.log.head_store import MetadataLost
from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.metadata.points import last_number
from automq_broker.metadata.state import State
from automq_broker.offline.backup.target import list_backups
from automq_broker.offline.metadata import read_cluster
from automq_broker.offline.points import read_point
from automq_broker.offline.survey import metadata_after, metadata_without_head
from automq_broker.ports import Bucket, NotFound


async def last_state(bucket: Bucket, cluster_id: str, rng: Random) -> State | None:
    """Return the cluster's state by its head, or else by its snapshot and deltas or its last point, whichever is newer."""
    with suppress(Refused, MetadataLost):  # a backup target has no head, and a cluster may have lost it
        head, state = await read_cluster(bucket, rng)
        if state.cluster_id == cluster_id:
            later = await metadata_after(bucket, head)
            return state if later is None else later.state
    stored = await metadata_without_head(bucket, cluster_id)
    for listed in reversed(await list_backups(bucket)):
        if stored is not None and listed.number <= last_number(stored.state):
            break
        with suppress(Corrupt, NotFound):
            if (point := await read_point(bucket, listed.key)).cluster_id == cluster_id:
                return point.state()
    return None if stored is None else stored.state
