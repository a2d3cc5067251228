"""The write-ahead logs that `automq rescue` reads: those that it is told of, and those that it can find."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from automq_broker.commands.offline import bucket_at, run_offline
from automq_broker.commands.wal_place import WalPlace, wal_place
from automq_broker.contract.local import broker_directory, properties_file
from automq_broker.kernel.errors import Refused
from automq_broker.settings import Settings

if TYPE_CHECKING:
    from automq_broker.offline.rebuild_plan import WalTail
    from automq_broker.wal.inspect import WalReport


@dataclass(slots=True)
class SeenLogs:
    """What the logs hold, whose they are, and what to say of each."""

    cluster_id: str | None = None
    nodes: set[int] = field(default_factory=set)
    tails: "list[WalTail]" = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    def add(self, report: "WalReport", where: str) -> None:
        """One more log. Raises Refused if it is another cluster's than those before."""
        from automq_broker.offline.rebuild_plan import WalTail  # noqa: PLC0415 - commands start fast

        owner = report.newest
        if self.cluster_id not in (None, owner.cluster_id):
            raise Refused(f"the WAL {where} belongs to cluster {owner.cluster_id}, another one to {self.cluster_id}")
        self.cluster_id = owner.cluster_id
        self.nodes.add(owner.node_id)
        self.tails += [
            WalTail(
                node_id=owner.node_id,
                stream_id=each.stream_id,
                stream_epoch=each.stream_epoch,
                first_offset=each.first_offset,
                end_offset=each.end_offset,
            )
            for each in report.streams
        ]
        note = f"{where}: {len(report.streams)} streams"
        self.notes.append(note if report.damage is None else f"{note}, then damage: {report.damage}")


def see_logs(settings: Settings, others: Sequence[str]) -> SeenLogs:
    """This node's log or those of `automq up`, all that lie in the bucket, and `others`. Raises Refused for one in use."""
    logs = SeenLogs()
    places = _places_of_up(settings) or [wal_place(None, settings.node.node_id, settings)]
    for place in places:
        if place.node_id is None:
            _see_disk(logs, place.uri, is_named=bool(settings.wal.path))
    for uri in others:
        _see_disk(logs, uri, is_named=True)
    for uri in sorted({place.uri for place in places if place.node_id is not None}):
        run_offline(_see_bucket(logs, uri))
    return logs


def _places_of_up(settings: Settings) -> list[WalPlace]:
    data = settings.data_dir
    names = [each.name for each in broker_directory(data, 0).parent.glob("*") if each.name.isdecimal()]
    return [
        wal_place(None, node, settings) for node in sorted(map(int, names)) if properties_file(data, node).is_file()
    ]


def _see_disk(logs: SeenLogs, uri: str, *, is_named: bool) -> None:
    from automq_broker.adapters.wal_open import is_in_use, open_wal_device, parse_wal_uri  # noqa: PLC0415
    from automq_broker.commands.wal import drive  # noqa: PLC0415
    from automq_broker.wal.inspect import NeverWritten, inspect  # noqa: PLC0415

    _, path, _ = parse_wal_uri(uri)
    try:
        is_running = is_in_use(uri)
    except Refused as error:
        if is_named:
            raise
        logs.notes.append(f"not looked at ({error})")
        return
    if is_running:
        raise Refused(f"a broker uses the WAL {path}: stop it first")
    device = open_wal_device(uri, is_read_only=True)
    try:
        logs.add(drive(inspect(), device.read_blocking), path)
    except NeverWritten as error:
        logs.notes.append(f"{path}: {error}")
    finally:
        device.release()


async def _see_bucket(logs: SeenLogs, uri: str) -> None:
    from automq_broker.commands.wal_bulks import inspect_bulks  # noqa: PLC0415
    from automq_broker.objects.keys import WAL_PREFIX  # noqa: PLC0415
    from automq_broker.offline.survey import list_all  # noqa: PLC0415

    async with bucket_at(uri) as bucket:
        claims = [stat.key async for stat in list_all(bucket, WAL_PREFIX) if stat.key.endswith("/claim")]
    for node_id in (int(key.split("/")[1]) for key in claims):
        report, _ = await inspect_bulks(uri, node_id)
        logs.add(report, f"in the bucket, node {node_id}")


__all__ = ["SeenLogs", "see_logs"]
