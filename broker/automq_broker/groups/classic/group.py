"""The state of a classic group: members, leader, generation and protocol votes. `join` and `rebalance` have the rules."""

from collections import Counter
from collections.abc import Mapping

from automq_broker.groups.classic.member import Member
from automq_broker.groups.classic.states import STATES_THAT_CAN_REBALANCE, GroupState, can_follow
from automq_broker.groups.classic.subscription import subscribed_topics
from automq_broker.groups.committed_offsets import CommittedOffsets
from automq_broker.groups.messages import CONSUMER_PROTOCOL_TYPE, DescribedGroup, JoinedMember, Protocol
from automq_broker.groups.pending_writes import PendingWrites
from automq_broker.groups.record_values import GroupValue
from automq_broker.kernel.errors import Bug
from automq_broker.kernel.state_machine import Token
from automq_broker.wire.codes import ErrorCode


class Group:
    """The in-memory state of a group that uses the classic protocol: its members, leader, generation and offsets.

    Members are ordered by seniority, and every method preserves `check()`.
    """

    __slots__ = (
        "awaiting_joins",
        "durable",
        "generation",
        "group_id",
        "has_new_member",
        "initial_delay_ms",
        "initial_remaining_ms",
        "is_storing",
        "leader",
        "members",
        "offsets",
        "pending_joins",
        "pending_syncs",
        "previous_state",
        "protocol_name",
        "protocol_type",
        "state",
        "state_ms",
        "static_members",
        "subscribed",
        "votes",
        "writes",
    )

    def __init__(
        self,
        group_id: str,
        wall_ms: int,
        offsets: CommittedOffsets | None = None,
        writes: PendingWrites | None = None,
    ) -> None:
        """`offsets` and `writes` are inherited if a group of another type had this id before."""
        self.group_id = group_id
        self.state = GroupState.EMPTY
        self.previous_state = GroupState.DEAD
        self.state_ms = wall_ms
        self.generation = 0
        self.protocol_type: str | None = None
        self.protocol_name: str | None = None
        self.leader: str | None = None
        self.members: dict[str, Member] = {}
        self.static_members: dict[str, str] = {}
        self.pending_joins: set[str] = set()
        """The ids returned with MEMBER_ID_REQUIRED whose second join has not arrived."""
        self.pending_syncs: set[str] = set()
        """Members of the current generation that have not synced yet."""
        self.votes: Counter[str] = Counter()
        """How many members offer each protocol."""
        self.awaiting_joins = 0
        """The number of members that wait for the join phase to end. It is cached because thousands may join at once."""
        self.subscribed: frozenset[str] | None = None
        """The topics of all members; None if unknown (another protocol type, or bytes that do not parse)."""
        self.has_new_member = False
        self.initial_delay_ms = 0
        self.initial_remaining_ms = 0
        self.is_storing = False
        """Whether the leader's assignment is being written."""
        self.offsets = CommittedOffsets(group_id) if offsets is None else offsets
        self.writes = PendingWrites() if writes is None else writes
        self.durable: GroupValue | None = None
        """The last durable generation, which a reload would find."""

    @property
    def is_consumer_protocol(self) -> bool:
        """Whether the members are Kafka consumers, whose subscriptions can be read."""
        return self.protocol_type == CONSUMER_PROTOCOL_TYPE

    @property
    def size(self) -> int:
        """The number of members."""
        return len(self.members)

    @property
    def is_idle(self) -> bool:
        """Whether the group has no members, no pending joins and no writes in flight."""
        return self.state is GroupState.EMPTY and not self.pending_joins and self.writes.are_settled

    @property
    def can_rebalance(self) -> bool:
        """Whether a rebalance may start now."""
        return self.state in STATES_THAT_CAN_REBALANCE

    @property
    def has_all_joined(self) -> bool:
        """Whether all members have rejoined and no issued member id is still pending."""
        return not self.pending_joins and self.awaiting_joins == len(self.members)

    @property
    def rebalance_timeout_ms(self) -> int:
        """The longest rebalance timeout of any member."""
        return max((member.rebalance_timeout_ms for member in self.members.values()), default=0)

    def transition(self, state: GroupState, wall_ms: int) -> None:
        """Move to `state`. Raises Bug for an illegal transition."""
        if not can_follow(state, self.state):
            raise Bug(f"group {self.group_id} cannot go from {self.state} to {state}")
        self.previous_state, self.state, self.state_ms = self.state, state, wall_ms
        self.is_storing = False

    def member_fault(self, member_id: str, instance_id: str | None) -> ErrorCode:
        """Return NONE for a valid member, FENCED_INSTANCE_ID for a replaced one, and UNKNOWN_MEMBER_ID otherwise."""
        if instance_id is not None:
            current = self.static_members.get(instance_id)
            if current is None:
                return ErrorCode.UNKNOWN_MEMBER_ID
            if current != member_id:
                return ErrorCode.FENCED_INSTANCE_ID
        return ErrorCode.NONE if member_id in self.members else ErrorCode.UNKNOWN_MEMBER_ID

    def supports(self, protocol_type: str, protocols: tuple[Protocol, ...]) -> bool:
        """Whether a member with these protocols can join: all members must have one protocol in common."""
        if self.state is GroupState.EMPTY:
            return bool(protocol_type and protocols)
        return self.protocol_type == protocol_type and any(
            self.votes[protocol.name] == len(self.members) for protocol in protocols
        )

    def add(self, member: Member, protocol_type: str) -> None:
        """Add a member whose protocols are supported and whose instance id is free."""
        if member.instance_id is not None:
            if member.instance_id in self.static_members:
                raise Bug(f"instance id {member.instance_id} is already in group {self.group_id}")
            self.static_members[member.instance_id] = member.member_id
        if not self.members:
            self.protocol_type = protocol_type
        self.members[member.member_id] = member
        self.votes.update({protocol.name for protocol in member.protocols})
        self.leader = self.leader or member.member_id
        self.pending_joins.discard(member.member_id)

    def remove(self, member_id: str) -> None:
        """Remove a member or a pending id. If it was the leader, the most senior member succeeds it."""
        member = self.members.pop(member_id, None)
        if member is not None:
            self.take_join_token(member)
            self._withdraw_votes(member)
            if member.instance_id is not None:
                del self.static_members[member.instance_id]
        if self.leader == member_id:
            self.leader = next(iter(self.members), None)
        self.pending_joins.discard(member_id)
        self.pending_syncs.discard(member_id)

    def disband(self, wall_ms: int) -> None:
        """Remove all members and mark the group DEAD."""
        for members in (self.members, self.static_members, self.votes, self.pending_joins, self.pending_syncs):
            members.clear()
        self.leader = None
        if self.state is not GroupState.DEAD:
            self.transition(GroupState.DEAD, wall_ms)

    def await_join(self, member: Member, token: Token) -> None:
        """Make the member wait for the join phase to end. Its previous join must have had a response."""
        if member.join_token is not None:
            raise Bug(f"member {member.member_id} of group {self.group_id} already waits for a join")
        member.join_token = token
        self.awaiting_joins += 1

    def take_join_token(self, member: Member) -> Token | None:
        """Remove and return the member's waiting join. The caller must respond to it."""
        token, member.join_token = member.join_token, None
        if token is not None:
            self.awaiting_joins -= 1
        return token

    def offer(self, member: Member, protocols: tuple[Protocol, ...]) -> None:
        """Replace a member's protocols."""
        self._withdraw_votes(member)
        member.protocols = protocols
        self.votes.update({protocol.name for protocol in protocols})

    def replace_static(self, old_member_id: str, new_member_id: str) -> Member:
        """Transfer a static member's assignment and leadership to its new member id."""
        member = self.members.pop(old_member_id)
        if member.instance_id is None:
            raise Bug(f"{old_member_id} of group {self.group_id} is not a static member")
        member.member_id, member.is_new = new_member_id, False
        self.members[new_member_id] = member
        self.static_members[member.instance_id] = new_member_id
        if self.leader == old_member_id:
            self.leader = new_member_id
        if old_member_id in self.pending_syncs:
            self.pending_syncs.remove(old_member_id)
            self.pending_syncs.add(new_member_id)
        return member

    def elect_joined_leader(self) -> bool:
        """Make sure that the leader has rejoined, electing another if needed; return False if no member has."""
        leader = self.members.get(self.leader) if self.leader is not None else None
        if leader is not None and leader.join_token is not None:
            return True
        for member in self.members.values():
            if member.join_token is not None:
                self.leader = member.member_id
                return True
        return False

    def next_generation(self, wall_ms: int) -> None:
        """End the join phase and start a new generation, which may be empty."""
        self.generation += 1
        self.pending_syncs.clear()
        self.protocol_name = self.select_protocol() if self.members else None
        self.transition(GroupState.COMPLETING_REBALANCE if self.members else GroupState.EMPTY, wall_ms)
        self.subscribed = self._all_subscriptions()

    def select_protocol(self) -> str:
        """Return the common protocol with the most votes; on a tie, the one named first."""
        candidates = {name for name, count in self.votes.items() if count == len(self.members)}
        ballots = Counter(member.vote(candidates) for member in self.members.values())
        return ballots.most_common(1)[0][0]

    def joined_members(self) -> tuple[JoinedMember, ...]:
        """Return the member list from which the leader computes the assignment."""
        return tuple(
            JoinedMember(member.member_id, member.instance_id, member.metadata(self.protocol_name))
            for member in self.members.values()
        )

    def is_subscribed(self, topic: str) -> bool:
        """Whether a member consumes `topic`; when subscriptions are unreadable, assume so for consumers."""
        return self.is_consumer_protocol if self.subscribed is None else topic in self.subscribed

    def to_value(self, assignments: Mapping[str, bytes]) -> GroupValue:
        """Return the current generation as a record value with these assignments."""
        return GroupValue(
            protocol_type=self.protocol_type or "",
            generation=self.generation,
            protocol_name=self.protocol_name,
            leader=self.leader,
            state_ms=self.state_ms,
            members=tuple(
                member.to_value(self.protocol_name, assignments.get(member.member_id, b""))
                for member in self.members.values()
            ),
        )

    def load(self, value: GroupValue) -> None:
        """Replace the state with a record's value. Offsets are unchanged."""
        self.state = GroupState.STABLE if value.members else GroupState.EMPTY
        self.previous_state = GroupState.DEAD
        self.generation = value.generation
        self.protocol_type = value.protocol_type or None
        self.protocol_name = value.protocol_name
        self.state_ms = value.state_ms
        self.members.clear()
        self.static_members.clear()
        self.votes.clear()
        self.leader = None
        for row in value.members:
            self.add(Member.loaded(row, value.protocol_name), value.protocol_type)
        self.leader = value.leader if value.leader in self.members else next(iter(self.members), None)
        self.subscribed = self._all_subscriptions()
        self.durable = value

    def describe(self) -> DescribedGroup:
        """Describe the group for DescribeGroups.

        Subscriptions are shown only while it is stable, when they match the assignments.
        """
        is_stable = self.state is GroupState.STABLE
        shown = self.protocol_name if is_stable else None
        return DescribedGroup(
            group_id=self.group_id,
            state=str(self.state),
            protocol_type=self.protocol_type or "",
            protocol_name=shown or "",
            members=tuple(member.describe(shown) for member in self.members.values()),
        )

    def check(self) -> None:
        """Check the invariants; raises Bug. Tests and the simulator call this after every step."""
        if self.members and self.leader not in self.members:
            raise Bug(f"leader {self.leader} of group {self.group_id} is not a member")
        if not self.members and self.leader is not None:
            raise Bug(f"group {self.group_id} has a leader but no members")
        if (self.state in (GroupState.EMPTY, GroupState.DEAD)) and self.members:
            raise Bug(f"group {self.group_id} is {self.state} with members")
        if self.state in (GroupState.COMPLETING_REBALANCE, GroupState.STABLE) and not self.members:
            raise Bug(f"group {self.group_id} is {self.state} without members")
        if any(count < 0 for count in self.votes.values()):
            raise Bug(f"votes of group {self.group_id} are negative")
        if self.awaiting_joins != sum(member.join_token is not None for member in self.members.values()):
            raise Bug(f"group {self.group_id} has lost count of who waits for a join")
        statics = {m.instance_id: m.member_id for m in self.members.values() if m.instance_id is not None}
        if statics != self.static_members:
            raise Bug(f"static members of group {self.group_id} disagree with its members")
        if self.state is not GroupState.COMPLETING_REBALANCE and any(m.sync_token for m in self.members.values()):
            raise Bug(f"a sync waits in group {self.group_id} while it is {self.state}")
        if not self.pending_syncs <= set(self.members) or self.pending_joins & set(self.members):
            raise Bug(f"pending members of group {self.group_id} disagree with its members")

    def _withdraw_votes(self, member: Member) -> None:
        for name in {protocol.name for protocol in member.protocols}:
            self.votes[name] -= 1
            if not self.votes[name]:
                del self.votes[name]

    def _all_subscriptions(self) -> frozenset[str] | None:
        if not self.is_consumer_protocol:
            return None
        return subscribed_topics(*(member.metadata(self.protocol_name) for member in self.members.values()))
