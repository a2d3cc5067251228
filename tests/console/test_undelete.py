"""Removed records through the console, which is a Kafka client: the ACLs of an undeletion, its audit line and its form."""

import pytest
from commands.world import consume, produce
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from console.chromium import assert_accessible, press, rows
from fakes.processes.child_process import wait_until
from playwright.sync_api import expect


@pytest.mark.parametrize("lacking", ["READ", "DELETE", "ALTER_CONFIGS"])
def test_an_undeletion_needs_read_delete_and_alter_configs(secured, lacking):
    name = f"without-{lacking}"
    user = secured.user(name)
    secured.change("create_topics", NewTopic(name, 1))
    for operation in {"READ", "DELETE", "ALTER_CONFIGS"} - {lacking}:
        secured.allow(name, operation, "TOPIC", name)
    assert user.ask("removed-records", topic=name)["records_max"] == 0
    assert user.status("undelete-records", topic=name) == 403
    secured.allow(name, lacking, "TOPIC", name)
    user.ask("undelete-records", topic=name)
    assert any("records undeleted" in line and f"User:{name}" in line for line in secured.process.log().splitlines())


@pytest.mark.clients
@pytest.mark.thorough
def test_records_are_undeleted_in_a_browser(page, lone, visit):
    produce(lone, "cut", ["a", "b"])
    kafka = AdminClient({"bootstrap.servers": lone.bootstrap})
    reset = {"group": "cut", "topic": "cut"}
    wait_until(lambda: visit.status("reset-offsets", **reset, offsets=[[0, 0]]) == 200, 30, "the group is loaded")
    (deleted,) = kafka.delete_records([TopicPartition("cut", 0, 2)]).values()
    deleted.result(30)
    visit.ask("reset-offsets", **reset, offsets=[[0, 2]])
    page.goto(f"http://127.0.0.1:{lone.admin_port}/console/#/topic?name=cut")
    expect(page.get_by_role("group", name="Removed records")).to_contain_text("Up to 2 records")
    press(page, "Undelete records")
    assert_accessible(page)
    page.get_by_role("dialog").get_by_role("button", name="Undelete").click()
    expect(page.get_by_text("The records are back.")).to_be_visible()
    expect(page.get_by_role("group", name="Removed records")).to_have_count(0)
    expect(rows(page, "Records")).to_have_count(2)
    page.reload()
    expect(page.get_by_role("group", name="Missed records")).to_contain_text("--execute --bootstrap-server")
    assert consume(lone, "cut") == {0: "a", 1: "b"}
