"""`automq cost`: estimate the cost of a running cluster or a hypothetical workload, compared with Apache Kafka."""

import re
from collections.abc import Callable, Mapping
from pathlib import Path

import click
from click.core import ParameterSource

from automq_broker.adapters.prices_file import read_prices
from automq_broker.commands.cluster.options import client_options
from automq_broker.commands.common.admin_client import AdminClient, Unreachable
from automq_broker.commands.cost import views as cost_views
from automq_broker.contract import admin
from automq_broker.contract.capacity import BATCH_BYTES_MIN
from automq_broker.cost import report
from automq_broker.cost.prices import Prices, prices_file
from automq_broker.cost.workload import described
from automq_broker.kernel.errors import Refused

_SECONDS = {"s": 1, "min": 60, "h": 3600, "d": 86_400, "day": 86_400, "days": 86_400, "w": 604_800, "y": 31_536_000}
_BYTES = {
    "B": 1,
    "kB": 1000,
    **{f"{prefix}B": 1000**power for power, prefix in enumerate("KMGT", 1)},
    **{f"{prefix}iB": 1024**power for power, prefix in enumerate("KMGT", 1)},
}
_RATES = {f"{size}/{time}": count / seconds for size, count in _BYTES.items() for time, seconds in _SECONDS.items()}


def _quantity(units: Mapping[str, float], examples: str) -> Callable[[str], float]:
    """Return a parser for a number followed by one of `units`. Units are case-sensitive: a Mb is an eighth of a MB."""

    def amount(text: str) -> float:
        found = re.fullmatch(r"([0-9]{1,15}(?:\.[0-9]{1,15})?)\s*(\S*)", text.strip())
        if found is None or found[2] not in units:
            raise click.BadParameter(f"{text!r} is not understood; write it like {examples}")
        return float(found[1]) * units[found[2]]

    return amount


def _batch_bytes(text: str) -> float:
    size = _quantity({"": 1, **_BYTES}, "500B, 1kB or 16KiB")(text)
    if size < BATCH_BYTES_MIN:
        raise click.BadParameter(f"{text!r} is less than the {BATCH_BYTES_MIN} bytes of a batch's header")
    return size


def _share(text: str) -> float:
    share = _quantity({"": 1, "%": 0.01}, "20% or 0.2")(text)
    if share > 1:
        raise click.BadParameter(f"{text!r} is more than 100%. Write a share as 20% or 0.2")
    return share


def _s3_wal_share(text: str) -> float:
    share = _share(text)
    if share == 1:
        raise click.BadParameter(f"{text!r} is not below 100%. The column 'S3 WAL' prices a cluster without disks")
    return share


@click.command(
    epilog="""\b
Examples:
  automq cost                  the local cluster, from its measured usage
  automq cost --ingest 100MB/s --fan-out 3 --retention 7d --zones 3
  automq cost --ingest 100MB/s --batch-size 1kB --partitions 2000
  automq cost --ingest 100MB/s --replicated-share 100%
  automq cost --print-prices > prices.toml; automq cost --prices prices.toml
"""
)
@click.option(
    "--ingest",
    metavar="RATE",
    type=_quantity(_RATES, "100MB/s, 1.5GiB/s or 2TB/d"),
    help="Estimate a workload with this compressed write rate, instead of a running cluster.",
)
@click.option(
    "--fan-out",
    metavar="NUMBER",
    type=_quantity({"": 1}, "3"),
    default="1",
    show_default=True,
    help="Number of times each record is read.",
)
@click.option(
    "--retention",
    metavar="DURATION",
    type=_quantity(_SECONDS, "30min, 12h or 7d"),
    default="7d",
    show_default=True,
    help="How long records are kept.",
)
@click.option(
    "--zones",
    type=click.IntRange(1, 16),
    default=3,
    show_default=True,
    help="Number of availability zones of the brokers and clients.",
)
@click.option(
    "--batch-size",
    metavar="SIZE",
    type=_batch_bytes,
    help="Mean compressed size of the producers' record batches. Default: 16KiB. Keyed records often give 1kB or less.",
)
@click.option(
    "--partitions",
    type=click.IntRange(1, 10**9),
    metavar="NUMBER",
    help="Number of partitions that share the ingest. Default: one per MB/s, and at least 100.",
)
@click.option(
    "--replicated-share",
    metavar="SHARE",
    type=_share,
    help="Share of the traffic in topics with a second copy, which new topics have by default. Default: 0%.",
)
@click.option(
    "--s3-wal-share",
    metavar="SHARE",
    type=_s3_wal_share,
    help="Also price two pools, as during a change of the WAL's type, with this share of the traffic on S3 WALs.",
)
@click.option("--regional-share", "former_s3_wal_share", type=_s3_wal_share, hidden=True)
@click.option(
    "--tls/--no-tls",
    default=True,
    show_default=True,
    help="Whether clients use TLS, SCRAM and ACLs, which need more CPU time. They are the default on Kubernetes.",
)
@click.option(
    "--prices", "path", type=click.Path(path_type=Path), help="TOML file with your own prices and instance types."
)
@click.option(
    "--by",
    "grouping",
    type=click.Choice([each.value for each in admin.Grouping]),
    help="Print only this table, with all its rows.",
)
@click.option("--print-prices", is_flag=True, help="Print a prices file, with the source of each value.")
@click.option("--claims", is_flag=True, help="Check the published claims about this architecture.")
@click.option("--explain", is_flag=True, help="Show the formula, inputs and prices behind each figure.")
@client_options
def command(
    *,
    client: AdminClient,
    as_json: bool,
    ingest: float | None,
    fan_out: float,
    retention: float,
    zones: int,
    batch_size: float | None,
    partitions: int | None,
    replicated_share: float | None,
    s3_wal_share: float | None,
    former_s3_wal_share: float | None,
    tls: bool,
    path: Path | None,
    grouping: str | None,
    print_prices: bool,
    claims: bool,
    explain: bool,
) -> None:
    """Estimate the monthly cost, compared with Apache Kafka.

    Shows dollars per month and per GB, by item, topic, prefix and user, for a running cluster or for the workload given
    with --ingest. Also compares the set-ups that avoid traffic between zones and Amazon MSK, and names the clients that
    cause that traffic. For a workload, it computes the number of brokers, and the ingest below which Kafka is cheaper.
    """
    if s3_wal_share is None:
        s3_wal_share = former_s3_wal_share
    prices = read_prices(path)
    if print_prices:
        click.echo(prices_file(prices))
        return
    if claims:
        cost_views.show_claims(prices, as_json=as_json, explain=explain)
        return
    if ingest is None:
        cost = _of_cluster(client, prices if path else None)
    elif grouping is not None:
        raise click.UsageError("--by divides the usage of a running cluster and cannot be used with --ingest")
    elif round((replicated_share or 0) + (s3_wal_share or 0), 9) > 1:
        raise click.UsageError("--replicated-share and --s3-wal-share are more than 100% together")
    else:
        load = described(
            bytes_per_s=ingest,
            fan_out=fan_out,
            retention_s=retention,
            zones=zones,
            batch_bytes=batch_size,
            partitions=partitions,
            s3_wal_share=s3_wal_share,
            replicated_share=replicated_share,
            has_tls=tls,
        )
        cost = report.of_workload(load, prices)
    if grouping is None or as_json:
        cost_views.show_cost(cost, as_json=as_json, explain=explain)
    else:
        cost_views.show_grouping(cost, admin.Grouping(grouping))


def _of_cluster(client: AdminClient, prices: Prices | None) -> admin.Cost:
    """Return the cost of the running cluster, at the broker's prices unless `prices` is given."""
    context = click.get_current_context()
    of_workload = (
        "fan_out",
        "retention",
        "zones",
        "batch_size",
        "partitions",
        "replicated_share",
        "s3_wal_share",
        "former_s3_wal_share",
        "tls",
    )
    for option in context.command.params:
        if option.name in of_workload and context.get_parameter_source(option.name) is not ParameterSource.DEFAULT:
            names = " or ".join([*option.opts, *option.secondary_opts])
            raise click.UsageError(f"{names} describes a workload and requires --ingest")
    try:
        cost = client.send_request(admin.COST, admin.Cost)
    except Unreachable as error:
        raise Refused(f"{error}. Without a cluster: automq cost --ingest 100MB/s") from error
    return cost if prices is None or cost.usage is None else report.of_cluster(cost.usage, prices)
