"""Computes the records that a restore appends to `__consumer_offsets`.

They remove every group's members. A consumer that kept running must then join again, and a new one does not wait for
the old members' sessions to expire. They also lower each offset that is beyond its partition's end.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace

from automq_broker.groups import record_codec
from automq_broker.groups.modern.base_types import KeyedByGroup, KeyedByName, TargetEpoch
from automq_broker.groups.record_values import GroupRecord, GroupValue, OffsetRecord, Record, SavedOffsetRecord
from automq_broker.kernel.errors import Corrupt
from automq_broker.metadata import trash
from automq_broker.metadata.state import State


def corrections(latest: Mapping[bytes, bytes], point: State, now_ms: int) -> list[tuple[bytes, bytes | None]]:
    """Return the keys and values to append to a partition that has these `latest` values."""
    records = list(_decoded(latest))
    had_members = {record.group_id for record in records if isinstance(record, KeyedByName)}
    changed: list[Record] = []
    for record in records:
        match record:
            case OffsetRecord(value=value) if value is not None:
                if (end := _end_offset(point, record)) is not None and value.offset > end:
                    changed.append(replace(record, value=replace(value, offset=end, leader_epoch=-1)))
            case GroupRecord(value=GroupValue(members=[_, *_]) as group):
                empty = replace(group, members=(), leader=None, protocol_name=None, state_ms=now_ms)
                changed.append(replace(record, value=replace(empty, generation=group.generation + 1)))
            case KeyedByName():
                changed.append(replace(record, value=None))
            case KeyedByGroup(value=TargetEpoch() as target) if record.group_id in had_members:
                # The offsets of an empty group expire from this time on
                changed.append(replace(record, value=replace(target, computed_ms=now_ms)))
    return list(map(record_codec.encode, changed))


def _decoded(latest: Mapping[bytes, bytes]) -> Iterator[Record]:
    """Yield the records that a coordinator would load. It skips foreign ones too."""
    for key, value in latest.items():
        with suppress(Corrupt):
            if (record := record_codec.decode(key, value)) is not None:
                yield record


def _end_offset(point: State, record: OffsetRecord) -> int | None:
    """Return the end of the offset's partition, or None if it has none. The coordinator deletes such offsets."""
    assert record.value is not None
    topic_id = trash.current_id(point, record.value.topic_id)
    if topic_id is None and not isinstance(record, SavedOffsetRecord):
        topic_id = point.topic_ids.get(record.topic)
    streams = () if topic_id is None else point.stored_topics[topic_id].streams
    return point.streams[streams[record.partition]].committed_end if 0 <= record.partition < len(streams) else None
