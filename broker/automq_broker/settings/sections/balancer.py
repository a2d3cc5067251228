"""Settings of the partition balancer, with AutoMQ's names and, where they exist, its defaults."""

from typing import Literal, get_args

from automq_broker.settings.schema.fields import (
    INT_MAX,
    LONG_MAX,
    MIB,
    Group,
    Update,
    boolean,
    decimal,
    integer,
    long,
    names,
)

_CLUSTER = Update.CLUSTER_WIDE
_PREFIX = "autobalancer.controller."

GoalName = Literal[
    "BatchRateDistributionGoal",
    "NetworkInUsageDistributionGoal",
    "NetworkOutUsageDistributionGoal",
    "LeaderCountDistributionGoal",
    "kafka.autobalancer.goals.NetworkInUsageDistributionGoal",
    "kafka.autobalancer.goals.NetworkOutUsageDistributionGoal",
]
"""The balancer goals. AutoMQ's configuration files use fully qualified class names."""


class BalancerSettings(Group):
    """Partition balancer settings."""

    autobalancer_controller_enable: bool = boolean(
        _PREFIX + "enable",
        True,
        update=_CLUSTER,
        meaning="Whether the controller moves partitions automatically to balance the load.",
        why="On by default, as in AutoMQ, so that a new broker takes load without manual action.",
    )
    autobalancer_controller_goals: tuple[GoalName, ...] = names(
        _PREFIX + "goals",
        (
            "BatchRateDistributionGoal",
            "NetworkInUsageDistributionGoal",
            "NetworkOutUsageDistributionGoal",
            "LeaderCountDistributionGoal",
        ),
        choices=get_args(GoalName),
        update=_CLUSTER,
        meaning="The balancing goals in order of priority. A goal never undoes an earlier one.",
        why=(
            "By default the batch rate comes first, because small batches saturate a broker's CPU long before "
            "its network. AutoMQ's two network goals follow. The leader count comes last, and spreads an idle "
            "cluster before load arrives."
        ),
    )
    autobalancer_controller_zone_distribution_enable: bool = boolean(
        _PREFIX + "zone.distribution.enable",
        True,
        update=_CLUSTER,
        meaning=(
            "Whether the balancer spreads each topic's leaders over the zones, in proportion to their brokers. "
            "This has a lower priority than all goals of autobalancer.controller.goals."
        ),
        why="On by default, because rack-aware clients need leaders in their own zone.",
    )
    autobalancer_controller_anomaly_detect_interval_ms: int = long(
        _PREFIX + "anomaly.detect.interval.ms",
        60_000,
        low=1,
        high=LONG_MAX,
        unit="ms",
        update=_CLUSTER,
        meaning=(
            "Interval between balancer runs. Lower values react sooner to changes in load. A new broker triggers "
            "a run as soon as its load is known."
        ),
        why="The default is the same as in AutoMQ.",
    )
    autobalancer_controller_metrics_delay_ms: int = long(
        _PREFIX + "metrics.delay.ms",
        60_000,
        low=1,
        high=LONG_MAX,
        unit="ms",
        update=_CLUSTER,
        meaning="Maximum age of a broker's load report. The balancer skips brokers whose latest report is older.",
        why="The default is the same as in AutoMQ.",
    )
    autobalancer_controller_batch_rate_distribution_detect_threshold: int = long(
        _PREFIX + "batch.rate.distribution.detect.threshold",
        2000,
        low=0,
        high=LONG_MAX,
        unit="batches/s",
        update=_CLUSTER,
        meaning=(
            "The balancer ignores the batch rate until a broker receives more produced batches per second than this."
        ),
        why="Rates below the default use only a small part of a core.",
    )
    autobalancer_controller_batch_rate_distribution_detect_avg_deviation: float = decimal(
        _PREFIX + "batch.rate.distribution.detect.avg.deviation",
        0.2,
        low=0.01,
        high=10.0,
        update=_CLUSTER,
        meaning=(
            "Tolerated deviation of a broker's batch rate from the average, as a fraction. Lower values cause "
            "more moves."
        ),
        why="The default is twice that for bytes, which leaves the later goals some freedom.",
    )
    autobalancer_controller_network_in_usage_distribution_detect_threshold: int = long(
        _PREFIX + "network.in.usage.distribution.detect.threshold",
        MIB,
        low=0,
        high=LONG_MAX,
        unit="bytes/s",
        update=_CLUSTER,
        meaning="The balancer ignores incoming traffic until a broker receives more than this.",
        why="The default is AutoMQ's 1 MiB/s: a light load needs no balancing.",
    )
    autobalancer_controller_network_in_distribution_detect_avg_deviation: float = decimal(
        _PREFIX + "network.in.distribution.detect.avg.deviation",
        0.1,
        low=0.01,
        high=10.0,
        update=_CLUSTER,
        meaning=(
            "Tolerated deviation of a broker's incoming traffic from the average, as a fraction. Lower values "
            "cause more moves."
        ),
        why="The default is the same as in AutoMQ.",
    )
    autobalancer_controller_network_in_trivial_change_ratio: float = decimal(
        _PREFIX + "network.in.trivial.change.ratio",
        0.05,
        low=0.0,
        high=1.0,
        update=_CLUSTER,
        meaning=(
            "A partition is not moved for incoming traffic if it carries less than this fraction of its broker's "
            "average partition."
        ),
        why="The default is the same as in AutoMQ.",
    )
    autobalancer_controller_network_out_usage_distribution_detect_threshold: int = long(
        _PREFIX + "network.out.usage.distribution.detect.threshold",
        MIB,
        low=0,
        high=LONG_MAX,
        unit="bytes/s",
        update=_CLUSTER,
        meaning="The balancer ignores outgoing traffic until a broker sends more than this.",
        why="The default is AutoMQ's 1 MiB/s.",
    )
    autobalancer_controller_network_out_distribution_detect_avg_deviation: float = decimal(
        _PREFIX + "network.out.distribution.detect.avg.deviation",
        0.1,
        low=0.01,
        high=10.0,
        update=_CLUSTER,
        meaning=(
            "Tolerated deviation of a broker's outgoing traffic from the average, as a fraction. Lower values "
            "cause more moves."
        ),
        why="The default is the same as in AutoMQ.",
    )
    autobalancer_controller_network_out_trivial_change_ratio: float = decimal(
        _PREFIX + "network.out.trivial.change.ratio",
        0.05,
        low=0.0,
        high=1.0,
        update=_CLUSTER,
        meaning=(
            "A partition is not moved for outgoing traffic if it carries less than this fraction of its broker's "
            "average partition."
        ),
        why="The default is the same as in AutoMQ.",
    )
    autobalancer_controller_execution_concurrency: int = integer(
        _PREFIX + "execution.concurrency",
        50,
        low=1,
        high=1000,
        unit="moves",
        update=_CLUSTER,
        meaning=(
            "Maximum number of moves in one batch. Higher values balance faster but interrupt more partitions at once."
        ),
        why="AutoMQ's default of 50 is per broker. Here it applies to the whole cluster, one batch at a time.",
    )
    autobalancer_controller_execution_interval_ms: int = long(
        _PREFIX + "execution.interval.ms",
        5000,
        low=100,
        high=INT_MAX,
        unit="ms",
        update=_CLUSTER,
        meaning="Minimum time between two batches of moves.",
        why="The default is the same as in AutoMQ.",
    )
    autobalancer_controller_exclude_broker_ids: tuple[str, ...] = names(
        _PREFIX + "exclude.broker.ids",
        (),
        update=_CLUSTER,
        meaning="Ids of brokers that the balancer never moves partitions to or from.",
        why="By default no broker is excluded.",
    )
    autobalancer_controller_exclude_topics: tuple[str, ...] = names(
        _PREFIX + "exclude.topics",
        (),
        update=_CLUSTER,
        meaning="Topics whose partitions the balancer never moves. Their load still counts.",
        why="By default no topic is excluded.",
    )
