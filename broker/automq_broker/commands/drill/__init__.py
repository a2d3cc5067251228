"""`automq drill`: put a cluster under load, report its stalls, and check every record.

`run` drives the phases in one thread. `load` and `transactions` produce, and `consumers` read. They give their evidence to
each partition's `checker` and to `stalls`. `report` derives the verdict, and `text` formats it.
"""

import math
import secrets
import sys
import time
from collections.abc import Callable, Mapping
from typing import Final

import click

from automq_broker.commands.common.kafka_client import Cluster, cluster_options, pairs
from automq_broker.commands.common.output import print_json
from automq_broker.commands.drill import text
from automq_broker.commands.drill.clients import Clients, for_drill
from automq_broker.commands.drill.plan import Plan
from automq_broker.commands.drill.records import SIZE_MIN
from automq_broker.commands.drill.report import Verdict
from automq_broker.commands.drill.run import Drill
from automq_broker.commands.drill.stop import Stop
from automq_broker.commands.drill.topic import DrillTopic
from automq_broker.contract.durability import TOPIC_CONFIG, Durability

_EXIT_CODES: Final = {Verdict.PASSED: 0, Verdict.FAILED: 1, Verdict.INCONCLUSIVE: 3}
_UNLIMITED_RETENTION: Final = {"retention.ms": "-1", "retention.bytes": "-1"}
_POSITIVE: Final = click.FloatRange(0, min_open=True)
_ADMIN_S: Final = 45.0
"""How long the creation and the removal of the topic are retried. This outlasts a controller's failover."""


@click.command(
    epilog="""\b
Examples:
  automq drill --duration 60 --max-stall 3
  automq drill --rate 20000 --size 1024 --partitions 48 --transactions --json
  automq drill --bootstrap-server kafka:9092 --replication-factor 3 --config min.insync.replicas=2
"""
)
@click.option("--rate", type=click.IntRange(1, 10**8), default=1000, show_default=True, help="Records per second.")
@click.option("--size", type=click.IntRange(SIZE_MIN, 10**8), default=1024, show_default=True, help="Bytes per record.")
@click.option("--partitions", type=click.IntRange(1, 1000), default=12, show_default=True, help="Number of partitions.")
@click.option("--duration", type=_POSITIVE, metavar="SECONDS", help="End the load after this time. Default: at Ctrl-C.")
@click.option("--transactions", is_flag=True, help="Commit a transaction every 100 ms, and abort one in 50.")
@click.option("--regional", is_flag=True, help="Create a regional topic.")
@click.option(
    "--replication-factor",
    type=click.IntRange(1, 32767),
    help="The topic's replication factor. 2 or more asks for a second copy. Default: the broker's.",
)
@click.option("--config", "configs", multiple=True, metavar="KEY=VALUE", help="Set a topic config. Can be repeated.")
@click.option("--max-stall", type=_POSITIVE, metavar="SECONDS", help="Fail if a stall lasts longer.")
@click.option("--max-p99", type=_POSITIVE, metavar="MS", help="Fail if the 99th percentile of ack latency is higher.")
@click.option(
    "--timeout",
    type=_POSITIVE,
    default=120,
    show_default=True,
    metavar="SECONDS",
    help="Before and after the load, give up if nothing progresses for this long.",
)
@click.option(
    "--prefix",
    default="automq-drill-",
    show_default=True,
    help="Start of the random name of the topic, the group and the transactional id.",
)
@click.option("--json", "as_json", is_flag=True, help="Print the report as JSON.")
@cluster_options
def command(
    cluster: Cluster,
    rate: int,
    size: int,
    partitions: int,
    duration: float | None,
    transactions: bool,
    regional: bool,
    replication_factor: int | None,
    configs: tuple[str, ...],
    max_stall: float | None,
    max_p99: float | None,
    timeout: float,
    prefix: str,
    as_json: bool,
) -> None:
    """Put a cluster under load, report its stalls, and check every record.

    The drill is an ordinary client, so it also runs against Apache Kafka. It creates a topic, produces and consumes, and
    prints its progress on standard error while you inject faults. Then it reads everything back, deletes its topic and
    group, and prints a report. It needs Create, Write, Read and Delete on the topic, Read and Delete on the group, and
    Write on the transactional id.

    A stall is a second or more in which a partition or a coordinator makes no progress. Latency counts from the time at
    which a record was due, and includes linger.ms. With --transactions, the commit is the ack.

    The topic keeps all records. With --config retention.ms=N, expired records are checked only on delivery.

    Ctrl-C ends the load. A second one skips the check, and a third the deletion. SIGTERM leaves the check 15 s.

    Exit codes: 0 passed; 1 a record was lost, duplicated, reordered or corrupted, a limit was missed, or the drill could
    not start; 3 inconclusive, because the rate or the duration was not reached, or records could not be read back.
    """
    if not all(math.isfinite(each) for each in (duration, max_stall, max_p99, timeout) if each is not None):
        raise click.UsageError("--duration, --max-stall, --max-p99 and --timeout must be finite numbers")
    durability = {TOPIC_CONFIG: Durability.REGIONAL.value} if regional else {}
    topic_configs = {"cleanup.policy": "delete", **_UNLIMITED_RETENTION, **pairs(configs, "--config"), **durability}
    plan = Plan(
        name=prefix + secrets.token_hex(6),
        rate=rate,
        size=size,
        partitions=partitions,
        timeout_s=timeout,
        duration_s=duration,
        is_transactional=transactions,
        retention_s=_retention_s(topic_configs),
        max_stall_s=max_stall,
        max_p99_ms=max_p99,
    )
    cluster = for_drill(cluster, size)
    topic = DrillTopic(cluster, plan.name)
    stop = Stop()
    with stop.listening():
        try:
            topic.create(partitions, replication_factor, topic_configs, _within(_ADMIN_S, lambda: stop.is_requested))
            _say(text.introduction(plan))
            report = Drill(plan, Clients(cluster, plan.name), topic, stop, _say).run()
            # ORDER: print first. A SIGKILL during the removal must not take the report with it.
            if as_json:
                print_json(report.as_json())
            else:
                click.echo(f"\n{text.summary(report)}")
        finally:
            for leftover in topic.remove(_within(_ADMIN_S, stop.ends_removal)):
                _say(f"warning: {leftover}")
    sys.exit(_EXIT_CODES[report.verdict])


def _retention_s(configs: Mapping[str, str]) -> float:
    """Return the age at which a topic with these configs may delete a record."""
    if configs["retention.bytes"].strip().isdecimal():
        return 0.0
    return int(ms) / 1000 if (ms := configs["retention.ms"].strip()).isdecimal() else math.inf


def _within(seconds: float, is_stopped: Callable[[], bool]) -> Callable[[], bool]:
    """Return a function that says whether `seconds` have passed or `is_stopped()`."""
    deadline = time.monotonic() + seconds
    return lambda: time.monotonic() >= deadline or is_stopped()


def _say(line: str) -> None:
    click.echo(line, err=True)
