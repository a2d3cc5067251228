"""`automq topic`: manage the topics of a running cluster through the Kafka protocol."""

import click

from automq_broker.commands.common.kafka_client import (
    PARTITIONS_MAX,
    Cluster,
    cluster_options,
    explain,
    pairs,
    translating_errors,
)
from automq_broker.commands.common.output import echo, print_json, print_table
from automq_broker.contract.lazy_command import LazyCommand
from automq_broker.kernel.errors import Refused

_INTERNAL_PREFIX = "__"
_SUBCOMMANDS = (
    ("configs", "configs:command", "Show or change a topic's configs."),
    ("delete", "delete:command", "Delete topics with all their records."),
    ("delete-records", "delete_records:command", "Delete the oldest records of a topic."),
    ("describe", "describe:command", "Show a topic's offsets, durability and own configs."),
    ("import", "importing:command", "Copy a topic from a restore point or backup to a new one."),
    ("missed", "missed:command", "List the groups that have missed removed records."),
    ("move", "move:command", "Move a partition to another broker."),
    ("purge", "trash:purge", "Remove a topic from the trash."),
    ("release", "trash:release", "Release the hold that a restore or an undo has set."),
    ("restore", "trash:restore", "Restore a deleted topic from the trash."),
    ("rewind", "rewind:command", "Put a compacted topic back to a time."),
    ("trash", "trash:list_trash", "List deleted topics that can be restored."),
    ("undelete", "undelete:command", "Bring back records that retention or a client removed."),
)
"""The subcommands in other modules, which are slow to import."""


@click.group(
    commands=[LazyCommand(name, f"{__name__}.{path}", summary) for name, path, summary in _SUBCOMMANDS],
    epilog="""\b
Examples:
  automq topic create orders --partitions 6 --config retention.ms=86400000
  automq topic list
  automq topic describe orders
  automq topic configs orders --set retention.ms=3600000
""",
)
def command() -> None:
    """Manage topics and their configs."""


@command.command("list", epilog="\b\nExamples:\n  automq topic list --internal --json")
@click.option("--internal", "with_internal", is_flag=True, help="Include internal topics.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def list_topics(cluster: Cluster, with_internal: bool, as_json: bool) -> None:
    """List topics with their number of partitions."""
    cluster = cluster.with_deadline()
    admin = cluster.admin()
    with translating_errors(cluster):
        found = admin.list_topics(timeout=cluster.timeout_s()).topics
    rows = [
        {"topic": name, "partitions": len(found[name].partitions)}
        for name in sorted(found)
        if with_internal or not name.startswith(_INTERNAL_PREFIX)
    ]
    if as_json:
        print_json(rows)
    else:
        print_table("", ("topic", "partitions "), (row.values() for row in rows))


@command.command(
    epilog="""\b
Examples:
  automq topic create orders
  automq topic create clicks --replication-factor 1
  automq topic create orders --partitions 6 --config cleanup.policy=delete --if-not-exists
"""
)
@click.argument("name")
@click.option(
    "--partitions",
    type=click.IntRange(1, PARTITIONS_MAX),
    help="Number of partitions. Default: the broker's num.partitions.",
)
@click.option(
    "--replication-factor",
    type=click.IntRange(1, 32767),
    help="With 1, no second broker holds the newest records. Default: the broker's default.replication.factor.",
)
@click.option("--config", "configs", multiple=True, metavar="KEY=VALUE", help="Set a topic config. Can be repeated.")
@click.option("--if-not-exists", is_flag=True, help="Succeed if the topic already exists.")
@cluster_options
def create(
    cluster: Cluster,
    name: str,
    partitions: int | None,
    replication_factor: int | None,
    configs: tuple[str, ...],
    if_not_exists: bool,
) -> None:
    """Create a topic."""
    wanted = pairs(configs, "--config")
    cluster = cluster.with_deadline()
    admin = cluster.admin()
    from confluent_kafka import KafkaError  # noqa: PLC0415 - an optional extra
    from confluent_kafka.admin import NewTopic  # noqa: PLC0415

    new = NewTopic(name, num_partitions=partitions or -1, replication_factor=replication_factor or -1, config=wanted)
    with translating_errors(cluster):
        (made,) = admin.create_topics([new], request_timeout=cluster.timeout_s()).values()
        error = made.exception(cluster.timeout_s())
    if error is None:
        echo(f"created topic {name}")
    elif if_not_exists and error.args[0].code() == KafkaError.TOPIC_ALREADY_EXISTS:
        echo(f"topic {name} exists already")
    else:
        raise Refused(explain(cluster, error.args[0]))


@command.command(epilog="\b\nExamples:\n  automq topic alter orders --partitions 12")
@click.argument("name")
@click.option(
    "--partitions",
    type=click.IntRange(1, PARTITIONS_MAX),
    required=True,
    help="New number of partitions. It cannot be reduced.",
)
@cluster_options
def alter(cluster: Cluster, name: str, partitions: int) -> None:
    """Add partitions to a topic."""
    cluster = cluster.with_deadline()
    admin = cluster.admin()
    from confluent_kafka.admin import NewPartitions  # noqa: PLC0415 - an optional extra

    with translating_errors(cluster):
        (changed,) = admin.create_partitions([NewPartitions(name, partitions)]).values()
        changed.result(cluster.timeout_s())
    echo(f"topic {name} has {partitions} partitions")
