"""The Usage and Cost pages and `automq cost`, with real users, on a quiet cluster, and with a dead broker."""

import json
import re
from pathlib import Path

import pytest
from automq_broker.cli import OK, run
from automq_broker.contract import admin
from clients.differential.world import World
from confluent_kafka.admin import NewTopic
from console.chromium import column, press, rows
from console.secured import PASSWORD, SecuredBroker
from fakes.coordinators.share_requests import ShareRequests
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.brokers import cluster_processes
from fakes.processes.child_process import wait_until
from playwright.sync_api import Page, expect
from process.load import families, produce, read_back

pytestmark = [pytest.mark.clients, pytest.mark.thorough]


def counted(broker: BrokerProcess, label: str, name: str) -> dict[str, float]:
    series = families(broker.metrics())[f"automq_{label}_bytes_total"]
    return {labels["direction"]: value for labels, value in series if labels[label] == name}


def test_usage_names_users_and_prefixes_only_to_those_who_may_describe_the_cluster(
    page: Page, secured: SecuredBroker, capsys: pytest.CaptureFixture[str]
) -> None:
    def login(user: str) -> dict[str, str]:
        sasl = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": PASSWORD}
        return {"security.protocol": "SASL_SSL", "ssl.ca.location": str(secured.authority.file), **sasl}

    secured.change("create_topics", NewTopic("metered.a", 1), NewTopic("metered.b", 1))
    writer, _ = secured.user("metered-writer"), secured.user("metered-reader")
    for topic in ("metered.a", "metered.b"):
        secured.allow("metered-writer", "WRITE", "TOPIC", topic)
    secured.allow("metered-reader", "READ", "TOPIC", "metered.a")
    secured.allow("metered-reader", "READ", "GROUP", "reader")
    values, no_acks = [bytes(1000)] * 20, {"enable.idempotence": False, "acks": 0}
    assert produce(secured.secure, "metered.a", values, **login("metered-writer")) == values
    produce(secured.secure, "metered.b", values, **login("metered-writer"), **no_acks)
    assert (
        produce(secured.secure, "metered.a", values, **login("metered-reader"), **{"enable.idempotence": False}) == []
    )
    assert read_back(secured.secure, "metered.a", 20, **login("metered-reader")) == values
    wait_until(lambda: counted(secured, "prefix", "metered.")["produce"] > 40_000, 30, "acks=0 is counted")
    both = counted(secured, "prefix", "metered.")
    assert counted(secured, "user", "User:metered-writer") == {**both, "fetch": 0}
    assert counted(secured, "user", "User:metered-reader") == {**both, "produce": 0}

    assert writer.status("cluster", view="cost") == 403
    address = f"http://127.0.0.1:{secured.admin_port}"
    assert run(["cost", "--by", "user", "--admin", address, "--token-file", str(secured.token_file)]) == OK
    assert re.search(r"(?m)^User:metered-writer +[1-9]", capsys.readouterr().out)
    secured.allow("metered-reader", "DESCRIBE", "BROKER", "kafka-cluster")
    page.goto(f"{address}/console/#/usage")
    page.get_by_label("User").fill("metered-reader")
    page.get_by_label("Password").fill(PASSWORD)
    press(page, "Sign in")
    expect(column(page, "Prefixes", 1)).to_contain_text(["metered.", "(other)"])
    press(page, "Users")
    expect(rows(page, "Users").filter(has_text="User:metered-writer")).to_contain_text(re.compile(r"B/s0 B/s.*\$"))
    press(page, "Topics")
    expect(rows(page, "Topics").get_by_role("link", name="metered.b")).to_be_visible()


def test_share_fetches_count_for_their_user(lone: BrokerProcess, world: World) -> None:
    group, topic = world.group(), world.topic()
    share = ShareRequests(group, topic, world.topic_id(topic))
    world.aside(share.alter_offset(0))
    produce(lone.bootstrap, topic, [bytes(1000)])
    before = counted(lone, "user", "User:ANONYMOUS")["fetch"]
    wait_until(
        lambda: any(each.partitions[0].acquired_records for each in world.aside(share.fetch()).responses),
        30,
        "a record",
    )
    assert counted(lone, "user", "User:ANONYMOUS")["fetch"] - before > 1000


def test_cost_opens_on_a_quiet_cluster_and_is_incomplete_without_a_broker(
    page: Page, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    first, second = cluster_processes(tmp_path, 2)
    address = f"http://127.0.0.1:{first.admin_port}"
    try:
        first.start()
        second.start()
        page.goto(f"{address}/console/#/cost")
        expect(page.get_by_text("This cluster is almost idle")).to_be_visible()
        expect(page.get_by_role("button", name="This cluster")).to_have_attribute("aria-pressed", "true")
        expect(page.locator(".stats")).to_contain_text(re.compile("2 brokers.*(Savings|Extra cost)"))
        machines = column(page, "Bills", 2).first.inner_text()

        second.kill()
        wait_until(lambda: first.ask("/v1/brokers")["brokers"][1]["status"] != admin.BrokerStatus.ACTIVE, 60, "fenced")
        page.reload()
        expect(page.locator(".notice")).to_have_text(re.compile("Incomplete: no response from broker 2"))
        expect(page.locator(".stats")).not_to_contain_text(re.compile("Savings|Extra cost|times as much"))
        expect(column(page, "Bills", 2).first).to_have_text(machines)
        page.get_by_role("link", name="Usage").click()
        expect(page.locator("h1")).to_have_text("Usage")
        expect(page.locator(".notice")).to_contain_text("Incomplete: no response from broker 2")
        assert run(["cost", "--json", "--admin", address]) == OK
        cost = json.loads(capsys.readouterr().out)
        assert (cost["is_complete"], cost["usage"]["silent_brokers"]) == (False, [2])
    finally:
        first.kill()
        second.kill()


def test_a_topic_has_no_rate_while_a_brokers_counter_is_new_or_has_restarted(page: Page, lone: BrokerProcess) -> None:
    page.goto(f"http://127.0.0.1:{lone.admin_port}/console/")
    shown = page.evaluate("""async () => {
      const [{ added }, { rate }] = [await import("./lib/sizes.js"), await import("./lib/format.js")];
      const report = (bytesIn) => ({ rows: [["t", [10, 0, bytesIn, 0, 1]]] });
      const previous = { ...added({ 1: report(500) }, []), now: performance.now() - 1000 };
      const next = [{ 1: report(500) }, { 1: report(20) }, { 1: report(500), 2: report(900) }];
      return next.map((reports) => rate(added(reports, [], previous).totals.get("t").in));
    }""")
    assert shown == ["0 B/s", "–", "–"]
