"""The immutable requests and responses of share groups."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from automq_broker.groups.modern.base_types import ModernAnswer
from automq_broker.groups.share.record_values import Assignment, Member


@dataclass(frozen=True, slots=True, kw_only=True)
class ShareHeartbeat:
    """A ShareGroupHeartbeat request, with which a member joins, stays in or leaves a share group.

    None means unchanged.
    """

    group_id: str
    member_id: str
    epoch: int
    client_id: str = ""
    client_host: str = ""
    rack_id: str | None = None
    zone: str | None = None
    """The zone that the broker found for the client. It serves as the rack of a member that names none."""
    topics: frozenset[str] | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ShareGroupView(ModernAnswer):
    """The durable state of a share group, for ShareGroupDescribe."""

    state: str = ""
    epoch: int = 0
    target_epoch: int = 0
    members: Mapping[str, tuple[Member, Assignment]] = field(default_factory=dict)
