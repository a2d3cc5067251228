"""`automq topic`: manage the topics of a running cluster through the Kafka protocol."""

import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import click

from automq_broker.commands.common.kafka_client import (
    PARTITIONS_MAX,
    Cluster,
    cluster_options,
    explain,
    library,
    pairs,
    translating_errors,
)
from automq_broker.commands.common.offset_gaps import gaps_between
from automq_broker.commands.common.output import echo, print_json, print_table
from automq_broker.commands.common.partitions import leaders_in, metadata_of, offsets_at, partitions_of
from automq_broker.commands.common.special_resources import NotOffered
from automq_broker.commands.topic import importing, rewind, trash, undelete
from automq_broker.commands.topic.confirmation import confirm
from automq_broker.commands.topic.durability import durability_of
from automq_broker.commands.topic.removed import amount_text, deadline_text, removed_records
from automq_broker.contract import durability_report
from automq_broker.contract.admin import TopicDurability
from automq_broker.contract.durability import MIN_INSYNC_CONFIG, TOPIC_CONFIG
from automq_broker.contract.offset_gaps import distance
from automq_broker.contract.removed_resource import RemovedRecords
from automq_broker.contract.terminal import shell_command
from automq_broker.contract.trash import HOLD_CONFIG, PROTECTION_CONFIG
from automq_broker.contract.trash_resource import HOLD_MEANING
from automq_broker.kernel.errors import Refused

_INTERNAL_PREFIX = "__"
_POLL_S = 0.25

_Configs = dict[str, tuple[str | None, bool]]
"""By name: the value, and whether it is a default."""


@click.group(
    epilog="""\b
Examples:
  automq topic create orders --partitions 6 --config retention.ms=86400000
  automq topic list
  automq topic describe orders
  automq topic configs orders --set retention.ms=3600000
"""
)
def command() -> None:
    """Manage topics and their configs."""


command.add_command(trash.list_trash)
command.add_command(trash.restore)
command.add_command(trash.purge)
command.add_command(trash.release)
command.add_command(undelete.command)
command.add_command(importing.command)
command.add_command(rewind.command)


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
  automq topic create payments --replication-factor 3 --config min.insync.replicas=2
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
    help="With 2 or more, a second broker also holds the newest records. Default: the broker's "
    "default.replication.factor.",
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


@command.command(epilog="\b\nExamples:\n  automq topic describe orders --json")
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@click.option(
    "--admin",
    "urls",
    metavar="URL",
    multiple=True,
    help="URL of a broker's admin API. Adds the compaction progress of the partitions that it leads. Can be repeated.",
)
@click.option(
    "--admin-ca-file", type=click.Path(path_type=Path), help="CA certificates for an HTTPS admin API, in PEM format."
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def describe(
    cluster: Cluster, names: tuple[str, ...], urls: tuple[str, ...], admin_ca_file: Path | None, as_json: bool
) -> None:
    """Show a topic's offsets, durability and non-default configs.

    It also says if the topic has a hold after a restore, or is protected from deletion.

    A partition without a leader is offline: its broker is not running, and its WAL has not been recovered.
    """
    cluster = cluster.with_deadline()
    admin = cluster.admin()
    # Each further topic gets a new deadline, because any number of topics may be named.
    described = [
        _described(cluster.with_deadline() if number else cluster, admin, name) for number, name in enumerate(names)
    ]
    columns = ["partition ", "leader ", "start offset ", "end offset ", "records at most "]
    if urls:
        _add_cleaner_progress(described, urls, admin_ca_file)
        columns += ["compacted to ", "dirty bytes "]
    if as_json:
        print_json(described)
        return
    for topic in described:
        rows = (["-" if value is None else value for value in row.values()] for row in topic["partitions"])
        print_table(f"Topic {topic['topic']}", columns, rows)
        durability = topic["durability"] and TopicDurability.model_validate(topic["durability"])
        _show_durability(topic["topic"], durability, topic["replication_factor"])
        if topic["is_held"]:
            echo(f"Hold: {HOLD_MEANING}; `{shell_command('automq topic release', topic['topic'])}` ends it")
        if topic["is_protected"]:
            echo(f"Protection: the topic cannot be deleted while {PROTECTION_CONFIG} is true")
        if topic["removed"]:
            _show_removed(RemovedRecords.model_validate(topic["removed"]))
        for key, value in topic["configs"].items():
            echo(f"{key}={value}")


def _show_removed(removed: RemovedRecords) -> None:
    if removed.deadline_ms is not None:
        undeleting = shell_command("automq topic undelete", removed.topic)
        echo(
            f"Removed: {amount_text(removed)}; `{undeleting}` brings all back until {deadline_text(removed.deadline_ms)}"
        )
    if removed.compacted_from_ms is not None:
        echo(f"Compaction: it begins at {deadline_text(removed.compacted_from_ms)}, so that the change can be undone")


def _removed(cluster: Cluster, admin: Any, name: str) -> dict[str, Any] | None:
    try:
        removed = removed_records(cluster, admin, name)
    except NotOffered:
        return None
    return removed.model_dump(mode="json") if removed.partitions or removed.compacted_from_ms else None


def _show_durability(name: str, durability: TopicDurability | None, replication_factor: int = 1) -> None:
    if durability is None:
        return
    echo(f"Durability: {durability.effective}; {durability_report.meaning(durability)}")
    if copies := durability_report.copies_text(durability):
        echo(f"Copies: {copies}")
    if warning := durability_report.warning_for(replication_factor, durability):
        echo(f"warning: topic {name}: {warning}", err=True)


def _described(cluster: Cluster, admin: Any, name: str) -> dict[str, Any]:
    metadata = metadata_of(cluster, admin, name)
    partitions = leaders_in(metadata)
    try:
        low, high = _ends_of_served(cluster, admin, name, partitions)
    except Refused:  # a frozen broker is reported as the leader until it is fenced
        before, partitions = partitions, partitions_of(cluster, admin, name)
        if partitions == before:
            raise
        low, high = _ends_of_served(cluster, admin, name, partitions)
    found = _configs(cluster, admin, name)
    durability = durability_of(cluster, admin, name, _values(found), partitions.values())
    gaps = gaps_between(cluster, admin, name, ((low[each], high[each]) for each in low))
    return {
        "topic": name,
        "replication_factor": max((len(each.replicas) for each in metadata.partitions.values()), default=1),
        "durability": durability and durability.model_dump(mode="json"),
        "is_held": _is_true(found, HOLD_CONFIG),
        "is_protected": _is_true(found, PROTECTION_CONFIG),
        "removed": _removed(cluster, admin, name),
        "partitions": [
            {
                "partition": number,
                "leader": leader if leader >= 0 else None,
                "start_offset": low.get(number),
                "end_offset": high.get(number),
                "records_max": distance(gaps[number], low[number], high[number]) if number in low else None,
            }
            for number, leader in partitions.items()
        ],
        "configs": {each: value for each, (value, is_default) in found.items() if not is_default},
    }


def _is_true(found: _Configs, name: str) -> bool:
    return (_values(found).get(name) or "").strip().lower() == "true"


def _ends_of_served(
    cluster: Cluster, admin: Any, name: str, leaders: Mapping[int, int]
) -> tuple[dict[int, int], dict[int, int]]:
    served = [number for number, leader in leaders.items() if leader >= 0]
    if not served:
        return {}, {}
    return offsets_at(cluster, admin, name, served, "earliest"), offsets_at(cluster, admin, name, served, "latest")


def _add_cleaner_progress(described: Iterable[dict[str, Any]], urls: Iterable[str], ca_file: Path | None) -> None:
    from automq_broker.commands.topic.cleaner_progress import FIELDS, cleaner_progress  # noqa: PLC0415 - slow to import

    progress = cleaner_progress(urls, ca_file)
    for topic in described:
        for row in topic["partitions"]:
            row.update(dict.fromkeys(FIELDS.values()), **progress.get((topic["topic"], row["partition"]), {}))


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


@command.command(epilog="\b\nExamples:\n  automq topic delete orders --yes")
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@cluster_options
def delete(cluster: Cluster, names: tuple[str, ...], yes: bool) -> None:
    """Delete topics with all their records.

    If the trash is on, the command says until when `automq topic restore` can bring each topic back.
    """
    confirm(f"delete {', '.join(names)} with all records", yes)
    cluster = cluster.with_deadline()
    admin = cluster.admin()
    before = trash.trash_or_none(cluster, admin)
    deleted, failed = [], []
    with translating_errors(cluster):
        for name, gone in admin.delete_topics(list(names)).items():
            error = gone.exception(cluster.timeout_s())
            if error is None:
                echo(f"deleted topic {name}")
                deleted.append(name)
            else:
                failed.append(f"{name}: {_why_not_deleted(cluster, admin, name, error.args[0])}")
    if deleted and before is not None:
        trash.report_deadlines(deleted, before, trash.trash_or_none(cluster, admin))
    if failed:
        raise Refused("; ".join(failed))


@command.command(
    epilog="""\b
Examples:
  automq topic configs orders
  automq topic configs orders --set retention.ms=3600000 --delete cleanup.policy
  automq topic configs payments --set automq.durability=regional --wait 60
"""
)
@click.argument("name")
@click.option("--set", "sets", multiple=True, metavar="KEY=VALUE", help="Set a config. Can be repeated.")
@click.option(
    "--delete", "deletes", multiple=True, metavar="KEY", help="Reset a config to its default. Can be repeated."
)
@click.option(
    "--wait",
    "wait_s",
    metavar="SECONDS",
    type=click.IntRange(0, 86_400),
    help="Wait until all partitions have the topic's durability. Exit with status 1 if that takes longer.",
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def configs(
    cluster: Cluster, name: str, sets: tuple[str, ...], deletes: tuple[str, ...], wait_s: int | None, as_json: bool
) -> None:
    """Show or change a topic's configs.

    Applies --set and --delete, then shows all configs.

    A change of automq.durability moves or reopens the topic's partitions. The topic is regional only once the read-only
    automq.durability.effective says so.
    """
    wanted = pairs(sets, "--set")
    cluster = cluster.with_deadline()
    admin = cluster.admin()
    if wanted or deletes:
        _change(cluster, admin, name, wanted, deletes)
    found = _configs(cluster, admin, name)
    durability = durability_report.from_entries(_values(found))
    if wait_s is not None:
        deadline = time.monotonic() + wait_s
        while True:
            durability = durability_of(cluster.with_deadline(), admin, name, _values(found), ())
            if not (why := _why_not_settled(found, durability, wanted, deletes)):
                break
            if time.monotonic() >= deadline:
                raise Refused(f"topic {name} does not have its durability after {wait_s} s: {why}")
            time.sleep(_POLL_S)
            found = _configs(cluster.with_deadline(), admin, name)
    if as_json:
        print_json([{"name": key, "value": value, "is_default": default} for key, (value, default) in found.items()])
    else:
        rows = ((key, value, "default" if default else "set") for key, (value, default) in found.items())
        print_table(f"Configs of topic {name}", ("name", "value", "from"), rows)
        _show_durability(name, durability)


def _why_not_deleted(cluster: Cluster, admin: Any, name: str, error: Any) -> str:
    """Explain a failed deletion. librdkafka uses a version of DeleteTopics that does not carry the broker's message."""
    is_disabled = error.code() == library().KafkaError.TOPIC_DELETION_DISABLED
    if is_disabled and trash.is_config_true(cluster, admin, name, PROTECTION_CONFIG):
        return (
            "the topic is protected from deletion. To delete it, first run "
            f"`{shell_command('automq topic configs', name, options=['--set', f'{PROTECTION_CONFIG}=false'])}` ({error.name()})"
        )
    return explain(cluster, error)


def _why_not_settled(
    found: _Configs, durability: TopicDurability | None, sets: Mapping[str, str], deletes: Iterable[str]
) -> str:
    """Return why the described topic does not have the durability that it was given yet, or ""."""
    for name in (TOPIC_CONFIG, MIN_INSYNC_CONFIG):
        own, is_default = found.get(name, (None, True))
        is_stale = (is_default or own != sets[name].strip()) if name in sets else (name in deletes and not is_default)
        if is_stale:
            return "the broker that responds has not seen the change"
    if durability is None or durability_report.is_settled(durability):
        return ""
    return f"{durability_report.meaning(durability)}; `automq cluster moves` shows what the moves wait for"


def _values(found: _Configs) -> dict[str, str | None]:
    return {key: value for key, (value, _) in found.items()}


def _change(cluster: Cluster, admin: Any, name: str, sets: Mapping[str, str], deletes: Iterable[str]) -> None:
    from confluent_kafka.admin import (  # noqa: PLC0415 - an optional extra
        AlterConfigOpType,
        ConfigEntry,
        ConfigResource,
        ResourceType,
    )

    changes = [
        *(ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET) for key, value in sets.items()),
        *(ConfigEntry(key, None, incremental_operation=AlterConfigOpType.DELETE) for key in deletes),
    ]
    with translating_errors(cluster):
        resource = ConfigResource(ResourceType.TOPIC, name, incremental_configs=changes)
        (changed,) = admin.incremental_alter_configs([resource]).values()
        changed.result(cluster.timeout_s())


def _configs(cluster: Cluster, admin: Any, name: str) -> _Configs:
    from confluent_kafka.admin import ConfigResource, ConfigSource, ResourceType  # noqa: PLC0415 - an optional extra

    with translating_errors(cluster):
        (found,) = admin.describe_configs([ConfigResource(ResourceType.TOPIC, name)]).values()
        entries = found.result(cluster.timeout_s())
    own = ConfigSource.DYNAMIC_TOPIC_CONFIG.value
    return {key: (entries[key].value, entries[key].source != own) for key in sorted(entries)}
