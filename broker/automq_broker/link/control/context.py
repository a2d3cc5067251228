"""What link control needs from the rest of the broker, and the errors and helpers that its modules share."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final, NamedTuple, Protocol
from uuid import UUID

from automq_broker.concurrency.backoff import Backoff
from automq_broker.contract.admin.links import LOGIN_FILES_MISSING, LinkProblem
from automq_broker.kernel.errors import ClientFault, NotMine, Refused, Retry
from automq_broker.kernel.ids import StreamId
from automq_broker.kernel.regex import compiled
from automq_broker.link.rules.groups import GroupReport
from automq_broker.link.rules.progress import PartitionProgress
from automq_broker.link.source import (
    IncompleteGroupList,
    LoginFilesMissing,
    Source,
    SourceDenied,
    SourceError,
    SourceLoginFailed,
    Sources,
    SourceUnsupported,
    TopicPartition,
    WrongCluster,
)
from automq_broker.metadata import links
from automq_broker.metadata.links import ChangeLinkedTopics, Link, LinkedTopic
from automq_broker.metadata.rows import TopicRow
from automq_broker.ports import Clock, Metadata
from automq_broker.wire.apis.k20030_read_batch_headers import ReadBatchHeadersResponse
from automq_broker.wire.codes import ErrorCode

TRANSIENT: Final = (SourceError, Retry, NotMine, Refused, ClientFault)
"""The errors after which a loop reads the metadata again and repeats its step."""

_COMPLETE_LIST_S: Final = 3.0
_SOURCE_REASONS: Final[dict[type[Exception], str]] = {
    SourceLoginFailed: "SourceLoginFailed",
    LoginFilesMissing: "SourceLoginFailed",
    SourceDenied: "SourceRefused",
    SourceUnsupported: "SourceRefused",
    WrongCluster: "SourceIsOtherCluster",
}


class UnknownLink(Refused):
    """Raised when a request names a link that does not exist."""


class Leaders(Protocol):
    """The interface to the copy path: the source clients, and the progress at the leaders of all brokers."""

    @property
    def sources(self) -> Sources:
        """Opens clients for sources that no link has yet."""

    def source_of(self, link: Link) -> Source:
        """Return the link's shared client. The caller does not close it."""

    async def cluster_progress(self, link_name: str = "") -> list[PartitionProgress]:
        """Return the progress of the link's partitions. Those of silent brokers are missing."""


class Groups(Protocol):
    """The interface to a link's consumer groups. A move returns a sentence for each group that it could not change."""

    async def report(self, link_name: str) -> GroupReport:
        """Return the link's groups, and the coordinators that do not copy their offsets."""

    async def move(self, link_name: str, group_ids: Collection[str], *, force: bool = False) -> Mapping[str, str]:
        """Commit the groups' final offsets here, and let them run here. With `force`, the source is not asked."""

    async def move_back(self, link_name: str, group_ids: Collection[str]) -> Mapping[str, str]:
        """Commit moved groups' offsets at the source, and follow them again."""

    async def follow_again(self, link_name: str) -> None:
        """Forget all moves of a link."""


class Access(NamedTuple):
    """Whether this cluster has an authorizer, and whether that allows everyone where no ACL exists."""

    is_enforced: bool = False
    allows_by_default: bool = False


class Linked(NamedTuple):
    """A local topic and its link state."""

    topic: TopicRow
    row: LinkedTopic

    @property
    def name(self) -> str:
        """The topic's name."""
        return self.topic.name

    @property
    def partitions(self) -> list[TopicPartition]:
        """The topic's partitions, in index order."""
        return [TopicPartition(self.topic.name, index) for index in range(len(self.topic.partitions))]

    @property
    def is_sealed(self) -> bool:
        """Whether all leaders have sealed their partitions."""
        return self.row.is_sealed(len(self.topic.partitions))

    def changed(self, **fields: Any) -> links.TopicChange:
        """Return the change of these fields of the row."""
        return links.change_of(self.topic, self.row, replace(self.row, **fields))


@dataclass(frozen=True, kw_only=True)
class Context:
    """The broker's components that link control uses."""

    metadata: Metadata
    clock: Clock
    leaders: Leaders
    groups: Groups
    read_headers: Callable[[StreamId, int, int], Awaitable[ReadBatchHeadersResponse]]
    """Reads the headers of a local partition's batches at its leader, from an offset and up to a size."""
    default_config: Callable[[str], str]
    """Returns the value that a topic config has here unless the topic sets it."""
    new_topic_id: Callable[[], UUID]
    transactions_topic_partitions: int
    access: Access = field(default_factory=Access)

    def link(self, name: str) -> Link:
        """Return a link. Raises UnknownLink."""
        link = links.link_named(self.metadata.state, name)
        if link is None:
            names = ", ".join(each.name for each in links.all_links(self.metadata.state))
            raise UnknownLink(f"there is no link {name}" + (f"; the links are: {names}" if names else ""))
        return link

    def topics(self, link_name: str) -> list[Linked]:
        """Return a link's topics, by name."""
        return [Linked(*each) for each in links.linked_topics(self.metadata.state, link_name)]

    def select(
        self, link_name: str, names: Sequence[str], pattern: str | None
    ) -> tuple[list[Linked], list[LinkProblem]]:
        """Return the link's topics that are named or match, and a problem for each name that it does not have."""
        try:
            matcher = None if pattern is None else compiled(pattern)
        except ValueError as wrong:
            raise Refused(f"the pattern {pattern!r} is invalid: {wrong}") from wrong
        topics, named = self.topics(link_name), set(names)
        selected = [
            t for t in topics if t.name in named or (matcher is not None and matcher.fullmatch(t.name.encode()))
        ]
        missing = sorted(named.difference(each.name for each in topics))
        problems = [problem(name, "NotLinked", f"link {link_name} has no such topic") for name in missing]
        if not selected and not problems:
            problems.append(problem("", "NotLinked", f"no topic of link {link_name} is selected"))
        return selected, problems

    async def change(self, changes: Iterable[links.TopicChange]) -> None:
        """Commit the changes together, if there are any. Raises NotMine if a topic has changed meanwhile."""
        if wanted := tuple(changes):
            await self.metadata.submit(ChangeLinkedTopics(changes=wanted))


def problem(subject: str, reason: str, message: str, *, code: str = "") -> LinkProblem:
    """Return a problem of a topic or group, or of the whole link if `subject` is empty."""
    return LinkProblem(subject=subject, reason=reason, message=message, code=code)


async def all_groups(source: Source) -> list[str]:
    """Return the complete list of a source's groups, after a short wait if a coordinator is moving. Raises SourceError."""
    loop, backoff = asyncio.get_running_loop(), Backoff(0.1, 0.5)
    deadline = loop.time() + _COMPLETE_LIST_S
    while True:
        try:
            return await source.list_groups()
        except IncompleteGroupList:
            if loop.time() >= deadline:
                raise
        await backoff.wait()


def source_problem(error: Exception) -> LinkProblem:
    """Return the problem that a SourceError or a timeout stands for."""
    reason = _SOURCE_REASONS.get(type(error), "SourceUnreachable")
    code = LOGIN_FILES_MISSING if isinstance(error, LoginFilesMissing) else ""
    return problem("", reason, str(error) or "the source did not answer in time", code=code)


def error_name(code: int) -> str:
    """Return the name of a Kafka error code."""
    return next((each.name for each in ErrorCode if each == code), f"error {code}")


def listed(names: Sequence[str], limit: int = 5) -> str:
    """Join the first names for a message, and count the rest."""
    rest = len(names) - limit
    return ", ".join(names[:limit]) + (f" and {rest} more" if rest > 0 else "")


def partitions_of(topics: Iterable[Linked]) -> list[TopicPartition]:
    """Return the partitions of all these topics."""
    return [partition for each in topics for partition in each.partitions]
