"""Scenarios of classic groups, each from the point of view of one client or administrator."""

import pytest
from automq_broker.groups.classic.consumer_protocol import write_assignment
from automq_broker.groups.classic.states import GroupState
from automq_broker.groups.messages import FetchAnswer, LeavingMember, OffsetDeleteRequest, Protocol
from automq_broker.wire import codec
from automq_broker.wire.apis.data_consumer_protocol import (
    ConsumerProtocolSubscription,
    ConsumerProtocolSubscriptionTopicPartition,
)
from automq_broker.wire.codes import ErrorCode as E
from fakes.coordinators.group_log import Bench, durable_view
from fakes.coordinators.topic_facts import TopicFacts


def state_of(bench: Bench, group_id: str = "g") -> GroupState:
    return bench.coordinator.groups[group_id].state


def test_01_a_lone_consumer_is_given_an_id_joins_leads_and_gets_its_own_assignment() -> None:
    bench = Bench()
    member_id, token = bench.join_new("app")
    assert member_id.startswith("app-")
    bench.advance(1)
    answer = bench.answers[token]
    assert (answer.error, answer.generation, answer.leader, answer.protocol_name) == (E.NONE, 1, member_id, "range")
    assert [m.member_id for m in answer.members] == [member_id]
    assert answer.members[0].metadata == b"r"
    synced = bench.sync(
        member_id, 1, assignments=((member_id, b"all"),), protocol_type="consumer", protocol_name="range"
    )
    assert (synced.error, synced.assignment, synced.protocol_name) == (E.NONE, b"all", "range")
    assert state_of(bench) is GroupState.STABLE
    assert bench.heartbeat(member_id, 1) is E.NONE


def test_02_before_version_4_a_client_joins_in_one_step() -> None:
    bench = Bench()
    token = bench.join(requires_known_member_id=False)
    bench.advance(1)
    assert bench.answers[token].error is E.NONE
    assert bench.answers[token].member_id == bench.answers[token].leader


def test_03_newcomers_extend_the_initial_delay_up_to_the_rebalance_timeout() -> None:
    bench = Bench(initial_rebalance_delay_ms=3000)
    _, first = bench.join_new("a", rebalance_timeout_ms=8000)
    bench.advance(2500)
    _, second = bench.join_new("b", rebalance_timeout_ms=8000)
    bench.advance(600)
    assert first not in bench.answers  # extended once by 3 s
    bench.advance(1500)
    _, third = bench.join_new("c", rebalance_timeout_ms=8000)
    bench.advance(8000 - bench.ms + 1000 - 1)
    assert first not in bench.answers  # extended again, by what is left of 8 s
    bench.advance(1)
    assert {bench.answers[t].generation for t in (first, second, third)} == {1}


def test_04_a_third_consumer_makes_all_rejoin_before_any_gets_a_response() -> None:
    bench = Bench()
    a, b = bench.stable("a", "b")
    c, token_c = bench.join_new("c")
    assert bench.heartbeat(a, 1) is E.REBALANCE_IN_PROGRESS
    token_a = bench.join(a)
    assert token_a not in bench.answers
    answer_b = bench.join(b)
    assert answer_b.generation == 2
    assert bench.answers[token_a].generation == bench.answers[token_c].generation == 2
    assert len(bench.answers[token_a].members) == 3
    assert answer_b.members == ()
    waiting = bench.sync(b, 2)
    assert waiting not in bench.answers
    bench.sync(a, 2, assignments=((a, b"1"), (b, b"2")))
    assert bench.answers[waiting].assignment == b"2"
    assert bench.sync(c, 2).assignment == b""  # the leader forgot it; it stays in the group with nothing


def test_05_a_member_that_does_not_rejoin_in_time_is_left_behind() -> None:
    bench = Bench()
    a, b = bench.stable("a", "b", rebalance_timeout_ms=9000)
    token = bench.join(a, protocols=(Protocol("range", b"changed"),), rebalance_timeout_ms=9000)
    bench.advance(8999)
    assert token not in bench.answers
    bench.advance(1)
    assert [m.member_id for m in bench.answers[token].members] == [a]
    assert bench.heartbeat(b, 1) is E.UNKNOWN_MEMBER_ID


def test_06_a_silent_member_is_dropped_after_its_session_and_the_rest_rebalance() -> None:
    bench = Bench()
    a, b = bench.stable("a", "b")
    bench.advance(6000)
    assert bench.heartbeat(a, 1) is E.NONE
    bench.advance(4001)
    assert state_of(bench) is GroupState.PREPARING_REBALANCE
    assert bench.heartbeat(a, 1) is E.REBALANCE_IN_PROGRESS
    assert bench.heartbeat(b, 1) is E.UNKNOWN_MEMBER_ID
    assert bench.join(a).generation == 2


def test_07_a_commit_keeps_the_session_alive_too() -> None:
    bench = Bench()
    (a,) = bench.stable("a")
    for _ in range(5):
        bench.advance(9000)
        assert bench.commit(7, member_id=a, generation=1).error is E.NONE
    assert state_of(bench) is GroupState.STABLE


def test_08_an_unused_member_id_does_not_block_a_rebalance_for_ever() -> None:
    bench = Bench()
    (a,) = bench.stable("a", rebalance_timeout_ms=300_000)
    asked = bench.join(client_id="ghost")
    assert asked.error is E.MEMBER_ID_REQUIRED
    token = bench.join(a, protocols=(Protocol("range", b"changed"),), rebalance_timeout_ms=300_000)
    bench.advance(9_999)
    assert token not in bench.answers
    bench.advance(1)
    assert bench.answers[token].generation == 2
    assert bench.join(asked.member_id).error is E.UNKNOWN_MEMBER_ID


def test_09_a_leaving_member_starts_one_rebalance_and_the_last_one_empties_the_group() -> None:
    bench = Bench()
    a, b = bench.stable("a", "b")
    assert bench.leave(LeavingMember(a)).member_errors == (E.NONE,)
    assert state_of(bench) is GroupState.PREPARING_REBALANCE
    assert bench.coordinator.groups["g"].leader == b
    assert bench.leave(LeavingMember(b), LeavingMember("stranger")).member_errors == (E.NONE, E.UNKNOWN_MEMBER_ID)
    assert state_of(bench) is GroupState.EMPTY
    assert bench.coordinator.groups["g"].generation == 2
    assert bench.reloaded().groups["g"].generation == 2


def test_10_an_unchanged_rejoin_causes_a_rebalance_only_for_the_leader() -> None:
    bench = Bench()
    a, b = bench.stable("a", "b")
    answer = bench.join(b)
    assert (answer.error, answer.generation, answer.leader, answer.members) == (E.NONE, 1, a, ())
    assert state_of(bench) is GroupState.STABLE
    bench.join(a)
    assert state_of(bench) is GroupState.PREPARING_REBALANCE


def test_11_a_member_that_missed_its_join_response_gets_the_current_generation() -> None:
    bench = Bench()
    a, token = bench.join_new("a")
    bench.advance(1)
    again = bench.join(a)
    assert again == bench.answers[token]


def test_12_a_static_member_rejoins_without_a_rebalance_and_fences_its_old_id() -> None:
    bench = Bench()
    token = bench.join(instance_id="i1")
    bench.advance(1)
    old = bench.answers[token].member_id
    bench.sync(old, 1, instance_id="i1", assignments=((old, b"mine"),))
    back = bench.join(instance_id="i1")
    assert back.error is E.NONE
    assert back.member_id != old
    assert (back.generation, back.leader, back.skip_assignment) == (1, back.member_id, True)
    assert [m.instance_id for m in back.members] == ["i1"]
    assert state_of(bench) is GroupState.STABLE
    assert bench.sync(back.member_id, 1, instance_id="i1").assignment == b"mine"
    assert bench.heartbeat(old, 1, instance_id="i1") is E.FENCED_INSTANCE_ID
    assert bench.commit(1, member_id=old, generation=1, instance_id="i1").error is E.FENCED_INSTANCE_ID
    assert bench.join(old, instance_id="i1").error is E.FENCED_INSTANCE_ID
    assert bench.sync(old, 1, instance_id="i1").error is E.FENCED_INSTANCE_ID
    assert bench.leave(LeavingMember(old, "i1")).member_errors == (E.FENCED_INSTANCE_ID,)
    assert bench.reloaded().groups["g"].static_members == {"i1": back.member_id}


@pytest.mark.parametrize("refusal", [None, E.COORDINATOR_NOT_AVAILABLE])
def test_a_static_member_that_dies_while_its_rejoin_is_written_loses_its_partitions(
    refusal: E | None,
) -> None:
    bench = Bench()
    token = bench.join(instance_id="i1")
    bench.advance(1)
    bench.sync(bench.answers[token].member_id, 1, instance_id="i1")
    bench.holds = True
    bench.join(instance_id="i1")
    bench.advance(15_000)  # longer than its session
    bench.refuses = refusal
    bench.let_go()
    bench.advance(9_999)
    assert state_of(bench) is GroupState.STABLE
    bench.advance(1)
    assert state_of(bench) is GroupState.EMPTY


def test_13_before_version_9_a_returning_static_leader_gets_its_old_id_as_leader() -> None:
    bench = Bench()
    token = bench.join(instance_id="i1")
    bench.advance(1)
    old = bench.answers[token].member_id
    bench.sync(old, 1, instance_id="i1", assignments=((old, b"mine"),))
    back = bench.join(instance_id="i1", can_skip_assignment=False)
    assert (back.leader, back.members, back.skip_assignment) == (old, (), False)


def test_14_a_static_member_returning_with_another_protocol_starts_a_rebalance() -> None:
    bench = Bench()
    token = bench.join(instance_id="i1")
    bench.advance(1)
    old = bench.answers[token].member_id
    bench.sync(old, 1, instance_id="i1", assignments=((old, b"mine"),))
    back = bench.join(instance_id="i1", protocols=(Protocol("roundrobin", b"only this"),))
    assert (back.generation, back.protocol_name) == (2, "roundrobin")


def cooperative(topics: str, *owned: int) -> tuple[Protocol, ...]:
    """What a consumer of one-letter topics offers that has these partitions of `a`."""
    rows = [ConsumerProtocolSubscriptionTopicPartition(topic="a", partitions=list(owned))]
    said = ConsumerProtocolSubscription(topics=list(topics), owned_partitions=rows)
    return (Protocol("cooperative-sticky", b"\0\1" + codec.encode(said, 1)),)


@pytest.mark.parametrize("is_reloaded", [False, True])
@pytest.mark.parametrize(
    ("owned", "topics", "rebalances"),
    [((0,), "ba", False), ((0, 1), "ab", False), ((0, 1, 2), "ab", True), ((0,), "abc", True), ((0,), "a", True)],
)
def test_a_static_member_with_other_topics_or_an_open_revocation_rebalances(
    owned: tuple[int, ...], topics: str, rebalances: bool, is_reloaded: bool
) -> None:
    """No other member would ask for one, so the new topic or the revoked partition would stay unread."""
    bench = Bench()
    token = bench.join(instance_id="i1", protocols=cooperative("ab", *owned))
    bench.advance(1)
    old = bench.answers[token].member_id
    bench.sync(old, 1, instance_id="i1", assignments=((old, write_assignment({"a": frozenset({0, 1})}, 1)),))
    if is_reloaded:
        bench.coordinator = bench.reloaded()
    back = bench.join(instance_id="i1", protocols=cooperative(topics))
    assert (back.generation, back.skip_assignment) == ((2, False) if rebalances else (1, True))


@pytest.mark.parametrize(
    ("assignor", "partitions", "rebalances"), [("range", 2, False), ("range", 3, True), ("our-own", 3, False)]
)
def test_a_static_leader_that_was_away_while_a_topic_grew_assigns_again(
    assignor: str, partitions: int, rebalances: bool
) -> None:
    """An application's own assignor may leave partitions out on purpose. Topic `b` does not exist."""
    bench = Bench(TopicFacts(a=2))
    protocols = (Protocol(assignor, cooperative("ab")[0].metadata),)
    tokens = [bench.join(instance_id=each, protocols=protocols) for each in ("i1", "i2")]
    bench.advance(1)
    ids = [bench.answers[token].member_id for token in tokens]
    given = tuple((each, write_assignment({"a": frozenset({index})}, 1)) for index, each in enumerate(ids))
    bench.sync(ids[0], 1, instance_id="i1", assignments=given)
    bench.topics.grow("a", partitions)
    bench.join(instance_id="i1", protocols=protocols)
    assert state_of(bench) is (GroupState.PREPARING_REBALANCE if rebalances else GroupState.STABLE)


def static_pair() -> tuple[Bench, str]:
    """A stable group of the instances `i1`, which leads, and `i2`; with the member id of `i1`."""
    bench = Bench()
    tokens = [bench.join(instance_id=each, protocols=cooperative("a")) for each in ("i1", "i2")]
    bench.advance(1)
    for each in tokens:
        bench.sync(bench.answers[each].member_id, 1)
    return bench, bench.answers[tokens[0]].member_id


@pytest.mark.parametrize("cause", ["other topics", "during a rebalance", "after it was removed"])
def test_a_static_member_rejoining_in_a_rebalance_survives_a_coordinator_move(cause: str) -> None:
    """The log would name its former id until the leader has assigned, and a fenced consumer ends for good."""
    bench, leader = static_pair()
    if cause == "during a rebalance":
        bench.join(instance_id="i3", protocols=cooperative("a"))
    elif cause == "after it was removed":
        bench.leave(LeavingMember("", "i2"))
    said = {"instance_id": "i2", "protocols": cooperative("ab" if cause == "other topics" else "a")}
    token = bench.join(**said)
    bench.join(leader, instance_id="i1", protocols=cooperative("a"))
    back = bench.answers[token]
    bench.coordinator = bench.reloaded()
    bench.run(bench.coordinator.on_loaded(bench.now))
    assert bench.sync(back.member_id, back.generation, instance_id="i2").error is E.ILLEGAL_GENERATION
    bench.join(back.member_id, **said)
    assert state_of(bench) is (GroupState.PREPARING_REBALANCE if cause == "other topics" else GroupState.STABLE)


@pytest.mark.parametrize("refusal", [None, E.NOT_COORDINATOR])
def test_a_static_member_gets_its_new_id_only_once_it_is_durable(refusal: E | None) -> None:
    bench, leader = static_pair()
    bench.holds = True
    token = bench.join(instance_id="i2", protocols=cooperative("ab"))
    assert bench.join(leader, instance_id="i1", protocols=cooperative("a")).generation == 2
    for _ in range(3):  # longer than its session
        bench.heartbeat(leader, 2)
        bench.advance(5000)
    assert token not in bench.answers
    bench.refuses = refusal
    bench.let_go()
    back = bench.answers[token]
    assert (back.error, bool(back.member_id)) == (refusal or E.NONE, refusal is None)
    for _ in range(2):  # it has died, and is still watched
        assert bench.heartbeat(leader, 2) is E.NONE
        bench.advance(5000)
    assert bench.heartbeat(leader, 2) is E.REBALANCE_IN_PROGRESS


def test_a_static_member_whose_id_is_not_durable_yet_takes_part_in_a_rebalance() -> None:
    bench, leader = static_pair()
    bench.holds = True
    token = bench.join(instance_id="i2", protocols=cooperative("ab"))
    bench.join(leader, instance_id="i1", protocols=cooperative("a"))
    bench.join(instance_id="i3", protocols=cooperative("a"))
    bench.let_go()
    assert token not in bench.answers
    bench.join(leader, instance_id="i1", protocols=cooperative("a"))
    assert bench.answers[token].generation == 3


def test_a_durable_former_id_does_not_release_a_static_members_new_id() -> None:
    bench, leader = static_pair()
    bench.holds = True
    for topics in ("ab", "abc"):
        token = bench.join(instance_id="i2", protocols=cooperative(topics))
        bench.join(leader, instance_id="i1", protocols=cooperative("a"))
    bench.let_go(1)
    assert token not in bench.answers
    bench.let_go()
    assert bench.answers[token].member_id in bench.reloaded().groups["g"].members


@pytest.mark.parametrize("is_first", [True, False], ids=["of the group", "of the member"])
@pytest.mark.parametrize("refusal", [None, E.COORDINATOR_NOT_AVAILABLE])
def test_a_static_member_restarting_during_its_first_sync_survives_a_move(is_first: bool, refusal: E | None) -> None:
    bench = Bench() if is_first else static_pair()[0]

    def join_all() -> int:
        token: int = bench.join(instance_id="new", protocols=cooperative("a"))
        for instance, other in list(bench.coordinator.groups["g"].static_members.items()):
            if instance != "new":
                bench.join(other, instance_id=instance, protocols=cooperative("a"))
        return token

    token = join_all()
    bench.advance(1)
    bench.holds = True
    bench.sync(bench.answers[token].leader, bench.answers[token].generation)
    token = join_all()
    assert isinstance(token, int), "answered while its former id was on its way to the log"
    assert token not in bench.answers
    bench.refuses = refusal
    bench.let_go(1)
    assert token not in bench.answers
    bench.refuses = None
    bench.let_go()
    assert bench.reloaded().groups["g"].member_fault(bench.answers[token].member_id, "new") is E.NONE


def test_a_new_id_also_waits_behind_a_pending_record_without_members() -> None:
    bench, _ = static_pair()
    bench.holds = True
    bench.leave(LeavingMember("", "i1"), LeavingMember("", "i2"))
    token = bench.join(instance_id="i2", protocols=cooperative("a"))
    bench.advance(1)
    assert token not in bench.answers
    bench.let_go()
    assert bench.answers[token].error is E.NONE
    assert not bench.reloaded().groups["g"].members, "those that were removed stay so"


def test_a_rebalance_after_a_static_member_has_gone_writes_no_new_id_for_it() -> None:
    bench, leader = static_pair()
    bench.leave(LeavingMember("", "i2"))
    written = len(bench.log)
    assert bench.join(leader, instance_id="i1", protocols=cooperative("a")).generation == 2
    assert len(bench.log) == written


def test_a_static_leader_rejoining_in_a_rebalance_leads_at_the_next_coordinator() -> None:
    bench, _ = static_pair()
    other = bench.coordinator.groups["g"].static_members["i2"]
    token = bench.join(instance_id="i1", protocols=cooperative("ab"))
    bench.join(other, instance_id="i2", protocols=cooperative("a"))
    assert bench.reloaded().groups["g"].durable.leader == bench.answers[token].member_id


def test_a_static_follower_rejoins_without_a_rebalance_despite_unassigned_partitions() -> None:
    """The leader watches the topics, and may not be allowed to see this one."""
    bench, _ = static_pair()
    bench.topics.create("a", 2)
    assert bench.join(instance_id="i2", protocols=cooperative("a")).generation == 1


@pytest.mark.parametrize("may_see", [False, True])
def test_a_static_leader_rebalances_for_no_topic_that_it_may_not_see(may_see: bool) -> None:
    """It would leave the topic out again, and so at each of its restarts."""
    bench, _ = static_pair()
    bench.topics.create("a", 2)
    bench.join(instance_id="i1", protocols=cooperative("a"), may_see=lambda _: may_see)
    assert state_of(bench) is (GroupState.PREPARING_REBALANCE if may_see else GroupState.STABLE)


def test_the_bytes_of_a_static_member_that_is_no_consumer_are_not_taken_for_a_subscription() -> None:
    bench = Bench()
    said = {"instance_id": "i1", "protocol_type": "other"}
    token = bench.join(protocols=cooperative("a"), **said)
    bench.advance(1)
    bench.sync(bench.answers[token].member_id, 1)
    assert bench.join(protocols=cooperative("b"), **said).generation == 1


def test_an_empty_group_is_loaded_without_a_rebalance() -> None:
    """Its record names no leader either; a new generation would restart the retention of its offsets."""
    bench = Bench()
    bench.leave(LeavingMember(*bench.stable("one")))
    bench.coordinator = bench.reloaded()
    bench.run(bench.coordinator.on_loaded(bench.now))
    assert state_of(bench) is GroupState.EMPTY


def test_15_a_stopped_static_member_stays_through_rebalances_until_its_session_ends() -> None:
    bench = Bench()
    token = bench.join(instance_id="i1", rebalance_timeout_ms=1000)
    bench.advance(1)
    old = bench.answers[token].member_id
    bench.sync(old, 1, instance_id="i1", assignments=((old, b"mine"),))
    b, token_b = bench.join_new("b", rebalance_timeout_ms=1000)
    bench.advance(1000)
    answer = bench.answers[token_b]
    assert (answer.generation, answer.leader) == (2, b)
    assert {m.member_id for m in answer.members} == {old, b}
    bench.sync(b, 2)
    bench.advance(60_000)
    assert old not in bench.coordinator.groups["g"].members


def test_16_a_static_member_that_returns_while_the_leader_assigns_starts_a_new_round() -> None:
    bench = Bench()
    tokens = [bench.join(instance_id=name) for name in ("i1", "i2")]
    bench.advance(1)
    one, two = (bench.answers[t].member_id for t in tokens)
    waiting = bench.sync(one, 1, instance_id="i1") if bench.answers[tokens[0]].leader != one else bench.sync(two, 1)
    back = bench.join(instance_id="i2")
    assert bench.answers[waiting].error in (E.REBALANCE_IN_PROGRESS, E.FENCED_INSTANCE_ID)
    assert isinstance(back, int)
    assert back not in bench.answers
    assert state_of(bench) is GroupState.PREPARING_REBALANCE


def test_17_an_admin_removes_a_static_member_by_its_instance_id_alone() -> None:
    bench = Bench()
    token = bench.join(instance_id="i1")
    bench.advance(1)
    member_id = bench.answers[token].member_id
    bench.sync(member_id, 1, instance_id="i1")
    answer = bench.leave(LeavingMember("", "i1"), LeavingMember("", "i9"), LeavingMember("", None))
    assert answer.member_errors == (E.NONE, E.UNKNOWN_MEMBER_ID, E.UNKNOWN_MEMBER_ID)
    assert state_of(bench) is GroupState.EMPTY


def test_18_the_assignment_is_sent_only_once_it_is_durable() -> None:
    bench = Bench()
    a, _token = bench.join_new("a")
    bench.advance(1)
    bench.holds = True
    waiting = bench.sync(a, 1, assignments=((a, b"x"),))
    assert waiting not in bench.answers
    assert state_of(bench) is GroupState.COMPLETING_REBALANCE
    again = bench.sync(a, 1, assignments=((a, b"y"),))
    assert bench.answers[waiting].error is E.REBALANCE_IN_PROGRESS  # given up by its client; the first write goes on
    bench.let_go()
    assert bench.answers[again].assignment == b"x"
    assert state_of(bench) is GroupState.STABLE
    assert durable_view(bench.reloaded()) == durable_view(bench.coordinator)


def test_19_a_failed_write_of_the_assignment_makes_all_members_rejoin() -> None:
    bench = Bench()
    a, _ = bench.join_new("a")
    bench.advance(1)
    bench.refuses = E.COORDINATOR_NOT_AVAILABLE
    assert bench.sync(a, 1, assignments=((a, b"x"),)).error is E.COORDINATOR_NOT_AVAILABLE
    bench.refuses = None
    assert bench.heartbeat(a, 1) is E.REBALANCE_IN_PROGRESS
    assert bench.join(a).generation == 2


def test_20_members_that_never_sync_are_dropped_after_the_rebalance_timeout() -> None:
    bench = Bench()
    a, _ = bench.join_new("a", rebalance_timeout_ms=5000, session_timeout_ms=30_000)
    b, _ = bench.join_new("b", rebalance_timeout_ms=5000, session_timeout_ms=30_000)
    bench.advance(1)
    bench.sync(a, 1, assignments=((a, b"x"), (b, b"y")))
    assert state_of(bench) is GroupState.STABLE
    bench.advance(5000)
    assert list(bench.coordinator.groups["g"].members) == [a]
    assert bench.heartbeat(a, 1) is E.REBALANCE_IN_PROGRESS


def test_21_a_simple_consumer_commits_without_a_group_and_reads_back_offset_and_metadata() -> None:
    bench = Bench()
    assert bench.commit(42, metadata="ünïcode ✓").error is E.NONE
    value = bench.fetch().offsets["t"][0]
    assert (value.offset, value.metadata, value.leader_epoch) == (42, "ünïcode ✓", -1)
    assert bench.position(partition=1) is None
    assert bench.position(group_id="nobody") is None


def test_22_commits_of_non_members_to_a_group_with_members_are_refused() -> None:
    bench = Bench()
    (a,) = bench.stable("a")
    assert bench.commit(1).error is E.UNKNOWN_MEMBER_ID
    assert bench.commit(1, member_id="x", generation=1).error is E.UNKNOWN_MEMBER_ID
    assert bench.commit(1, member_id=a, generation=0).error is E.ILLEGAL_GENERATION
    assert bench.commit(1, member_id=a, generation=-1).error is E.ILLEGAL_GENERATION
    assert bench.commit(1, member_id=a, generation=1).error is E.NONE
    assert bench.commit(1, group_id="new", member_id="x", generation=3).error is E.GROUP_ID_NOT_FOUND
    old = {"group_id": "new", "member_id": "x", "generation": 3, "knows_missing_groups": False}
    assert bench.commit(1, **old).error is E.ILLEGAL_GENERATION


def test_23_commits_wait_out_the_sync_phase_but_are_taken_while_preparing() -> None:
    bench = Bench()
    a, b = bench.stable("a", "b")
    bench.join(a)
    assert bench.commit(5, member_id=b, generation=1).error is E.NONE
    bench.join(b)
    assert state_of(bench) is GroupState.COMPLETING_REBALANCE
    assert bench.commit(6, member_id=b, generation=2).error is E.REBALANCE_IN_PROGRESS


def test_24_metadata_beyond_the_limit_fails_alone_and_counts_utf16_units() -> None:
    bench = Bench(offset_metadata_length_max=4)
    assert bench.commit(1, metadata="12345").too_large == {("t", 0)}
    assert bench.position() is None
    assert bench.commit(2, metadata="😀😀").too_large == frozenset()
    assert bench.commit(3, metadata="😀😀x").too_large == {("t", 0)}
    assert bench.position() == 2


def test_25_a_pipelined_offset_fetch_sees_the_preceding_commit() -> None:
    bench = Bench()
    bench.commit(1)
    bench.holds = True
    committed = bench.commit(2)
    asked = bench.fetch()
    later = bench.commit(3)
    assert committed not in bench.answers
    assert asked not in bench.answers
    bench.let_go(1)
    assert bench.answers[committed].error is E.NONE
    assert bench.answers[asked].offsets["t"][0].offset == 2
    assert later not in bench.answers  # a steady stream of commits does not starve a reader


def test_26_a_refused_commit_changes_nothing() -> None:
    bench = Bench()
    bench.commit(1)
    bench.refuses = E.COORDINATOR_NOT_AVAILABLE
    assert bench.commit(2).error is E.COORDINATOR_NOT_AVAILABLE
    assert bench.position() == 1


def test_27_deleting_a_group_needs_it_empty_and_forgets_its_offsets() -> None:
    bench = Bench()
    (a,) = bench.stable("a")
    bench.commit(1, member_id=a, generation=1)
    assert bench.ask("delete", "g").error is E.NON_EMPTY_GROUP
    assert bench.ask("delete", "nobody").error is E.GROUP_ID_NOT_FOUND
    bench.leave(LeavingMember(a))
    assert bench.ask("delete", "g").error is E.NONE
    assert bench.position() is None
    assert bench.reloaded().groups == {}


def test_28_a_pending_commit_does_not_survive_a_confirmed_deletion() -> None:
    bench = Bench()
    bench.holds = True
    bench.commit(1)
    deleted = bench.ask("delete", "g")
    assert deleted not in bench.answers
    bench.let_go()
    bench.let_go()
    assert bench.answers[deleted].error is E.NONE
    assert bench.reloaded().groups == {}


def test_29_a_deletion_that_was_refused_leaves_the_group_as_it_was() -> None:
    bench = Bench()
    bench.commit(1)
    bench.refuses = E.NOT_COORDINATOR
    assert bench.ask("delete", "g").error is E.NOT_COORDINATOR
    bench.refuses = None
    assert bench.position() == 1


def test_30_offsets_of_consumed_topics_cannot_be_deleted_but_others_can() -> None:
    bench = Bench()
    subscription = b"\0\1" + b"\0\0\0\1" + b"\0\4used" + b"\0\0\0\0"
    (a,) = bench.stable("a", protocols=(Protocol("range", subscription),))
    for topic in ("used", "unused"):
        bench.commit(5, topic=topic, member_id=a, generation=1)
    answer = bench.ask("offset_delete", OffsetDeleteRequest("g", (("used", 0), ("unused", 0), ("never", 0))))
    assert (answer.error, answer.subscribed) == (E.NONE, {"used"})
    assert bench.position(topic="used") == 5
    assert bench.position(topic="unused") is None
    assert bench.ask("offset_delete", OffsetDeleteRequest("x", ())).error is E.GROUP_ID_NOT_FOUND


def test_31_groups_of_other_protocol_types_must_be_empty_for_offset_deletion() -> None:
    bench = Bench()
    bench.stable("a", protocol_type="connect")
    answer = bench.ask("offset_delete", OffsetDeleteRequest("g", (("t", 0),)))
    assert answer.error is E.NON_EMPTY_GROUP


def test_32_offset_retention_counts_from_when_the_group_became_empty() -> None:
    day = 24 * 3600 * 1000
    bench = Bench(offsets_retention_ms=day, offsets_check_interval_ms=3600_000)
    (a,) = bench.stable("a", session_timeout_ms=1_800_000)
    bench.commit(5, member_id=a, generation=1)
    for _ in range(30):
        bench.advance(3600_000 // 4 * 1)
        bench.heartbeat(a, 1)
    bench.advance(100)
    assert bench.position() == 5
    bench.leave(LeavingMember(a))
    bench.advance(day - 3600_000)
    assert bench.position() == 5
    bench.advance(2 * 3600_000)
    assert bench.coordinator.groups == {}
    assert bench.reloaded().groups == {}


def test_33_a_simple_group_loses_each_offset_a_retention_after_its_commit() -> None:
    bench = Bench(offsets_retention_ms=10_000, offsets_check_interval_ms=1000)
    bench.commit(1, topic="old")
    bench.advance(6000)
    bench.commit(2, topic="new")
    bench.advance(5000)
    assert bench.position(topic="old") is None
    assert bench.position(topic="new") == 2


def test_34_a_stable_consumer_group_expires_only_unsubscribed_topics() -> None:
    bench = Bench(offsets_retention_ms=10_000, offsets_check_interval_ms=1000)
    subscription = b"\0\1" + b"\0\0\0\1" + b"\0\4used" + b"\0\0\0\0"
    (a,) = bench.stable("a", protocols=(Protocol("range", subscription),), session_timeout_ms=60_000)
    for topic in ("used", "unused"):
        bench.commit(5, topic=topic, member_id=a, generation=1)
    bench.advance(20_000)
    assert (bench.position(topic="used"), bench.position(topic="unused")) == (5, None)


def test_35_positions_in_deleted_topics_are_forgotten() -> None:
    bench = Bench()
    bench.commit(1, topic="gone")
    bench.commit(2, topic="kept")
    for group_id in bench.coordinator.names():
        bench.run(bench.coordinator.on_topics_deleted(group_id, frozenset({"gone", "other"}), bench.now))
    assert (bench.position(topic="gone"), bench.position(topic="kept")) == (None, 2)
    assert durable_view(bench.reloaded()) == durable_view(bench.coordinator)


def test_36_a_full_group_turns_newcomers_away() -> None:
    bench = Bench(group_max_size=2)
    a, _b = bench.stable("a", "b")
    assert bench.join(client_id="c").error is E.GROUP_MAX_SIZE_REACHED
    assert bench.heartbeat(a, 1) is E.NONE


def test_37_after_the_limit_was_lowered_the_last_to_rejoin_stays_out() -> None:
    bench = Bench()
    ids = bench.stable("a", "b", "c")
    smaller = Bench(group_max_size=2)
    smaller.log = bench.log
    smaller.coordinator = smaller.reloaded()
    smaller.run(smaller.coordinator.on_loaded(smaller.now))
    assert smaller.heartbeat(ids[0], 1) is E.REBALANCE_IN_PROGRESS
    tokens = [smaller.join(ids[0]), smaller.join(ids[1])]
    assert smaller.join(ids[2]).error is E.GROUP_MAX_SIZE_REACHED
    assert {smaller.answers[t].generation for t in tokens} == {2}


def test_38_a_broker_restart_keeps_the_generation_and_gives_members_a_whole_session() -> None:
    bench = Bench()
    a, b = bench.stable("a", "b")
    bench.commit(9, member_id=a, generation=1)
    after = Bench()
    after.coordinator = bench.reloaded()
    after.run(after.coordinator.on_loaded(after.now))
    assert after.heartbeat(a, 1) is E.NONE
    assert after.sync(b, 1).assignment == f"for {b}".encode()
    assert after.position() == 9
    after.advance(9_999)
    assert after.coordinator.groups["g"].state is GroupState.STABLE
    after.advance(2)
    assert b not in after.coordinator.groups["g"].members


def test_39_a_partition_move_fails_all_waiting_requests() -> None:
    bench = Bench()
    _a, _token = bench.join_new("a")
    bench.stable("x", "y", group_id="h")
    bench.commit(1, group_id="s")
    bench.holds = True
    committed = bench.commit(2, group_id="s")
    asked = bench.fetch(group_id="s")
    joining = bench.join(group_id="j", requires_known_member_id=False)
    bench.run(bench.coordinator.on_unload(bench.now))
    assert bench.answers[joining].error is E.NOT_COORDINATOR
    assert bench.answers[asked].error is E.NOT_COORDINATOR
    bench.let_go()
    assert bench.answers[committed].error is E.NONE  # it was in the log before the partition closed


def test_40_a_client_that_repeats_its_join_gets_both_answered() -> None:
    bench = Bench()
    a, b = bench.stable("a", "b")
    first = bench.join(a)
    second = bench.join(a)
    assert bench.answers[first].error is E.REBALANCE_IN_PROGRESS
    bench.join(b)
    assert bench.answers[second].generation == 2


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"session_timeout_ms": 5999}, E.INVALID_SESSION_TIMEOUT),
        ({"session_timeout_ms": 1_800_001}, E.INVALID_SESSION_TIMEOUT),
        ({"protocol_type": ""}, E.INCONSISTENT_GROUP_PROTOCOL),
        ({"protocols": ()}, E.INCONSISTENT_GROUP_PROTOCOL),
    ],
)
def test_41_impossible_joins_are_refused(changes: dict[str, object], error: E) -> None:
    assert Bench().join(**changes).error is error


def test_42_a_member_that_shares_no_protocol_with_the_others_cannot_join() -> None:
    bench = Bench()
    (a,) = bench.stable("a")
    assert bench.join(protocols=(Protocol("sticky", b""),)).error is E.INCONSISTENT_GROUP_PROTOCOL
    assert bench.join(protocol_type="connect").error is E.INCONSISTENT_GROUP_PROTOCOL
    assert bench.sync(a, 1, protocol_name="sticky").error is E.INCONSISTENT_GROUP_PROTOCOL
    assert bench.sync(a, 1, protocol_type="connect").error is E.INCONSISTENT_GROUP_PROTOCOL
    assert bench.sync(a, 1).error is E.NONE


def test_43_the_protocol_that_most_members_prefer_among_the_common_ones_is_chosen() -> None:
    bench = Bench()
    both = (Protocol("x", b"x"), Protocol("y", b"y"))
    turned = (Protocol("y", b"y"), Protocol("x", b"x"))
    tokens = [bench.join_new(c, protocols=p)[1] for c, p in (("a", both), ("b", turned), ("c", turned))]
    bench.advance(1)
    assert bench.answers[tokens[0]].protocol_name == "y"
    assert {m.metadata for m in bench.answers[tokens[0]].members} == {b"y"}


def test_44_callers_must_retry_while_a_groups_deletion_is_written() -> None:
    bench = Bench()
    bench.commit(1)
    bench.holds = True
    deleted = bench.ask("delete", "g")
    assert bench.commit(2).error is E.COORDINATOR_NOT_AVAILABLE
    assert bench.join().error is E.COORDINATOR_NOT_AVAILABLE
    assert bench.ask("delete", "g").error is E.GROUP_ID_NOT_FOUND
    assert list(bench.coordinator.listed()) == []
    asked = bench.fetch()
    bench.let_go()
    assert bench.answers[deleted].error is E.NONE
    assert bench.answers[asked] == FetchAnswer()
    bench.holds = False
    assert bench.commit(3).error is E.NONE
    assert durable_view(bench.reloaded()) == durable_view(bench.coordinator)


def test_45_a_group_with_a_pending_deletion_can_be_unloaded() -> None:
    bench = Bench()
    bench.commit(1)
    bench.holds = True
    deleted = bench.ask("delete", "g")
    asked = bench.fetch()
    bench.run(bench.coordinator.on_unload(bench.now))
    assert bench.answers[asked].error is E.NOT_COORDINATOR
    bench.refuses = E.NOT_COORDINATOR
    bench.let_go()
    assert bench.answers[deleted].error is E.NOT_COORDINATOR


def test_a_member_that_syncs_late_has_a_whole_session_from_its_assignment_on() -> None:
    """It counts its session from that answer, and would go on reading what the group has given to another."""
    bench = Bench()
    a, b = bench.stable("a", "b")
    bench.advance(9_000)
    assert bench.heartbeat(a, 1) is E.NONE
    assert bench.sync(b, 1).error is E.NONE
    bench.advance(9_999)
    assert bench.heartbeat(a, 1) is E.NONE
    bench.advance(1)
    assert bench.heartbeat(a, 1) is E.REBALANCE_IN_PROGRESS
