"""Creates the store for metrics that clients push (KIP-714), and updates it whenever a metrics subscription changes."""

from collections.abc import Sequence

from automq_broker.metadata.records import ConfigsChanged, Record, of_kind
from automq_broker.metadata.rows import ResourceType
from automq_broker.ports import Metadata
from automq_broker.settings import Settings
from automq_broker.telemetry.receiver import ClientMetricsReceiver


def build_receiver(settings: Settings, metadata: Metadata) -> ClientMetricsReceiver:
    """Return a receiver that follows every change of a subscription."""
    receiver = ClientMetricsReceiver(
        bytes_max=settings.client_metrics.max_bytes, series_max=settings.client_metrics.max_series
    )

    def load() -> None:
        rows = metadata.state.config_rows.items()
        receiver.subscribe(configs for (kind, _), configs in rows if kind == ResourceType.CLIENT_METRICS)

    def applied(records: Sequence[Record]) -> None:
        if any(each.resource_type == ResourceType.CLIENT_METRICS for each in of_kind(records, ConfigsChanged)):
            load()

    metadata.subscribe(applied, lambda _: load())
    load()
    return receiver
