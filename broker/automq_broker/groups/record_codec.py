"""Encodes and decodes the groups and committed offsets that are stored in `__consumer_offsets`.

It uses Kafka's schemas, so that Kafka's tools can read the topic.

A key starts with the record type and a value with its version, each an int16. Records of unknown types and versions are
left in the log.
"""

import struct
from uuid import UUID

from automq_broker.groups.group_types import BY_RECORD
from automq_broker.groups.record_values import (
    NO_TOPIC_ID,
    Change,
    ChangeKind,
    ChangeRecord,
    CommittedOffset,
    GroupRecord,
    GroupValue,
    MemberValue,
    Move,
    OffsetRecord,
    Record,
    SavedOffsetRecord,
)
from automq_broker.kernel.errors import Corrupt
from automq_broker.wire import codec
from automq_broker.wire.apis.records_group_metadata import GroupMetadataKey, GroupMetadataValue, MemberMetadata
from automq_broker.wire.apis.records_offset_commit import OffsetCommitKey, OffsetCommitValue
from automq_broker.wire.primitives import WireError

_INT16 = struct.Struct(">h")
_OFFSET_KEY = 1
"""The key type of offset commits. Kafka before 0.9 wrote type 0 for the same schema."""
_GROUP_KEY = 2
_SAVED_OFFSET_KEY = 255
"""The key type of offsets in trashed topics, which have the schemas of offset commits. It is not one of Kafka's."""
_CHANGE_KEY = 254
"""The key type of former offsets, which has the key schema of offset commits. It is not one of Kafka's either."""
_CHANGE = struct.Struct(">hBqI")
"""The start of its value: version 0, kind, time, and the length of the client's name. That name and the moves follow."""
_MOVE = struct.Struct(">16siqqI")
"""Topic id, partition, both offsets, and the length of the metadata that follows."""
_KEY_SCHEMA_VERSION = 0

_OFFSET_VALUE_VERSION_EXPIRING = 1
"""The only version that keeps an explicit expiry (from OffsetCommit v2-4)."""
_OFFSET_VALUE_VERSION_PLAIN = 3
"""The newest version that every Kafka since 2.1 reads."""
_OFFSET_VALUE_VERSION_WITH_ID = 4
_GROUP_VALUE_VERSION = 3
_VALUE_VERSION_MAX = 4
_NUMBER_MAX = 255
"""The largest plausible type or version. Kafka numbers them consecutively, so a larger number starts foreign data."""

_MODERN = {record: group_type.records[record] for record, group_type in BY_RECORD.items()}
_MODERN_CLASSES = {each.type_: record for record, each in _MODERN.items()}


def encode(record: Record) -> tuple[bytes, bytes | None]:
    """Encode a record as (key, value); None is a tombstone. Raises WireError for a string that is too long."""
    match record:
        case OffsetRecord(group_id, topic, partition, offset):
            key = OffsetCommitKey(group=group_id, topic=topic, partition=partition)
            type_ = _SAVED_OFFSET_KEY if isinstance(record, SavedOffsetRecord) else _OFFSET_KEY
            return _tagged(type_, key, _KEY_SCHEMA_VERSION), None if offset is None else _encode_offset(offset)
        case GroupRecord(group_id, group):
            group_key = _tagged(_GROUP_KEY, GroupMetadataKey(group=group_id), _KEY_SCHEMA_VERSION)
            return group_key, None if group is None else _encode_group(group)
        case ChangeRecord(group_id, name, number, change):
            key = OffsetCommitKey(group=group_id, topic=name, partition=number)
            return _tagged(_CHANGE_KEY, key, _KEY_SCHEMA_VERSION), None if change is None else _encode_change(change)
        case _:
            return _MODERN[type(record)].encode(record)


def decode(key: bytes, value: bytes) -> Record | None:
    """Decode a record; return None for a later version's record. Raises Corrupt for invalid bytes."""
    try:
        type_ = _number(key)
        if (record := _MODERN_CLASSES.get(type_)) is not None:
            return None if _number(value) else _MODERN[record].decode(record, key, value)
        if type_ == _CHANGE_KEY:
            return None if _number(value) else _decode_change(key, value)
        if _GROUP_KEY < type_ != _SAVED_OFFSET_KEY or _number(value) > _VALUE_VERSION_MAX:
            return None
        return _decode_group(key, value) if type_ == _GROUP_KEY else _decode_offset(key, value)
    except (struct.error, WireError) as error:
        raise Corrupt(f"a record of __consumer_offsets does not parse: {error}") from error


def _tagged(
    tag: int, message: OffsetCommitKey | GroupMetadataKey | OffsetCommitValue | GroupMetadataValue, v: int
) -> bytes:
    return _INT16.pack(tag) + codec.encode(message, v)


def _encode_offset(offset: CommittedOffset) -> bytes:
    if offset.expire_ms >= 0:
        version = _OFFSET_VALUE_VERSION_EXPIRING
    elif offset.topic_id != NO_TOPIC_ID:
        version = _OFFSET_VALUE_VERSION_WITH_ID
    else:
        version = _OFFSET_VALUE_VERSION_PLAIN
    message = OffsetCommitValue(
        offset=offset.offset,
        leader_epoch=offset.leader_epoch,
        metadata=offset.metadata,
        commit_timestamp=offset.commit_ms,
        expire_timestamp=offset.expire_ms,
        topic_id=offset.topic_id,
        is_copy=offset.is_copy,
    )
    return _tagged(version, message, version)


def _decode_offset(key: bytes, value: bytes) -> Record:
    name = codec.decode(OffsetCommitKey, _KEY_SCHEMA_VERSION, memoryview(key), 2)
    message = codec.decode(OffsetCommitValue, _number(value), memoryview(value), 2)
    offset = CommittedOffset(
        message.offset,
        message.leader_epoch,
        message.metadata,
        message.commit_timestamp,
        message.expire_timestamp,
        message.topic_id,
        message.is_copy,
    )
    if _number(key) != _SAVED_OFFSET_KEY:
        return OffsetRecord(name.group, name.topic, name.partition, offset)
    if name.topic != str(offset.topic_id):
        raise Corrupt("a saved offset in __consumer_offsets has another topic id than its key")
    return SavedOffsetRecord(name.group, name.topic, name.partition, offset)


def _encode_change(change: Change) -> bytes:
    by = change.by.encode(errors="replace")
    parts = [_CHANGE.pack(0, change.kind, change.time_ms, len(by)), by]
    for topic_id, partition, before, after, metadata in change.moves:
        text = metadata.encode(errors="replace")
        parts += _MOVE.pack(topic_id.bytes, partition, before, after, len(text)), text
    return b"".join(parts)


def _decode_change(key: bytes, value: bytes) -> Record:
    name = codec.decode(OffsetCommitKey, _KEY_SCHEMA_VERSION, memoryview(key), 2)
    _, kind, time_ms, length = _CHANGE.unpack_from(value)
    at, moves = _CHANGE.size + length, []
    by = value[_CHANGE.size : at].decode(errors="replace")
    while at < len(value):
        topic_id, partition, before, after, length = _MOVE.unpack_from(value, at)
        at += _MOVE.size + length
        metadata = value[at - length : at].decode(errors="replace")
        moves.append(Move(UUID(bytes=topic_id), partition, before, after, metadata))
    if at != len(value) or not moves or kind > max(ChangeKind):
        raise Corrupt("a record of former offsets in __consumer_offsets does not parse")
    return ChangeRecord(name.group, name.topic, name.partition, Change(ChangeKind(kind), time_ms, by, tuple(moves)))


def _encode_group(group: GroupValue) -> bytes:
    members = [
        MemberMetadata(
            member_id=member.member_id,
            group_instance_id=member.instance_id,
            client_id=member.client_id,
            client_host=member.client_host,
            rebalance_timeout=member.rebalance_timeout_ms,
            session_timeout=member.session_timeout_ms,
            subscription=member.subscription,
            assignment=member.assignment,
        )
        for member in group.members
    ]
    message = GroupMetadataValue(
        protocol_type=group.protocol_type,
        generation=group.generation,
        protocol=group.protocol_name,
        leader=group.leader,
        current_state_timestamp=group.state_ms,
        members=members,
    )
    return _tagged(_GROUP_VALUE_VERSION, message, _GROUP_VALUE_VERSION)


def _decode_group(key: bytes, value: bytes) -> Record:
    name = codec.decode(GroupMetadataKey, _KEY_SCHEMA_VERSION, memoryview(key), 2).group
    message = codec.decode(GroupMetadataValue, _number(value), memoryview(value), 2)
    for ids in (
        [member.member_id for member in message.members],
        [member.group_instance_id for member in message.members if member.group_instance_id is not None],
    ):
        if len(ids) != len(set(ids)):
            raise Corrupt("a record of __consumer_offsets names a member twice")
    members = tuple(
        MemberValue(
            member_id=member.member_id,
            instance_id=member.group_instance_id,
            client_id=member.client_id,
            client_host=member.client_host,
            rebalance_timeout_ms=member.session_timeout if member.rebalance_timeout < 0 else member.rebalance_timeout,
            session_timeout_ms=member.session_timeout,
            subscription=bytes(member.subscription),
            assignment=bytes(member.assignment),
        )
        for member in message.members
    )
    group = GroupValue(
        protocol_type=message.protocol_type,
        generation=message.generation,
        protocol_name=message.protocol,
        leader=message.leader,
        state_ms=message.current_state_timestamp,
        members=members,
    )
    return GroupRecord(name, group)


def _number(data: bytes) -> int:
    """Return the int16 at the start of a key or value."""
    number: int = _INT16.unpack_from(data)[0]
    if not 0 <= number <= _NUMBER_MAX:
        raise Corrupt(f"a record of __consumer_offsets begins with {data[:16]!r}")
    return number
