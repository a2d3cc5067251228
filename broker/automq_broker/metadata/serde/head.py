"""Encodes and decodes the cluster metadata's root object in S3, which names the controller and the latest commit.

This object is the head, `meta/head`. It is the only key in the bucket that is changed by compare-and-swap.

Version 1 has one line of ASCII, one line of JSON, and then the inline batches:

    AMQHEAD 1 <CRC-32 of everything after this line, hex>\\n
    {"cluster_id": ..., "epoch": ..., "seq": ..., "deltas": [...], ...}\\n
    <batches as in record_codec.py>

Every PUT has a fresh nonce, so no two heads have the same bytes and an ETag never repeats. That lets `classify`
determine which head is stored after an unknown outcome.
"""

import json
import zlib
from base64 import urlsafe_b64encode
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum
from typing import Any, Final, NamedTuple
from uuid import UUID

from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.serde.record_codec import Batch, split_batches

MAGIC: Final = "AMQHEAD"
VERSION: Final = 1
NO_SNAPSHOT: Final = ""
_BACKUP_MARKER: Final = f"{MAGIC} 999999 backup-target-1\n".encode()
"""The first line of a backup target's head object. Releases up to 0.3.0 refuse it as a newer format."""

RENEW_S_MAX: Final = 30.0
"""The maximum renewal interval in seconds. A longer stored interval is capped, or it would outlive a mistyped setting."""
_RENEWALS_MISSED: Final = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class ActiveController:
    """Identifies the active controller in the cluster metadata's root object in S3.

    A starting process that finds the WAL with this `volume_uuid` is the same controller.
    """

    node_id: NodeId
    endpoint: str
    volume_uuid: UUID
    incarnation: UUID


class SavedClock(NamedTuple):
    """The controller's trusted time, and a step of its clock that does not count yet. See `controller.clock`."""

    time_ms: int
    step_ms: int
    lasted_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Head:
    """The cluster metadata's root object in S3, which names the active controller, the last commit and the other objects.

    The state is the snapshot (everything up to `snapshot_seq`), then the batches of `deltas` in order, then `inline`.
    Batches at or below `snapshot_seq` are already in the snapshot. An idle controller writes at least every `renew_s`
    seconds, so a candidate waits for a multiple of that. A controller that stops gracefully sets `is_released`, and
    candidates need not wait.
    """

    cluster_id: str
    epoch: int
    controller: ActiveController
    seq: int
    nonce: str
    renew_s: float
    is_released: bool = False
    snapshot: str = NO_SNAPSHOT
    snapshot_seq: int = 0
    deltas: tuple[str, ...] = ()
    clock: SavedClock | None = None
    """Earlier releases drop this field."""
    inline: bytes = b""
    secret_verifiers: tuple[str, ...] = ()
    """Identifies the cluster's owner (`controller.ownership`). Releases up to 0.3.0 drop this field."""

    @property
    def expiry_s(self) -> float:
        """The seconds for which this head must be unchanged before its controller counts as having missed its renewals."""
        return _RENEWALS_MISSED * min(self.renew_s, RENEW_S_MAX)

    def references(self, key: str) -> bool:
        """Whether the state cannot be loaded without this key."""
        return key == self.snapshot or key in self.deltas

    def inline_batches(self) -> Iterator[Batch]:
        """Yield the inline batches in order. Raises Corrupt."""
        return split_batches(self.inline)


class Outcome(Enum):
    """Whether an unconfirmed write of the cluster metadata's root object in S3 was applied, as found by reading it back."""

    APPLIED = "own nonce: the PUT was applied"
    NOT_YET = "the head that it was built on: not applied, but it still may be; only the very same bytes may be sent"
    OVERTAKEN = "another head: step down; whether ours was ever applied is unknown"


def classify(read: Head, *, own: Head, base: Head | None) -> Outcome:
    """Classify a PUT of `own`, built on `base` (None if no head existed), by the head that was `read` back."""
    if _mark(read) == _mark(own):
        return Outcome.APPLIED
    if base is not None and _mark(read) == _mark(base):
        return Outcome.NOT_YET
    return Outcome.OVERTAKEN


def _mark(head: Head) -> tuple[int, int, str]:
    return head.epoch, head.seq, head.nonce


def new_cluster_id(random: bytes) -> str:
    """Format 16 random bytes as a Kafka cluster id: 22 characters of URL-safe base64, not beginning with '-'."""
    text = urlsafe_b64encode(random).decode().rstrip("=")
    return "A" + text[1:] if text.startswith("-") else text


def build(head: Head) -> bytes:
    """Encode the head object."""
    fields = {
        "cluster_id": head.cluster_id,
        "epoch": head.epoch,
        "holder": {
            "node_id": head.controller.node_id,
            "endpoint": head.controller.endpoint,
            "volume_uuid": str(head.controller.volume_uuid),
            "incarnation": str(head.controller.incarnation),
        },
        "seq": head.seq,
        "nonce": head.nonce,
        "renew_s": head.renew_s,
        "is_released": head.is_released,
        "snapshot": head.snapshot,
        "snapshot_seq": head.snapshot_seq,
        "deltas": list(head.deltas),
    }
    if head.clock:
        fields["clock"] = list(head.clock)
    if head.secret_verifiers:
        fields["secret_verifiers"] = list(head.secret_verifiers)
    rest = json.dumps(fields, separators=(",", ":")).encode() + b"\n" + head.inline
    return f"{MAGIC} {VERSION} {zlib.crc32(rest):08x}\n".encode() + rest


def build_backup_marker(cluster_id: str) -> bytes:
    """Encode what a backup target has in place of a head, so that no broker can create a cluster there."""
    return _BACKUP_MARKER + cluster_id.encode()


def parse_backup_marker(data: bytes) -> str | None:
    """Return the id of the cluster whose backups a target holds, or None if `data` is no such marker."""
    return data.removeprefix(_BACKUP_MARKER).decode(errors="replace") if data.startswith(_BACKUP_MARKER) else None


def parse(data: bytes) -> Head:
    """Decode the head object. Raises Refused for a newer format or a backup target, and Corrupt for invalid bytes."""
    if (cluster_id := parse_backup_marker(data)) is not None:
        raise Refused(
            f"the bucket prefix holds backups of cluster {cluster_id}, not a cluster: "
            "`automq restore` makes a new cluster from them in another prefix"
        )
    line, newline, rest = data.partition(b"\n")
    words = line.split(b" ")
    if not newline or len(words) < 2 or words[0] != MAGIC.encode() or not words[1].isdigit():
        raise Corrupt("the object meta/head is no head object")
    if int(words[1]) > VERSION:
        raise Refused(f"head format {int(words[1])} was written by a newer release; this one reads up to {VERSION}")
    if words[2:] != [f"{zlib.crc32(rest):08x}".encode()]:
        raise Corrupt("the object meta/head does not match its CRC")
    text, _, inline = rest.partition(b"\n")
    try:
        return _from_fields(json.loads(text), inline)
    except (ValueError, KeyError, TypeError) as error:
        raise Corrupt(f"the object meta/head has fields that make no sense: {error}") from error


def _from_fields(fields: dict[str, Any], inline: bytes) -> Head:
    controller = fields["holder"]
    return Head(
        cluster_id=str(fields["cluster_id"]),
        epoch=int(fields["epoch"]),
        controller=ActiveController(
            node_id=NodeId(int(controller["node_id"])),
            endpoint=str(controller["endpoint"]),
            volume_uuid=UUID(controller["volume_uuid"]),
            incarnation=UUID(controller["incarnation"]),
        ),
        seq=int(fields["seq"]),
        nonce=str(fields["nonce"]),
        renew_s=float(fields["renew_s"]),
        is_released=bool(fields["is_released"]),
        snapshot=str(fields["snapshot"]),
        snapshot_seq=int(fields["snapshot_seq"]),
        deltas=tuple(str(key) for key in fields["deltas"]),
        clock=SavedClock(*map(int, fields["clock"])) if "clock" in fields else None,
        inline=inline,
        secret_verifiers=tuple(str(each) for each in fields.get("secret_verifiers", ())),
    )
