"""Builds and parses the object keys in the bucket. Keys are relative to the cluster's prefix.

Numbers are zero-padded to 20 digits (node ids to 10), so that keys sort in numeric order.
"""

import re
from dataclasses import dataclass
from typing import Literal, NamedTuple
from uuid import UUID

from automq_broker.kernel.ids import BrokerEpoch, NodeId, ObjectId

HEAD_KEY = "meta/head"
"""The key of the metadata head, which is changed by compare-and-swap."""

RESTORE_KEY = "meta/restore"
"""The key of the plan of an unfinished `automq restore`. It is written first, and deleted after the head."""

DELTA_PREFIX = "meta/delta/"
SNAPSHOT_PREFIX = "meta/snapshot/"
DATA_PREFIX = "data/"
DATA_PREFIXES = 256
"""The number of prefixes below DATA_PREFIX. See `data_key`."""
WAL_PREFIX = "wal/"
PRODUCERS_PREFIX = "producers/"
POINTS_PREFIX = "points/"
COPIES_PREFIX = "copies/"
SELFTEST_PREFIX = "selftest/"
"""The prefix of temporary objects, such as the startup check's. Each check deletes only its own."""
LIVENESS_MARK_PREFIX = f"{SELFTEST_PREFIX}alive-"

_META_KEY = re.compile(r"meta/(delta|snapshot)/(\d{20})-([0-9A-Za-z]{1,64})")
_DATA_KEY = re.compile(r"data/[0-9a-f]{2}/(\d{20})")
_PRODUCERS_KEY = re.compile(r"(producers/\d{10}/\d{20})(-[1-9]\d*)?")
_POINT_KEY = re.compile(r"points/([0-9]{20})-([0-9]{20})")
_COPY_KEY = re.compile(r"copies/([0-9]{10})/([0-9a-f]{32})/([0-9]{20})-([0-9]+)/\w+")
_WAL_CLAIM_KEY = re.compile(r"wal/(\d{10})/claim")
_WAL_KEY = re.compile(r"wal/(\d{10})/(\d{20})/(\d{20})")


@dataclass(frozen=True, slots=True, kw_only=True)
class MetaKey:
    """The parsed name of an S3 object that holds a snapshot of the cluster metadata or a batch of changes to it.

    `seq` is the last sequence number in the object, and `nonce` is random.
    """

    kind: Literal["delta", "snapshot"]
    seq: int
    nonce: str


class PointKey(NamedTuple):
    """The parsed key of a restore point's object."""

    number: int
    created_ms: int


class CopyKey(NamedTuple):
    """The pairing to which an object of a saved copy belongs."""

    leader_id: NodeId
    volume: UUID
    leader_epoch: int
    number: int


def is_rewritten_constantly(key: str) -> bool:
    """Whether brokers overwrite this key again and again. Only its last version is needed to restore a cluster."""
    return (
        key == HEAD_KEY
        or key.startswith((LIVENESS_MARK_PREFIX, PRODUCERS_PREFIX))
        or parse_wal_claim_key(key) is not None
    )


def delta_key(seq: int, nonce: str) -> str:
    """Return the key of a metadata batch that is too large for the head object.

    The nonce keeps two controllers that reached the same `seq` from writing the same key.
    """
    return f"{DELTA_PREFIX}{seq:020d}-{nonce}"


def snapshot_key(seq: int, nonce: str) -> str:
    """Return the key of a metadata snapshot that holds everything up to and including `seq`."""
    return f"{SNAPSHOT_PREFIX}{seq:020d}-{nonce}"


def parse_meta_key(key: str) -> MetaKey | None:
    """Parse a delta or snapshot key. Return None for any other key, including the head's."""
    found = _META_KEY.fullmatch(key)
    if found is None:
        return None
    return MetaKey(kind="delta" if found[1] == "delta" else "snapshot", seq=int(found[2]), nonce=found[3])


def data_key(object_id: ObjectId) -> str:
    """Return the key of a data object.

    The two hex digits are the id's low byte, reversed so that the first digit changes fastest. Consecutive ids then
    have different prefixes, and S3 applies its request limits per prefix.
    """
    spread = f"{object_id & 0xFF:02x}"[::-1]
    return f"{DATA_PREFIX}{spread}/{object_id:020d}"


def parse_data_key(key: str) -> ObjectId | None:
    """Parse a data key. Return None for any other key, or if the two hex digits do not match the id."""
    found = _DATA_KEY.fullmatch(key)
    if found is None:
        return None
    object_id = ObjectId(int(found[1]))
    return object_id if data_key(object_id) == key else None


def producers_key(node_id: NodeId, epoch: BrokerEpoch) -> str:
    """Return the key of the producer state that one broker epoch keeps for partitions whose records it has all deleted."""
    return f"{PRODUCERS_PREFIX}{node_id:010d}/{epoch:020d}"


def producers_part_key(first: str, number: int) -> str:
    """Return the key of part `number` of the producer state that starts at the `producers_key` `first`."""
    return f"{first}-{number}" if number else first


def first_producers_key(part: str) -> str | None:
    """Return the `producers_key` that a part belongs to, or None for any other key."""
    found = _PRODUCERS_KEY.fullmatch(part)
    return None if found is None else found[1]


def point_key(number: int, created_ms: int) -> str:
    """Return the key of a restore point. The time keeps it unique if a rescued cluster uses the number again."""
    return f"{POINTS_PREFIX}{number:020d}-{created_ms:020d}"


def parse_point_key(key: str) -> PointKey | None:
    """Parse a restore point's key. Return None for any other key."""
    found = _POINT_KEY.fullmatch(key)
    return None if found is None else PointKey(int(found[1]), int(found[2]))


def copy_folder(key: CopyKey) -> str:
    """Return the prefix of the objects of a saved copy."""
    return f"{COPIES_PREFIX}{key.leader_id:010d}/{key.volume.hex}/{key.leader_epoch:020d}-{key.number}/"


def parse_copy_key(key: str) -> CopyKey | None:
    """Parse the key of an object of a saved copy. Return None for any other key."""
    found = _COPY_KEY.fullmatch(key)
    return None if found is None else CopyKey(NodeId(int(found[1])), UUID(found[2]), int(found[3]), int(found[4]))


def wal_node_prefix(node_id: NodeId) -> str:
    """Return the prefix of all objects of a node's WAL in the bucket."""
    return f"{WAL_PREFIX}{node_id:010d}/"


def wal_claim_key(node_id: NodeId) -> str:
    """Return the key of the WAL's claim, a compare-and-swap object that names the WAL's owner and the logs it consists of."""
    return f"{wal_node_prefix(node_id)}claim"


def parse_wal_claim_key(key: str) -> NodeId | None:
    """Return the node id in a claim's key, or None for any other key."""
    found = _WAL_CLAIM_KEY.fullmatch(key)
    return None if found is None else NodeId(int(found[1]))


def wal_prefix(node_id: NodeId, epoch: BrokerEpoch) -> str:
    """Return the prefix of the WAL segments that a node writes in one broker epoch."""
    return f"{wal_node_prefix(node_id)}{epoch:020d}/"


def wal_segment_key(node_id: NodeId, epoch: BrokerEpoch, number: int) -> str:
    """Return the key of a WAL segment. Numbers are consecutive from 0, so an adopter can seal the log at the first gap."""
    return f"{wal_prefix(node_id, epoch)}{number:020d}"


def before_wal_segment(node_id: NodeId, epoch: BrokerEpoch, number: int) -> str:
    """Return the `start_after` of a listing that begins with this WAL segment."""
    return wal_segment_key(node_id, epoch, number - 1) if number else wal_prefix(node_id, epoch)


def parse_wal_segment_key(key: str) -> tuple[BrokerEpoch, int] | None:
    """Return (epoch, number) for the key of a WAL segment or a seal; None for any other key, including the claim's."""
    found = _WAL_KEY.fullmatch(key)
    return None if found is None else (BrokerEpoch(int(found[2])), int(found[3]))
