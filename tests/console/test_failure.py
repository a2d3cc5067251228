"""What the console and `automq cluster status` say while one of three brokers is dead, and afterwards."""

import contextlib
import json
import os
import re
import signal
import threading
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest
from automq_broker.cli import run
from automq_broker.contract.durability import INTERNAL_CONFIG
from automq_broker.kernel.java import partition_for
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from console.chromium import assert_accessible, column, press, rows
from console.secured import TOKEN, SecuredBroker
from console.visiting import Visit
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import wait_until
from fakes.processes.up_process import UpProcess
from playwright.sync_api import Page, Route, expect

pytestmark = [pytest.mark.clients, pytest.mark.thorough]

VICTIM = 3
LACKS = f"Incomplete: lacks broker {VICTIM}"


@pytest.fixture
def up(browser: object, tmp_path: Path) -> Iterator[UpProcess]:
    settings = ["offsets.topic.num.partitions=3", "autobalancer.controller.enable=false"]
    cluster = UpProcess(tmp_path, settings=settings)
    try:
        cluster.start()
        cluster.wait_told("3 of 3 brokers serve", 60)
        yield cluster
    finally:
        cluster.end_leftovers()


def fill(up: UpProcess) -> dict[bool, str]:
    """Give each broker 500 records of `orders`. Return a group id by whether the victim coordinates it."""
    api = Visit(up.ports(1).admin, f"Bearer {Path(up.local.token_file).read_text().strip()}")
    uncopied = json.dumps({"set": {INTERNAL_CONFIG: "zonal"}})  # or a follower would take the coordinator at once
    assert api.request("POST", "/v1/configs", uncopied)[0].status == 200
    config = {"bootstrap.servers": up.bootstrap, "log_level": 0}
    client = AdminClient(config)
    wanted = [NewTopic("orders", 3, replica_assignment=[[1], [2], [3]]), NewTopic("notes", 1, replica_assignment=[[1]])]
    for made in client.create_topics(wanted).values():
        made.result()
    producer = Producer(config)
    for number in range(1500):
        producer.produce("orders", b"order", partition=number % 3)
    assert producer.flush(60) == 0
    client.describe_consumer_groups(["first"])["first"].exception()  # creates __consumer_offsets
    partitions = client.list_topics("__consumer_offsets", 60).topics["__consumer_offsets"].partitions
    return {partitions[partition_for(name, 3)].leader == VICTIM: name for name in ("team-a", "team-b", "team-c")}


@contextlib.contextmanager
def consuming(up: UpProcess, group: str, topic: str) -> Iterator[None]:
    client = Consumer({"bootstrap.servers": up.bootstrap, "group.id": group, "log_level": 0})
    is_assigned, is_over = threading.Event(), threading.Event()
    client.subscribe([topic], on_assign=lambda *_: is_assigned.set())

    def poll() -> None:
        while not is_over.is_set():
            client.poll(0.5)

    thread = threading.Thread(target=poll)
    thread.start()
    try:
        assert is_assigned.wait(120)
        yield
    finally:
        is_over.set()
        thread.join()
        client.close()


def status(up: UpProcess, capsys: pytest.CaptureFixture[str], *options: str) -> str:
    run(["cluster", "status", "--data", str(up.data), *options])
    return capsys.readouterr().out


def test_one_of_three_brokers_dies(page: Page, up: UpProcess, capsys: pytest.CaptureFixture[str]) -> None:
    groups = fill(up)
    assert f"the console is also at {up.local.admin[1]} and {up.local.admin[2]}" in up.log()
    with consuming(up, groups[False], "orders"), consuming(up, groups[True], "notes"):
        page.goto(f"{up.local.admin[VICTIM - 1]}/console/#/overview")
        expect(page.get_by_role("img", name="Throughput")).to_have_attribute("aria-label", re.compile(r"Produce \d"))
        expect(page.get_by_text("Incomplete")).to_have_count(0)
        killed_at = datetime.now(UTC)
        os.kill(up.process.pid, signal.SIGSTOP)  # no failover starts while `automq up` is paused
        try:
            up.signal(VICTIM, signal.SIGKILL)
            page.get_by_role("alert").get_by_role("link", name="broker 1").click()
            expect(page).to_have_url(f"{up.local.admin[0]}/console/#/overview")
            check_the_overview_names_what_is_affected(page, groups)
            check_the_command_names_the_same(up, capsys, groups)
            check_partial_figures_are_marked(page)
        finally:
            os.kill(up.process.pid, signal.SIGCONT)
        wait_until(lambda: "3 ACTIVE" in status(up, capsys), 180, "the failover", every_s=1)
    check_the_chart_has_a_gap_for_the_lost_samples(page, up, killed_at)
    page.get_by_role("link", name="Activity").click()
    expect(rows(page, "Activity").filter(has_text="An adopter takes over 2 partitions")).to_contain_text("no heartbeat")
    up.stop()
    up.start()
    check_the_failover_is_still_listed(page, up, capsys)
    up.stop()


def check_the_overview_names_what_is_affected(page: Page, groups: dict[bool, str]) -> None:
    broker = page.locator(".problem", has_text=f"Broker {VICTIM} is fenced: the controller got no heartbeat from it")
    expect(broker).to_contain_text("2 partitions wait for its return, or for a takeover", timeout=120_000)
    offline = page.locator(".problem", has_text="No leader for 2 of 7 partitions")
    expect(offline).to_contain_text("orders (2), __consumer_offsets (")
    expect(offline.get_by_text("read offline partitions")).to_have_text(re.compile(f": {groups[False]}$"))
    expect(offline.get_by_text("without a coordinator")).to_have_text(re.compile(f": {groups[True]}$"))
    expect(offline.get_by_role("link", name="Runbook")).to_have_attribute("href", re.compile("AutoMQBrokerFenced"))


def check_the_command_names_the_same(
    up: UpProcess, capsys: pytest.CaptureFixture[str], groups: dict[bool, str]
) -> None:
    said = status(up, capsys)
    assert f"Fenced      broker {VICTIM}: the controller got no heartbeat from it" in said
    assert f"Waiting     groups that read offline partitions: {groups[False]}\n" in said
    impact = json.loads(status(up, capsys, "--json"))["impact"]
    assert impact["offline_topics"]["orders"] == {"names": ["2"], "total": 1}
    assert impact["groups_without_coordinator"] == {"names": [groups[True]], "total": 1}


def check_partial_figures_are_marked(page: Page) -> None:
    expect(page.locator(".stats .card", has_text=LACKS).locator("dt")).to_have_text(["Produce", "Fetch", "Upload lag"])
    expect(page.get_by_role("img", name=re.compile("Now: Produce at least .*, Fetch at least "))).to_be_visible()
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
    assert_accessible(page)
    page.get_by_role("link", name="Brokers").click()
    expect(column(page, "Brokers", 4)).to_have_text(["Active", "Active", "Fenced"])
    page.get_by_role("link", name="Topics").click()
    expect(column(page, "Topics", 1)).to_have_text(["notes", f"orders {LACKS}"])
    expect(column(page, "Topics", 3)).to_have_text(["0", "≥ 1,000"])
    page.get_by_role("link", name="orders").click()
    expect(page.locator(".heading")).to_contain_text(LACKS)
    page.get_by_role("link", name="Partitions").click()
    expect(column(page, "Partitions", 2)).to_have_text(["Broker 1", "Broker 2", f"None {LACKS}"])


def check_the_chart_has_a_gap_for_the_lost_samples(page: Page, up: UpProcess, killed_at: datetime) -> None:
    page.goto(f"{up.local.admin[0]}/console/#/overview")
    page.reload()
    expect(page.get_by_role("img", name="Throughput")).to_have_attribute("aria-label", re.compile(r"Produce \d"))
    expect(page.locator(".gaps")).to_contain_text(re.compile(rf"brokers? .*{VICTIM}\."))
    began = datetime.strptime(re.search(r"\d\d:\d\d:\d\d", page.locator(".gaps").inner_text())[0] + "Z", "%H:%M:%S%z")
    assert (killed_at - began).seconds < 3600, "the gap begins before the kill"
    expect(page.get_by_text("Incomplete")).to_have_count(0)
    page.locator(".u-over").hover(position={"x": 2, "y": 50})  # the survivors' samples from before the kill
    expect(page.locator(".u-legend")).to_contain_text(re.compile(r"at least \d"))


def check_the_failover_is_still_listed(page: Page, up: UpProcess, capsys: pytest.CaptureFixture[str]) -> None:
    page.reload()
    cells = [re.compile(r"\d{4}-"), f"Broker {VICTIM}", "The controller got no heartbeat from it", "2"]
    expect(rows(page, "Failovers").locator("td")).to_have_text([*cells, re.compile(r"\d\.\d s"), "An adopter"])
    reported = rf"Failover .* broker {VICTIM}: .*; 2 partitions recovered [\d.]+ s later by an adopter"
    wait_until(lambda: re.search(reported, status(up, capsys)), 60, "the failover in the status", every_s=1)


def test_the_admin_token_lists_the_brokers(page: Page, secured: SecuredBroker) -> None:
    page.goto(f"http://127.0.0.1:{secured.admin_port}/console/#/brokers")
    press(page, "Token")
    page.get_by_label("Token", exact=True).fill(TOKEN)
    press(page, "Sign in")
    expect(rows(page, "Brokers").locator("td")).to_contain_text(["Broker 1", re.compile(r":\d+"), "Active"])


def test_behind_a_port_forward_no_address_of_a_pod_is_offered(page: Page, lone: BrokerProcess) -> None:
    def in_a_pod(route: Route) -> None:
        session = route.fetch().json()
        own, other = (f"http://orders-broker-{each}.orders-brokers:9644/console/" for each in range(2))
        session["visitor"]["consoles"] = {"own": own, "others": {"1": other}}
        route.fulfill(json=session)

    page.route("**/api/session", in_a_pod)
    page.route("**/api/cluster", lambda route: route.abort())
    page.goto(f"http://127.0.0.1:{lone.admin_port}/console/")
    expect(page.get_by_role("alert")).to_contain_text("If you use a port-forward, start it again")
    expect(page.get_by_role("alert").get_by_role("link")).to_have_count(0)
