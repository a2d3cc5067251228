"""Stores what a link last knew about its source, so that a restart during the source's outage does not forget it.

COST: a topic that keeps up has no row, because its copy's end is the last known end. One row for the whole link says until
when those topics were complete. So a healthy link makes one small commit a minute, whatever its size.
"""

import math
from collections.abc import Collection
from typing import Final
from uuid import UUID

from automq_broker.link.control.context import Context
from automq_broker.link.control.monitor import Measurement, TopicLag
from automq_broker.metadata import keyspaces
from automq_broker.metadata.links import ALL_TOPICS, LastKnown, Link

_BEHIND_S: Final = 5.0
"""The lag from which a topic gets a row."""

_HEALTHY_INTERVAL_S: Final = 60.0
_BEHIND_INTERVAL_S: Final = 10.0
_INTERVAL_S_PER_PARTITION: Final = 0.01
"""COST: this limits the rows to about 2 kB of the metadata log per second."""

_ROWS_PER_COMMIT: Final = 200


class LastKnownWriter:
    """Decides when the controller stores its measurements of one link."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._stored_at = -math.inf
        self._had_source = True

    async def store_if_due(self, link: Link, measured: Measurement) -> None:
        """Store a measurement at intervals, and at once when the source stops answering. Raises Retry."""
        has_source = measured.source_problem is None
        behind = [lag for lag in measured.lags.values() if _is_behind(lag, measured)]
        interval_s = max(
            _BEHIND_INTERVAL_S if behind else _HEALTHY_INTERVAL_S,
            sum(len(lag.ends) for lag in behind) * _INTERVAL_S_PER_PARTITION,
        )
        if measured.at_s - self._stored_at >= interval_s or (self._had_source and not has_source):
            await store(self._context, link, measured)
            self._stored_at = measured.at_s
        self._had_source = has_source


async def store(context: Context, link: Link, measured: Measurement, failing_over: Collection[str] = ()) -> None:
    """Commit the rows that have changed. A topic that is failing over gets one for any lag. Raises Retry."""
    keyspace = keyspaces.LINK_LAST_KNOWN.of(link.name)
    stored = keyspace.read(context.metadata.state)
    rows: dict[UUID, LastKnown] = {}
    for name, lag in measured.lags.items():
        keeps_row = lag.topic_id in stored and (lag.lag > 0 or not lag.is_current)
        if keeps_row or _is_behind(lag, measured) or (lag.lag > 0 and name in failing_over):
            rows[lag.topic_id] = _row_of(lag, measured)
    changed = [key for key, row in rows.items() if key not in stored or _differs(stored[key], row)]
    while len(changed) > _ROWS_PER_COMMIT:
        await context.metadata.submit(keyspace.command({key: rows[key] for key in changed[:_ROWS_PER_COMMIT]}))
        del changed[:_ROWS_PER_COMMIT]
    upserts = {key: rows[key] for key in changed}
    # ORDER: the row of all other topics is last, because it is untrue for a topic whose own row is missing.
    others_s = [lag.lag_seconds for lag in measured.lags.values() if lag.topic_id not in rows]
    if others_s and measured.source_problem is None:
        upserts[ALL_TOPICS] = LastKnown(reached_ms=_ms_before(measured, max(others_s)))
    deletes = [key for key in stored if key not in rows and key != ALL_TOPICS]
    if upserts or deletes:
        await context.metadata.submit(keyspace.command(upserts, deletes))


def _is_behind(lag: TopicLag, measured: Measurement) -> bool:
    """COST: an outage of the source alone gives no topic a row."""
    is_late = lag.lag_seconds > _BEHIND_S and (lag.lag > 0 or measured.source_problem is None)
    return is_late or lag.lacking > 0


def _row_of(lag: TopicLag, measured: Measurement) -> LastKnown:
    reached_ms = _ms_before(measured, lag.lag_seconds)
    return LastKnown(reached_ms=reached_ms, starts=lag.starts, ends=lag.ends, lacking=lag.lacking)


def _differs(old: LastKnown, new: LastKnown) -> bool:
    is_later = new.reached_ms - old.reached_ms > _BEHIND_S * 1000
    return is_later or (old.starts, old.ends, old.lacking) != (new.starts, new.ends, new.lacking)


def _ms_before(measured: Measurement, seconds: float) -> int:
    return measured.at_ms - round(seconds * 1000)
