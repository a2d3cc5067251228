"""Sets up a broker's cloud cost estimate: starts measuring its traffic and S3 requests, and queries other brokers."""

from collections.abc import Callable

from automq_broker.adapters.bucket.metered import MeteredBucket
from automq_broker.adapters.prices_file import read_prices
from automq_broker.admin.cost import ClusterCost
from automq_broker.admin.cost_metrics import CostMetrics
from automq_broker.admin.usage import Requests, UsageMeter
from automq_broker.assembly.inter_broker import InterBroker
from automq_broker.cluster_jobs.broadcast import to_any_broker
from automq_broker.contract.metrics import BILLED_AS_GET, BILLED_AS_PUT
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.handlers.context import Services
from automq_broker.handlers.controller_rpc import DESCRIBE_USAGE
from automq_broker.settings import Settings


def build_cost(
    settings: Settings,
    services: Services,
    bucket: MeteredBucket,
    others: InterBroker | None,
    supervisor: Supervisor,
    export: Callable[[UsageMeter, CostMetrics], None],
) -> ClusterCost:
    """Start the usage meter, `export` its metrics, and return the cost report. `others` is None for a single broker."""
    engine, wal_bucket = services.engine, bucket.wal_bucket

    def requests() -> Requests:
        if wal_bucket is None:
            return Requests(bucket.count(BILLED_AS_PUT), bucket.count(BILLED_AS_GET), 0)
        gets = bucket.count(BILLED_AS_GET) + wal_bucket.count(BILLED_AS_GET)
        return Requests(bucket.count(BILLED_AS_PUT), gets, wal_bucket.count(BILLED_AS_PUT))

    disk_bytes = engine.outside.device.capacity_bytes if wal_bucket is None else 0
    meter = UsageMeter(
        engine.open_partitions,
        requests,
        disk_bytes,
        engine.outside.clock,
        services.zone_traffic,
        users=services.user_traffic,
        metadata=engine.metadata,
    )
    supervisor.start("usage meter", meter.run())
    if others is not None:
        others.register_handler(meter.describe, DESCRIBE_USAGE)
    send_request = to_any_broker(engine.node_id, meter.describe, None if others is None else others.request)
    cost = ClusterCost(engine.metadata, send_request, lambda: read_prices(settings.node.cost_prices_file))
    cost_metrics = CostMetrics(engine.node_id, engine.metadata, cost)
    export(meter, cost_metrics)
    supervisor.at_stop(cost_metrics.stop)
    return cost
