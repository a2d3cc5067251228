"""`automq topic describe`: show the offsets, durability and configs of topics."""

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import click

from automq_broker.commands.common.kafka_client import (
    Cluster,
    cluster_options,
)
from automq_broker.commands.common.offset_gaps import gaps_between
from automq_broker.commands.common.output import echo, print_json, print_table
from automq_broker.commands.common.partitions import leaders_in, metadata_of, offsets_at, partitions_of
from automq_broker.commands.common.special_resources import NotOffered
from automq_broker.commands.topic.configs import Configs, configs_of, values_of
from automq_broker.commands.topic.durability import durability_of, show_durability
from automq_broker.commands.topic.removed import amount_text, deadline_text, removed_records
from automq_broker.contract.admin import TopicDurability
from automq_broker.contract.offset_gaps import distance
from automq_broker.contract.removed_resource import RemovedRecords
from automq_broker.contract.terminal import shell_command
from automq_broker.contract.trash import HOLD_CONFIG, PROTECTION_CONFIG
from automq_broker.contract.trash_resource import HOLD_MEANING
from automq_broker.kernel.errors import Refused


@click.command(epilog="\b\nExamples:\n  automq topic describe orders --json")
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
def command(
    cluster: Cluster, names: tuple[str, ...], urls: tuple[str, ...], admin_ca_file: Path | None, as_json: bool
) -> None:
    """Show a topic's offsets, durability and own configs.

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
        show_durability(topic["topic"], durability, topic["replication_factor"])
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
    found = configs_of(cluster, admin, name)
    durability = durability_of(cluster, admin, name, values_of(found))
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


def _is_true(found: Configs, name: str) -> bool:
    return (values_of(found).get(name) or "").strip().lower() == "true"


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
