"""A dialog acts once, and on the state that it showed, although another client changes that state while it is open."""

from typing import Any

import pytest
from automq_broker.contract import trash_resource
from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource
from console.chromium import assert_accessible, press, rows
from console.visiting import Visit
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import wait_until
from playwright.sync_api import Page, expect

pytestmark = [pytest.mark.clients, pytest.mark.thorough]

CHANGED = "have changed since the dialog opened"
REPLACED = "Another topic has taken the name"


def show(page: Page, visit: Visit, address: str) -> None:
    page.set_viewport_size({"width": 1280, "height": 800})
    page.goto(f"http://127.0.0.1:{visit.port}/console/#/{address}")


def create(visit: Visit, topic: str, records: int = 0, partitions: int = 1) -> None:
    visit.ask("create-topic", topic=topic, partitions=partitions, configs={})
    for _ in range(records):
        wait_until(lambda: visit.status("send", topic=topic, value="x") == 200, 30, "a record is sent")


def in_trash(visit: Visit, topic: str) -> list[Any]:
    return visit.ask("trash", topic=topic)["topics"]


def own_configs(visit: Visit, topic: str) -> dict[str, str]:
    return {row["name"]: row["value"] for row in visit.ask("configs", topic=topic)["configs"] if row["is_set"]}


def is_refused(page: Page, button: str, words: str) -> None:
    page.get_by_role("dialog").get_by_role("button", name=button, exact=True).click()
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text(words)


def assert_not_clipped(page: Page) -> None:
    assert page.locator(".table").evaluate("table => table.scrollWidth - table.clientWidth") == 0


def test_send_acts_once_and_no_dialog_reaches_a_topic_that_took_the_name(page: Page, visit: Visit) -> None:
    create(visit, "twice", records=1)
    show(page, visit, "topic?name=twice&tab=partitions")
    press(page, "Produce a record")
    send, stored = page.get_by_role("button", name="Send"), page.get_by_role("dialog").get_by_role("status")
    send.click()
    expect(stored).to_contain_text("at offset 1.")
    send.hover()  # the second click of a double click can follow the response to the first
    page.mouse.down(click_count=2)
    page.mouse.up(click_count=2)
    page.get_by_label("Key").focus()
    page.keyboard.down("Enter")
    expect(stored).to_contain_text("at offset 2.")
    for held_on in (page.get_by_label("Key"), send):
        held_on.focus()
        page.keyboard.down("Enter")  # a key that is still down repeats
    page.keyboard.up("Enter")
    page.locator("dialog form").evaluate("form => { form.requestSubmit(); form.requestSubmit(); }")
    expect(stored).to_contain_text("at offset 3.")
    assert visit.ask("partitions", topic="twice")["partitions"][0]["end"] == 4

    visit.ask("delete-topic", topic="twice")
    create(visit, "twice")
    is_refused(page, "Send", REPLACED)
    page.reload()
    press(page, "Delete topic")
    page.get_by_label("Type the topic's name").fill("twice")
    expect(page.get_by_role("button", name="Move to trash")).to_be_enabled()
    visit.ask("delete-topic", topic="twice")
    create(visit, "twice")
    is_refused(page, "Move to trash", REPLACED)
    visit.ask("configure-topic", topic="twice", configs={"automq.trash.retention.ms": "0"})
    is_refused(page, "Move to trash", CHANGED)
    expect(page.get_by_role("dialog")).to_contain_text("It cannot be undone.")
    assert visit.ask("trash", topic="twice")["existing"]


def test_every_config_can_be_set_and_a_review_shows_the_current_value(page: Page, visit: Visit) -> None:
    wanted = {
        "automq.deletion.protection": "true",
        "automq.durability": "zonal",
        "automq.schema.validation": "none",
        "automq.schema.subject.name.strategy": "TopicRecordNameStrategy",
        "automq.trash.retention.ms": "3600000",
    }
    create(visit, "tuned")
    visit.ask("configure-topic", topic="tuned", configs={"retention.ms": "86400000"})
    show(page, visit, "topic?name=tuned&tab=configs")
    expect(page.get_by_label("automq.trash.retention.ms")).to_have_value("86400000")
    assert_not_clipped(page)
    for name, value in wanted.items():
        page.get_by_label(name, exact=True).clear()
        page.get_by_label(name, exact=True).fill(value)
    retention = page.get_by_label("retention.ms", exact=True)
    for mistake in ("7 dys", "6M"):
        retention.fill(mistake)
        expect(page.get_by_text("must be a duration such as 7d")).to_be_visible()
        retention.fill("7d")
        expect(page.get_by_text("must be a duration such as 7d")).to_be_hidden()
    page.get_by_role("link", name="Partitions").click()
    expect(rows(page, "Partitions")).to_have_count(1)
    page.get_by_role("link", name="Configs").click()
    expect(retention).to_have_value("7d")

    visit.ask("configure-topic", topic="tuned", configs={"retention.ms": "2592000000"})
    press(page, "Review changes")
    lines = page.locator(".diff", has_text="− retention.ms").locator("> *")
    expect(lines).to_have_text(["− retention.ms=2592000000 (30 days)", "+ retention.ms=604800000 (7 days)"])
    visit.ask("configure-topic", topic="tuned", configs={"retention.ms": "-1"})
    is_refused(page, "Apply", CHANGED)
    expect(lines.first).to_have_text("− retention.ms=-1 (No limit)")
    assert own_configs(visit, "tuned") == {"retention.ms": "-1"}
    press(page, "Apply")
    expect(page.get_by_role("status")).to_contain_text("Changed")
    assert own_configs(visit, "tuned") == {**wanted, "retention.ms": "604800000"}


def test_a_purge_a_swap_and_a_release_act_on_what_they_showed(page: Page, visit: Visit) -> None:
    name = "payments.settlement.reconciliation.eu-west-1.version-2"
    create(visit, name, records=1)
    visit.ask("delete-topic", topic=name)
    show(page, visit, f"topic?name={name}&tab=partitions")
    page.get_by_role("link", name="restore it").click()
    row, dialog = rows(page, "Trash").filter(has_text=name), page.get_by_role("dialog")
    row.get_by_role("button", name="Purge").click()
    page.get_by_label("Type the topic's name").fill(name)
    visit.ask("restore-topic", topic=name, topic_id=in_trash(visit, name)[0]["topic_id"], name=name)
    visit.ask("delete-topic", topic=name)
    is_refused(page, "Purge permanently", "was restored and deleted again")
    assert len(in_trash(visit, name)) == 1

    create(visit, name, partitions=2)
    page.reload()
    expect(row).to_contain_text("Name is taken")
    assert_not_clipped(page)
    row.get_by_role("button", name="Restore").click()
    page.get_by_label("Swap").check()
    press(page, "Restore topic")
    expect(dialog).to_contain_text(
        f"The existing topic {name}, with 2 partitions, moves to the trash. It will be purged"
    )
    expect(page.get_by_role("button", name="Swap topics")).to_be_disabled()
    assert_accessible(page)
    page.get_by_label("Type the existing topic's name").fill(name)
    visit.ask("delete-topic", topic=name)
    create(visit, name, partitions=3)
    is_refused(page, "Swap topics", CHANGED)
    expect(dialog).to_contain_text("with 3 partitions")
    press(page, "Swap topics")
    page.get_by_role("status").get_by_role("link", name=name).click()
    assert sorted(each["partitions"] for each in in_trash(visit, name)) == [2, 3]

    press(page, "Release hold")
    expect(dialog).to_contain_text("retention.ms=7200000 (2 hours)")
    visit.ask("configure-topic", topic=name, configs={"retention.ms": "3600000"})
    is_refused(page, "Release", CHANGED)
    expect(dialog).to_contain_text("retention.ms=3600000 (1 hour)")
    visit.ask("restore-topic", topic=name, topic_id=in_trash(visit, name)[0]["topic_id"], name=name, swap=True)
    is_refused(page, "Release", REPLACED)
    assert visit.ask("topic-safeguards", topic=name)["is_held"]


def test_the_broker_refuses_a_swap_and_a_release_that_name_another_topic(lone: BrokerProcess, visit: Visit) -> None:
    create(visit, "raced")
    visit.ask("delete-topic", topic="raced")
    create(visit, "raced")
    old_id = in_trash(visit, "raced")[0]["topic_id"]
    new_id = visit.ask("partitions", topic="raced")["topic_id"]
    swap = {"topic": "raced", "topic_id": old_id, "name": "raced", "swap": True}
    assert visit.status("restore-topic", **swap, swapped_id=old_id) == 404
    visit.ask("restore-topic", **swap, swapped_id=new_id)
    entry = ConfigEntry(trash_resource.RELEASE, new_id, incremental_operation=AlterConfigOpType.SET)
    kafka = AdminClient({"bootstrap.servers": lone.bootstrap})
    (release,) = kafka.incremental_alter_configs(
        [ConfigResource("topic", "trash:raced", incremental_configs=[entry])]
    ).values()
    with pytest.raises(KafkaException, match="deleted or replaced"):
        release.result(30)
    assert visit.ask("topic-safeguards", topic="raced")["is_held"]


def test_an_undeletion_and_an_undo_refuse_more_than_they_showed(page: Page, lone: BrokerProcess, visit: Visit) -> None:
    def remove_before(offset: int) -> None:
        (deleted,) = kafka.delete_records([TopicPartition("undone", 0, offset)]).values()
        deleted.result(30)

    def reset_to(offset: int) -> None:
        reset = {"group": "undone", "topic": "undone", "offsets": [[0, offset]]}
        wait_until(lambda: visit.status("reset-offsets", **reset) == 200, 30, "the group is loaded")

    kafka, dialog = AdminClient({"bootstrap.servers": lone.bootstrap}), page.get_by_role("dialog")
    create(visit, "undone", records=3)
    for offset in (1, 2):
        reset_to(offset)
    show(page, visit, "group?name=undone")
    press(page, "Undo reset")
    expect(rows(page, "Preview").locator("td").nth(2)).to_have_text("2")
    reset_to(3)
    is_refused(page, "Undo", CHANGED)
    assert visit.ask("group", group="undone")["partitions"][0]["committed"] == 3

    remove_before(1)
    show(page, visit, "topic?name=undone&tab=partitions")
    press(page, "Undelete records")
    expect(dialog).to_contain_text("up to 1 record ")
    remove_before(2)
    is_refused(page, "Undelete", CHANGED)
    expect(dialog).to_contain_text("up to 2 records")
    assert visit.ask("partitions", topic="undone")["partitions"][0]["start"] == 2
