"""A member of a classic group: its protocols, assignment and waiting requests."""

from dataclasses import dataclass

from automq_broker.groups.messages import DescribedMember, JoinRequest, Protocol
from automq_broker.groups.record_values import MemberValue
from automq_broker.kernel.state_machine import Token


@dataclass(slots=True, kw_only=True, eq=False)
class Member:
    """A member of a classic group, with its client, timeouts, supported assignment strategies and assignment.

    `join_token` and `sync_token` are set while it waits for that response.
    """

    member_id: str
    instance_id: str | None
    client_id: str
    client_host: str
    session_timeout_ms: int
    rebalance_timeout_ms: int
    protocols: tuple[Protocol, ...]
    assignment: bytes = b""
    is_new: bool = False
    join_token: Token | None = None
    sync_token: Token | None = None

    @classmethod
    def joining(cls, request: JoinRequest, member_id: str) -> "Member":
        """Create a new member from its join request."""
        return cls(
            member_id=member_id,
            instance_id=request.instance_id,
            client_id=request.client_id,
            client_host=request.client_host,
            session_timeout_ms=request.session_timeout_ms,
            rebalance_timeout_ms=request.rebalance_timeout_ms,
            protocols=request.protocols,
            is_new=True,
        )

    @classmethod
    def loaded(cls, value: MemberValue, protocol_name: str | None) -> "Member":
        """Create a member from its record, which has only the selected protocol."""
        return cls(
            member_id=value.member_id,
            instance_id=value.instance_id,
            client_id=value.client_id,
            client_host=value.client_host,
            session_timeout_ms=value.session_timeout_ms,
            rebalance_timeout_ms=value.rebalance_timeout_ms,
            protocols=(Protocol(protocol_name or "", value.subscription),),
            assignment=value.assignment,
        )

    @property
    def is_static(self) -> bool:
        """Whether the member has a group instance id (KIP-345)."""
        return self.instance_id is not None

    @property
    def is_awaiting(self) -> bool:
        """Whether the member waits in a join or sync, which counts as a heartbeat.

        A new member's first join does not count.
        """
        return not self.is_new and (self.join_token is not None or self.sync_token is not None)

    def metadata(self, protocol_name: str | None) -> bytes:
        """Subscription bytes for a protocol; empty if the member does not offer it."""
        for protocol in self.protocols:
            if protocol.name == protocol_name:
                return protocol.metadata
        return b""

    def vote(self, candidates: set[str]) -> str:
        """Return the member's first protocol that all members support."""
        return next(protocol.name for protocol in self.protocols if protocol.name in candidates)

    def to_value(self, protocol_name: str | None, assignment: bytes) -> MemberValue:
        """Return the member as it is stored in a record."""
        return MemberValue(
            member_id=self.member_id,
            instance_id=self.instance_id,
            client_id=self.client_id,
            client_host=self.client_host,
            rebalance_timeout_ms=self.rebalance_timeout_ms,
            session_timeout_ms=self.session_timeout_ms,
            subscription=self.metadata(protocol_name),
            assignment=assignment,
        )

    def describe(self, protocol_name: str | None) -> DescribedMember:
        """Describe the member for DescribeGroups. Without a protocol, the subscription is omitted."""
        return DescribedMember(
            member_id=self.member_id,
            instance_id=self.instance_id,
            client_id=self.client_id,
            client_host=self.client_host,
            metadata=b"" if protocol_name is None else self.metadata(protocol_name),
            assignment=self.assignment,
        )
