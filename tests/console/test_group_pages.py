"""The pages of groups in Chromium: a lag that is not known, a reset after a change, and groups that ACLs hide."""

from contextlib import closing

import pytest
from clients.differential.world import World, batch
from confluent_kafka import Consumer, TopicPartition
from console.chromium import assert_accessible, column, press, rows
from console.secured import PASSWORD, SecuredBroker
from console.visiting import Visit
from fakes.processes.child_process import wait_until
from playwright.sync_api import Page, expect

pytestmark = [pytest.mark.clients, pytest.mark.thorough]


def go(page: Page, visit: Visit, address: str) -> None:
    page.goto(f"http://127.0.0.1:{visit.port}/console/#/{address}")


def test_partitions_without_a_commit_leave_the_lag_open_and_show_their_member(
    page: Page, world: World, visit: Visit
) -> None:
    topic, group = world.topic(partitions=6, configs={"retention.ms": "-1"}), world.group()
    for partition in range(6):
        world.append(topic, batch(10), partition)
    config = {"bootstrap.servers": f"{world.host}:{world.port}", "group.id": group, "client.id": "billing"}
    with closing(Consumer({**config, "enable.auto.commit": False, "auto.offset.reset": "earliest"})) as member:
        member.subscribe([topic])
        assert member.poll(120) is not None
        member.commit(offsets=[TopicPartition(topic, 0, 10)], asynchronous=False)
        go(page, visit, "groups")
        expect(rows(page, "Groups").filter(has_text=group).locator("td").last).to_have_text("unknown")
        page.get_by_role("link", name=group).click()
        expect(page.get_by_text("Classic group · lag unknown")).to_be_visible()
        expect(page.get_by_text("The lag is unknown in 5 of 6 partitions")).to_be_visible()
        expect(column(page, "Partitions", 5)).to_have_text(["0", *["unknown"] * 5])
        expect(column(page, "Partitions", 7)).to_have_text(["billing"] * 6)
        member.commit(offsets=[TopicPartition(topic, 1, 3), TopicPartition(topic, 2, 11)], asynchronous=False)
        expect(page.get_by_text("Classic group · lag at least 7")).to_be_visible()
        expect(column(page, "Partitions", 8)).to_have_text(["", "", "Commit beyond the end", *["No commit"] * 3])
    cause = {"text": "<b>A cause.</b>", "action": "Run `automq cluster status`."}
    described = visit.ask("group", group=group) | {"causes": [cause]}
    page.route("**/api/group", lambda call: call.fulfill(json=described))
    expect(page.get_by_text("<b>A cause.</b> Run automq cluster status.")).to_be_visible()
    assert_accessible(page)


def test_a_reset_is_refused_if_the_group_has_changed_since_the_preview(page: Page, world: World, visit: Visit) -> None:
    topic, group = world.topic(configs={"retention.ms": "-1"}), world.group()
    world.append(topic, batch(10))
    reset = {"group": group, "topic": topic}
    wait_until(lambda: visit.status("reset-offsets", **reset, offsets=[[0, 5]]) == 200, 60, "the group is loaded")
    go(page, visit, f"group?name={group}")
    press(page, "Reset offsets")
    press(page, "Preview")
    expect(column(page, "Preview", 4)).to_have_text(["5 read again"])
    refusal = page.get_by_role("dialog").get_by_role("alert")
    visit.ask("reset-offsets", **reset, offsets=[[0, 7]])
    press(page, "Reset")
    expect(refusal).to_contain_text("offsets have changed")
    assert visit.ask("group", group=group)["lag"] == 3
    press(page, "Preview")
    expect(column(page, "Preview", 4)).to_have_text(["7 read again"])
    visit.ask("delete-group", group=group)
    press(page, "Reset")
    expect(refusal).to_contain_text("The group was deleted after the preview")
    assert visit.status("group", group=group) == 404


def test_a_reset_shows_its_time_in_utc_and_warns_of_an_offset_outside_the_log(
    page: Page, world: World, visit: Visit
) -> None:
    topic, group = world.topic(configs={"retention.ms": "-1"}), world.group()
    world.append(topic, batch(10))
    reset = {"group": group, "topic": topic, "offsets": [[0, 4]]}
    wait_until(lambda: visit.status("reset-offsets", **reset) == 200, 60, "the group is loaded")
    go(page, visit, f"group?name={group}")
    press(page, "Reset offsets")
    dialog = page.get_by_role("dialog")
    page.get_by_label("Reset to").select_option("offset")
    page.get_by_label("Offset", exact=True).fill("11")
    press(page, "Preview")
    expect(dialog).to_contain_text("Partition 0 ends before offset 11")
    expect(dialog).to_contain_text("skips up to 6 records, and repeats up to 0")
    page.get_by_label("Reset to").select_option("at_time")
    page.get_by_label("Local time").fill("2999-01-01T12:00")
    press(page, "Preview")
    expect(dialog.get_by_role("alert")).to_contain_text("is in the future")
    page.get_by_label("Local time").fill("2001-01-15T12:00")
    press(page, "Preview")
    in_utc = page.evaluate("new Date('2001-01-15T12:00').toISOString()")
    expect(dialog).to_contain_text(f"The time is {in_utc}. The group skips up to 0 records, and repeats up to 4.")


def test_a_user_is_told_that_groups_may_be_hidden_and_learns_no_hidden_name(page: Page, secured: SecuredBroker) -> None:
    world = World(host="127.0.0.1", port=secured.port, scope="hidden")
    topic, group, user = world.topic(), world.group(), secured.user("grace")
    with closing(Consumer({"bootstrap.servers": secured.bootstrap, "group.id": group})) as member:
        member.commit(offsets=[TopicPartition(topic, 0, 0)], asynchronous=False)
    go(page, secured.visit, "groups")
    page.get_by_label("User").fill("grace")
    page.get_by_label("Password").fill(PASSWORD)
    press(page, "Sign in")
    expect(page.get_by_text("No groups that you may describe.")).to_be_visible()
    press(page, "Sign out")
    secured.allow("grace", "DESCRIBE", "GROUP", group)
    assert [each["topics"] for each in user.ask("groups")["groups"]] == [[]]
    assert topic not in str(user.ask("group", group=group))
    secured.allow("grace", "DESCRIBE", "TOPIC", topic)
    assert [each["lag"] for each in user.ask("groups")["groups"]] == [0]
    assert user.ask("group", group=group)["notes"] == []
