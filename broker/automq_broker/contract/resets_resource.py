"""How Kafka clients reach the former offsets of groups: through topic resources of the config APIs, each alone in a request.

A broker answers only for the groups that it coordinates.

- `resets:MS:GROUP` stands for the undo of a group's changes from that time on, or of its last reset if MS is empty.
  DescribeConfigs returns entries `change.N` with a `SavedChange`, newest first, and `partition.N` with an `UndoneOffset`.
  IncrementalAlterConfigs sets the entry UNDO, whose value is ignored.
- `deleted-groups:` has an entry for each deleted group that can be brought back, with its `SavedChange`.
- `jumps:TOPIC` has an entry for each `Jump` in a topic.

All values are JSON. Apache Kafka and older brokers refuse these resources with INVALID_TOPIC_EXCEPTION.
"""

from typing import Final

from pydantic import Field

from automq_broker.contract.admin.values import Answer

PREFIX: Final = "resets:"
DELETED_PREFIX: Final = "deleted-groups:"
JUMPS_PREFIX: Final = "jumps:"

CHANGE: Final = "change."
PARTITION: Final = "partition."
UNDO: Final = "undo"


class SavedChange(Answer):
    """A change of a group's offsets that can be undone."""

    time_ms: int
    kind: str = Field(description="reset, deletion, undo, or commit for a standalone consumer's first commit.")
    by: str = Field(description="The user and the client id.")
    deadline_ms: int
    is_chosen: bool = Field(default=False, description="Whether the undo covers it.")


class UndoneOffset(Answer):
    """What an undo does in one partition. The counts are of offsets, and null if the group's path is unknown."""

    topic: str
    partition: int
    current: int | None
    offset: int = Field(description="The former offset, or the log start offset if that is higher.")
    expired: int = Field(description="The records from the former offset on that the log no longer has.")
    missed: int | None = Field(description="The records that the group has skipped, and reads after the undo.")
    repeated: int | None = Field(description="The records that it has read since the change, and reads again.")


class Jump(Answer):
    """The removed offsets that a group has passed with a commit, from `start_offset` up to, but without, `end_offset`."""

    group: str
    partition: int
    start_offset: int
    end_offset: int
