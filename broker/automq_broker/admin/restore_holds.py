"""The admin API's view of a restored cluster, and the release of its holds."""

import logging
from dataclasses import replace

from automq_broker.contract.admin.restore import ClusterHolds, ReleaseClusterHoldsRequest, RestoredFrom
from automq_broker.contract.restore import Hold
from automq_broker.metadata import links, restored
from automq_broker.metadata.commands import CATCH_UP
from automq_broker.metadata.rows import UNPLACED
from automq_broker.metadata.state import State
from automq_broker.ports import Metadata

log = logging.getLogger("automq.admin")


def restored_from(state: State) -> RestoredFrom | None:
    """Return the cluster's origin and holds, or None if it was not restored."""
    if (origin := restored.origin(state)) is None:
        return None
    return RestoredFrom(
        source_cluster_id=origin.source_cluster_id,
        point=origin.point,
        point_ms=origin.point_ms,
        restored_ms=origin.restored_ms,
        holds=restored.holds_of_restore(state),
        partitions_unplaced=state.partition_counts.get(UNPLACED, 0),
    )


async def release(metadata: Metadata, request: ReleaseClusterHoldsRequest) -> ClusterHolds:
    """Release holds, and resume the links that the restore has paused.

    ORDER: the links are resumed first. After a failure the hold is then still shown, and a repeat completes the release.
    """
    await metadata.submit(CATCH_UP)
    released = tuple(hold for hold in request.holds if restored.is_held(metadata.state, hold))
    if Hold.LINKS in released and (origin := restored.origin(metadata.state)) is not None:
        for name, was_paused in origin.links.items():
            link = links.link_named(metadata.state, name)
            if link is not None and link.is_paused and not was_paused:
                await metadata.submit(links.PutLink(link=replace(link, is_paused=False, version=link.version + 1)))
    if released:
        await metadata.submit(restored.releasing(released))
        log.info("holds of the restore released", extra={"holds": ",".join(released)})
    return ClusterHolds(holds=restored.holds(metadata.state))
