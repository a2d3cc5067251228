"""Keeps the current client metrics subscriptions and the last push of each client instance. Times are monotonic seconds."""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field

from automq_broker.contract import metrics
from automq_broker.contract.metrics import Sample
from automq_broker.kernel.errors import ClientFault
from automq_broker.telemetry.otlp import Series
from automq_broker.telemetry.subscriptions import ClientAttributes, ClientSubscription, Subscription, parse
from automq_broker.wire.codes import ErrorCode

_KEPT_INTERVALS = 3
_KEPT_S_MIN = 60.0
"""The minimum seconds to keep a push: longer than a scrape interval, so that a client's last push is scraped."""
_SWEEP_S = 1.0
_CLIENT_ID_LENGTH_MAX = 255


@dataclass(slots=True)
class _Instance:
    """The telemetry subscription and the last pushed metrics of one client instance."""

    client_id: str
    subscription: ClientSubscription
    pushed_at: float
    has_terminated: bool
    values: Mapping[Series, float] = field(default_factory=dict)


class ClientMetricsReceiver:
    """Stores the metrics that clients push to this broker, up to a total number of series.

    Each client instance counts as one series in addition to its values.
    """

    def __init__(self, *, bytes_max: int = 1 << 20, series_max: int = 20_000) -> None:
        self.bytes_max = bytes_max
        self.subscriptions: list[Subscription] = []
        self.refused_total = 0
        self._series_left = series_max
        self._instances: dict[str, _Instance] = {}
        self._swept_at = 0.0

    def subscribe(self, stored: Iterable[Mapping[str, str]]) -> None:
        """Replace all subscriptions. A subscription that only a later release understands is ignored."""
        self.subscriptions = []
        for configs in stored:
            with suppress(ClientFault):
                self.subscriptions.append(parse(configs))

    def admit(self, client: ClientAttributes, subscription: ClientSubscription, now: float, *, is_last: bool) -> None:
        """Register a push before its body is decoded. Raises ClientFault if the push is not due."""
        self._sweep(now)
        former = self._instances.get(client.client_instance_id)
        if former is None:
            self._take(1)
        elif former.has_terminated:
            raise ClientFault(ErrorCode.INVALID_REQUEST)
        elif (
            not is_last
            and former.subscription == subscription
            and now - former.pushed_at < subscription.interval_ms / 1000 / 2
        ):
            raise ClientFault(ErrorCode.THROTTLING_QUOTA_EXCEEDED)  # clients jitter down to half an interval
        client_id, values = client.client_id[:_CLIENT_ID_LENGTH_MAX], {} if former is None else former.values
        self._instances[client.client_instance_id] = _Instance(client_id, subscription, now, is_last, values)

    def keep(self, client: ClientAttributes, values: Mapping[Series, float]) -> None:
        """Store the values of an admitted push. Raises ClientFault if they exceed the series limit."""
        instance = self._instances.get(client.client_instance_id)
        if instance is not None:
            self._series_left += len(instance.values)
            instance.values = {}  # if the new values are rejected, the old ones must not look current
            self._take(len(values))
            instance.values = values

    def samples(self, now: float) -> Iterator[Sample]:
        """Yield the stored values as samples for /metrics. Clients may push between two samples."""
        self._sweep(now)
        yield Sample(metrics.CLIENT_PUSHES_REFUSED, self.refused_total)
        for instance_id, instance in self._instances.copy().items():
            for series, value in list(instance.values.items()):
                metric = metrics.CLIENT_COUNTER if series.is_counter else metrics.CLIENT_GAUGE
                yield Sample(metric, value, (instance.client_id, instance_id, series.name, series.attributes))

    def _take(self, series: int) -> None:
        if series > self._series_left:
            raise ClientFault(ErrorCode.THROTTLING_QUOTA_EXCEEDED)
        self._series_left -= series

    def _sweep(self, now: float) -> None:
        if now - self._swept_at < _SWEEP_S:
            return
        self._swept_at = now
        for instance_id, instance in list(self._instances.items()):
            intervals = 0 if instance.has_terminated else _KEPT_INTERVALS
            if now - instance.pushed_at > max(intervals * instance.subscription.interval_ms / 1000, _KEPT_S_MIN):
                self._series_left += 1 + len(self._instances.pop(instance_id).values)
