"""The operator's gauges that have a series for each cluster."""

from automq_operator.report import metrics

OF_RESOURCES = (
    metrics.CONDITION,
    metrics.WAITING,
    metrics.ZONE_OFFLINE,
    metrics.RECOVERIES,
    metrics.FAILOVER_NOT_READY,
    metrics.FAILOVER_UNATTENDED,
    metrics.RECONCILED_AT,
    metrics.UTILISATION,
    metrics.UTILISATION_BY_LIMIT,
)
