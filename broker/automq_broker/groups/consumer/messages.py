"""The immutable requests and responses of the consumer group protocol."""

from collections.abc import Callable
from dataclasses import dataclass

from automq_broker.groups.modern.base_types import JOINS, ModernAnswer
from automq_broker.groups.modern.partitions import Partitions


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsumerHeartbeat:
    """A ConsumerGroupHeartbeat request, with which a member joins, stays in or leaves a consumer group.

    None and -1 mean unchanged.
    """

    group_id: str
    member_id: str
    epoch: int
    client_id: str = ""
    client_host: str = ""
    instance_id: str | None = None
    rack_id: str | None = None
    zone: str | None = None
    """The zone that the broker found for the client. It serves as the rack of a member that names none."""
    rebalance_timeout_ms: int = -1
    topics: frozenset[str] | None = None
    pattern: str | None = None
    assignor: str | None = None
    owned: Partitions | None = None
    may_see: Callable[[str], bool] = lambda _: True
    """Returns whether the client is authorized to see a topic that its pattern matches."""

    @property
    def is_whole(self) -> bool:
        """Whether this is a full request, which a client sends if it cannot know which of its last requests arrived."""
        is_subscribed = self.topics is not None or self.pattern is not None
        return self.epoch == JOINS or (self.rebalance_timeout_ms != -1 and is_subscribed and self.owned is not None)


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsumerMemberView:
    """A member as ConsumerGroupDescribe shows it."""

    member_id: str
    instance_id: str | None
    rack_id: str | None
    epoch: int
    client_id: str
    client_host: str
    topics: tuple[str, ...]
    pattern: str
    assigned: Partitions
    """The partitions that the member may be reading, including those whose revocation it has not confirmed."""

    target: Partitions
    is_classic: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsumerGroupView(ModernAnswer):
    """The ConsumerGroupDescribe response for one group."""

    state: str = ""
    epoch: int = 0
    target_epoch: int = 0
    assignor: str = ""
    members: tuple[ConsumerMemberView, ...] = ()
