"""The values that the keyspaces of links store. Other packages import them from `links`."""

from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final
from uuid import UUID

from automq_broker.contract import tables
from automq_broker.kernel.regex import compiled
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS

EARLIEST: Final = -1
"""The value of `Link.from_ms` that copies every record that the source still has."""

OWN_GROUPS: Final = frozenset({tables.GROUP})
"""The groups that hold the status of each cluster's own programs. No link copies their offsets or holds them back."""

_ALL: Final = ".*"


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    """A link to a source cluster. The patterns have RE2 syntax and must match a whole name."""

    name: str
    bootstrap: str
    """The source's addresses, as `host:port` separated by commas."""
    version: int = 0
    """The number of times that the link was stored; see `PutLink`."""
    login: str = ""
    """The name of the file at each broker that has the credentials, or "" for plaintext without a login."""
    source_cluster_id: str = ""
    topics: tuple[str, ...] = ()
    excluded_topics: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()
    excluded_groups: tuple[str, ...] = ()
    copies_acls: bool = False
    forwards: bool = False
    """Whether produce requests are forwarded. It must be off if the source could issue this cluster's producer ids."""
    from_ms: int = EARLIEST
    """A partition's copy begins at the first record with at least this timestamp, unless its topic is compacted."""
    bytes_per_second: int = 0
    """The rate limit of the whole link, which the brokers share by their number of partitions. 0 is no limit."""
    is_paused: bool = False
    created_ms: int = 0
    adopts: bool = False
    """Whether a selected topic that exists here already becomes a copy, if its last batches equal the source's."""
    is_failed_over: bool = False
    """Whether all topics were failed over. The link then selects no topic name, so clients can create topics here."""
    managed_by: str = ""
    """The program that owns the link, such as the operator, or "" for a user."""

    def covers_topic(self, name: str) -> bool:
        """Whether the patterns select this topic. Internal topics are never selected."""
        if self.is_failed_over or name in INTERNAL_TOPICS:
            return False
        return _matches(self.topics, name) and not _matches(self.excluded_topics, name)

    def selects_group(self, group_id: str) -> bool:
        """Whether the link selects this consumer group."""
        return group_id not in OWN_GROUPS and self.matches_group(group_id)

    def matches_group(self, group_id: str) -> bool:
        """Whether the patterns select this name.

        Beside narrower selections, the exclusion `.*` means all other groups, which RE2 cannot express otherwise.
        """
        excluded = self.excluded_groups
        if _ALL in excluded and _ALL not in self.groups:
            excluded = tuple(each for each in excluded if each != _ALL)
        return _matches(self.groups, group_id) and not _matches(excluded, group_id)

    def names_group(self, group_id: str) -> bool:
        """Whether the link selects or excludes this consumer group."""
        return group_id in OWN_GROUPS or _matches(self.groups + self.excluded_groups, group_id)

    def excludes_group(self, group_id: str) -> bool:
        """Whether the link copies no offsets of this consumer group."""
        return self.names_group(group_id) and not self.selects_group(group_id)

    @property
    def copies_groups(self) -> bool:
        """Whether the patterns leave any consumer group whose offsets are copied."""
        return bool(self.groups) or _ALL not in self.excluded_groups


@dataclass(frozen=True, slots=True, kw_only=True)
class Gap:
    """The latest offsets [start, end) of a partition that the source deleted before they were copied."""

    topic_id: UUID
    """The id of the copy. A topic that is copied again has another one, and so has no gaps."""
    start: int
    end: int
    offsets: int
    """The total size of this gap and the partition's earlier ones."""
    at_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class LastKnown:
    """What a link last knew about a topic at its source."""

    reached_ms: int
    """When the source reported the newest ends that the copy has reached."""
    starts: tuple[int, ...] = ()
    ends: tuple[int, ...] = ()
    """The source's start offsets and high watermarks, by partition index."""
    lacking: int = 0
    """The offsets below the copy's start that the source has."""

    def start(self, index: int) -> int:
        """Return a partition's start offset, or 0 if none is stored."""
        return self.starts[index] if index < len(self.starts) else 0

    def end(self, index: int) -> int:
        """Return a partition's high watermark, or 0 if none is stored."""
        return self.ends[index] if index < len(self.ends) else 0


def _matches(patterns: tuple[str, ...], name: str) -> bool:
    encoded = name.encode(errors="replace")
    return any(_compiled(pattern).fullmatch(encoded) for pattern in patterns)


@lru_cache(maxsize=1024)
def _compiled(pattern: str) -> Any:
    return compiled(pattern)
