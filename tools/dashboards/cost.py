"""What a cluster costs, by its counters and the prices that the reader gives."""

from automq_broker.contract.metrics import BILLED_AS_GET, BILLED_AS_PUT
from automq_broker.cost.prices import Prices
from automq_broker.cost.workload import MONTH

from tools.dashboards.parts import BROKER, BROKERS, CLUSTER, SOURCE, Dashboard, Panel, rate, ratio, typed


def _calls(kinds: tuple[str, ...]) -> str:
    pattern = "|".join(kinds)
    return f'sum(rate(automq_bucket_requests_total{{$selector,kind=~"{pattern}"}}[$__rate_interval]))'


_PRICES = Prices()
_COST = f"({_calls(BILLED_AS_PUT)} * $put_price + {_calls(BILLED_AS_GET)} * $get_price) / 1000"
_DISKS = f"sum(automq_wal_capacity_bytes{{$selector}}) / 1e9 * $disk_price / {MONTH.value}"
_MACHINES = "count(automq_build_info{$selector}) * $machine_price / 3600"
_GB = "(sum(rate(automq_wal_bytes_total{$selector}[$__rate_interval])) / 1e9)"

COST_PAGE = Dashboard(
    "automq-cost",
    "AutoMQ / Cost",
    BROKERS,
    (
        SOURCE,
        CLUSTER,
        BROKER,
        typed("put_price", "$ per 1000 PUT, LIST", str(_PRICES.put_price.value)),
        typed("get_price", "$ per 1000 GET", str(_PRICES.get_price.value)),
        typed("disk_price", "$ per GB of disk and month", str(_PRICES.disk_price.value)),
        typed("machine_price", "$ per broker and hour", str(_PRICES.machine_price.value)),
    ),
    (
        (
            "Dollars per GB written, by what they are paid for (prices above are those of `automq cost`: set yours)",
            (
                Panel("Requests of the bucket", "currencyUSD", ((f"{_COST} / {_GB}", "$/GB"),), "stat"),
                Panel("Disks", "currencyUSD", ((f"{_DISKS} / {_GB}", "$/GB"),), "stat"),
                Panel("Brokers", "currencyUSD", ((f"{_MACHINES} / {_GB}", "$/GB"),), "stat"),
                Panel(
                    "Over time",
                    "currencyUSD",
                    (
                        (f"{_COST} / {_GB}", "requests"),
                        (f"{_DISKS} / {_GB}", "disks"),
                        (f"{_MACHINES} / {_GB}", "brokers"),
                    ),
                ),
                Panel(
                    "Dollars a day, without storage and traffic",
                    "currencyUSD",
                    ((f"86400 * ({_COST} + {_DISKS} + {_MACHINES})", "$/day"),),
                ),
                Panel("GB written a day", "decgbytes", ((f"86400 * {_GB}", "GB/day"),)),
            ),
        ),
        (
            "What is counted",
            (
                Panel("Calls of the bucket", "ops", ((rate("automq_bucket_requests_total", "kind"), "{{kind}}"),)),
                Panel(
                    "Calls per GB written",
                    "none",
                    ((f"{rate('automq_bucket_requests_total', 'kind')} / scalar({_GB})", "{{kind}}"),),
                ),
                Panel(
                    "Bytes stored per byte written",
                    "none",
                    (
                        (
                            ratio(
                                'automq_bucket_bytes_total{$selector,direction="out"}',
                                "automq_wal_bytes_total{$selector}",
                            ),
                            "uploads, compaction, metadata and a WAL in the bucket",
                        ),
                    ),
                ),
            ),
        ),
    ),
)
