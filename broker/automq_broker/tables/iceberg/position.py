"""The position of a table: the topic that it copies, and the next offset of each partition.

Every commit stores the position twice, under the key `automq.position`. The copy in the snapshot summary follows a rollback.
The copy in the table properties survives when another program adds a snapshot and expires ours.

The value is a JSON object. `version` is the table's `TableVersion`. `offsets` is a list indexed by partition, with -1 where
nothing has been read. Beyond 100 partitions, `offsets-zlib` replaces it: the same list as JSON, compressed and in base64.
An upsert table also has `caught-up`, a list with the fields of `CaughtUp`. Earlier releases ignore and drop it.
"""

import base64
import json
import zlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import Snapshot, ancestors_of

from automq_broker.tables import CaughtUp, TableVersion
from automq_broker.tables.errors import HaltedError

POSITION_KEY = "automq.position"
RESET_HINT = (
    "Run `automq tables reset` to keep the rows and choose where to continue, or set another "
    "automq.table.topic.name to fill a new table"
)

_MAX_PLAIN_OFFSETS = 100


@dataclass(frozen=True, slots=True)
class Source:
    """The identity of a topic. A topic that is deleted and created again has another `topic_id`."""

    cluster_id: str
    topic: str
    topic_id: str


@dataclass(frozen=True, slots=True)
class Position:
    """The table holds the records of `source` below `offsets`."""

    source: Source
    offsets: Mapping[int, int]
    caught_up: CaughtUp | None = field(default=None, compare=False)

    def encode(self, sequence_number: int, version: TableVersion) -> str:
        """Return the stored form for the snapshot with this sequence number. A table without snapshots uses 0."""
        offsets = [self.offsets.get(partition, -1) for partition in range(max(self.offsets, default=-1) + 1)]
        fields: dict[str, object] = {
            "version": version.value,
            "cluster-id": self.source.cluster_id,
            "topic": self.source.topic,
            "topic-id": self.source.topic_id,
            "sequence-number": sequence_number,
        }
        if self.caught_up is not None:
            fields["caught-up"] = self.caught_up
        if len(offsets) <= _MAX_PLAIN_OFFSETS:
            fields["offsets"] = offsets
        else:
            packed = zlib.compress(json.dumps(offsets, separators=(",", ":")).encode())
            fields["offsets-zlib"] = base64.b64encode(packed).decode()
        return json.dumps(fields, separators=(",", ":"))


class _Stored(NamedTuple):
    position: Position
    sequence_number: int
    version: TableVersion


def newest_with_position(metadata: TableMetadata) -> Snapshot | None:
    """Return the newest ancestor of the current snapshot, or that snapshot itself, whose summary holds a position."""
    ancestors = ancestors_of(metadata.current_snapshot(), metadata)
    return next((each for each in ancestors if each.summary is not None and each.summary[POSITION_KEY]), None)


def position_of(metadata: TableMetadata, name: str) -> Position:
    """Return the position that matches the table's current rows. Raises HaltedError if there is none."""
    snapshot = newest_with_position(metadata)
    if snapshot is not None and snapshot.summary is not None:
        return _decode(str(snapshot.summary[POSITION_KEY]), name).position
    position, written_at, _ = _from_property(metadata, name)
    # Only other programs' snapshots are left. The property holds if all of them came after the commit that wrote it.
    ancestors = ancestors_of(metadata.current_snapshot(), metadata)
    if min((each.sequence_number or 0 for each in ancestors), default=0) < written_at:
        raise HaltedError(f"the table {name} was replaced, or rolled back to a snapshot without offsets. {RESET_HINT}")
    return position


def source_of(metadata: TableMetadata, name: str) -> Source:
    """Return the topic that last wrote to the table. Raises HaltedError if the table is not ours."""
    return _newest(metadata, name).position.source


def version_of(metadata: TableMetadata, name: str) -> TableVersion:
    """Return the version with which the table was created. Raises HaltedError if the table is not ours."""
    return _newest(metadata, name).version


def _newest(metadata: TableMetadata, name: str) -> _Stored:
    snapshot = newest_with_position(metadata)
    if snapshot is None or snapshot.summary is None:
        return _from_property(metadata, name)
    return _decode(str(snapshot.summary[POSITION_KEY]), name)


def _from_property(metadata: TableMetadata, name: str) -> _Stored:
    if POSITION_KEY not in metadata.properties:
        raise HaltedError(
            f"the table {name} exists, and `automq tables` did not create it. "
            "Rename or drop it, or set another automq.table.topic.name"
        )
    return _decode(metadata.properties[POSITION_KEY], name)


def _decode(text: str, name: str) -> _Stored:
    try:
        fields = json.loads(text)
        if fields["version"] not in list(TableVersion):
            raise HaltedError(f"a newer release wrote to the table {name}: upgrade the worker")
        packed = fields.get("offsets-zlib")
        offsets = fields["offsets"] if packed is None else json.loads(zlib.decompress(base64.b64decode(packed)))
        source = Source(fields["cluster-id"], fields["topic"], fields["topic-id"])
        known = {partition: offset for partition, offset in enumerate(offsets) if offset >= 0}
        caught_up = CaughtUp(*fields["caught-up"][:2]) if "caught-up" in fields else None
        return _Stored(
            Position(source, known, caught_up), int(fields["sequence-number"]), TableVersion(fields["version"])
        )
    except (ValueError, KeyError, TypeError, zlib.error):
        raise HaltedError(
            f"the property {POSITION_KEY} of the table {name} is damaged: restore it, or set another automq.table.topic.name"
        ) from None
