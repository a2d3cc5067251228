"""`automq policy` and the admin API calls behind it."""

import json
import logging
from uuid import uuid4

import pytest
from automq_broker.cli import OK, REFUSED, run
from automq_broker.commands.common.output import size_text
from automq_broker.contract.admin import refusals
from automq_broker.contract.trash import PROTECTION_CONFIG, RETENTION_CONFIG
from automq_broker.metadata import topic_policies
from automq_broker.metadata.commands import DeleteTopic, SetConfigs
from automq_broker.metadata.keyspaces import MIN_RETENTIONS, TOPIC_POLICIES
from automq_broker.metadata.rows import ResourceType
from fakes.metadata.admin_api import TOKEN, Caller, serving
from fakes.metadata.meta_world import MetaWorld

APPLY = "/v1/apply-topic-policies"


@pytest.fixture
def world():
    return MetaWorld(nodes=2)


@pytest.fixture
def url(world, tmp_path):
    (tmp_path / "token").write_text(TOKEN)
    with serving(world, token_file=tmp_path / "token") as url:
        yield url


@pytest.fixture
def caller(url):
    return Caller(url, TOKEN)


@pytest.fixture
def policy(url, tmp_path, capsys):
    """Runs `automq policy ...`, and returns its exit code and its output with single spaces."""

    def call(*words):
        code = run(["policy", *words, "--admin", url, "--token-file", str(tmp_path / "token")])
        return code, " ".join("".join(capsys.readouterr()).split())

    return call


def stored(world):
    return [(each.prefix, each.owner) for each in topic_policies.all_policies(world.state)]


def test_a_policy_shows_the_bytes_of_its_topics_and_of_those_in_the_trash(world, policy):
    world.do(SetConfigs(resource_type=ResourceType.BROKER, resource_name="", upserts={RETENTION_CONFIG: "60000"}))
    sizes = {}
    for name, appends in (("shop.live", 2), ("shop.deleted", 1), ("other", 4)):
        stream_id = world.topic(name).partitions[0].stream_id
        world.open(stream_id)
        for _ in range(appends):
            world.append(stream_id)
        sizes[name] = world.state.stored_bytes(stream_id)
    world.do(DeleteTopic(topic_id=world.state.topic_ids["shop.deleted"], now_ms=1))
    for prefix in ("", "shop.", "other"):
        assert policy("set", prefix, "--max-partitions", "9")[0] == OK
    listed = json.loads(policy("list", "--json")[1])["policies"]
    assert {each["prefix"]: (each["stored_bytes"], each["trash_bytes"]) for each in listed} == {
        "": (sizes["shop.live"] + sizes["other"], sizes["shop.deleted"]),
        "other": (sizes["other"], 0),
        "shop.": (sizes["shop.live"], sizes["shop.deleted"]),
    }
    assert f"{size_text(sizes['shop.live'])} {size_text(sizes['shop.deleted'])}" in policy("list", "shop.")[1]


def test_a_new_policy_reports_the_topics_that_violate_it(world, policy, caplog):
    assert policy("list") == (OK, "No policies.")
    world.topic("shop.forever", 3, configs={"retention.ms": "-1"})
    world.topic("shop.short", 1, configs={"retention.ms": "5"})
    for number in range(11):
        world.topic(f"shop.inherits{number:02}")
    world.topic("shopping")
    with caplog.at_level(logging.INFO, "automq.audit"):
        code, text = policy("set", "shop.", "--max-partitions", "10", "--max-retention-ms", "1000")
        assert code == OK
        assert "shop. (command) 13 15 of 10 - 1000 -" in text
        assert "15 partitions, where 10 are allowed shop.forever has retention.ms=-1" in text
        assert text.endswith("shop.inherits10 has retention.ms=604800000")
        assert policy("list")[1].endswith("shop.inherits08 has retention.ms=604800000 and 2 more")
        assert json.loads(policy("list", "shop.", "--json")[1])["policies"][0]["violation_count"] == 12
        assert policy("delete", "shop.") == (OK, "Deleted the policy for 'shop.'.")
    lines = [each for each in caplog.records if each.name == "automq.audit"]
    assert [(each.message, each.prefix) for each in lines] == [
        ("topic policy set", "shop."),
        ("topic policy deleted", "shop."),
    ]
    assert (lines[0].max_partitions, stored(world)) == (10, [])


def test_a_minimum_is_reported_replaced_and_stored_where_0_4_0_ignores_it(world, policy):
    world.topic("shop.short", configs={"retention.ms": "5"})
    world.topic("shop.small", configs={"retention.bytes": "7"})
    code, text = policy("set", "shop.", "--min-retention-ms", "1000")
    assert (code, "shop. (command) 2 2 1000 - -" in text) == (OK, True), text
    assert text.endswith("shop.short has retention.ms=5 shop.small has retention.bytes=7")
    assert TOPIC_POLICIES.as_text().read(world.state) == {"shop.:": "{}"}
    assert "Violations" not in policy("set", "shop.", "--max-partitions", "9")[1]
    policy("set", "shop.", "--min-retention-ms", "1000")
    assert policy("delete", "shop.")[0] == OK
    assert not MIN_RETENTIONS.read(world.state)


def test_the_empty_prefix_is_a_policy_of_its_own(world, policy):
    world.topic("__consumer_offsets", 50)
    world.topic("a", 2)
    policy("set", "a", "--max-retention-bytes", "5")
    assert policy("set", "", "--max-partitions", "0")[1].count("(command)") == 1
    assert "(all) (command) 1 2 of 0" in policy("list")[1]


def test_the_operator_and_the_command_keep_each_others_policies(world, policy, caller):
    def declare(*prefixes):
        wanted = [{"prefix": each, "max_partitions": 5} for each in prefixes]
        return caller.post(APPLY, {"owner": "operator", "set": wanted, "is_complete": True})[1]

    policy("set", "a", "--max-partitions", "9")
    assert declare("a", "b") == {"set": ["a", "b"], "deleted": []}
    assert declare("a", "b") == {"set": [], "deleted": []}
    assert declare("b") == {"set": [], "deleted": ["a"]}
    code, text = policy("delete", "b")
    assert (code, "spec.topicPolicies" in text) == (REFUSED, True)
    assert stored(world) == [("a", ""), ("b", "operator")]
    assert policy("delete", "b", "--owner", "operator")[0] == OK
    assert stored(world) == [("a", "")]


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        (("set", "shop*", "--max-partitions", "1"), "no wildcard"),
        (("set", "shop"), "at least one"),
        (("set", "shop", "--max-retention-ms", "-1"), "not in the range"),
        (("set", "shop", "--min-retention-ms", "9", "--max-retention-ms", "8"), "above its maximum"),
        (("delete", "shop", "--owner", "a:b"), "an owner has"),
        (("delete", "shop"), "no policy for 'shop'"),
    ],
)
def test_a_mistake_in_the_command_is_explained(world, policy, words, advice):
    code, text = policy(*words)
    assert (code != OK, advice in text, stored(world)) == (True, True, []), text


@pytest.mark.parametrize(
    ("wrong", "status"),
    [
        ({"prefix": "b"}, 409),
        ({"prefix": "b", "max_retention_ms": 0}, 400),
        ({"prefix": "b", "max_retention_bytes": -1}, 400),
        ({"prefix": "b:operator", "max_partitions": 1}, 400),
        ({"prefix": "a", "max_partitions": 2}, 409),
    ],
)
def test_a_request_with_an_invalid_policy_changes_nothing(world, caller, wrong, status):
    assert caller.post(APPLY, {"set": [{"prefix": "a", "max_partitions": 1}, wrong]})[0] == status
    assert stored(world) == []


def test_the_number_of_policies_is_limited(caller):
    def request(owner):
        return {"owner": owner, "set": [{"prefix": f"t{each}", "max_partitions": 1} for each in range(200)]}

    assert [caller.post(APPLY, request(owner))[0] for owner in "abcdefa"] == [200] * 5 + [409, 200]


def test_the_admin_api_obeys_policies_and_protection(world, policy, caller):
    protected, new = str(world.topic("a1", configs={PROTECTION_CONFIG: "true"}).topic_id), str(uuid4())
    policy("set", "a", "--max-partitions", "1")
    _, answer = caller.post("/v1/apply-topics", {"create": [{"name": "a2", "topic_id": new}], "delete": [protected]})
    codes = {topic_id: each["code"] for topic_id, each in answer["refusals"].items()}
    assert codes == dict.fromkeys((new, protected), refusals.POLICY_VIOLATION)
    assert list(world.state.topic_ids) == ["a1"]
