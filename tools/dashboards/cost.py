"""Grafana dashboard that estimates a cluster's cost from its metrics and from prices that the user can edit."""

from automq_broker.contract.metrics import BILLED_AS_GET, BILLED_AS_PUT
from automq_broker.cost.prices import Prices
from automq_broker.cost.workload import MONTH

from tools.dashboards.panels import BROKER, BROKERS, CLUSTER, SOURCE, Dashboard, Panel, rate, ratio, text_variable


def _calls(kinds: tuple[str, ...]) -> str:
    pattern = "|".join(kinds)
    return f'sum(rate(automq_bucket_requests_total{{$selector,kind=~"{pattern}"}}[$__rate_interval]))'


def _largest(subject: str, labels: str) -> str:
    return f"topk(10, sum by (direction, {labels}) (automq_cross_zone_{subject}_bytes_per_second{{$selector}}))"


def _by(label: str) -> tuple[Panel, ...]:
    legend = f"{{{{{label}}}}}"
    traffic = f"topk(10, {rate(f'automq_{label}_bytes_total', f'direction, {label}')})"
    cost = f"topk(10, max by ({label}) (automq_{label}_monthly_cost_dollars{{$selector}}))"
    return (
        Panel(f"Bytes by {label}", "Bps", ((traffic, f"{{{{direction}}}} {legend}"),)),
        Panel(f"Monthly cost by {label}, at the brokers' prices", "currencyUSD", ((cost, legend),)),
    )


_PRICES = Prices()
_COST = f"({_calls(BILLED_AS_PUT)} * $put_price + {_calls(BILLED_AS_GET)} * $get_price) / 1000"
_DISKS = f"sum(automq_wal_capacity_bytes{{$selector}}) / 1e9 * $disk_price / {MONTH.value}"
_MACHINES = "count(automq_build_info{$selector}) * $machine_price / 3600"
_CROSSING = 'sum(rate(automq_zone_bytes_total{$selector,route="cross_zone"}[$__rate_interval])) / 1e9 * $zone_price'
_GB = "(sum(rate(automq_wal_bytes_total{$selector}[$__rate_interval])) / 1e9)"

COST_PAGE = Dashboard(
    "automq-cost",
    "AutoMQ / Cost",
    BROKERS,
    (
        SOURCE,
        CLUSTER,
        BROKER,
        text_variable("put_price", "$ per 1000 PUT, LIST", str(_PRICES.put_price.value)),
        text_variable("get_price", "$ per 1000 GET", str(_PRICES.get_price.value)),
        text_variable("disk_price", "$ per GB-month of disk", str(_PRICES.disk_price.value)),
        text_variable("machine_price", "$ per broker-hour", str(_PRICES.machine_price.value)),
        text_variable("zone_price", "$ per GB between zones", str(_PRICES.zone_price.value)),
    ),
    (
        (
            "Cost per GB written (the prices above are the defaults of `automq cost`; enter your own)",
            (
                Panel("Bucket requests", "currencyUSD", ((f"{_COST} / {_GB}", "$/GB"),), "stat"),
                Panel("Disks", "currencyUSD", ((f"{_DISKS} / {_GB}", "$/GB"),), "stat"),
                Panel("Brokers", "currencyUSD", ((f"{_MACHINES} / {_GB}", "$/GB"),), "stat"),
                Panel(
                    "Cost per GB over time",
                    "currencyUSD",
                    (
                        (f"{_COST} / {_GB}", "requests"),
                        (f"{_DISKS} / {_GB}", "disks"),
                        (f"{_MACHINES} / {_GB}", "brokers"),
                    ),
                ),
                Panel(
                    "Daily cost, excluding storage and network traffic",
                    "currencyUSD",
                    ((f"86400 * ({_COST} + {_DISKS} + {_MACHINES})", "$/day"),),
                ),
                Panel("GB written per day", "decgbytes", ((f"86400 * {_GB}", "GB/day"),)),
            ),
        ),
        ("The ten largest prefixes and users", (*_by("prefix"), *_by("user"))),
        (
            "Traffic between zones",
            (
                Panel("Daily cost of measured cross-zone bytes", "currencyUSD", ((f"86400 * {_CROSSING}", "$/day"),)),
                Panel(
                    "Client bytes by route",
                    "Bps",
                    ((rate("automq_zone_bytes_total", "direction, route"), "{{direction}} {{route}}"),),
                ),
                Panel(
                    "Topics that cross zones most", "Bps", ((_largest("topic", "topic"), "{{direction}} {{topic}}"),)
                ),
                Panel(
                    "Clients that cross zones most",
                    "Bps",
                    ((_largest("client", "client_id, client_zone"), "{{direction}} {{client_id}} in {{client_zone}}"),),
                ),
            ),
        ),
        (
            "Usage",
            (
                Panel("Bucket requests", "ops", ((rate("automq_bucket_requests_total", "kind"), "{{kind}}"),)),
                Panel(
                    "Bucket requests per GB written",
                    "none",
                    ((f"{rate('automq_bucket_requests_total', 'kind')} / scalar({_GB})", "{{kind}}"),),
                ),
                Panel(
                    "Bytes uploaded per byte written",
                    "none",
                    (
                        (
                            ratio(
                                'automq_bucket_bytes_total{$selector,direction="out"}',
                                "automq_wal_bytes_total{$selector}",
                            ),
                            "uploads, compaction, metadata and S3 WAL",
                        ),
                    ),
                ),
            ),
        ),
    ),
)
