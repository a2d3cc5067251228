"""Tests of the server-side assignors and of subscription patterns."""

import random
from uuid import UUID

import pytest
from automq_broker.groups.consumer.assignors import Candidate, assign_ranges, assign_uniformly
from automq_broker.groups.consumer.patterns import check, matching
from automq_broker.groups.modern.partitions import Partitions
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import finish
from hypothesis import given, settings
from hypothesis import strategies as st

A, B, C = (UUID(int=number) for number in (1, 2, 3))


def members(*topics: frozenset[UUID], former: dict[str, Partitions] | None = None) -> list[Candidate]:
    return [Candidate(f"m{n}", None, each, (former or {}).get(f"m{n}", {})) for n, each in enumerate(topics)]


def places(partitions: Partitions) -> set[tuple[UUID, int]]:
    return {(topic_id, index) for topic_id, indexes in partitions.items() for index in indexes}


def test_ranges_of_equal_topics_are_read_together() -> None:
    both = frozenset({A, B})
    found = finish(assign_ranges(members(both, both, both), {A: 4, B: 4}))
    assert found["m0"] == {A: {0, 1}, B: {0, 1}}
    assert found["m2"] == {A: {3}, B: {3}}
    statics = [Candidate("z", "i1", both, {}), Candidate("a", None, both, {}), Candidate("b", "i0", both, {})]
    assert [name for name, parts in finish(assign_ranges(statics, {A: 3, B: 0})).items() if 0 in parts[A]] == ["b"]


@settings(max_examples=150, deadline=None)
@given(st.integers(0, 2**32))
def test_all_partitions_are_assigned_evenly_and_only_to_subscribers(seed: int) -> None:
    rng = random.Random(seed)
    ids = [UUID(int=number) for number in range(1, rng.randint(2, 7))]
    sizes = {topic_id: rng.randint(1, 9) for topic_id in ids}
    is_alike = rng.random() < 0.5
    topics = [
        frozenset(ids if is_alike else rng.sample(ids, rng.randint(1, len(ids)))) for _ in range(rng.randint(1, 6))
    ]
    former: dict[str, Partitions] = {}
    for _ in range(3):
        found = finish(assign_uniformly(members(*topics, former=former), sizes))
        loads = [len(places(each)) for each in found.values()]
        dealt = [place for each in found.values() for place in places(each)]
        wanted = {(each, index) for each in frozenset().union(*topics) for index in range(sizes[each])}
        assert len(dealt) == len(set(dealt))
        assert set(dealt) == wanted
        assert all(each.keys() <= topics[int(name[1:])] for name, each in found.items())
        if is_alike:
            assert max(loads) - min(loads) <= 1
            assert finish(assign_uniformly(members(*topics, former=found), sizes)) == found, "nothing moves for nothing"
        former = found
        topics = [*topics, topics[0]] if rng.random() < 0.5 else topics
        sizes[ids[0]] += rng.randint(0, 3)


def test_one_more_member_moves_no_more_than_its_share() -> None:
    topics = frozenset({A, B, C})
    sizes = {A: 40, B: 30, C: 30}
    before = finish(assign_uniformly(members(*[topics] * 9), sizes))
    after = finish(assign_uniformly(members(*[topics] * 10, former=before), sizes))
    assert sum(len(places(before[name]) - places(after[name])) for name in before) == 10


def test_different_subscriptions_are_evened_out_as_far_as_they_allow() -> None:
    found = finish(assign_uniformly(members(frozenset({A}), frozenset({A, B})), {A: 6, B: 2}))
    assert [len(places(each)) for each in found.values()] == [4, 4]


@pytest.mark.parametrize("first", [1, 250, 498])
def test_a_large_group_with_two_subscriptions_is_balanced_after_it_grows(first: int) -> None:
    ids = [UUID(int=number) for number in range(3000)]
    sizes, topics = dict.fromkeys(ids, 3), [frozenset(ids[::2]), frozenset(ids[1::2])] * 250
    before = finish(assign_uniformly(members(*topics[:first]), sizes))
    after = finish(assign_uniformly(members(*topics, former=before), sizes))
    assert {len(places(each)) for each in after.values()} == {18}
    assert all(places(after[name]) <= places(before[name]) for name in before), "only new members gain partitions"


NAMES = ["a", "ab", "abc", "orders", "orders-1", "orders-11", "t.1", "t.2", "aa", "b", "x", "Orders", "_x"]


@pytest.mark.parametrize(
    ("pattern", "found"),
    [
        ("orders.*", ["orders", "orders-1", "orders-11"]), ("^orders$", ["orders"]), ("orders", ["orders"]),
        ("(?i)orders", ["orders", "Orders"]), ("a|ab", ["a", "ab"]), (r"\Aa+\z", ["a", "aa"]), ("[^a]+", NAMES[3:8] + NAMES[9:]),
        (r"[\s\S]*", NAMES), ("(?-m)^a$", ["a"]), ("t.[12]", ["t.1", "t.2"]), ("", []), ("(a)(b)?", ["a", "ab"]),
    ],
)  # fmt: skip
def test_a_pattern_matches_whole_names(pattern: str, found: list[str]) -> None:
    assert matching(pattern, NAMES, lambda _: True) == frozenset(found)


@pytest.mark.parametrize("pattern", ["(", "a(?=b)", r"(a)\1", "[z-a]"])
def test_patterns_that_need_more_than_linear_time_are_refused(pattern: str) -> None:
    with pytest.raises(ClientFault, match="is not a valid regular expression"):
        check(pattern)


def test_a_hostile_pattern_takes_no_time() -> None:
    assert matching("(a?){40}a{40}" + "(.*)*x", ["a" * 200], lambda _: True) == frozenset()
