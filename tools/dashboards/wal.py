"""Grafana dashboard for the WAL, second copies, uploads, reads, log compaction and metadata."""

from tools.dashboards.panels import (
    BROKER,
    BROKERS,
    CLUSTER,
    SOURCE,
    Dashboard,
    Panel,
    each_broker,
    quantiles,
    rate,
    ratio,
)

LOG_PAGE = Dashboard(
    "automq-wal-upload",
    "AutoMQ / WAL and upload",
    BROKERS,
    (SOURCE, CLUSTER, BROKER),
    (
        (
            "Write-ahead log",
            (
                Panel("WAL write latency", "s", quantiles("automq_wal_write_seconds")),
                each_broker("WAL write throughput", "Bps", rate("automq_wal_bytes_total", "pod")),
                each_broker(
                    "Batches per write",
                    "none",
                    f"{rate('automq_wal_batches_total', 'pod')} / {rate('automq_wal_write_seconds_count', 'pod')}",
                ),
                each_broker(
                    "WAL usage",
                    "percentunit",
                    "automq_wal_used_bytes{$selector} / automq_wal_capacity_bytes{$selector}",
                ),
                each_broker("WAL bytes in flight", "bytes", "automq_wal_in_flight_bytes{$selector}"),
                Panel(
                    "Batches delayed by back-pressure",
                    "ops",
                    (
                        (rate("automq_backpressure_waited_total", "pod"), "{{pod}} waited"),
                        (rate("automq_backpressure_timed_out_total", "pod"), "{{pod}} timed out"),
                    ),
                ),
            ),
        ),
        (
            "Second copies",
            (
                Panel("Copy confirmation latency", "s", quantiles("automq_copy_confirmation_seconds")),
                each_broker("Sent to followers", "Bps", rate("automq_copy_sent_bytes_total", "pod")),
                each_broker("Bytes waiting for their copy", "bytes", "automq_copy_waiting_bytes{$selector}"),
                Panel("Held as a follower", "bytes", (("automq_copy_held_bytes{$selector}", "{{pod}} {{place}}"),)),
                Panel(
                    "Protection: 0 none, 1 a broker's loss, 2 a zone's",
                    "none",
                    (
                        ("automq_copy_protection{$selector}", "{{pod}}"),
                        ("automq_copy_protection_wanted{$selector}", "{{pod}} wanted"),
                    ),
                ),
                Panel(
                    "Refused batches, follower changes and takeovers",
                    "ops",
                    (
                        (rate("automq_copy_refused_total", "pod"), "{{pod}} refused"),
                        (rate("automq_copy_follower_changes_total", "pod"), "{{pod}} changes"),
                        (rate("automq_copy_takeovers_total", "pod"), "{{pod}} takeovers"),
                    ),
                ),
            ),
        ),
        (
            "Upload",
            (
                each_broker("Upload lag", "bytes", "automq_upload_lag_bytes{$selector}"),
                each_broker("Uploaded", "Bps", rate("automq_upload_bytes_total", "pod")),
                each_broker("Duration of the last upload", "s", "automq_upload_last_round_seconds{$selector}"),
                Panel(
                    "Bucket requests",
                    "ops",
                    ((rate("automq_bucket_requests_total", "kind, result"), "{{kind}} {{result}}"),),
                ),
                Panel(
                    "Bucket request latency, p99",
                    "s",
                    (
                        (
                            f"histogram_quantile(0.99, {rate('automq_bucket_request_duration_seconds_bucket', 'le, kind')})",
                            "{{kind}}",
                        ),
                    ),
                ),
                Panel(
                    "Bucket throughput",
                    "Bps",
                    ((rate("automq_bucket_bytes_total", "direction"), "{{direction}}"),),
                ),
            ),
        ),
        (
            "Reading",
            (
                Panel("Consumer reads by source", "Bps", ((rate("automq_read_bytes_total", "source"), "{{source}}"),)),
                Panel(
                    "Block cache hit ratio",
                    "percentunit",
                    (
                        (
                            "sum(rate(automq_cache_hits_total{$selector}[$__rate_interval])) / "
                            "(sum(rate(automq_cache_hits_total{$selector}[$__rate_interval])) + "
                            "sum(rate(automq_cache_misses_total{$selector}[$__rate_interval])))",
                            "hits",
                        ),
                    ),
                ),
                Panel(
                    "Cache usage",
                    "percentunit",
                    (
                        (
                            "sum by (cache) (automq_cache_used_bytes{$selector}) / "
                            "sum by (cache) (automq_cache_limit_bytes{$selector})",
                            "{{cache}}",
                        ),
                    ),
                ),
            ),
        ),
        (
            "Log compaction",
            (
                Panel(
                    "Dirty bytes",
                    "bytes",
                    (("topk(10, sum by (topic) (automq_cleaner_dirty_bytes{$selector}))", "{{topic}}"),),
                ),
                Panel("Compaction throughput", "Bps", ((rate("automq_cleaner_bytes_total", "pod"), "{{pod}}"),)),
                Panel("Maximum compaction delay", "s", (("automq_cleaner_max_delay_seconds{$selector}", "{{pod}}"),)),
            ),
        ),
        (
            "Metadata",
            (
                Panel(
                    "Commits and commands",
                    "ops",
                    (
                        (rate("automq_controller_commits_total", "job"), "commits"),
                        (rate("automq_controller_commands_total", "job"), "commands"),
                    ),
                ),
                Panel(
                    "Mean commit latency",
                    "s",
                    (
                        (
                            ratio(
                                "automq_controller_commit_seconds_sum{$selector}",
                                "automq_controller_commit_seconds_count{$selector}",
                            ),
                            "commit",
                        ),
                    ),
                ),
                Panel(
                    "Streams and objects",
                    "none",
                    (
                        ('max(automq_metadata_streams{job="$cluster"})', "streams"),
                        ('max(automq_metadata_objects{job="$cluster"})', "objects"),
                    ),
                ),
                Panel(
                    "Stream ranges by writing broker",
                    "none",
                    (
                        ('max(automq_metadata_ranges{job="$cluster"})', "all"),
                        ('automq_metadata_own_ranges{job="$cluster"}', "{{pod}}"),
                    ),
                ),
            ),
        ),
    ),
)
