"""`automq point`, the admin API calls behind it, and the figures about pinned bytes."""

import json
import logging
from uuid import uuid4

import pytest
from automq_broker.admin.broker_samples import point_samples
from automq_broker.cli import OK, REFUSED, USAGE, run
from automq_broker.contract.admin import refusals
from automq_broker.kernel.steps import finish
from automq_broker.metadata.points import AddPoint
from fakes.metadata.admin_api import TOKEN, Caller, FixedClock, serving
from fakes.metadata.meta_world import MetaWorld

NOW_MS = FixedClock().now_ms()


@pytest.fixture
def world():
    return MetaWorld(nodes=2)


@pytest.fixture
def url(world, tmp_path):
    (tmp_path / "token").write_text(TOKEN)
    with serving(world, token_file=tmp_path / "token") as url:
        yield url


@pytest.fixture
def point(url, tmp_path, capsys):
    """Runs `automq point ...`, and returns its exit code and its output with single spaces."""

    def call(*words):
        code = run(["point", *words, "--admin", url, "--token-file", str(tmp_path / "token")])
        return code, " ".join("".join(capsys.readouterr()).split())

    return call


def test_take_list_keep_and_delete_with_audit_lines(world, url, point, caplog):
    topic = world.topic("t")
    world.open(1)
    size = world.append(1, 100).size
    with caplog.at_level(logging.INFO, "automq.audit"):
        assert point("take", "--keep", "36h") == (OK, "Took restore point 1. It expires at 2023-11-16T10:13:20.000Z.")
        world.delete_for_good(topic.topic_id)
        assert "2023-11-16T10:13:20.000Z 10.7 KiB" in point("list")[1]
        assert json.loads(point("keep", "1", "--for", "7d", "--json")[1])["expires_ms"] == NOW_MS + 7 * 86_400_000
        cost = Caller(url, TOKEN).get("/v1/cost")
        assert (cost["usage"]["pinned_bytes"], cost["usage"]["stored_bytes"]) == (size, size)
        assert any("automq point list" in note for note in cost["notes"])
        assert [each.value for each in finish(point_samples(world.state, NOW_MS + 5000))] == [1, size, 5]
        assert point("delete", "1", "--yes")[0] == OK
    assert point("list") == (OK, "The cluster has no restore points.")
    audited = [each.getMessage() for each in caplog.records if each.name == "automq.audit"]
    assert audited == ["restore point taken", "restore point kept", "restore point deleted"]


@pytest.mark.parametrize("keep", ["7", "0s", "367d", "1w", "-1h", ""])
def test_a_wrong_lifetime_is_refused(point, keep):
    code, text = point("take", f"--keep={keep}")
    assert (code, "such as 90m" in text) == (USAGE, True)


def test_refusals_say_what_to_do(world, url, point):
    caller = Caller(url, TOKEN)
    assert point("delete", "9", "--yes")[0] == REFUSED
    status, problem = caller.post("/v1/keep-point", {"number": 9, "keep_ms": 1})
    assert (status, problem["code"]) == (404, refusals.UNKNOWN_POINT)
    assert Caller(url, None).post("/v1/take-point", {"request_id": str(uuid4())})[0] == 401


def test_a_repeated_request_takes_one_point_and_an_earlier_controllers_unconfirmed_point_fails(world, url):
    caller, request, abandoned = Caller(url, TOKEN), {"request_id": str(uuid4())}, uuid4()
    assert caller.post("/v1/take-point", request) == caller.post("/v1/take-point", request)
    world.do(AddPoint(request_id=abandoned, now_ms=NOW_MS, keep_ms=1000))
    assert [each["number"] for each in caller.get("/v1/points")["points"]] == [1]
    for _ in range(2):
        _, answer = caller.post("/v1/take-point", {"request_id": str(abandoned)})
        assert (answer["point"], answer["failure"]["message"]) == (None, "the controller changed")
