"""The pages of links in Chromium, and who may see them, with one real broker that copies from another."""

from collections.abc import Iterator

import pytest
from confluent_kafka import Consumer, TopicPartition
from console.chromium import assert_accessible, column
from console.secured import TOKEN, SecuredBroker
from console.visiting import Visit
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.link_admin import LinkAdmin, token_settings
from playwright.sync_api import Page, expect
from process.load import make_topic, produce

HOSTILE = """<img src=x onerror="document.title=1">"""
VIEWS = ({"view": "links"}, {"view": "link", "link": "old"}, {"view": "topic-link", "topic": "open"})


@pytest.fixture
def target(lone: BrokerProcess, tmp_path) -> Iterator[BrokerProcess]:
    settings = {"s3.wal.capacity": "134217728", "offsets.topic.num.partitions": "1"}
    broker = BrokerProcess(tmp_path, settings=settings | token_settings(tmp_path))
    broker.start()
    yield broker
    broker.stop()


def test_links_need_describe_on_the_cluster(secured: SecuredBroker) -> None:
    def statuses(visit: Visit) -> list[int]:
        return [visit.status("cluster", **each) for each in VIEWS]

    lena = secured.user("lena")
    secured.allow("lena", "ALL", "TOPIC", "open")
    assert (statuses(secured.visit), statuses(lena)) == ([401] * 3, [403] * 3)
    secured.allow("lena", "DESCRIBE", "BROKER", "kafka-cluster")
    assert statuses(lena) == statuses(secured.visit.signed_in(token=TOKEN)) == [200, 409, 200]


@pytest.mark.clients
@pytest.mark.thorough
def test_a_link_shows_its_progress_problems_and_groups(page: Page, lone: BrokerProcess, target: BrokerProcess) -> None:
    for name in ("linked-a", "linked-b", "linked-taken"):
        make_topic(lone.bootstrap, name)
        produce(lone.bootstrap, name, [b"x"] * 30)
    make_topic(target.bootstrap, "linked-taken")
    group = Consumer({"bootstrap.servers": lone.bootstrap, "group.id": HOSTILE})
    group.commit(offsets=[TopicPartition("linked-a", 0, 7)], asynchronous=False)
    group.close()
    console = f"http://127.0.0.1:{target.admin_port}/console/"
    page.goto(f"{console}#/links")
    expect(page.get_by_text("No links.")).to_be_visible()

    link = LinkAdmin(target, lone.bootstrap)
    link.apply("linked-a", "linked-b", groups=["<img.*"])
    link.call(
        "apply-links",
        apply=[{"name": "old", "bootstrap": lone.bootstrap, "topics": ["linked-.*"], "groups": ["<img.*"]}],
    )
    expect(column(page, "Links", 5)).to_have_text(["100%"])
    link.call("change-link", link="old", action="pause", topics=["linked-b"])
    produce(lone.bootstrap, "linked-b", [b"x"] * 10)
    page.get_by_role("link", name="old").click()
    expect(column(page, "Topics", 4)).to_have_text(["100%", "75%"])
    expect(column(page, "Topics", 2)).to_have_text(["Following", "Paused"])
    expect(column(page, "Topics", 5)).to_have_text(["0", "10"])
    expect(column(page, "Problems", 2)).to_have_text(["TopicExists"])
    expect(column(page, "Groups", 1)).to_have_text([HOSTILE])
    assert_accessible(page)
    assert "login" not in Visit(target.admin_port).ask("cluster", view="link", link="old")["link"]

    page.get_by_role("link", name="linked-a").click()
    expect(page.get_by_role("note")).to_contain_text("Link old copies this topic, whose state is following.")
    assert link.call("promote-link", link="old", topics=["linked-a"], producers_stopped=True)["is_done"]
    expect(page.get_by_role("note")).to_have_count(0)
    produce(lone.bootstrap, "linked-a", [b"stray"])
    page.get_by_role("link", name="Overview").click()
    expect(page.get_by_text("The source of link old has records beyond the cut-over")).to_be_visible()
    page.set_viewport_size({"width": 360, "height": 800})
    page.goto(f"{console}#/link?name=old")
    expect(page.get_by_role("alert")).to_contain_text("The source has 1 offset beyond the cut-over.")
    assert page.evaluate("document.documentElement.scrollWidth") <= 360
    page.get_by_role("alert").get_by_role("link", name="Runbook").click()
    expect(page.get_by_role("heading", name="Symptoms")).to_be_visible()
