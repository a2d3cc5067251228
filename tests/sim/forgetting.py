"""Seeds with a producer state limit so low that brokers constantly evict producers: live, in replay and in takeovers.

All invariants hold, so no retry is appended twice.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from random import Random
from unittest.mock import patch

from automq_broker.engine.config import EngineConfig
from automq_broker.log.producer_budget import ProducerBudget
from automq_broker.log.producers import ProducerStates

from sim.checks.history import History

FIRST_SEED = 1000
"""Lower seeds are used to find mutants."""


def forgets(seed: int) -> bool:
    """Whether the brokers of this seed evict producers."""
    return seed >= FIRST_SEED and seed % 3 == 0


def with_producer_limit(engine: EngineConfig, seed: int) -> EngineConfig:
    """Set the producer limit from a separate random generator, so that the seed's other settings do not change."""
    return replace(engine, producers_max=Random(f"room {seed}").choice((1, 2, 4))) if forgets(seed) else engine


@contextmanager
def watching(history: History) -> Iterator[None]:
    """Count the evictions in the history."""
    count_evicted = ProducerBudget.count_evicted

    def record_eviction(budget: ProducerBudget, states: ProducerStates, gone: list[int]) -> None:
        history.forgettings += 1
        count_evicted(budget, states, gone)

    with patch.object(ProducerBudget, "count_evicted", record_eviction):
        yield
