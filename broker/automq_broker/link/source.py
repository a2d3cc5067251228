"""The port to a link's source cluster: typed Kafka operations, their results and their errors.

`adapters.source` implements it over the network, and `tests/fakes/source.py` in memory. This module does no I/O, so
pure code may import its types.

A call that fails as a whole raises a SourceError. An error of one partition, topic or group is a Kafka error code in
that item's result. No call retries a write, and no call waits without a timeout.
"""

from collections.abc import Awaitable, Collection, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import ClassVar, Final, NamedTuple, Protocol

from automq_broker.contract.offset_gaps import Gaps
from automq_broker.kernel.errors import AutomqError
from automq_broker.security.acls import Acl, Kind, Operation, Resource
from automq_broker.security.quotas import Entity
from automq_broker.wire.primitives import Buffer

LINK_CLIENT_ID: Final = "automq-link"
"""The client id of all requests to a source."""

NO_TOPIC_ID: Final = bytes(16)
"""The topic id of a source before Kafka 2.8, which has none."""


class SourceError(AutomqError):
    """The base class of a source's errors. The message is one line for users, and never contains a secret."""

    reason: ClassVar[str] = "error"
    """The value of the `reason` label in metrics."""


class SourceUnavailable(SourceError):
    """Raised when a source broker is unreachable, does not answer in time, or sends a malformed response.

    A read may be retried. The outcome of a write is unknown.
    """

    reason = "unavailable"


class IncompleteGroupList(SourceUnavailable):
    """Raised when some of the source's brokers do not list all their groups. `groups` has those that were listed."""

    def __init__(self, message: str, groups: Sequence[str]) -> None:
        super().__init__(message)
        self.groups = groups


class SourceLoginFailed(SourceError):
    """Raised when the login files are missing or invalid, TLS verification fails, or the source rejects the login.

    The files are read again for each new connection, so a later call may succeed.
    """

    reason = "login"


class LoginFilesMissing(SourceLoginFailed):
    """Raised when the broker's login directory has no files for the login, for example until a Secret is delivered."""


class SourceDenied(SourceError):
    """Raised when the login lacks an ACL that a whole request needs. The message names that ACL."""

    reason = "denied"


class SourceUnsupported(SourceError):
    """Raised when the source lacks an API or version that the call needs, or rejects the request as invalid."""

    reason = "unsupported"


class WrongCluster(SourceError):
    """Raised when the broker at a source address belongs to another cluster than the expected one."""

    reason = "wrong_cluster"


class TopicPartition(NamedTuple):
    """A topic name and a partition index."""

    topic: str
    partition: int


class SourcePartition(NamedTuple):
    """A partition's leader at the source (-1 if it has none) and its leader epoch."""

    leader: int
    leader_epoch: int


class SourceTopic(NamedTuple):
    """A topic at the source. `partitions` is ordered by index, and is empty if there is an error."""

    name: str
    topic_id: bytes
    partitions: Sequence[SourcePartition]
    is_internal: bool = False
    error: int = 0
    replication_factor: int = 0
    """The length of its shortest replica list, because a reassignment lengthens some. It is 0 if none is reported."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceMetadata:
    """The source's cluster id, its brokers' addresses (host:port) by id, and the requested topics by name."""

    cluster_id: str
    brokers: Mapping[int, str]
    topics: Mapping[str, SourceTopic]
    is_automq: bool = False
    """Whether the source runs this project's broker."""
    is_msk: bool = False
    """Whether the source is Amazon MSK, by its host names or an IAM login. Kafka's ACLs do not stop its IAM clients."""


class FetchFrom(NamedTuple):
    """Where to read one partition.

    With `leader_epoch`, a leader at another epoch answers FENCED_LEADER_EPOCH or UNKNOWN_LEADER_EPOCH. With `topic_id`,
    a source of Kafka 3.1 or later answers UNKNOWN_TOPIC_ID or INCONSISTENT_TOPIC_ID for a recreated topic.
    """

    offset: int
    leader_epoch: int = -1
    topic_id: bytes = NO_TOPIC_ID
    max_bytes: int = 1 << 20


class Fetched(NamedTuple):
    """One partition's part of a fetch response. The offsets may be -1 if there is an error.

    `records` is a view of the response, as the source sent it: the first batch may begin before the requested offset,
    and the last may be cut off. The view keeps the whole response in memory.
    """

    error: int
    log_start: int
    high_watermark: int
    stable_offset: int
    records: memoryview


class Position(Enum):
    """A position in a partition's log that `Source.list_offsets` can look up."""

    START = "start"
    HIGH_WATERMARK = "high watermark"
    STABLE = "last stable offset"
    LOG_END = "log end"
    """The leader's log end, which includes batches that are not replicated yet."""


class Listed(NamedTuple):
    """An offset that was looked up. It is -1 if there is an error, or no record at or after the requested time."""

    error: int
    offset: int


class Produced(NamedTuple):
    """The source's answer to one partition's batch. `append_time_ms` is -1 unless the topic has LogAppendTime."""

    error: int
    base_offset: int
    append_time_ms: int = -1
    message: str | None = None


class ConfigValue(NamedTuple):
    """The effective value of a topic config, which is None if it is sensitive or unset."""

    value: str | None
    is_set_on_topic: bool
    """False if the value comes from the source's broker configs or from Kafka's default."""


class TopicConfigs(NamedTuple):
    """All effective configs of a topic, by name."""

    error: int
    values: Mapping[str, ConfigValue]

    @property
    def cleanup_policy(self) -> str | None:
        """The value of `cleanup.policy`, or None if the source does not report it."""
        return self.value_of("cleanup.policy")

    def value_of(self, name: str) -> str | None:
        """Return the value of a config, or None if the source does not report it."""
        return self.values[name].value if name in self.values else None


class SourceGroup(NamedTuple):
    """A group's members at the source. A group that does not exist there has no members and no error."""

    error: int
    members: int
    topics: frozenset[str] = frozenset()
    """The topics that its members subscribe to or are assigned. A classic group shows none while it rebalances."""
    is_simple: bool = False
    """Whether it has offsets but has never had a member, as when its consumers assign their own partitions."""
    is_connect: bool = False
    """Whether its protocol type is `connect`, so that its members are Kafka Connect workers."""


class Committed(NamedTuple):
    """A committed offset and its metadata string. The source's leader epoch is left out: it means nothing here."""

    offset: int
    metadata: str = ""


class GroupOffsets(NamedTuple):
    """A group's committed offsets. `pending` has the partitions whose commit is part of an open transaction."""

    error: int
    offsets: Mapping[TopicPartition, Committed]
    pending: frozenset[TopicPartition] = frozenset()


CLUSTER: Final = Resource(Kind.CLUSTER, "kafka-cluster")

Rights = dict[Resource, frozenset[Operation]]
"""The operations that the login may perform on each resource."""


def lacks(rights: Rights, operation: Operation, resource: Resource) -> bool:
    """Whether the source has reported the login's rights on a resource, and they do not include this operation."""
    return resource in rights and operation not in rights[resource]


class Source(Protocol):
    """A client of one source cluster, which keeps its connections open. Calls may run concurrently.

    Broker ids come from `metadata`. Every method may raise any SourceError.
    """

    async def metadata(self, topics: Collection[str] | None = None) -> SourceMetadata:
        """Return fresh metadata for `topics`, or for all topics that the login may describe. Never creates a topic.

        A named topic that is missing has the error UNKNOWN_TOPIC_OR_PARTITION, and one that the login may not describe
        has TOPIC_AUTHORIZATION_FAILED.
        """

    async def fetch(
        self,
        broker: int,
        partitions: Mapping[TopicPartition, FetchFrom],
        *,
        max_bytes: int,
        max_wait_ms: int = 0,
        incremental: bool = False,
    ) -> dict[TopicPartition, Fetched]:
        """Fetch from one broker as a `read_uncommitted` consumer, and return a result for every partition.

        The first batch is returned even if it exceeds the byte limits. With `incremental`, the client keeps a fetch
        session, so that idle partitions cost little and busy ones take turns; run only one such call per broker at a
        time. Without it, the partitions are served in the given order.

        From tiered storage, Kafka reads only one partition per fetch, and returns nothing if that outlasts the wait.
        """

    async def list_offsets(
        self, partitions: Collection[TopicPartition], at: Position | int
    ) -> dict[TopicPartition, Listed]:
        """Ask the leaders for a position, or for the first offset at or after a time in ms since the epoch.

        Every partition has a result. One whose leader is unreachable has the error LEADER_NOT_AVAILABLE.
        """

    async def open_transactions(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, Listed]:
        """Ask the leaders for the first offset of each partition's oldest open transaction, which is -1 if it has none.

        Unlike the stable offset, this also shows a transaction whose records are deleted. Errors are reported as by
        `list_offsets`. Needs Kafka 2.8.
        """

    def produce(
        self, broker: int, batches: Mapping[TopicPartition, Buffer], *, timeout_ms: int = 30_000
    ) -> Awaitable[dict[TopicPartition, Produced]]:
        """Send one unchanged batch per partition with acks=all, and return a future of the results.

        Requests to one broker are sent in the order of the calls, on one connection, without waiting for responses. If
        that connection fails, all unanswered requests fail and none is sent again. The caller limits the bytes in
        flight, and must not change a buffer until the future is done.
        """

    async def topic_configs(self, topics: Collection[str]) -> dict[str, TopicConfigs]:
        """Return the effective configs of each topic, including the source's broker defaults."""

    async def undeletable_starts(self, topics: Collection[str]) -> dict[TopicPartition, int]:
        """Return the lowest offset that an undeletion can bring back, for each partition that has hidden records.

        Only a cluster of this broker has any.
        """

    async def waiting_compactions(self, topics: Collection[str]) -> set[str]:
        """Return the topics that became compacted so recently that their log cleaner still waits.

        Only a cluster of this broker has any.
        """

    async def offset_gaps(self, topics: Collection[str]) -> dict[TopicPartition, Gaps]:
        """Return the skipped offsets of each partition that has some. Only a cluster of this broker has any."""

    async def broker_configs(self, broker: int, names: Collection[str]) -> dict[str, str | None]:
        """Return those of the named configs that a broker reports."""

    async def partition_sizes(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, int]:
        """Return the bytes in each leader's log directory. Partitions whose size is unknown are left out."""

    async def acls(self, broker: int | None = None) -> list[Acl] | None:
        """Return all ACLs that one broker knows (by default any broker), or None if the source has no authorizer."""

    async def create_acls(self, acls: Sequence[Acl]) -> None:
        """Create ACLs in the given order. Existing ones are no error. After an error, some may have been created."""

    async def delete_acls(self, acls: Sequence[Acl]) -> None:
        """Delete exactly these ACLs. Missing ones are no error."""

    async def rights(self, topics: Collection[str], groups: Collection[str]) -> Rights:
        """Return the login's rights on these topics and groups and on CLUSTER, as far as the source reports them."""

    async def scram_users(self) -> list[str]:
        """Return the names of the users with a SCRAM credential. Needs Kafka 2.7."""

    async def quota_entities(self) -> list[Entity]:
        """Return the users, client ids and addresses that have a quota. Needs Kafka 2.6."""

    async def list_groups(self) -> list[str]:
        """Return the ids of the classic, consumer and streams groups that the login may describe.

        Groups that only have committed offsets are included. Raises IncompleteGroupList if a broker does not answer,
        or answers that a coordinator is loading or not available.
        """

    async def describe_groups(self, groups: Collection[str]) -> dict[str, SourceGroup]:
        """Return the members of each group, whichever protocol it uses."""

    async def group_offsets(
        self, groups: Collection[str], partitions: Collection[TopicPartition] | None = None
    ) -> dict[str, GroupOffsets]:
        """Return the stable committed offsets of each group, in these partitions or in all.

        A pending first commit of a partition shows only if the partition is named. Kafka 2.4 shows no pending commits.
        """

    async def commit_offsets(self, group: str, offsets: Mapping[TopicPartition, Committed]) -> int:
        """Commit offsets for a group without members, and return the first error code, or 0."""

    def close(self) -> None:
        """Close all connections. Calls in progress raise SourceUnavailable."""


class Sources(Protocol):
    """Creates the clients of source clusters."""

    def open(self, bootstrap: str, login: str = "", cluster_id: str = "") -> Source:
        """Return a new client, which connects on first use. The caller closes it.

        `bootstrap` is a comma-separated list of host:port. `login` names a login in the broker's login directory; an
        empty name means PLAINTEXT. With `cluster_id`, each new connection is checked and raises WrongCluster if it
        reaches another cluster. Raises Refused for a malformed address or login name.
        """
