"""Collects metric samples and renders them in Prometheus' text format, in steps."""

import re
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from typing import Final

from prometheus_client import CollectorRegistry, GCCollector, PlatformCollector, ProcessCollector
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    SummaryMetricFamily,
)
from prometheus_client.exposition import CONTENT_TYPE_LATEST, generate_latest
from prometheus_client.metrics_core import Metric as Family
from prometheus_client.utils import floatToGoString

from automq_broker.contract.metrics import METRICS, Distribution, Kind, Metric, Sample, Total
from automq_broker.kernel.errors import Bug
from automq_broker.kernel.steps import Steps, collected, finish, mapped

CONTENT_TYPE = CONTENT_TYPE_LATEST

Source = Callable[[], Iterable[Sample]]
LargeSource = Callable[[], Steps[list[Sample]]]

SAMPLE_COST: Final = 2
_ROW_COST: Final = 10
_ROWS_PER_STEP: Final = 32
_value_text: Final[Callable[[object], str]] = floatToGoString
_ESCAPED: Final = re.compile(r'[\\\n"]')


class Metrics:
    """Collects the broker's metrics from all registered sources and renders them for Prometheus.

    The sources include prometheus-client's process collectors.
    """

    def __init__(self, known: Sequence[Metric] = METRICS) -> None:
        self._known = known
        self._sources: list[Source] = []
        self._large_sources: list[LargeSource] = []
        self._process = CollectorRegistry()
        ProcessCollector(registry=self._process)
        PlatformCollector(registry=self._process)
        GCCollector(registry=self._process)

    def add_source(self, source: Source) -> None:
        """Call `source` on the event loop at every scrape. It must be fast and must not raise."""
        self._sources.append(source)

    def add_large_source(self, source: LargeSource) -> None:
        """Add a source whose work grows with the number of partitions, groups or clients. It must not raise."""
        self._large_sources.append(source)

    def samples(self) -> list[Sample]:
        """Return the current samples of all sources but the large ones."""
        return [sample for source in self._sources for sample in source()]

    def text(self, samples: Sequence[Sample]) -> bytes:
        """Render the samples and the process metrics without interruption."""
        return finish(_rendered(samples, self._known)) + generate_latest(self._process)

    def page(self) -> Steps[bytes]:
        """Collect and render all metrics."""
        samples = self.samples()
        yield len(samples) * SAMPLE_COST
        for source in self._large_sources:
            samples += yield from source()
        return (yield from _rendered(samples, self._known)) + generate_latest(self._process)

    def selection(self, names: Container[str]) -> Steps[bytes]:
        """Render only the named metrics. Large sources are not read, so their metrics cannot be selected."""
        return _rendered([each for each in self.samples() if each.metric.name in names], self._known)


def in_steps(samples: Iterable[Sample]) -> Steps[list[Sample]]:
    """Collect samples from an iterable that allows state to change between two of them."""
    return mapped(lambda sample: sample, samples, SAMPLE_COST)


class _CollectedRegistry(CollectorRegistry):
    """A Prometheus registry over metric families that have already been collected."""

    def __init__(self, collected: Sequence[Family]) -> None:
        super().__init__(auto_describe=False)
        self._collected = collected

    def collect(self) -> Iterator[Family]:
        return iter(self._collected)


def _rendered(samples: Iterable[Sample], known: Sequence[Metric]) -> Steps[bytes]:
    """Render samples by metric, in the contract's order. Raises Bug for a metric that is not in the contract."""
    grouped: dict[str, list[Sample]] = {}
    yield from mapped(lambda sample: grouped.setdefault(sample.metric.name, []).append(sample), samples, 1)
    parts = yield from collected(_metric_text(each, grouped.pop(each.name)) for each in known if each.name in grouped)
    if grouped:
        raise Bug(f"metrics outside the contract: {', '.join(grouped)}")
    return b"".join(parts)


def _metric_text(metric: Metric, samples: Sequence[Sample]) -> Steps[bytes]:
    per_step = 1 if metric.kind is Kind.HISTOGRAM else _ROWS_PER_STEP
    template = _series_template(metric) if metric.kind is Kind.GAUGE and len(samples) > per_step else None
    text = bytearray(_text(metric, samples[:per_step]))
    yield text.count(b"\n") * _ROW_COST
    for first in range(per_step, len(samples), per_step):
        some = samples[first : first + per_step]
        if template and not _ESCAPED.search("".join(["".join(each.labels) for each in some])):
            text += "".join([f"{template.format(*each.labels)} {_value_text(each.value)}\n" for each in some]).encode()
            yield len(some) * SAMPLE_COST
        else:
            text += (rows := _rows(metric, some))
            yield rows.count(b"\n") * _ROW_COST
    return bytes(text)


def _series_template(metric: Metric) -> str:
    """Return a gauge's name and labels as a format string, for label values that need no escaping.

    COST: prometheus-client sorts and validates the label names of every row, which is most of a large scrape's work.
    """
    placeholders = tuple(f"<{index}>" for index in range(len(metric.labels)))
    series = _rows(metric, [Sample(metric, 0, placeholders)]).decode().rpartition(" ")[0]
    return series.replace("{", "{{").replace("}", "}}").replace("<", "{").replace(">", "}")


def _text(metric: Metric, samples: Sequence[Sample]) -> bytes:
    return generate_latest(_CollectedRegistry([_family(metric, samples)]))


def _rows(metric: Metric, samples: Sequence[Sample]) -> bytes:
    """Render samples without the metric's HELP and TYPE lines."""
    return _text(metric, samples).split(b"\n", 2)[2]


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
