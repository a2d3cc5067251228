"""Describes a restored or rescued cluster, and releases its holds."""

import logging
from dataclasses import replace
from operator import attrgetter

from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.contract import tables
from automq_broker.contract.admin import PAGE_ROWS_MAX
from automq_broker.contract.admin.restore import (
    ClusterHolds,
    ReleaseClusterHoldsRequest,
    ReleaseEffects,
    RestoredFrom,
    TopicExpiry,
)
from automq_broker.contract.restore import FORECAST_S, Hold
from automq_broker.engine.engine import Engine
from automq_broker.kernel.steps import Steps
from automq_broker.metadata import links, restored, trash
from automq_broker.metadata.commands import CATCH_UP
from automq_broker.metadata.link_rows import Link
from automq_broker.metadata.queries import durability_status
from automq_broker.metadata.rows import UNPLACED, ResourceType
from automq_broker.metadata.state import State
from automq_broker.ports import Metadata

log = logging.getLogger("automq.admin")


def restored_from(state: State) -> RestoredFrom | None:
    """Return the cluster's origin and holds, or None if it was not restored."""
    if (origin := restored.origin(state)) is None:
        return None
    unplaced = state.partition_counts.get(UNPLACED, 0)
    return RestoredFrom(
        source_cluster_id=origin.source_cluster_id,
        point=origin.point,
        point_ms=origin.point_ms,
        restored_ms=origin.restored_ms,
        holds=restored.holds_of_restore(state),
        partitions_unplaced=unplaced,
        lacks_regional_broker=bool(unplaced) and durability_status.lacks_regional_broker(state),
    )


async def release_effects(engine: Engine) -> ReleaseEffects:
    """Return what the release of all holds would delete and start. A topic with a hold of its own loses nothing."""
    state = engine.metadata.state
    free, with_table = await run_sliced(_topics(state))
    expiries: list[TopicExpiry] = []
    purged: list[str] = []
    if restored.is_held(state, Hold.RETENTION):
        now_ms = engine.outside.clock.now_ms()
        purged = [each.name for each in state.trash.values() if each.purge_ms <= now_ms]
        expiries = await engine.expiry_forecast(FORECAST_S).of_topics(free)
    expiring = sorted(filter(attrgetter("records"), expiries), key=attrgetter("records"), reverse=True)
    return ReleaseEffects(
        records=sum(map(attrgetter("records"), expiring)),
        topics=tuple(expiring[:PAGE_ROWS_MAX]),
        compacted_topics=sum(map(attrgetter("is_compacted"), expiries)),
        purged=tuple(purged[:PAGE_ROWS_MAX]),
        links=tuple(link.name for link in _held_links(state)),
        tables=with_table if restored.is_held(state, Hold.TABLES) else 0,
    )


def _topics(state: State) -> Steps[tuple[list[str], int]]:
    """Return the topics without a hold of their own, and the number of topics with a table."""
    free, with_table = [], 0
    for name in list(state.topic_ids):
        configs = state.configs(ResourceType.TOPIC, name)
        if trash.held_since_ms(configs) is None:
            free.append(name)
        with_table += tables.is_enabled(configs)
        yield 4
    return free, with_table


def _held_links(state: State) -> list[Link]:
    """Return the links that only the restore has paused."""
    origin = restored.origin(state) if restored.is_held(state, Hold.LINKS) else None
    found = (
        links.link_named(state, name) for name, was_paused in (origin.links if origin else {}).items() if not was_paused
    )
    return [link for link in found if link is not None and link.is_paused]


async def release(metadata: Metadata, request: ReleaseClusterHoldsRequest) -> ClusterHolds:
    """Release holds, and resume the links that the restore has paused.

    ORDER: the links are resumed first. After a failure the hold is then still shown, and a repeat completes the release.
    """
    await metadata.submit(CATCH_UP)
    released = tuple(hold for hold in request.holds if restored.is_held(metadata.state, hold))
    for link in _held_links(metadata.state) if Hold.LINKS in released else ():
        await metadata.submit(links.PutLink(link=replace(link, is_paused=False, version=link.version + 1)))
    if released:
        await metadata.submit(restored.releasing(released))
        log.info("holds of the restore released", extra={"holds": ",".join(released)})
    return ClusterHolds(holds=restored.holds(metadata.state))
