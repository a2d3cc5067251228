"""Consumers that work through a backlog, or commit rarely, are not reported as stopped."""

from automq_broker.contract.lag_resource import GroupFacts, LogFacts, MemberFacts, Progress, Reader
from automq_broker.groups.history import GroupHistory
from automq_broker.groups.lag import lag_of
from automq_broker.groups.lag_causes import Member, PartitionState, explained
from automq_broker.groups.record_values import CommittedOffset
from automq_broker.kernel.steps import finish

MEMBER = Member("app", "app", MemberFacts("m", "digest", 1000), {("t", 0), ("t", 1)})


def partition(index, *, age_s, still_s, idle_s=0.0, member=MEMBER):
    """A partition whose member has fetched the record at its offset as soon as it was written."""
    reader = Reader(idle_s, 500, age_s, is_read_committed=False, quota=None, waits_for_bucket=False, fetched=())
    log = LogFacts("t", index, age_s, True, 45, 1.0, 900, None, [reader])
    progress = Progress("t", index, still_s, still_s, 0.0)
    return PartitionState("t", index, 100, 900, lag_of(100, 0, 900, ()), member, progress, log)


def causes(*states, interval_s=5.0, departures_s=()):
    group = GroupFacts(["t"], None, list(departures_s), interval_s, 1)
    found = finish(explained(group, states, has_members=states[0].member is not None))
    return [each["cause"] for each in found["causes"]]


def test_a_partition_that_waits_for_the_backlog_of_another_is_not_stuck():
    for idle_s, alone in ((0, "no_commit"), (80, "no_fetch")):
        waiting = partition(0, age_s=300, still_s=80, idle_s=idle_s)
        assert causes(waiting, partition(1, age_s=300, still_s=3)) == ["slow_member"]
        assert causes(waiting, partition(1, age_s=3, still_s=3)) == [alone]


def test_a_group_has_stopped_only_after_more_than_its_commit_interval():
    for member, cause in ((MEMBER, "no_commit"), (None, "no_members")):
        assert causes(partition(0, age_s=58, still_s=58, member=member), interval_s=60) == []
        assert causes(partition(0, age_s=95, still_s=95, member=member), interval_s=60) == [cause]


def test_a_sole_member_that_keeps_timing_out_is_not_reported_as_gone():
    assert causes(partition(0, age_s=300, still_s=200, member=None), departures_s=(130, 70, 10)) == ["rebalances"]


def test_one_outage_is_not_taken_for_the_commit_interval():
    history, intervals = GroupHistory(), []
    for pause_s in (3600, 60, 60, 1, 60, 900):
        history.before_commit(1000 * pause_s, CommittedOffset(offset=1, commit_ms=0), dict)
        intervals.append(history.commit_interval_s)
    assert intervals == [120, 60, 60, 60, 60, 60]
