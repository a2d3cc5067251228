"""How Kafka clients get the facts about a group's lag: through topic resources of DescribeConfigs, each alone in a request.

A broker answers for the groups that it coordinates and the partitions that it leads, as far as the client may describe
them. Apache Kafka and older brokers refuse these resources.

- `lag:groups` has a `TopicOffsets` for each group and each topic that it subscribes to or has offsets in.
- `lag:logs` has a `TopicLogs` for each topic.
- `lag:group:GROUP` has the group's `GroupFacts`, and then a `MemberFacts` or a `Progress` for each member and offset.
- `lag:reads:JSON` takes a list of `Question`, and has a `LogFacts` for each that this broker can answer.

A client takes each member's `identity` from the coordinator to the leaders, which find the member's connections by it.
All times are ages, so the brokers' clocks need not agree.

COST: a row is a JSON array, a line is an array of some rows, and the entries' values are consecutive pieces of the
lines. An entry or a model for each of 30 000 partitions would take seconds.
"""

import json
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

PREFIX: Final = "lag:"
GROUPS: Final = "lag:groups"
LOGS: Final = "lag:logs"
GROUP: Final = "lag:group:"
READS: Final = "lag:reads:"

QUESTIONS_MAX: Final = 100
"""So many questions fit into a resource name."""
ROWS_PER_LINE: Final = 50
PIECE_CHARACTERS: Final = 30_000

line_of: Final = json.JSONEncoder(separators=(",", ":")).encode


class TopicOffsets(NamedTuple):
    """A group's committed offsets in one topic."""

    group: str
    topic: str
    partitions: list[int]
    offsets: list[int]


class TopicLogs(NamedTuple):
    """A topic's number of partitions, and (partition, start offset, end offset) of those that the broker leads."""

    topic: str
    size: int
    logs: list[tuple[int, int, int]]


class GroupFacts(NamedTuple):
    """What a coordinator knows about a whole group."""

    topics: list[str]
    """The topics that members subscribe to."""
    rebalancing_s: float | None
    """The age of the rebalance in progress."""
    departures_s: list[float]
    """The ages of the last rebalances that a member has caused by leaving or timing out, oldest first."""
    commit_interval_s: float
    """The usual time between two commits in a partition, or 0 if that is unknown."""
    members: int
    """The number of `MemberFacts` rows that follow."""


class MemberFacts(NamedTuple):
    """A member that has sent this coordinator a heartbeat."""

    member_id: str
    identity: str
    """A salted digest of its user, host and client id. It reveals none of them, and a client cannot compute it."""
    joined_s: float


class Progress(NamedTuple):
    """How a group's committed offset in one partition has changed."""

    topic: str
    partition: int
    commit_s: float
    """The age of the last commit."""
    still_s: float
    """For how long the offset has been the same, at least."""
    rate: float | None
    """Offsets per second over about the last minute, or None if that is unknown."""


class Question(NamedTuple):
    """A partition, the group's offset in it, and the identity of the member that owns it."""

    topic: str
    partition: int
    offset: int | None
    identity: str | None


class Reader(NamedTuple):
    """A connection that has the identity in a question, and has fetched from its partition."""

    idle_s: float
    """The age of its last fetch."""
    position: int
    """Its last fetch offset."""
    held_s: float
    """For how long it has had the record at the group's offset, at least. Without an offset, that is its first record."""
    is_read_committed: bool
    quota: str | None
    """The quota that has throttled it for much of the last seconds."""
    waits_for_bucket: bool
    fetched: Sequence[tuple[str, int]]
    """Some partitions of its last fetch."""


class LogFacts(NamedTuple):
    """What a leader knows about one partition and its readers."""

    topic: str
    partition: int
    age_s: float | None
    """The age of the first record from the group's offset on, by its timestamp."""
    is_age_exact: bool
    """If not, the record is at least that old."""
    watched_s: float
    rate: float | None
    """The offsets appended per second during `watched_s`."""
    stable_offset: int
    transaction_s: float | None
    """The age of the open transaction at the last stable offset."""
    readers: list[Reader]


def log_facts(row: list[Any]) -> LogFacts:
    """Return the facts in a decoded line."""
    return LogFacts._make([*row[:-1], list(map(Reader._make, row[-1]))])
