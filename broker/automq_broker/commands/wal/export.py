"""`automq wal export`: produce the records of a given-up WAL to a topic, as a plain Kafka client."""

from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from automq_broker.commands.common.kafka_client import (
    TIMEOUT_S,
    Cluster,
    cluster_options,
    explain,
    library,
    translating_errors,
)
from automq_broker.commands.common.output import counted, echo, print_json, print_table, progress
from automq_broker.commands.common.settings_options import settings_options
from automq_broker.commands.common.wal_location import WalLocation, broker_settings, locate_wal
from automq_broker.commands.topic.hold import set_hold
from automq_broker.contract.terminal import shell_command
from automq_broker.kernel.errors import ClientFault, Refused
from automq_broker.settings import Settings

if TYPE_CHECKING:
    from automq_broker.metadata.state import State
    from automq_broker.offline.wal_export import LostRecord, WalExport
    from automq_broker.wal.blocks import BlockRecords
    from automq_broker.wal.inspect import WalReport
    from automq_broker.wal.recovery import Deliver
    from automq_broker.wal.superblock import Superblock

_SKIPPED = {
    "uploaded": "had been uploaded and were not lost",
    "internal": "belong to internal topics",
    "trashed": "belong to topics in the trash; --deleted-topics exports them",
    "deleted": "belong to deleted topics; --deleted-topics exports them",
}
_QUEUE_KIB = 32 << 10
_RECORD_BYTES_MAX = 1_000_000_000
"""librdkafka's highest limit, so that only the topic's max.message.bytes decides."""


@click.command(
    name="export",
    epilog="""\b
Examples:
  automq wal export /mnt/old/wal.bin --bucket 's3://my-bucket?region=eu-central-1' --to-topic recovered
  automq wal export --config server.properties --to-topic recovered --bootstrap-server broker-1:9092
  automq wal export --data data --node 2 --to-topic recovered     the WAL of broker 2 of `automq up`
""",
)
@click.argument("path", metavar="[PATH|URI]", required=False)
@click.option("--to-topic", "topic", required=True, metavar="TOPIC", help="An existing topic that is not compacted.")
@click.option(
    "--node",
    "node_id",
    type=click.IntRange(0, 2**31 - 1),
    help="Id of the broker whose WAL to read.",
)
@click.option("--deleted-topics", is_flag=True, help="Also export records of topics that have been deleted since.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
@settings_options
def command(
    *,
    settings: Settings,
    cluster: Cluster,
    path: str | None,
    topic: str,
    node_id: int | None,
    deleted_topics: bool,
    as_json: bool,
) -> None:
    """Recover the records of a given-up WAL into a topic.

    Use this after `automq cluster accept-wal-loss`, or after the bucket was lost: then --bucket names the restored
    cluster's bucket or the backup. The command produces the records that their partitions have lost, and puts the topic
    on hold. It only reads the WAL and the bucket. Internal topics are left out. PATH is a file, file:///path,
    block:///dev/x, or a bucket with --node. Without PATH, the WAL comes from the settings.

    Each record gets the headers automq.topic, automq.partition, automq.offset, automq.timestamp, automq.stream,
    automq.leader.epoch and automq.transaction (none, committed, aborted or unknown). A repeated export produces the
    records again. Stream, leader epoch and offset identify a record.

    Exit codes: 0 all lost records were exported, 1 refused, failed, or the WAL is damaged.
    """
    from automq_broker.commands.common.bucket_access import run_offline  # noqa: PLC0415 - commands start fast
    from automq_broker.offline.wal_export import Markers, WalExport  # noqa: PLC0415

    own = settings if path is not None else broker_settings(node_id, settings)
    with ExitStack() as stack:
        scan, markers = _scanner(_located(path, node_id, settings), stack, as_json), Markers()
        superblock = scan("reading", markers.note).newest
        state = run_offline(_metadata(own, superblock))
        export = WalExport(state, superblock.cluster_id, markers, with_deleted_topics=deleted_topics)
        sender = _Sender(cluster, topic)
        report = scan("exporting", lambda block: sender.send_lost(export, block))
        sender.finish()
    _print(topic, sender.rows(), export, as_json)
    if sender.hold_note:
        echo(sender.hold_note, err=True)
    if report.damage is not None:
        raise Refused(f"the WAL is damaged, and only the records before the damage were exported: {report.damage}")


def _located(path: str | None, node_id: int | None, settings: Settings) -> WalLocation:
    is_bucket = path is not None and (path.startswith(("s3://", "az://", "gs://")) or Path(path).is_dir())
    if is_bucket and node_id is None:
        raise Refused("a bucket holds the WALs of several brokers; select one with --node")
    return locate_wal(path, node_id if is_bucket or path is None else None, settings)


def _scanner(place: WalLocation, stack: ExitStack, is_quiet: bool) -> "Callable[[str, Deliver], WalReport]":
    """Open a WAL until `stack` is closed, and return a function that shows all its blocks to a callback."""
    from automq_broker.adapters.wal.factory import is_in_use, open_wal_device  # noqa: PLC0415 - commands start fast
    from automq_broker.commands.common.bucket_access import run_offline  # noqa: PLC0415
    from automq_broker.commands.wal.s3_wal import inspect_segments  # noqa: PLC0415
    from automq_broker.wal.inspect import drive, inspect  # noqa: PLC0415

    if (node_id := place.node_id) is not None:
        return lambda _, see: run_offline(inspect_segments(place.uri, node_id, see))[0]
    if is_in_use(place.uri):
        raise Refused("a broker is running on this WAL and may still write to it; stop that broker first")
    device = open_wal_device(place.uri, is_read_only=True)
    stack.callback(device.release)

    def scan(doing: str, see: "Deliver") -> "WalReport":
        with progress(doing, is_shown=not is_quiet) as bar:
            return drive(inspect(see), device.read_blocking, bar.advance)

    return scan


async def _metadata(settings: Settings, superblock: "Superblock") -> "State":
    from random import Random  # noqa: PLC0415 - commands start fast

    from automq_broker.commands.common.bucket_access import opened_bucket  # noqa: PLC0415
    from automq_broker.offline.wal_export import metadata_for  # noqa: PLC0415

    async with opened_bucket(settings) as bucket:
        return await metadata_for(bucket, superblock, Random())


class _Sender:
    """Produces lost records. Those of one partition go to one partition of the target topic, in their order."""

    def __init__(self, cluster: Cluster, topic: str) -> None:
        self._cluster = cluster
        self._topic = topic
        self._partitions = _check_target(cluster, topic)
        defaults = {
            "compression_type": "lz4",
            "batch_size": 500_000,
            "message_max_bytes": _RECORD_BYTES_MAX,
            "queue_buffering_max_kbytes": _QUEUE_KIB,
        }
        with translating_errors(cluster):
            self._producer = library().Producer(
                cluster.having(enable_idempotence="true", acks="all").config(**defaults)
            )
        self._sent: dict[int, dict[str, Any]] = {}
        self._failure = ""
        self.hold_note = ""
        """What the user must know about the topic's retention. It is empty until the first record is sent."""

    def send_lost(self, export: "WalExport", block: "BlockRecords") -> None:
        """Queue the block's lost records. Raises Refused once a record has failed."""
        try:
            with translating_errors(self._cluster):
                for record in export.lost_records(block):
                    self._send(record)
        except ClientFault as fault:
            raise Refused(f"a batch in the WAL cannot be decoded: {fault.message}") from fault
        self._poll(0)

    def _hold(self) -> str:
        """Put the topic on hold. A user who may only write to it cannot, and the WAL keeps the records in that case too."""
        cluster = self._cluster.with_deadline()
        if why := set_hold(cluster, cluster.admin(), self._topic):
            return f"The topic's retention applies from now on, so keep the WAL. It could not be put on hold: {why}"
        return f"The records do not expire until you run: {shell_command('automq topic release', self._topic)}"

    def _send(self, record: "LostRecord") -> None:
        self.hold_note = self.hold_note or self._hold()
        place = {"partition": record.stream_id % self._partitions, "headers": record.headers}
        while True:
            try:
                self._producer.produce(self._topic, record.value, record.key, on_delivery=self._delivered, **place)
                break
            except BufferError:
                if not len(self._producer):
                    raise Refused(
                        f"the record at offset {record.offset} of {record.topic} exceeds queue.buffering.max.kbytes; "
                        "raise it in the --command-config file"
                    ) from None
                self._poll(0.1)
        first = {"topic": record.topic, "partition": record.partition, "first_offset": record.offset, "records": 0}
        self._sent.setdefault(record.stream_id, first)["records"] += 1

    def _delivered(self, error: Any, _message: Any) -> None:
        if error is not None and not self._failure:
            self._failure = explain(self._cluster, error)
            if error.code() == library().KafkaError.MSG_SIZE_TOO_LARGE:
                self._failure += "; raise the topic's max.message.bytes"

    def _poll(self, timeout_s: float) -> None:
        with translating_errors(self._cluster):
            self._producer.poll(timeout_s)
        if self._failure:
            raise Refused(f"the export to {self._topic} is incomplete and can be repeated: {self._failure}")

    def finish(self) -> None:
        """Wait until every record is acknowledged. Raises Refused."""
        while len(self._producer):
            self._poll(0.1)

    def rows(self) -> list[dict[str, Any]]:
        """Return the first offset and the number of exported records for each partition."""
        return sorted(self._sent.values(), key=lambda each: (each["topic"] or "", each["partition"] or 0))


def _check_target(cluster: Cluster, topic: str) -> int:
    """Return the topic's number of partitions. Raises Refused if it is missing, or compaction would drop records."""
    from automq_broker.commands.common.partitions import partitions_of  # noqa: PLC0415 - commands start fast

    client = cluster.admin()
    count = len(partitions_of(cluster, client, topic))
    from confluent_kafka.admin import ConfigResource  # noqa: PLC0415 - an optional extra

    with translating_errors(cluster):
        (described,) = client.describe_configs([ConfigResource("topic", topic)]).values()
        # A user who may only write to the topic cannot check its policy.
        if described.exception(TIMEOUT_S) is None and "compact" in described.result()["cleanup.policy"].value:
            raise Refused(f"topic {topic} is compacted and would drop records; use one with cleanup.policy=delete")
    return count


def _print(topic: str, rows: list[dict[str, Any]], export: "WalExport", as_json: bool) -> None:
    total = sum(each["records"] for each in rows)
    if as_json:
        skipped = {reason: export.skipped[reason] for reason in _SKIPPED}
        print_json({"topic": topic, "records": total, "partitions": rows, "skipped": skipped})
        return
    if rows:
        shown = (["-" if value is None else value for value in each.values()] for each in rows)
        print_table("", ("topic", "partition ", "first offset ", "records "), shown)
    click.echo(f"Exported {counted(total, 'record')} to {topic}. The WAL is unchanged.")
    for reason, text in _SKIPPED.items():
        if export.skipped[reason]:
            click.echo(f"Left out {export.skipped[reason]} records that {text}.")
