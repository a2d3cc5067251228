"""The undo of a reset through the console: the ACLs that it needs, its audit line and its pages."""

import pytest
from confluent_kafka.admin import NewTopic
from console.chromium import assert_accessible, press, rows
from fakes.processes.child_process import wait_until
from playwright.sync_api import expect


def reset_twice(visit, name):
    """Move the group `name` to offset 1 and then to 3 in the topic of that name."""
    for _ in range(3):
        wait_until(lambda: visit.status("send", topic=name, value="x") == 200, 30, "a record is sent")
    request = {"group": name, "topic": name}
    wait_until(lambda: visit.status("reset-offsets", **request, offsets=[[0, 1]]) == 200, 30, "the group is loaded")
    visit.ask("reset-offsets", **request, offsets=[[0, 3]])


def test_an_undo_needs_delete_on_the_group_and_read_on_its_topics(secured):
    secured.change("create_topics", NewTopic("billing", 1))
    owner, user = secured.user("biller"), secured.user("undoer")
    for kind in ("TOPIC", "GROUP"):
        secured.allow("biller", "ALL", kind, "billing")
    reset_twice(owner, "billing")
    secured.allow("undoer", "READ", "GROUP", "billing")
    plan = user.ask("undo-plan", group="billing")
    assert ({each["by"] for each in plan["changes"]}, plan["partitions"], plan["left"]) == ({""}, [], [])
    auditor = secured.user("reset-auditor")
    secured.allow("reset-auditor", "DESCRIBE", "GROUP", "billing")
    secured.allow("reset-auditor", "DESCRIBE", "BROKER", "kafka-cluster")
    assert auditor.ask("undo-plan", group="billing")["changes"][0]["by"] == "User:biller (automq-console)"
    secured.allow("undoer", "READ", "TOPIC", "billing")
    assert user.status("undo-reset", group="billing") == 403

    stranger = secured.user("deleter")
    assert "DESCRIBE permission on the cluster" in user.ask("missed-records", topic="billing")["notes"][0]
    owner.ask("delete-group", group="billing")
    assert [each["name"] for each in user.ask("deleted-groups")["groups"]] == ["billing"]
    assert stranger.ask("deleted-groups")["groups"] == []
    for operation in ("READ", "DELETE"):
        secured.allow("deleter", operation, "GROUP", "billing")
    status, refusal = stranger.attempt("undo-reset", group="billing")
    assert (status, "billing" in str(refusal)) == (403, False)

    secured.allow("undoer", "DELETE", "GROUP", "billing")
    user.ask("undo-reset", group="billing", since_ms=0)
    assert [row["committed"] for row in user.ask("group", group="billing")["partitions"]] == [1]
    (line,) = (each for each in secured.process.log().splitlines() if "group offset reset undone" in each)
    assert all(word in line for word in ("automq.audit", "User:undoer", "billing: 0:none->1"))


@pytest.mark.clients
@pytest.mark.thorough
def test_a_reset_and_a_deletion_are_undone_in_a_browser(page, lone, visit):
    visit.ask("create-topic", topic="mailer", partitions=1, configs={})
    reset_twice(visit, "mailer")
    page.goto(f"http://127.0.0.1:{lone.admin_port}/console/#/group?name=mailer")
    committed = rows(page, "Partitions").locator("td").nth(2)
    press(page, "Undo reset")
    expect(rows(page, "Preview").locator("td")).to_have_text(["mailer", "0", "3", "1", "2", "0"])
    assert_accessible(page)
    press(page, "Undo")
    expect(committed).to_have_text("1")

    press(page, "Undo reset")
    expect(page.get_by_role("button", name="Undo", exact=True)).to_be_disabled()
    page.get_by_label("Go back to before").select_option(index=1)
    expect(rows(page, "Preview").locator("td").nth(3)).to_have_text("3")
    press(page, "Close")

    press(page, "Delete group")
    page.get_by_label("Type the group's name").fill("mailer")
    press(page, "Delete")
    rows(page, "Deleted").filter(has_text="mailer").get_by_role("button", name="Restore").click()
    press(page, "Undo")
    expect(committed).to_have_text("1")


@pytest.mark.clients
@pytest.mark.thorough
def test_a_partition_without_a_former_commit_is_moved_to_the_earliest_offset_in_a_browser(page, lone, visit):
    visit.ask("create-topic", topic="fresh", partitions=1, configs={})
    reset_twice(visit, "fresh")
    page.goto(f"http://127.0.0.1:{lone.admin_port}/console/#/group?name=fresh")
    press(page, "Undo reset")
    page.get_by_label("Go back to before").select_option(index=1)
    expect(rows(page, "Without a former commit").locator("td")).to_have_text(["fresh", "0", "1", "0"])
    page.get_by_label("Move them to the earliest offset").check()
    assert_accessible(page)
    press(page, "Undo")
    expect(rows(page, "Partitions").locator("td").nth(2)).to_have_text("0")
