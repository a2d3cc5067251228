"""Topics by the admin API: listed in pages, and made, changed and deleted many at a time."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest
from automq_broker.metadata.rows import ResourceType
from fakes.metadata.admin_api import TOKEN, Caller, serving
from fakes.metadata.meta_world import MetaWorld

FIRST, SECOND, THIRD = (str(UUID(int=each)) for each in (11, 12, 13))


@pytest.fixture
def world() -> MetaWorld:
    world = MetaWorld()
    for node_id in (1, 2, 3):
        world.start(node_id)
    return world


@pytest.fixture
def caller(world: MetaWorld, tmp_path: Path) -> Iterator[Caller]:
    (tmp_path / "token").write_text(TOKEN)
    with serving(world, token_file=tmp_path / "token") as url:
        yield Caller(url, TOKEN)


def apply(caller: Caller, **question: Any) -> dict[str, str]:
    status, answer = caller.post("/v1/apply-topics", question)
    assert status == 200, answer
    refused: dict[str, str] = answer["refused"]
    return refused


def test_topics_are_created_independently_and_idempotently(caller: Caller, world: MetaWorld) -> None:
    wanted = [
        {"name": "orders", "topic_id": FIRST, "partitions": 3, "configs": {"retention.ms": "1000"}},
        {"name": "a/b", "topic_id": SECOND},
        {"name": "audit", "topic_id": THIRD},
    ]
    for _ in range(2):
        refused = apply(caller, create=wanted)
        assert set(refused) == {SECOND}
        assert "is invalid" in refused[SECOND]
    assert apply(caller, create=[{"name": "orders", "topic_id": SECOND}]) == {SECOND: "Topic 'orders' already exists."}
    answer = caller.get("/v1/topics")
    assert [(each["name"], each["topic_id"], each["partitions"], each["configs"]) for each in answer["topics"]] == [
        ("audit", THIRD, 1, {}),
        ("orders", FIRST, 3, {"retention.ms": "1000"}),
    ]


def test_configs_change_also_where_partitions_cannot_and_partitions_only_grow(caller: Caller, world: MetaWorld) -> None:
    apply(caller, create=[{"name": "orders", "topic_id": FIRST, "partitions": 3, "configs": {"retention.ms": "1"}}])
    before = caller.get("/v1/topics")["created"]
    change = {"topic_id": FIRST, "partitions": 2, "set": {"segment.ms": "5"}, "unset": ["retention.ms"]}
    assert apply(caller, change=[change]) == {}
    assert (len(world.state.topic("orders").partitions), before) == (3, caller.get("/v1/topics")["created"])
    assert world.state.configs(ResourceType.TOPIC, "orders") == {"segment.ms": "5"}
    assert apply(caller, change=[change | {"partitions": 5}]) == {}
    assert len(world.state.topic("orders").partitions) == 5
    assert caller.get("/v1/topics")["created"] > before
    assert "Unknown topic config" in apply(caller, change=[{"topic_id": FIRST, "set": {"x": "1"}}])[FIRST]
    assert "no such topic" in apply(caller, change=[{"topic_id": SECOND, "set": {}}])[SECOND]


def test_work_beyond_the_limit_of_one_request_is_left_for_the_next(caller: Caller, world: MetaWorld) -> None:
    wanted = [{"name": name, "topic_id": each, "partitions": 6000} for name, each in (("a", FIRST), ("b", SECOND))]
    assert "send another request" in apply(caller, create=wanted)[SECOND]
    assert apply(caller, create=wanted) == {}
    assert len(world.state.topic("b").partitions) == 6000


def test_topics_are_deleted_by_id_and_internal_topics_never(caller: Caller, world: MetaWorld) -> None:
    apply(caller, create=[{"name": "orders", "topic_id": FIRST}])
    world.topic("__consumer_offsets", 1)
    own = str(world.state.topic("__consumer_offsets").topic_id)
    assert apply(caller, delete=[FIRST, SECOND, own]) == {
        own: "__consumer_offsets is an internal topic and cannot be deleted"
    }
    assert apply(caller, create=[{"name": "__transaction_state", "topic_id": FIRST}]).keys() == {FIRST}
    assert [each["name"] for each in caller.get("/v1/topics")["topics"]] == ["__consumer_offsets"]


def test_pages_join_without_gap_or_repeat(caller: Caller, world: MetaWorld) -> None:
    names = [f"t{each:02}" for each in range(7)]
    for name in names:
        world.topic(name, 1)
    seen, after = [], ""
    while after is not None:
        page = caller.get(f"/v1/topics?limit=3&after={after}")
        seen += [each["name"] for each in page["topics"]]
        after = page["next"]
    assert seen == names


def test_the_audit_log_has_the_old_and_new_values_of_configs(caller: Caller, caplog: pytest.LogCaptureFixture) -> None:
    apply(caller, create=[{"name": "orders", "topic_id": FIRST, "configs": {"retention.ms": "1000"}}])
    caplog.set_level("INFO", "automq.audit")
    apply(caller, change=[{"topic_id": FIRST, "set": {"retention.ms": "1"}}])
    (fields,) = (vars(each) for each in caplog.records if each.message == "configs changed")
    assert (fields["old.retention.ms"], fields["new.retention.ms"]) == ("1000", "1")
