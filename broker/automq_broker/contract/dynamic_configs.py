"""The cluster-wide settings that can be changed without restarting brokers.

Per-broker dynamic settings (cordoned.log.dirs) are not included.
"""

from typing import Final

ERASURE_DEADLINE_CONFIG: Final = "automq.erasure.deadline.ms"
"""The time within which deleted records leave the bucket."""

DYNAMIC_CONFIGS: Final = frozenset(
    {
        "autobalancer.controller.anomaly.detect.interval.ms",
        "autobalancer.controller.batch.rate.distribution.detect.avg.deviation",
        "autobalancer.controller.batch.rate.distribution.detect.threshold",
        "autobalancer.controller.enable",
        "autobalancer.controller.exclude.broker.ids",
        "autobalancer.controller.exclude.topics",
        "autobalancer.controller.execution.concurrency",
        "autobalancer.controller.execution.interval.ms",
        "autobalancer.controller.goals",
        "autobalancer.controller.metrics.delay.ms",
        "autobalancer.controller.network.in.distribution.detect.avg.deviation",
        "autobalancer.controller.network.in.trivial.change.ratio",
        "autobalancer.controller.network.in.usage.distribution.detect.threshold",
        "autobalancer.controller.network.out.distribution.detect.avg.deviation",
        "autobalancer.controller.network.out.trivial.change.ratio",
        "autobalancer.controller.network.out.usage.distribution.detect.threshold",
        "automq.default.durability",
        ERASURE_DEADLINE_CONFIG,
        "automq.internal.durability",
        "automq.log.level",
        "automq.trash.retention.ms",
        "automq.zone.cidr.blocks",
        "compression.type",
        "log.cleanup.policy",
        "log.message.timestamp.after.max.ms",
        "log.message.timestamp.before.max.ms",
        "log.message.timestamp.type",
        "log.retention.bytes",
        "log.retention.ms",
        "message.max.bytes",
        "min.insync.replicas",
    }
)
