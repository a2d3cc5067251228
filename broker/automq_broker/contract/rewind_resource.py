"""The broker's part of `automq topic rewind`: the topic resource `rewind:NAME` of the config APIs, alone in a request.

- DescribeConfigs returns an entry for each partition. Its name is the partition's number, and its value is `Holes`.
- IncrementalAlterConfigs sets one entry, BEGIN or APPEND, to a `RewindNotice` as JSON. Both put the topic on hold and
  write an audit line. The command itself reads and appends the records.

Apache Kafka and older brokers refuse both with INVALID_TOPIC_EXCEPTION.
"""

from typing import Final, NamedTuple

from pydantic import Field

from automq_broker.contract.admin.values import Question

PREFIX: Final = "rewind:"

BEGIN: Final = "begin"
"""The entry that the command sets before it reads the topic."""
APPEND: Final = "append"
"""The entry that the command sets before it appends the first record."""

OFFSETS_CHARS_MAX: Final = 2000


class Holes(NamedTuple):
    """The offsets of a partition that have neither a record nor a transaction marker. A space separates the two fields."""

    offsets: int
    """How many there are. It changes whenever the log cleaner removes a record."""
    end: int
    """An offset above all of them, or 0 if there are none."""


class RewindNotice(Question):
    """What the audit log says about a rewind."""

    to_ms: int | None = None
    to_offsets: str = Field(default="", pattern=r"^[0-9:,]*$", max_length=OFFSETS_CHARS_MAX)
    values: int = 0
    tombstones: int = 0
