"""How Kafka clients reach removed records: through the topic resource `removed:NAME` of the config APIs, alone in a request.

- DescribeConfigs returns the topic's `RemovedRecords`, as `entries` encodes them. `removed:NAME:MS` counts only what was
  removed from that time on. `removed:` has an empty entry for each topic with removed records.
- IncrementalAlterConfigs sets one entry, UNDELETE or PURGE.

Apache Kafka and older brokers refuse both with INVALID_TOPIC_EXCEPTION.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from pydantic import Field

from automq_broker.contract.admin.values import Answer

PREFIX: Final = "removed:"

UNDELETE: Final = "undelete"
"""The entry that brings records back. Its value is a time in ms; what was removed earlier stays removed."""
PURGE: Final = "purge"
"""The entry that deletes the removed records for good. Its value is ignored."""

_SUMMARY: Final = "summary"

CLIENT_ADVICE: Final = "No group was moved. Share groups do not get these records again."


class RemovedOffsets(Answer):
    """The offsets of one partition that can be brought back, from `start_offset` up to, but without, `end_offset`."""

    partition: int
    start_offset: int
    end_offset: int


class RemovedRecords(Answer):
    """What retention and DeleteRecords have removed from a topic, and `automq topic undelete` can bring back."""

    topic: str
    partitions: tuple[RemovedOffsets, ...] = ()
    records_max: int = Field(default=0, description="Transaction markers and compacted records count too.")
    size_bytes: int = Field(default=0, description="An estimate.")
    removed_ms: int | None = Field(default=None, description="When the first of the records were removed.")
    deadline_ms: int | None = Field(default=None, description="When the first of them are deleted for good.")
    former_configs: dict[str, str] = Field(
        default={}, description="The values before a recent change that still makes retention remove more."
    )
    is_inherited: bool = Field(default=False, description="Whether the topic has those configs from the defaults.")
    compacted_from_ms: int | None = Field(
        default=None, description="When compaction begins, if the topic has recently become compacted."
    )


def entries(removed: RemovedRecords) -> Iterator[tuple[str, str]]:
    """Yield the names and values of the entries. Each partition has its own, because a value has at most 32 767 bytes."""
    yield _SUMMARY, removed.model_dump_json(exclude={"partitions"})
    for each in removed.partitions:
        yield str(each.partition), f"{each.start_offset} {each.end_offset}"


def parse(found: Iterable[tuple[str, str]]) -> RemovedRecords:
    """Return what `entries` has encoded."""
    values = dict(found)
    summary = RemovedRecords.model_validate_json(values.pop(_SUMMARY))
    rows = sorted((int(index), *map(int, value.split())) for index, value in values.items())
    offsets = (RemovedOffsets(partition=index, start_offset=start, end_offset=end) for index, start, end in rows)
    return summary.model_copy(update={"partitions": tuple(offsets)})
