"""`automq tables reset`: move a halted table's position to offsets that its topic has."""

import contextlib
import time
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from automq_broker.commands.common.kafka_client import Cluster, cluster_options
from automq_broker.commands.common.output import print_table
from automq_broker.commands.tables.options import FROM_VARIABLES, CatalogOptions, catalog_options, require_extra
from automq_broker.commands.topic.confirmation import confirm
from automq_broker.contract.tables import ANY_NAMESPACE, LOCAL_CATALOG, LOCAL_WAREHOUSE, NAME
from automq_broker.kernel.errors import Refused
from automq_broker.tables import CaughtUp
from automq_broker.tables.errors import HaltedError, UnavailableError

if TYPE_CHECKING:
    from automq_broker.tables.iceberg.position import Source


@click.command(
    context_settings=FROM_VARIABLES,
    epilog="""\b
Examples:
  automq tables reset clicks                     for the worker of an `automq up --tables` on ./data
  automq tables reset clicks --catalog sqlite:lake/catalog.db --yes
""",
)
@click.argument("topic")
@click.option(
    "--to",
    type=click.Choice(["nearest", "earliest", "latest"]),
    allow_from_autoenv=False,
    help="Keep the table's offsets where they exist, or move every partition to its start, which can add rows twice, "
    "or to its end, which can skip records.",
)
@click.option("--yes", is_flag=True, allow_from_autoenv=False, help="Do not ask for confirmation.")
@cluster_options
@catalog_options
def reset(
    cluster: Cluster, catalog: CatalogOptions, namespaces: tuple[str, ...], topic: str, to: str | None, yes: bool
) -> None:
    """Let a table continue at offsets that its topic has.

    Use it after retention or compaction has passed the table, after a restore, or after its topic was recreated.
    The table keeps its rows. Each partition continues at the nearest offset that exists, and a recreated topic is read
    from its start. If the topic may or may not have the table's records at the same offsets, the command needs --to.
    Give the catalog and namespace options of the worker, which may keep running.
    """
    require_extra()
    if not catalog.uri:
        data = Path("data").absolute()
        if not (data / LOCAL_CATALOG).exists():
            raise click.UsageError("Missing option '--catalog': give the one that the worker has.")
        catalog = replace(catalog, uri=f"sqlite:///{data / LOCAL_CATALOG}", warehouse=str(data / LOCAL_WAREHOUSE))
        namespaces = (*namespaces, ANY_NAMESPACE)
    cluster.admin()  # explains a wrong address or a refused login
    try:
        _reset(cluster, catalog, namespaces, topic, to, yes)
    except (HaltedError, UnavailableError) as error:
        raise Refused(str(error)) from error


def _reset(
    cluster: Cluster, options: CatalogOptions, namespaces: tuple[str, ...], topic: str, to: str | None, yes: bool
) -> None:
    from automq_broker.tables.iceberg import writer  # noqa: PLC0415 - an optional extra
    from automq_broker.tables.iceberg.catalog import open_catalog  # noqa: PLC0415
    from automq_broker.tables.iceberg.position import Source  # noqa: PLC0415
    from automq_broker.tables.worker import cluster as requests  # noqa: PLC0415
    from automq_broker.tables.worker.table import job_of  # noqa: PLC0415
    from automq_broker.tables.worker.tombstones import is_too_old  # noqa: PLC0415

    client = requests.Cluster(cluster.config())
    cluster_id, topics = client.topics([topic])
    described, topic_id = topics.get(topic), client.topic_ids([topic]).get(topic)
    if described is None or topic_id is None:
        raise Refused(f"there is no topic {topic!r}, or this user may not describe it and its configs")
    try:
        job = job_of(cluster_id, described, topic_id, namespaces)
    except ValueError as error:
        raise Refused(str(error)) from error
    name, source = (job.config.namespace, job.config.name), Source(cluster_id, topic, topic_id)
    with contextlib.closing(open_catalog(options.load())) as catalog:
        try:
            stored = writer.stored_position(catalog, name)
            if stored is None and to in (None, "nearest"):
                raise Refused(f"the catalog has no table {job.table}; check --catalog and --namespace")
        except HaltedError as error:
            if to in (None, "nearest"):
                raise Refused(f"{error} (the position is unknown, so a reset needs --to earliest or latest)") from error
            stored = None
        if stored is not None and stored.source.topic != topic:
            raise Refused(
                f"{job.table} is the table of the topic {stored.source.topic}; give {topic} another with {NAME}"
            )
        is_same_topic = stored is not None and stored.source == source
        if stored is not None and to is None and not is_same_topic:
            to = default_target(stored.source, source, has_gaps=any(client.gaps(topic).values()))
        keeps_offsets = is_same_topic or to == "nearest"
        before = stored.offsets if stored is not None and keeps_offsets else {}
        starts = client.start_offsets(topic, described.leaders)
        ends = client.end_offsets(topic, described.leaders, stable=True)
        after = {"earliest": starts, "latest": ends}.get(to or "") or nearest_offsets(before, starts, ends)
        changed = [(n, before.get(n, "-"), offset) for n, offset in sorted(after.items()) if offset != before.get(n, 0)]
        now = CaughtUp(time.time_ns() // 1_000_000, job.tombstone_retention_ms)
        is_late = is_too_old((stored and stored.caught_up) or CaughtUp(0, None), now.retention_ms, now.time_ms)
        if is_same_topic and not changed and not is_late:
            click.echo(f"{job.table} needs no reset: the topic has its position.")
            return
        if changed:
            print_table("", ("partition ", "position ", "new position "), changed)
        action = "move the position of" if keeps_offsets else f"add the records of the current topic {topic} to"
        if job.config.is_upsert:
            click.echo(f"The rows of keys whose tombstones it has missed stay in the table. A new {NAME} avoids that.")
        confirm(f"{action} {job.table}", yes)
        if stored is not None and writer.stored_position(catalog, name) != stored:
            raise Refused(f"{job.table} has advanced meanwhile, so nothing was changed")
        writer.reset(catalog, name, source, after, now if job.config.is_upsert else None)
    click.echo(f"{job.table} is reset. A halted table resumes within 30 s.")


def default_target(former: "Source", present: "Source", *, has_gaps: bool) -> str:
    """Return where a table that was filled from another topic or cluster continues. Raises Refused if that is unclear.

    A restore, an import and a failover keep the offsets of the old records. Their gap keeps new records from reusing any.
    """
    if former.topic_id == present.topic_id and has_gaps:  # restored
        return "nearest"
    if former.cluster_id == present.cluster_id and not has_gaps:  # recreated
        return "earliest"
    raise Refused(
        f"the table was filled from another topic named {present.topic}. If this one has those records at the same "
        "offsets, as after a failover or an import, add `--to nearest`. If it has other records, add `--to earliest`"
    )


def nearest_offsets(position: Mapping[int, int], starts: Mapping[int, int], ends: Mapping[int, int]) -> dict[int, int]:
    """Return, for each partition, the offset between its start and its end that is nearest to the position."""
    return {number: max(start, min(position.get(number, 0), ends[number])) for number, start in starts.items()}
