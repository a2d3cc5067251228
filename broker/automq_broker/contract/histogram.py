"""A low-overhead histogram for metrics: two additions and a bisection per observation. Not thread-safe."""

from bisect import bisect_left

from automq_broker.contract.metrics import Distribution

SECONDS: tuple[float, ...] = (
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0,
)  # fmt: skip
"""Default bucket bounds for latencies, from 0.1 ms to 30 s. Upper bounds are inclusive."""


class Histogram:
    """A histogram with fixed bucket bounds. Hot paths may add to `counts` and `sum` directly."""

    __slots__ = ("bounds", "counts", "sum")

    def __init__(self, bounds: tuple[float, ...] = SECONDS) -> None:
        self.bounds = bounds
        self.counts = [0] * (len(bounds) + 1)
        self.sum = 0.0

    def observe(self, value: float) -> None:
        """Record one value."""
        self.counts[bisect_left(self.bounds, value)] += 1
        self.sum += value

    @property
    def count(self) -> int:
        """The number of observations."""
        return sum(self.counts)

    def distribution(self) -> Distribution:
        """Return an immutable snapshot."""
        return Distribution(self.bounds, tuple(self.counts), self.sum)
