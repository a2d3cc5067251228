"""How Kafka clients reach the former offsets of groups: through topic resources of the config APIs, each alone in a request.

A broker answers only for the groups that it coordinates.

- `resets:MS:GROUP` stands for the undo of a group's changes from that time on, or of its last reset if MS is empty.
  `resets:MS/TOPIC:GROUP` covers only one topic. DescribeConfigs returns entries `change.N` with a `SavedChange`, newest
  first, `partition.N` with an `UndoneOffset`, and `left.N` with a `LeftOffset`. IncrementalAlterConfigs sets the entry UNDO.
- `deleted-groups:` has an entry for each deleted group that can be brought back, with its `SavedChange`.
- `jumps:TOPIC` has an entry for each `Jump` in a topic, as far as the topic has or can undelete its records.

All values are JSON. Apache Kafka and older brokers refuse these resources with INVALID_TOPIC_EXCEPTION.
"""

from enum import StrEnum
from typing import Final

from pydantic import Field

from automq_broker.contract.admin.values import Answer

PREFIX: Final = "resets:"
DELETED_PREFIX: Final = "deleted-groups:"
JUMPS_PREFIX: Final = "jumps:"

CHANGE: Final = "change."
PARTITION: Final = "partition."
LEFT: Final = "left."
UNDO: Final = "undo"
EARLIEST: Final = "earliest"
"""The value of UNDO that also moves the partitions that had no commit to their earliest offset. Others are ignored."""


class SavedChange(Answer):
    """A change of a group's offsets that can be undone."""

    time_ms: int
    kind: str = Field(description="reset, deletion, undo, or commit for a standalone consumer's first commit.")
    by: str = Field(description="The user and the client id. It is empty without Describe on the cluster.")
    deadline_ms: int
    is_chosen: bool = Field(default=False, description="Whether the undo covers it.")


class UndoneOffset(Answer):
    """What an undo does in one partition. The counts are of offsets outside gaps, and null if the group's path is unknown."""

    topic: str
    partition: int
    current: int | None
    offset: int = Field(description="The former offset, or the log start offset if that is higher.")
    expired: int = Field(description="The records from the former offset on that the log no longer has.")
    missed: int | None = Field(description="The records that the group has skipped, and reads after the undo.")
    repeated: int | None = Field(description="The records that it has read since the change, and reads again.")
    missed_or_repeated: int = Field(default=0, description="The sum of those two, if they are null.")


class WhyLeft(StrEnum):
    """Why an undo cannot put a partition back."""

    TRASHED = "trashed"
    """Its topic is in the trash. The undo can be repeated for that topic after its restore."""
    NO_COMMIT = "no_commit"
    """It had no commit before. Its present one stays, because it may be a consumer's own."""


class LeftOffset(Answer):
    """A partition in which the group may still skip records after an undo."""

    topic: str
    partition: int
    why: WhyLeft
    offset: int | None = Field(default=None, description="The group's offset after the undo. Null in the trash.")
    earliest: int | None = Field(default=None, description="The log start offset. Null in the trash.")
    skipped: int | None = Field(default=None, description="The records between those two. Null in the trash.")


class Jump(Answer):
    """The removed offsets that a group has passed with a commit, from `start_offset` up to, but without, `end_offset`."""

    group: str
    partition: int
    start_offset: int
    end_offset: int
