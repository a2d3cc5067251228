"""Tells retention and the log cleaner whether a topic's configs have recently changed so that it loses more records.

Such a change may be a mistake. For the trash's time, retention only hides what the former limits would have kept
(`metadata.hidden`), and the log cleaner does not begin.
"""

import asyncio
import contextlib
import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import partial, reduce
from operator import itemgetter
from typing import Final, NamedTuple

from automq_broker.kernel.errors import NotMine, Retry
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata import features, former_configs, trash
from automq_broker.metadata.former_configs import Former
from automq_broker.metadata.rows import NO_UUID, TopicRow
from automq_broker.object_plans.retention import Limits
from automq_broker.ports import Clock, Metadata

_CHECK_S: Final = 5.0
_REPARTITION_SUFFIX: Final = "-repartition"
_WITHOUT_CONFIGS: Final = TopicRow(topic_id=NO_UUID, name="", is_internal=False, created_ms=0, partitions=())


def _size(limit: str) -> float:
    return math.inf if int(limit) < 0 else int(limit)


_LOOSENESS: Final[Mapping[str, Callable[[str], float]]] = {
    "cleanup.policy": lambda policy: "delete" not in policy.split(","),
    "retention.ms": _size,
    "retention.bytes": _size,
}


class Tightening(NamedTuple):
    """A topic's limits before recent changes, and until when what only its present limits remove is kept."""

    former: Limits
    until_ms: int
    values: Mapping[str, str]
    """The loosest former value of each config that is tighter now."""


class RecentChanges:
    """Compares any topic's configs with their recent values, by this broker's defaults.

    `kept_ms_max` returns the longest time for which the erasure deadline lets removed records be kept.
    """

    def __init__(
        self,
        *,
        metadata: Metadata,
        config_of: Callable[[TopicRow, str], str],
        kept_ms_max: Callable[[], int],
        clock: Clock,
        node_id: NodeId,
    ) -> None:
        self._metadata = metadata
        self._config_of = config_of
        self.kept_ms_max = kept_ms_max
        self._clock = clock
        self._node_id = node_id
        self._stored: Mapping[str, str] | None = None
        """The defaults that this process has stored last. Until it has stored new ones, they count as changed just now."""

    def kept_ms(self, topic: TopicRow) -> int:
        """Return how long a topic's removed records are kept. Kafka Streams removes those of repartition topics."""
        state = self._metadata.state
        stored = state.stored_topics.get(topic.topic_id)
        if stored is None or not features.has_undo(state) or topic.name.endswith(_REPARTITION_SUFFIX):
            return 0
        return min(trash.undo_ms(state, stored), self.kept_ms_max())

    def tightening(self, topic: TopicRow) -> Tightening | None:
        """Return what a topic's limits were, or None unless a recent change has tightened them."""
        return self._compared(topic, topic)

    def tightening_anywhere(self, topic: TopicRow) -> Tightening | None:
        """As `tightening`, for any broker. During a rolling restart, the others may have other defaults."""
        defaults = ({}, *former_configs.applied_defaults(self._metadata.state))
        found = (self._compared(topic, replace(topic, configs={**each, **topic.configs})) for each in defaults)
        return next(filter(None, found), None)

    def _compared(self, topic: TopicRow, applied: TopicRow) -> Tightening | None:
        present, rows = self._limits(applied), sorted(self._former_rows(topic), key=itemgetter(0))
        looser = [(changed_ms, row) for changed_ms, row in rows if present.loosened(self._limits(row)) != present]
        if not looser:
            return None
        former = reduce(Limits.loosened, (self._limits(row) for _, row in looser), present)
        now, before = self._values(applied), [self._values(row) for _, row in reversed(looser)]
        loosest = {name: max((each[name] for each in (now, *before)), key=_LOOSENESS[name]) for name in now}
        values = {name: value for name, value in loosest.items() if value != now[name]}
        return Tightening(former, looser[-1][0] + self.kept_ms(topic), values)

    def compacted_from_ms(self, topic: TopicRow) -> int | None:
        """Return from when the log cleaner works on a topic that has recently become compacted, or None for any other."""
        times = [changed_ms for changed_ms, row in self._former_rows(topic) if not self._is_compacted(row)]
        return max(times) + self.kept_ms(topic) if times and self._is_compacted(topic) else None

    async def store_defaults(self) -> None:
        """Store this broker's defaults whenever they change, forever."""
        while True:
            state, defaults = self._metadata.state, self._defaults()
            if features.has_undo(state) and defaults.values != self._stored:
                kept_ms = trash.cluster_retention_ms(state)
                with contextlib.suppress(NotMine, Retry):  # the next check tries again
                    if command := former_configs.storing_defaults(state, self._node_id, defaults, kept_ms):
                        await self._metadata.submit(command)
                    self._stored = defaults.values
            await asyncio.sleep(_CHECK_S)

    def _former_rows(self, topic: TopicRow) -> Iterator[tuple[int, TopicRow]]:
        """Yield the topic as it was before each recent change, with the time of that change."""
        if not (kept_ms := self.kept_ms(topic)):
            return
        state, present = self._metadata.state, self._defaults()
        defaults = former_configs.stored_defaults(state)
        if present.values != self._stored:
            defaults += tuple(former_configs.replaced_defaults(state, self._node_id, present))
        others = {name: value for name, value in topic.configs.items() if name not in former_configs.NAMES}
        for each in former_configs.of_topic(topic, defaults, self._clock.deletion_ms() - kept_ms + 1):
            yield each.changed_ms, replace(topic, configs={**others, **each.values})

    def _defaults(self) -> Former:
        return Former(changed_ms=self._clock.now_ms(), values=self._values(_WITHOUT_CONFIGS))

    def _values(self, topic: TopicRow) -> dict[str, str]:
        return {name: self._config_of(topic, name) for name in former_configs.NAMES}

    def _limits(self, topic: TopicRow) -> Limits:
        return Limits.of(partial(self._config_of, topic))

    def _is_compacted(self, topic: TopicRow) -> bool:
        return "compact" in self._config_of(topic, "cleanup.policy").split(",")
