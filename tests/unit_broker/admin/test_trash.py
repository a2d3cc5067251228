"""The trash through the admin API: its pages, the codes of its refusals, repeated requests, and its cost."""

import logging
from collections.abc import Iterator
from pathlib import Path

import pytest
from automq_broker.contract.trash import PROTECTION_CONFIG, RETENTION_CONFIG
from automq_broker.metadata.commands import DeleteTopic, SetConfigs
from automq_broker.metadata.configs.topic import SCHEMA_VALIDATION
from automq_broker.metadata.rows import ResourceType
from fakes.metadata.admin_api import TOKEN, Caller, serving
from fakes.metadata.meta_world import MetaWorld


@pytest.fixture
def world() -> MetaWorld:
    world = MetaWorld()
    world.start(1)
    world.do(SetConfigs(resource_type=ResourceType.BROKER, resource_name="", upserts={RETENTION_CONFIG: "5000"}))
    return world


@pytest.fixture
def caller(world: MetaWorld, tmp_path: Path) -> Iterator[Caller]:
    (tmp_path / "token").write_text(TOKEN)
    with serving(world, token_file=tmp_path / "token") as url:
        yield Caller(url, TOKEN)


def trashed(world: MetaWorld, name: str, *, has_records: bool = False) -> str:
    """Create and delete a topic, and return its id. With records, its partition stays open."""
    topic = world.topic(name)
    if has_records:
        world.open(topic.partitions[0].stream_id)
        world.append(topic.partitions[0].stream_id)
    world.do(DeleteTopic(topic_id=topic.topic_id, now_ms=1000))
    return str(topic.topic_id)


def refusal(caller: Caller, path: str, **body: object) -> tuple[int, str]:
    status, answer = caller.post(path, body)
    return status, answer["code"]


def test_pages_list_each_topic_once(caller, world):
    ids = sorted(trashed(world, "orders") for _ in range(5))
    first = caller.get("/v1/trash?limit=3")
    second = caller.get(f"/v1/trash?limit=3&after={first['next']}")
    assert [each["topic_id"] for each in first["topics"] + second["topics"]] == ids
    assert (second["next"], second["retention_ms"], second["topics"][0]["purge_ms"]) == (None, 5000, 6000)
    assert caller.ask("GET", "/v1/trash?after=orders")[0] == 400
    assert caller.get("/v1/topics")["topics"] == []


@pytest.mark.parametrize("name", [None, "other"])
def test_a_repeated_restore_has_the_same_result_and_one_audit_line(caller, world, name, caplog):
    caplog.set_level(logging.INFO, "automq.audit")
    request = {"topic_id": trashed(world, "orders"), "name": name, "swap": True}
    newcomer = world.topic(name or "orders")
    status, restored = caller.post("/v1/restore-topic", request)
    assert (status, restored["topic_id"] == request["topic_id"]) == (200, name is None)
    assert caller.post("/v1/restore-topic", request) == (200, restored)
    assert [each["topic_id"] for each in caller.get("/v1/trash")["topics"]] == [str(newcomer.topic_id)]
    assert refusal(caller, "/v1/restore-topic", **request | {"name": "third"}) == (404, "NotInTrash")
    assert refusal(caller, "/v1/purge-topic", topic_id=request["topic_id"]) == (404, "NotInTrash")

    for path, topic_id in (("/v1/release-hold", restored["topic_id"]), ("/v1/purge-topic", str(newcomer.topic_id))):
        assert caller.get("/v1/topics")["topics"][0]["is_held"] == (path == "/v1/release-hold")
        for is_changed in (True, False):
            assert caller.post(path, {"topic_id": topic_id}) == (200, {"is_changed": is_changed})
    lines = [(each.message, each.by) for each in caplog.records if each.name == "automq.audit"]
    assert lines == [
        (each, "(admin token)") for each in ("topic deleted", "topic restored", "hold released", "topic purged")
    ]


def test_each_refusal_of_a_restore_has_its_status_and_code(caller, world):
    topic_id = trashed(world, "orders", has_records=True)
    world.topic("orders", configs={PROTECTION_CONFIG: "true"})
    (listed,) = caller.get("/v1/trash")["topics"]
    assert (listed["is_name_taken"], listed["is_settled"]) == (True, False)
    assert refusal(caller, "/v1/restore-topic", topic_id=topic_id) == (409, "NameTaken")
    assert refusal(caller, "/v1/restore-topic", topic_id=topic_id, swap=True) == (409, "PolicyViolation")
    assert refusal(caller, "/v1/restore-topic", topic_id=topic_id, name="other") == (503, "")
    assert refusal(caller, "/v1/restore-topic", topic_id=topic_id, name="a/b") == (400, "")


def test_the_cost_report_counts_the_trash_but_lists_no_trashed_topic(caller, world):
    trashed(world, "orders", has_records=True)
    size_bytes, cost = caller.get("/v1/trash")["topics"][0]["size_bytes"], caller.get("/v1/cost")
    assert cost["usage"]["trash_bytes"] == cost["usage"]["stored_bytes"] == size_bytes > 0
    assert cost["topics"] == []
    assert any("in the trash" in note for note in cost["notes"])


def test_schema_validation_needs_the_registry_under_another_name(caller, world):
    topic = world.topic("orders", configs={SCHEMA_VALIDATION.name: "value"})
    world.do(DeleteTopic(topic_id=topic.topic_id, now_ms=1000))
    status, answer = caller.post("/v1/restore-topic", {"topic_id": str(topic.topic_id), "name": "other"})
    assert (status, "needs the built-in schema registry" in str(answer)) == (400, True)
    assert caller.post("/v1/restore-topic", {"topic_id": str(topic.topic_id)})[0] == 200
