"""The trash through the console, which is a Kafka client: the ACLs that it needs, its audit lines and its page."""

import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from console.chromium import assert_accessible, press, rows
from fakes.processes.child_process import wait_until
from playwright.sync_api import expect


def trashed(secured, name):
    """Create a topic and delete it. Return the fields that name it in the trash, once it is settled."""
    owner = secured.user(f"owner-of-{name}")
    secured.allow(f"owner-of-{name}", "ALL", "TOPIC", name)
    owner.ask("create-topic", topic=name, partitions=1, configs={})
    owner.ask("delete-topic", topic=name)
    wait_until(lambda: owner.ask("trash")["topics"][0]["is_settled"], 30, "the topic has closed", every_s=0.05)
    return {"topic": name, "topic_id": owner.ask("trash")["topics"][0]["topic_id"]}


def audit_line(secured, event, user):
    (line,) = (each for each in secured.process.log().splitlines() if event in each and f"User:{user}" in each)
    assert "automq.audit" in line
    return line


def test_a_restore_under_another_name_needs_read_and_delete_on_the_old_name_and_create(secured):
    old, user = trashed(secured, "ledger"), secured.user("restorer")
    assert user.ask("trash")["topics"] == []
    assert user.status("trash", topic="ledger") == 403
    secured.allow("restorer", "ALL", "TOPIC", "mine")
    secured.allow("restorer", "DESCRIBE", "TOPIC", "ledger")
    assert [each["name"] for each in user.ask("trash")["topics"]] == ["ledger"]
    assert user.status("restore-topic", **old, name="mine") == 403
    # The rights on one name do not reach a topic that had another.
    assert user.status("restore-topic", topic="mine", topic_id=old["topic_id"], name="mine") == 404
    assert user.status("purge-topic", topic="mine", topic_id=old["topic_id"]) == 404
    secured.allow("restorer", "READ", "TOPIC", "ledger")
    assert user.status("restore-topic", **old, name="ledger") == 403
    # Under a name of its own, a reader could purge the topic.
    assert user.status("restore-topic", **old, name="mine") == 403
    secured.allow("restorer", "DELETE", "TOPIC", "ledger")
    user.ask("restore-topic", **old, name="mine")
    assert user.ask("topic-safeguards", topic="mine") == {"is_held": True, "is_protected": False}
    assert all(word in audit_line(secured, "topic restored", "restorer") for word in ("ledger", "mine"))


def test_a_swap_and_a_purge_need_delete_and_a_release_needs_alter_configs(secured):
    old, user = trashed(secured, "stock"), secured.user("swapper")
    secured.change("create_topics", NewTopic("stock", 2))
    for operation in ("READ", "CREATE"):
        secured.allow("swapper", operation, "TOPIC", "stock")
    assert user.status("restore-topic", **old, name="stock") == 400
    assert user.status("restore-topic", **old, name="stock", swap=True) == 403
    assert user.status("purge-topic", **old) == 403
    secured.allow("swapper", "DELETE", "TOPIC", "stock")
    user.ask("restore-topic", **old, name="stock", swap=True)
    (newcomer,) = user.ask("trash")["topics"]
    assert (newcomer["partitions"], newcomer["is_name_taken"]) == (2, True)
    user.ask("purge-topic", topic="stock", topic_id=newcomer["topic_id"])
    assert user.ask("trash")["topics"] == []
    assert user.status("release-hold", topic="stock") == 403
    secured.allow("swapper", "ALTER_CONFIGS", "TOPIC", "stock")
    assert user.ask("release-effect", topic="stock") == {
        "text": "Retention deletes no record now.",
        "deletes_records": False,
        "configs": {"cleanup.policy": "delete", "retention.ms": "604800000", "retention.bytes": "-1"},
    }
    user.ask("release-hold", topic="stock")
    assert not user.ask("topic-safeguards", topic="stock")["is_held"]
    for event in ("topic deleted", "topic purged"):
        assert newcomer["topic_id"] in audit_line(secured, event, "swapper")
    assert "stock" in audit_line(secured, "hold released", "swapper")


@pytest.mark.clients
@pytest.mark.thorough
def test_a_topic_is_deleted_restored_released_and_purged_in_a_browser(page, lone):
    def delete():
        page.goto(f"{console}topic?name=oops&tab=partitions")
        press(page, "Delete topic")
        expect(page.get_by_role("dialog")).to_contain_text("You can restore it from the trash for 24 h")
        page.get_by_label("Type the topic's name").fill("oops")
        press(page, "Move to trash")
        page.get_by_role("link", name="Trash").click()
        return rows(page, "Trash").filter(has_text="oops")

    console, kafka = (
        f"http://127.0.0.1:{lone.admin_port}/console/#/",
        AdminClient({"bootstrap.servers": lone.bootstrap}),
    )
    topics = [NewTopic("oops", 1), NewTopic("fleeting", 1, config={"automq.trash.retention.ms": "0"})]
    for created in kafka.create_topics(topics).values():
        created.result(30)
    row = delete()
    expect(row).to_have_count(1)
    assert_accessible(page)
    row.get_by_role("button", name="Restore").click()
    press(page, "Restore topic")
    page.get_by_role("status").get_by_role("link", name="oops").click()
    press(page, "Release hold")
    press(page, "Release")
    expect(page.get_by_role("group", name="Hold")).to_have_count(0)

    delete().get_by_role("button", name="Purge").click()
    expect(page.get_by_role("button", name="Purge permanently")).to_be_disabled()
    page.get_by_label("Type the topic's name").fill("oops")
    press(page, "Purge permanently")
    expect(row).to_have_count(0)

    page.goto(f"{console}topic?name=fleeting&tab=partitions")
    press(page, "Delete topic")
    expect(page.get_by_role("dialog")).to_contain_text("It cannot be undone.")
