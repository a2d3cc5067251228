"""Grafana dashboard for broker health, client traffic, consumer lag, partition balancing and links."""

from typing import Final

from tools.dashboards.panels import BROKER, BROKERS, CLUSTER, SOURCE, Dashboard, Panel, each_broker, quantiles, rate

LAG: Final = (
    'sum by (group) (clamp_min(max by (topic, partition) (automq_partition_end_offset{job="$cluster"})'
    " - on (topic, partition) group_right () max by (group, topic, partition)"
    ' (automq_group_adjusted_offset{job="$cluster"} or automq_group_committed_offset{job="$cluster"}), 0))'
)
"""Query for each group's lag over all partitions, regardless of which brokers are the leaders and the coordinator."""

BROKERS_PAGE = Dashboard(
    "automq-brokers",
    "AutoMQ / Brokers",
    BROKERS,
    (SOURCE, CLUSTER, BROKER),
    (
        (
            "Health",
            (
                Panel("Ready brokers", "none", (("sum(automq_ready{$selector})", "ready"),), "stat"),
                Panel(
                    "Brokers by status", "none", (('max by (status) (automq_brokers{job="$cluster"})', "{{status}}"),)
                ),
                Panel(
                    "Partitions and topics",
                    "none",
                    (
                        ("sum(automq_partitions_open{$selector})", "open partitions"),
                        ('max(automq_topics{job="$cluster"})', "topics"),
                    ),
                ),
                each_broker("Controller", "none", "automq_controller_active{$selector} == 1"),
                each_broker("Bucket unhealthy", "none", "automq_bucket_trouble{$selector}"),
                each_broker(
                    "Back-pressure",
                    "none",
                    "automq_backpressure_state{$selector}",
                    "0: none, 1: producers throttled, 2: WAL full",
                ),
            ),
        ),
        (
            "Traffic",
            (
                each_broker("Network in", "Bps", rate("automq_network_bytes_total", "pod", ',direction="in"')),
                each_broker("Network out", "Bps", rate("automq_network_bytes_total", "pod", ',direction="out"')),
                Panel("Requests", "reqps", ((rate("automq_requests_total", "api"), "{{api}}"),)),
                Panel(
                    "Produce latency",
                    "s",
                    tuple(
                        (
                            f"histogram_quantile({each}, "
                            + rate("automq_request_duration_seconds_bucket", "le", ',api="Produce"')
                            + ")",
                            f"p{each * 100:g}",
                        )
                        for each in (0.5, 0.99)
                    ),
                ),
                Panel(
                    "Utilisation",
                    "percentunit",
                    ((rate("automq_utilisation_seconds_total", "pod, resource"), "{{pod}} {{resource}}"),),
                ),
                Panel("Event loop delay", "s", quantiles("automq_loop_delay_seconds")),
                each_broker(
                    "In-flight request memory",
                    "percentunit",
                    "automq_in_flight_bytes{$selector} / automq_in_flight_limit_bytes{$selector}",
                ),
                Panel("Connections", "none", (("sum by (listener) (automq_connections{$selector})", "{{listener}}"),)),
                Panel(
                    "Refused connections",
                    "cps",
                    ((rate("automq_connections_refused_total", "listener, reason"), "{{listener}}: {{reason}}"),),
                ),
                Panel(
                    "Request errors that closed a connection",
                    "reqps",
                    ((rate("automq_request_errors_total", "api, reason"), "{{api}}: {{reason}}"),),
                ),
            ),
        ),
        (
            "Consumers and balancing",
            (
                Panel("Lag by group", "none", ((LAG, "{{group}}"),)),
                Panel("Groups", "none", (("sum by (state) (automq_groups{$selector})", "{{state}}"),)),
                Panel(
                    "Partition moves by the balancer",
                    "ops",
                    ((rate("automq_balancer_moves_total", "goal"), "{{goal}}"),),
                ),
                each_broker("Partitions closed for a move", "ops", rate("automq_moves_closed_total", "pod")),
                each_broker("Pending partition moves", "none", "automq_moves_waiting{$selector}"),
                each_broker(
                    "Metadata lag (commits)",
                    "none",
                    'scalar(max(automq_metadata_seq{job="$cluster"})) - automq_metadata_seq{$selector}',
                ),
            ),
        ),
        (
            "Links",
            (
                Panel("Link lag", "s", (('max by (link) (automq_link_lag_seconds{job="$cluster"})', "{{link}}"),)),
                Panel(
                    "Link traffic",
                    "Bps",
                    (
                        (rate("automq_link_bytes_total", "link"), "{{link}} copied"),
                        (rate("automq_link_forwarded_bytes_total", "link"), "{{link}} forwarded"),
                    ),
                ),
                Panel(
                    "Linked topics",
                    "none",
                    (('max by (link, state) (automq_link_topics{job="$cluster"}) > 0', "{{link}} {{state}}"),),
                ),
            ),
        ),
    ),
)
