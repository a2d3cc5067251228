"""Explains a group's lag from the brokers' facts (`contract.lag_resource`): its age, its trend and its causes.

Every cause needs evidence of its own. Old records alone prove nothing, because producers choose the timestamps. Nor does
an offset that stands still for less than the group's commit interval, or while its member works through the backlog of
another partition: clients process what they have fetched partition by partition (`_Pace`).

A fetch does not name its group. The leader offers the connections with the member's user, host and client id, and
`_readers_of` drops those that cannot be the member's. A cause is uncertain if the rest disagree. With a library's
default client id it is also uncertain while the offsets stand still, because then the member may have no connection.
"""

import math
import re
from collections import defaultdict
from collections.abc import Container, Iterator, Sequence
from enum import StrEnum
from typing import Any, Final, NamedTuple

from automq_broker.contract.lag_resource import GroupFacts, LogFacts, MemberFacts, Progress, Reader
from automq_broker.groups.lag import Lag, Problem, figure
from automq_broker.kernel.steps import Steps

BEHIND_S: Final = 10.0
"""A smaller lag needs no explanation: consumers commit every 5 s by default."""
STALLED_S: Final = 35.0
"""A member has stopped if it does nothing for so long, unless it commits more rarely. Kafka Streams commits every 30 s."""
_ADVANCING_S: Final = 15.0
_INTERVALS_STALLED: Final = 1.5
_DEPARTURES, _DEPARTURES_S, _LAST_DEPARTURE_S = 3, 300.0, 60.0
_HOT_FACTOR: Final = 3
_STEADY_SHARE: Final = 0.15
_NAMED: Final = 3
_PARTITION_COST: Final = 10
_DEFAULT_CLIENT_ID: Final = re.compile(r"|rdkafka|sarama|kafkajs|kgo|(kafka-python|aiokafka)-[0-9.]+")


class Cause(StrEnum):
    """The causes of lag, in the order in which they are shown."""

    NO_LEADER = "no_leader"
    NO_MEMBERS = "no_members"
    REBALANCES = "rebalances"
    LONG_REBALANCE = "long_rebalance"
    OPEN_TRANSACTION = "open_transaction"
    QUOTA = "quota"
    NO_FETCH = "no_fetch"
    NO_COMMIT = "no_commit"
    HOT_PARTITION = "hot_partition"
    SLOW_MEMBER = "slow_member"
    BUCKET_READS = "bucket_reads"


_TEXTS: Final = {
    Cause.NO_LEADER: ("No leader responds for {partitions}.", "Run `automq cluster status`."),
    Cause.NO_MEMBERS: (
        "The group has no members, and its offsets do not advance.",
        "Start the application. A consumer that assigns its own partitions is not a member: check that it commits.",
    ),
    Cause.REBALANCES: (
        "The group keeps rebalancing, because members leave or time out.",
        "Look for restarts, and for `group member timed out` in the brokers' logs. If processing takes long, raise "
        "max.poll.interval.ms.",
    ),
    Cause.LONG_REBALANCE: (
        "A rebalance does not finish.",
        "It waits for a member that does not poll. Restart that member, or lower max.poll.interval.ms.",
    ),
    Cause.OPEN_TRANSACTION: (
        "An open transaction {may}blocks {members} in {partitions}.",
        "Have its producer commit or abort. Otherwise it ends after the producer's transaction.timeout.ms.",
    ),
    Cause.QUOTA: (
        "The quota {quota} {may}throttles {members} in {partitions}.",
        "Raise the quota. The lines `client throttled` in the brokers' logs name the user.",
    ),
    Cause.NO_FETCH: (
        "Fetches {may}have stopped for {partitions}, assigned to {members}.",
        "Check whether the consumer is blocked or has paused these partitions, and restart it.",
    ),
    Cause.NO_COMMIT: (
        "Records of {partitions} {may}have been fetched by {members}, but the offsets do not advance.",
        "Check the consumer's log for a record that it cannot process, and whether and how often it commits.",
    ),
    Cause.HOT_PARTITION: (
        "Far more records go to {partitions} than to the topic's other partitions.",
        "More members will not help. Spread the producers' keys, or process that partition faster.",
    ),
    Cause.SLOW_MEMBER: (
        "Fetched records of {partitions} {may}wait long for processing in {members}.",
        "Process them faster, or add members, up to one for each partition.",
    ),
    Cause.BUCKET_READS: (
        "Reading old records from the bucket {may}delays {members} in {partitions}.",
        "That ends when the group has caught up. Raise max.partition.fetch.bytes and fetch.max.bytes to speed it up.",
    ),
}
_UNCERTAIN: Final = " Give each consumer its own client.id, so that brokers can tell it from others on its host."


class Member(NamedTuple):
    """The member that owns a partition. `name` is its client id, or its member id if it shares the client id."""

    name: str
    client_id: str
    facts: MemberFacts | None
    partitions: Container[tuple[str, int]]


class PartitionState(NamedTuple):
    """All that is known about a group in one partition."""

    topic: str
    partition: int
    offset: int | None
    end: int | None
    lag: Lag
    member: Member | None = None
    progress: Progress | None = None
    log: LogFacts | None = None

    @property
    def age_s(self) -> float | None:
        """The lag in seconds, or a lower bound of it."""
        if self.lag.records == 0:
            return 0.0
        return None if self.log is None or self.lag.records is None else self.log.age_s

    @property
    def is_age_exact(self) -> bool:
        """Whether the lag in seconds is known."""
        return self.age_s is not None and (self.lag.records == 0 or bool(self.log and self.log.is_age_exact))

    @property
    def may_be_behind(self) -> bool:
        """Whether the partition has old records to read, or has records and no commit."""
        return (self.age_s or 0) >= BEHIND_S or (self.lag.problem is Problem.NO_COMMIT and not self.lag.is_empty)

    @property
    def still_s(self) -> float:
        """For how long the committed offset has not advanced."""
        return self.progress.still_s if self.progress else math.inf if self.offset is None else 0.0


class _Pace(NamedTuple):
    """How a member advances in its partitions that are behind."""

    still_s: float
    """For how long none of their offsets has advanced."""
    interval_s: float
    """The group's commit interval."""

    @property
    def patience_s(self) -> float:
        """The time without progress after which the member has stopped."""
        return max(STALLED_S, _INTERVALS_STALLED * self.interval_s)

    @property
    def is_stalled(self) -> bool:
        """Whether the member has stopped."""
        return self.still_s >= self.patience_s


class _Finding(NamedTuple):
    """A cause as it is shown once for all its partitions."""

    cause: Cause
    is_certain: bool = True
    quota: str | None = None


def explained(
    group: GroupFacts | None, states: Sequence[PartitionState], *, has_members: bool
) -> Steps[dict[str, Any]]:
    """Return the JSON fields of a group's lag in seconds, trend and causes. `group` is None if the broker has no facts."""
    found: dict[_Finding, list[PartitionState]] = defaultdict(list)
    rates: dict[str, dict[int, float | None]] = defaultdict(dict)
    members_still_s: dict[str, float] = {}
    for state in states:
        rates[state.topic][state.partition] = state.log.rate if state.log else None
        if state.member is not None and state.may_be_behind:
            members_still_s[state.member.name] = min(state.still_s, members_still_s.get(state.member.name, math.inf))
        yield 1
    oldest_s, is_whole = 0.0, None
    for state in states:
        if state.lag.problem is Problem.NO_LEADER:
            found[_Finding(Cause.NO_LEADER)].append(state)
        elif group is not None and state.may_be_behind:
            pace = _Pace(members_still_s[state.member.name] if state.member else state.still_s, group.commit_interval_s)
            for finding in set(_findings(group, state, pace, rates[state.topic], has_members)):
                found[finding].append(state)
        if not state.lag.is_empty:
            oldest_s, is_whole = max(oldest_s, state.age_s or 0), is_whole is not False and state.is_age_exact
        yield _PARTITION_COST
    return {
        **figure("lag_seconds", oldest_s, is_whole=bool(is_whole)),
        "trend": _trend(states, oldest_s, group.commit_interval_s) if group is not None else None,
        "causes": [_cause(each, found[each]) for cause in Cause for each in found if each.cause is cause],
    }


def _trend(states: Sequence[PartitionState], oldest_s: float, interval_s: float) -> str | None:
    """Compare the rates of appends and commits. Return None unless both are known wherever there is lag."""
    if interval_s > STALLED_S:  # the rates cover only a minute
        return "steady" if oldest_s < _INTERVALS_STALLED * interval_s else None
    produced = consumed = 0.0
    lagging = [each for each in states if each.lag.records != 0 and not each.lag.is_empty]
    for state in lagging:
        if state.log is None or state.log.rate is None or state.progress is None or state.progress.rate is None:
            return None
        produced, consumed = produced + state.log.rate, consumed + state.progress.rate
    if oldest_s < BEHIND_S or abs(produced - consumed) <= _STEADY_SHARE * max(produced, consumed):
        return "steady"
    return "growing" if produced > consumed else "shrinking"


def _findings(
    group: GroupFacts, state: PartitionState, pace: _Pace, rates: dict[int, float | None], has_members: bool
) -> Iterator[_Finding]:
    """Yield the causes of the lag in one partition. `rates` has the append rates of its topic's partitions."""
    departures = [each for each in group.departures_s if each <= _DEPARTURES_S]
    is_unstable = len(departures) >= _DEPARTURES and departures[-1] <= _LAST_DEPARTURE_S
    if not has_members and not is_unstable:
        if state.offset is not None and pace.is_stalled:
            yield _Finding(Cause.NO_MEMBERS)
    elif (group.rebalancing_s or 0) >= STALLED_S:
        yield _Finding(Cause.LONG_REBALANCE)
    elif is_unstable:
        yield _Finding(Cause.REBALANCES)
    if state.member is None or state.member.facts is None or state.log is None:
        return
    owned_s = min([state.member.facts.joined_s, *group.departures_s[-1:]])
    is_watched = owned_s >= pace.patience_s and state.log.watched_s >= STALLED_S
    is_settled = is_watched and group.rebalancing_s is None and not is_unstable
    readers = _readers_of(state, state.member, state.log)
    if not readers and is_settled and pace.is_stalled:
        yield _Finding(Cause.NO_FETCH)
    causes = {_reader_cause(state, state.log, each, pace, is_settled): each for each in readers}
    is_among_them = pace.still_s < _ADVANCING_S or not _DEFAULT_CLIENT_ID.fullmatch(state.member.client_id)
    for cause, reader in causes.items():
        if cause in (None, Cause.SLOW_MEMBER) and _is_hot(state, rates, is_slow=cause is not None):
            yield _Finding(Cause.HOT_PARTITION)
        elif cause is not None:
            is_certain = len(causes) == 1 and (is_among_them or cause is Cause.NO_FETCH)
            yield _Finding(cause, is_certain, reader.quota if cause is Cause.QUOTA else None)


def _readers_of(state: PartitionState, member: Member, log: LogFacts) -> list[Reader]:
    """Return the connections that may be the member's."""
    readers = [each for each in log.readers if all((topic, at) in member.partitions for topic, at in each.fetched)]
    if state.offset is None or state.progress is None:
        return readers
    # A consumer that has committed an offset fetches from there or later.
    return [each for each in readers if each.position >= state.offset or each.idle_s >= state.progress.commit_s]


def _reader_cause(state: PartitionState, log: LogFacts, reader: Reader, pace: _Pace, is_settled: bool) -> Cause | None:
    """Return what delays a connection. A member that has only just got its partition (`is_settled`) is not blamed."""
    if reader.is_read_committed and log.transaction_s is not None and reader.position >= log.stable_offset:
        return Cause.OPEN_TRANSACTION if log.transaction_s >= BEHIND_S else None
    has_more = reader.position < (state.end or 0)
    if reader.quota and has_more:
        return Cause.QUOTA
    if is_settled and pace.is_stalled and has_more and reader.idle_s >= STALLED_S:
        return Cause.NO_FETCH
    if is_settled and reader.held_s >= STALLED_S:
        # A record that was fetched after the last commit may only wait for the next one.
        was_held = pace.still_s < _ADVANCING_S or reader.held_s >= STALLED_S + pace.still_s
        return Cause.NO_COMMIT if pace.is_stalled else Cause.SLOW_MEMBER if was_held else None
    return Cause.BUCKET_READS if reader.waits_for_bucket else None


def _is_hot(state: PartitionState, rates: dict[int, float | None], *, is_slow: bool) -> bool:
    """Whether a partition gets several times the records of any other, and its member advances but does not keep up."""
    rate = rates[state.partition]
    if not rate or len(rates) == 1 or state.still_s >= _ADVANCING_S:
        return False
    others = (each for partition, each in rates.items() if partition != state.partition)
    is_behind = is_slow or (state.lag.records or 0) > rate * STALLED_S
    return is_behind and all(each is not None and each * _HOT_FACTOR <= rate for each in others)


def _cause(finding: _Finding, states: Sequence[PartitionState]) -> dict[str, Any]:
    partitions = [f"{each.topic}-{each.partition}" for each in states]
    members = list(dict.fromkeys(each.member.name for each in states if each.member))
    text, action = _TEXTS[finding.cause]
    if not finding.is_certain:
        text, action = re.sub(r"\{may\}(\w+?)s?\b", r"may \1", text), action + _UNCERTAIN
    return {
        "cause": finding.cause,
        "is_certain": finding.is_certain,
        "text": text.format(may="", quota=finding.quota, members=_some(members), partitions=_some(partitions)),
        "action": action,
        "members": members,
        "partitions": partitions,
    }


def _some(names: Sequence[str]) -> str:
    return ", ".join(names[:_NAMED]) + (f" and {len(names) - _NAMED} more" if len(names) > _NAMED else "")
