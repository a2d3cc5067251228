"""Renders metric samples in Prometheus' text format. Samples are read on the event loop, and rendered in a thread."""

from collections.abc import Callable, Iterable, Iterator, Sequence

from prometheus_client import CollectorRegistry, GCCollector, PlatformCollector, ProcessCollector
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    SummaryMetricFamily,
)
from prometheus_client.exposition import CONTENT_TYPE_LATEST, generate_latest
from prometheus_client.metrics_core import Metric as Family

from automq_broker.contract.metrics import METRICS, Distribution, Kind, Metric, Sample, Total
from automq_broker.kernel.errors import Bug

CONTENT_TYPE = CONTENT_TYPE_LATEST

Source = Callable[[], Iterable[Sample]]


class Metrics:
    """Collects the broker's metrics from all registered sources and renders them for Prometheus.

    The sources include prometheus-client's process collectors.
    """

    def __init__(self, known: Sequence[Metric] = METRICS) -> None:
        self._known = known
        self._sources: list[Source] = []
        self._process = CollectorRegistry()
        ProcessCollector(registry=self._process)
        PlatformCollector(registry=self._process)
        GCCollector(registry=self._process)

    def add_source(self, source: Source) -> None:
        """Call `source` on the event loop at every scrape. It must be fast and must not raise."""
        self._sources.append(source)

    def samples(self) -> list[Sample]:
        """Return the current samples of all sources."""
        return [sample for source in self._sources for sample in source()]

    def text(self, samples: Sequence[Sample]) -> bytes:
        """Render the samples. This takes about 10 us per value, and may run in a thread."""
        return generate_latest(_CollectedRegistry([*families(samples, self._known), *self._process.collect()]))


class _CollectedRegistry(CollectorRegistry):
    """A Prometheus registry over metric families that have already been collected."""

    def __init__(self, collected: Sequence[Family]) -> None:
        super().__init__(auto_describe=False)
        self._collected = collected

    def collect(self) -> Iterator[Family]:
        return iter(self._collected)


def families(samples: Iterable[Sample], known: Sequence[Metric] = METRICS) -> list[Family]:
    """Group samples by metric, in the contract's order. Raises Bug for a metric that is not in the contract."""
    grouped: dict[str, list[Sample]] = {}
    for sample in samples:
        grouped.setdefault(sample.metric.name, []).append(sample)
    found = [_family(metric, grouped.pop(metric.name)) for metric in known if metric.name in grouped]
    if grouped:
        raise Bug(f"metrics outside the contract: {', '.join(grouped)}")
    return found


def _family(metric: Metric, samples: Sequence[Sample]) -> Family:
    match metric.kind:
        case Kind.COUNTER:
            return _plain(
                CounterMetricFamily(metric.name.removesuffix("_total"), metric.meaning, labels=metric.labels), samples
            )
        case Kind.GAUGE:
            return _plain(GaugeMetricFamily(metric.name, metric.meaning, labels=metric.labels), samples)
        case Kind.HISTOGRAM:
            return _histogram(metric, samples)
        case Kind.SUMMARY:
            return _summary(metric, samples)


def _plain(family: CounterMetricFamily | GaugeMetricFamily, samples: Sequence[Sample]) -> Family:
    for sample in samples:
        assert isinstance(sample.value, int | float)
        family.add_metric(sample.labels, sample.value)
    return family


def _histogram(metric: Metric, samples: Sequence[Sample]) -> Family:
    family = HistogramMetricFamily(metric.name, metric.meaning, labels=metric.labels)
    for sample in samples:
        assert isinstance(sample.value, Distribution)
        family.add_metric(sample.labels, _cumulative(sample.value), sample.value.sum)
    return family


def _cumulative(distribution: Distribution) -> list[tuple[str, float]]:
    total, buckets = 0, []
    for bound, count in zip((*map(str, distribution.bounds), "+Inf"), distribution.counts, strict=True):
        total += count
        buckets.append((bound, float(total)))
    return buckets


def _summary(metric: Metric, samples: Sequence[Sample]) -> Family:
    family = SummaryMetricFamily(metric.name, metric.meaning, labels=metric.labels)
    for sample in samples:
        assert isinstance(sample.value, Total)
        family.add_metric(sample.labels, int(sample.value.times), sample.value.sum)
    return family
