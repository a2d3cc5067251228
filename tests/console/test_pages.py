"""Every page in Chromium against `automq up`; what a page shows or changes is checked with real Kafka clients."""

import contextlib
import json
import os
import re
import signal
import sys
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest
from clients.dead_letters_support import use_dead_letters
from clients.differential.world import World
from clients.tooling import require_kafka_jars, run
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic
from console.chromium import assert_accessible, column, press, rows
from console.secured import PASSWORD, TOKEN, SecuredBroker
from console.visiting import Visit
from fakes.coordinators.share_requests import ShareRequests
from fakes.processes import kafka_peer
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import ChildProcess, free_ports, wait_until
from fakes.processes.up_process import UpProcess
from playwright.sync_api import Locator, Page, expect

pytestmark = pytest.mark.clients
thorough = pytest.mark.thorough

HOSTILE = """<img src=x onerror="document.title=1"> '$(false)' ?&#%/"""
BEGIN_S = int(time.time()) - 3600
ORDERS = 1200


def visit(page: Page, up: UpProcess, address: str) -> None:
    page.goto(f"{up.local.admin[0]}/console/#/{address}")


def config(up: UpProcess) -> dict[str, object]:
    return {"bootstrap.servers": up.bootstrap, "log_level": 0}


def consumer(up: UpProcess, group: str) -> contextlib.closing[Consumer]:
    return contextlib.closing(
        Consumer({**config(up), "group.id": group, "client.id": HOSTILE, "enable.auto.commit": False})
    )


def commit(up: UpProcess, group: str, offsets: list[int]) -> None:
    with consumer(up, group) as client:
        client.commit(offsets=[TopicPartition("orders", *each) for each in enumerate(offsets)], asynchronous=False)


@pytest.fixture(scope="module")
def up(browser: object, tmp_path_factory: pytest.TempPathFactory) -> Iterator[UpProcess]:
    zones = ["1:broker.rack=a", "2:broker.rack=b", "3:broker.rack=b"]
    settings = [*zones, "offsets.topic.num.partitions=3", "autobalancer.controller.enable=false"]
    cluster = UpProcess(tmp_path_factory.mktemp("up"), settings=settings)
    try:
        cluster.start()
        cluster.wait_told("3 of 3 brokers serve", 30)
        fill(cluster)
        yield cluster
        cluster.stop()
    finally:
        cluster.end_leftovers()


def fill(up: UpProcess) -> None:
    """Order n is in partition n % 3, one second after the order before it."""
    client = AdminClient(config(up))
    for made in client.create_topics([NewTopic("orders", 3, 1), NewTopic("notes", 1, 1)]).values():
        made.result()
    producer = Producer({**config(up), "compression.type": "lz4", "enable.idempotence": True})
    for n in range(ORDERS):
        value = json.dumps({"n": n, "id": 2**63 - 1})
        producer.produce(
            "orders", value, f"k{n}", partition=n % 3, timestamp=(BEGIN_S + n) * 1000, headers={"h": f"{n}."}
        )
    assert producer.flush(60) == 0
    commit(up, "billing", [100, 250, 400])


@thorough
def test_the_first_address_of_automq_up_leads_to_brokers_topics_and_records(page: Page, up: UpProcess) -> None:
    page.goto(re.search(r"Console (\S+)", up.log())[1])
    expect(page.get_by_role("status")).to_have_text("Healthy")
    expect(page.locator("section", has_text="Zone b").locator("h3")).to_have_text(["Broker 2", "Broker 3"])
    expect(page.get_by_text("Controller", exact=True)).to_have_count(1)
    page.get_by_role("link", name="Topics").click()
    page.get_by_label("Search topics").fill("ORD")
    expect(column(page, "Topics", 3)).to_have_text(["1,200"])
    page.get_by_role("link", name="orders").press("Enter")
    expect(column(page, "Records", 4)).to_have_text([f"k{n}" for n in range(1199, 1148, -1)])
    opener = rows(page, "Records").get_by_role("button").first
    opener.press("Enter")
    expect(page.get_by_role("dialog")).to_contain_text('"id": 9223372036854775807')
    page.keyboard.press("Escape")
    expect(opener).to_be_focused()


@thorough
def test_the_overview_shows_the_newest_failover_readiness_that_any_broker_got(page: Page, up: UpProcess) -> None:
    def report(broker: int, **fields: object) -> None:
        token = Path(up.local.token_file).read_text().strip()
        sender = Visit(int(up.local.admin[broker - 1].rpartition(":")[2]), f"Bearer {token}")
        assert sender.request("POST", "/v1/failover-readiness", json.dumps(fields))[0].status == 200

    visit(page, up, "")
    expect(page.get_by_role("status")).to_have_text("Healthy")
    expect(page.get_by_text("Unattended failover")).to_have_count(0)
    report(2, ready=[2, 3], gaps=[{"node_ids": [1], "message": HOSTILE}])
    expect(page.locator(".failover .badge")).to_have_text(["Not ready", "Ready", "Ready"])
    expect(page.locator(".notice")).to_contain_text("Unattended failover is not ready for broker 1")
    expect(page.locator(".notice")).to_contain_text(HOSTILE)
    expect(page.get_by_role("status")).to_have_text("Healthy")
    assert_accessible(page)
    page.get_by_role("link", name="Runbook").click()
    expect(page.get_by_role("cell", name="NoNodeForAdopter")).to_be_visible()
    report(3, ready=[1, 2, 3], gaps=[])
    page.go_back()
    expect(page.locator(".failover .badge")).to_have_text(["Ready"] * 3)
    expect(page.locator(".notice")).to_have_count(0)


@thorough
def test_records_are_found_by_place_time_and_content(page: Page, up: UpProcess) -> None:
    def finds(start: str, fields: dict[str, str], orders: range | list[int]) -> None:
        page.locator("form").evaluate("form => form.reset()")
        page.get_by_label("From").select_option(start)
        for label, text in fields.items():
            page.get_by_label(label, exact=True).fill(text)
        press(page, "Read")
        expect(column(page, "Records", 4)).to_have_text([f"k{n}" for n in orders])

    visit(page, up, "topic?name=orders")
    finds("oldest", {"Partition": "1"}, range(1, 150, 3))
    press(page, "Load more")
    expect(column(page, "Records", 3)).to_have_text([str(offset) for offset in range(100)])
    finds("offset", {"Offset": "398"}, range(1194, 1200))
    moment = datetime.fromtimestamp(BEGIN_S + 1198, UTC).strftime("%Y-%m-%dT%H:%M:%S").removesuffix(":00")
    finds("time", {"Local time": moment}, [1198, 1199])
    finds("newest", {"Key contains": "k77", "Value contains": "7,"}, [777, 77])
    finds("newest", {"Header contains": "h=5."}, [5])
    finds("offset", {"Offset": "398", "Partition": "2"}, [1196, 1199])
    page.reload()
    expect(column(page, "Records", 4)).to_have_text(["k1196", "k1199"])
    expect(page.get_by_label("From")).to_have_value("offset")
    expect(page.get_by_label("Offset", exact=True)).to_have_value("398")
    press(page, "Offset")
    expect(column(page, "Records", 4)).to_have_text(["k1199", "k1196"])
    finds("offset", {"Offset": "398", "Partition": "0"}, [1194, 1197])
    finds("newest", {"Partition": "3"}, [])
    expect(page.get_by_role("alert")).to_have_text("The topic has only partitions 0 to 2")
    expect(page.get_by_text("The search failed.")).to_be_visible()


@thorough
def test_a_long_list_is_sorted_paged_and_found_again_after_back_and_reload(page: Page, up: UpProcess) -> None:
    groups = [{"name": f"g{n}", "state": "Empty", "type": "classic", "topics": [], "lag": n} for n in range(205)]
    groups[0]["lag"] = None
    page.route("**/api/groups", lambda call: call.fulfill(json={"groups": groups[::-1], "notes": [], "partitions": 0}))

    def shows(numbers: range | list[int]) -> None:
        expect(column(page, "Groups", 1)).to_have_text([f"g{n}" for n in numbers])

    visit(page, up, "groups")
    shows(range(100))
    press(page, "Next")
    shows(range(100, 200))
    expect(rows(page, "Groups").first).to_be_in_viewport()
    press(page, "Lag")
    shows(range(204, 104, -1))
    press(page, "Lag")
    shows(range(1, 101))  # an unknown lag is not the smallest
    expect(page.locator("[aria-sort=ascending]")).to_have_text("Lag")
    press(page, "Next")
    page.get_by_label("Search groups").fill(" G1")
    shows([1, *range(10, 20), *range(100, 189)])
    press(page, "Next")
    page.get_by_role("link", name="g199").click()
    expect(page.locator("h1")).to_have_text("g199")
    for come_back in (page.go_back, page.reload):
        come_back()
        shows(range(189, 200))
        expect(page.get_by_label("Search groups")).to_have_value(" G1")
    del groups[195:]
    shows(range(189, 195))
    del groups[12:]
    shows([1, 10, 11])


@thorough
def test_a_mistyped_address_says_so(page: Page, up: UpProcess) -> None:
    visit(page, up, "overview")
    expect(page.locator("h1")).to_have_text("Overview")
    for address in ("topcs", "topic"):
        visit(page, up, address)
        expect(page.locator("h1")).to_have_text("No such page")
        visit(page, up, "topic?name=notes&tab=recrods")
        expect(page.locator(".tabs [aria-current=page]")).to_have_text("Records")


@thorough
def test_a_hostile_record_stays_text_in_the_tail_and_in_the_copied_command(page: Page, up: UpProcess) -> None:
    visit(page, up, "topic?name=notes")
    expect(page.get_by_text("No records found.")).to_be_visible()
    page.get_by_label("From").select_option("live")
    press(page, "Read")
    for _ in range(3):  # one of them is the tail's, which then knows where the topic ends
        page.wait_for_event("response", lambda response: response.url.endswith("/partitions"))
    press(page, "Produce a record")
    for name, text in {"key": HOSTILE, "value": HOSTILE, "headers": f"<b>={HOSTILE}"}.items():
        page.locator(f"dialog [name={name}]").fill(text)
    press(page, "Send")
    shell = ["env", f"PATH={Path(sys.executable).parent}:{os.environ['PATH']}", "sh", "-c"]
    run([*shell, page.locator(".command code").inner_text()])
    press(page, "Close")
    expect(column(page, "Records", 4)).to_have_text([HOSTILE] * 2)
    rows(page, "Records").get_by_role("button").first.click()
    expect(page.locator("dialog pre")).to_have_text([HOSTILE, HOSTILE, f"<b>: {HOSTILE}"])
    assert run([*shell, page.locator(".command code").inner_text()]) == f"{HOSTILE}\n"
    expect(page.locator("main img")).to_have_count(0)

    visit(page, up, "groups")
    expect(rows(page, "Groups").first).to_be_visible()
    asked = {page.wait_for_event("request").url.rpartition("/")[2] for _ in range(2)}
    assert asked <= {"groups", "session"}


@thorough
def test_a_topic_is_created_configured_grown_and_deleted(page: Page, up: UpProcess) -> None:
    admin = AdminClient(config(up))

    def retention() -> str:
        (described,) = admin.describe_configs([ConfigResource("topic", "made")]).values()
        return described.result()["retention.ms"].value

    visit(page, up, "topics")
    press(page, "Create topic")
    page.get_by_label("Name").fill("made")
    page.get_by_label("Configs").fill(f"cleanup.policy={HOSTILE}")
    press(page, "Create")
    expect(page.get_by_role("alert")).to_contain_text("<img src=x")
    page.get_by_label("Configs").fill("retention.ms = 5000000\n")
    page.get_by_role("combobox", name="Durability").select_option("1")
    press(page, "Create")
    press(page, "Add partitions")
    assert len(admin.list_topics("made", 20).topics["made"].partitions[0].replicas) == 1
    page.get_by_label("Total partitions").fill("5")
    press(page, "Add")
    expect(rows(page, "Partitions")).to_have_count(5)
    page.get_by_role("link", name="Configs").click()
    press(page, "Use default of retention.ms")
    press(page, "Review changes")
    expect(page.locator(".diff > *")).to_have_text(
        ["− retention.ms=5000000 (1.39 hours)", "+ retention.ms=604800000 (7 days)"]
    )
    assert retention() == "5000000"
    press(page, "Apply")
    expect(page.get_by_role("status")).to_have_text("Changed retention.ms.")
    wait_until(lambda: retention() == "604800000", 30, "the default holds", every_s=0.2)
    press(page, "Delete topic")
    expect(page.get_by_role("button", name="Move to trash")).to_be_disabled()
    page.get_by_label("Type the topic's name").fill("made")
    press(page, "Move to trash")
    wait_until(lambda: "made" not in admin.list_topics(timeout=20).topics, 30, "it is deleted", every_s=0.2)


@thorough
def test_lag_is_what_kafka_consumer_groups_says(page: Page, up: UpProcess) -> None:
    require_kafka_jars()
    tool = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"
    said = run(
        kafka_peer.java_command(
            tool, "--bootstrap-server", up.bootstrap, "--describe", "--group", "billing", "--timeout", "40000"
        )
    )
    table = sorted(line.split()[1:6] for line in said.splitlines() if line.startswith("billing"))
    assert len(table) == 3
    visit(page, up, "group?name=billing")
    expect(rows(page, "Partitions").locator("td:nth-child(-n+5)")).to_have_text([cell for row in table for cell in row])


@thorough
def test_a_hostile_group_shows_its_member_and_is_reset_once_that_left(page: Page, up: UpProcess) -> None:
    commit(up, HOSTILE, [10, 20, 30])
    with consumer(up, HOSTILE) as member:
        member.subscribe(["orders"])
        assert member.poll(60) is not None
        visit(page, up, "groups")
        page.get_by_role("link", name=HOSTILE).click()
        expect(column(page, "Members", 1)).to_have_text([HOSTILE])
        expect(column(page, "Members", 3)).to_have_text(["orders: 0, 1, 2"])
        _, refusal = Visit(up.ports(2).admin).attempt("reset-offsets", group=HOSTILE, topic="orders", offsets=[[0, 0]])
        assert "has members" in refusal["detail"]
        assert "has members" in Visit(up.ports(2).admin).attempt("delete-group", group=HOSTILE)[1]["detail"]
    press(page, "Reset offsets")
    page.get_by_label("Reset to").select_option("offset")
    page.get_by_label("Offset", exact=True).fill("20")
    press(page, "Preview")
    expect(column(page, "Preview", 4)).to_have_text(["10 skipped", "none", "10 read again"])
    press(page, "Reset")
    expect(column(page, "Partitions", 5)).to_have_text(["380"] * 3)
    with consumer(up, HOSTILE) as client:
        assert [each.offset for each in client.committed([TopicPartition("orders", n) for n in range(3)], 30)] == [
            20
        ] * 3


@thorough
def test_a_group_is_found_through_its_topic_and_deleted(page: Page, up: UpProcess) -> None:
    commit(up, "obsolete", [400, 400, 390])
    visit(page, up, "topic?name=orders&tab=groups")
    expect(rows(page, "Groups").filter(has_text="obsolete").locator("td").last).to_have_text("10")
    page.get_by_role("link", name="obsolete").click()
    press(page, "Delete group")
    expect(page.get_by_role("button", name="Delete", exact=True)).to_be_disabled()
    page.get_by_label("Type the group's name").fill("obsolete")
    press(page, "Delete")
    expect(page.locator("h1")).to_have_text("Groups")
    client = AdminClient(config(up))
    assert "obsolete" not in {group.group_id for group in client.list_consumer_groups().result().valid}


@thorough
def test_a_share_group_links_to_its_dead_letter_topic(page: Page, lone: BrokerProcess) -> None:
    with contextlib.closing(World("127.0.0.1", lone.port, scope="letters")) as world:
        group, topic = world.group(), world.topic()
        world.aside(ShareRequests(group, topic, world.topic_id(topic)).create_group())
        use_dead_letters(world, group, "dlq.jobs")
    page.goto(f"http://127.0.0.1:{lone.admin_port}/console/#/group?name={group}")
    expect(page.get_by_role("link", name="dlq.jobs")).to_be_visible(timeout=30_000)
    expect(page.get_by_text("with key and value")).to_be_visible()


@thorough
def test_configs_have_units_and_each_broker_shows_its_own(page: Page, up: UpProcess) -> None:
    def row(name: str) -> Locator:
        return rows(page, "Configs").filter(has=page.get_by_text(name, exact=True))

    visit(page, up, "topic?name=orders&tab=configs")
    for name, readable in {
        "retention.ms": "7 days",
        "segment.bytes": "1 GiB",
        "max.compaction.lag.ms": "No limit",
    }.items():
        expect(row(name)).to_contain_text(readable)
    expect(row("preallocate")).to_have_count(0)
    page.get_by_label("Show configs that have no effect").check()
    expect(row("preallocate")).to_contain_text("No effect")
    for node_id, rack in ((1, "a"), (3, "b")):
        page.get_by_role("link", name="Brokers").click()
        page.get_by_role("link", name=f"Broker {node_id}").click()
        expect(page.get_by_text("WAL usage")).to_be_visible()
        expect(row("broker.rack").locator("td:not(:first-child)")).to_have_text([rack, "Static"])


@thorough
def test_the_first_view_of_topics_has_rates(page: Page, up: UpProcess) -> None:
    visit(page, up, "topics")
    assert rows(page, "Topics").first.inner_text().count("B/s") == 2  # read once: `expect` would wait for a later poll


@thorough
def test_a_rebalance_is_one_row_that_opens(page: Page, up: UpProcess) -> None:
    def step(at_ms: int, subject: str, decision: str) -> dict[str, object]:
        return {"at_ms": at_ms, "kind": "balance", "subject": subject, "decision": decision, "reason": HOSTILE}

    moves = [step(1000 + n, f"orders-{n}", "broker 1 -> broker 2") for n in range(17)]
    oldest_first = [*moves, step(1020, "broker 3", "left out"), step(61_000, "bytes in", "is even")]
    view = {"changes": [], "moves": [], "decisions": oldest_first[::-1]}
    page.route("**/api/cluster", lambda call: call.fulfill(json=view))
    visit(page, up, "activity")
    expect(column(page, "Activity", 4)).to_have_text(["Balanced", "17 partitions moved"])
    page.get_by_label("Search activity").fill("orders-16")
    expect(rows(page, "Activity")).to_have_count(1)
    press(page, "17 partitions moved")
    expect(column(page, "Rebalance", 2)).to_have_text(["Broker 1 → broker 2"] * 17 + ["Skipped"])


@thorough
def test_cost_is_what_the_command_says_and_opens_to_its_formula(page: Page, up: UpProcess) -> None:
    command = [sys.executable, "-m", "automq_broker", "cost", "--ingest", "250MB/s", "--fan-out", "3", "--json"]
    bills = json.loads(run(command))["bills"]
    visit(page, up, "cost")
    press(page, "Estimate a workload")
    expect(column(page, "Amazon MSK", 1)).to_have_text(["MSK Standard, tiered", "MSK Express"])
    expect(page.locator(".stats")).to_contain_text(re.compile("vs untiered Kafka.*vs tiered Kafka"))
    press(page, "This cluster")
    expect(rows(page, "Topics").get_by_role("link", name="orders")).to_be_visible()
    expect(page.get_by_text("Published claims")).to_have_count(0)
    press(page, "Estimate a workload")
    page.get_by_label("Ingest").fill("250")
    press(page, "Estimate")
    page.reload()
    expect(page.get_by_label("Ingest")).to_have_value("250")
    expect(column(page, "Bills", 7)).to_have_text([f"${bill['per_month']:,.0f}" for bill in bills])
    column(page, "Bills", 3).first.get_by_role("button").click()
    storage = next(line["per_month"] for line in bills[0]["lines"] if line["category"] == "storage")
    expect(page.get_by_role("dialog")).to_contain_text(storage["formula"])


@thorough
def test_cost_names_the_clients_that_cross_zones(page: Page, up: UpProcess) -> None:
    reader = Consumer(
        {**config(up), "group.id": "far", "client.id": HOSTILE, "client.rack": "elsewhere", "enable.auto.commit": False}
    )
    with contextlib.closing(reader):
        reader.assign([TopicPartition("orders", 0, 0)])
        assert reader.poll(30).error() is None
    visit(page, up, "cost")
    press(page, "This cluster")
    client = rows(page, "Clients that cross zones").filter(has_text="elsewhere (from client.rack)")
    expect(client).to_contain_text(HOSTILE)
    expect(client).to_contain_text("No broker is in its zone. Correct the name in client.rack, or run it in a, b.")
    expect(column(page, "Cross-zone bytes by topic", 1)).to_have_text(["orders"])
    expect(column(page, "Zone-aware set-ups", 1)).to_contain_text(["Rack-aware clients", "Relay", "Relay, S3 WAL"])
    assert_accessible(page)


@thorough
def test_totals_and_a_topics_shares_open_to_formulas_that_give_them(page: Page, up: UpProcess) -> None:
    visit(page, up, "cost")
    press(page, "This cluster")
    shares = rows(page, "Topics").filter(has=page.get_by_role("link", name="orders", exact=True)).locator("button.link")
    expect(shares).to_have_count(5)
    page.route("**/api/cluster", lambda _: None)  # a new report could reorder the rows under an open dialog
    for button in [*shares.all(), *(page.locator(".stats button.link").nth(at) for at in range(4))]:
        button.click()
        text = page.get_by_role("dialog").inner_text().replace(",", "")
        formula, value = re.search(r"^(.+) = ([\d.]+) \$", text, re.MULTILINE).groups()
        inputs = {name: float(number) for name, number in re.findall(r"^(\w+)\t([\d.]+)\t", text, re.MULTILINE)}
        assert eval(formula.replace("×", "*"), inputs) == pytest.approx(float(value), rel=1e-4, abs=0.01), formula
        press(page, "Close")


@thorough
def test_counts_of_topics_say_whether_internal_ones_are_among_them(page: Page, up: UpProcess) -> None:
    visit(page, up, "")
    expect(page.locator(".stats")).to_contain_text("including internal")
    visit(page, up, "topics")
    expect(page.locator(".heading")).to_contain_text(re.compile(r"not shown: \d+ internal topic"))
    page.get_by_label("Internal topics").check()
    expect(page.locator(".heading")).not_to_contain_text("not shown")


@thorough
@pytest.mark.parametrize(("scheme", "width"), [("light", 1280), ("dark", 360)])
def test_every_page_is_accessible_and_fits_the_screen(page: Page, up: UpProcess, scheme: str, width: int) -> None:
    page.emulate_media(color_scheme=scheme)
    page.set_viewport_size({"width": width, "height": 800})
    loaded = {
        "": "Broker 3",
        "topics": "orders",
        "topic?name=orders": "k1199",
        "topic?name=orders&tab=configs": "retention.ms",
        "groups": "billing",
        "group?name=billing": "Committed",
        "activity": "Activity log",
        "broker?name=2": "broker.rack",
        "users": "No users yet.",
        "usage": "Share of cost",
        "cost": "Assumptions",
        "runbook?name=AutoMQBrokerDown": "AutoMQFencingPending",
    }
    for address, words in loaded.items():
        visit(page, up, address)
        expect(page.get_by_text(words, exact=True)).to_be_visible()
        assert_accessible(page)
        assert page.evaluate("document.documentElement.scrollWidth") <= width, address


def test_a_user_signs_in_sees_only_what_acls_allow_and_signs_out(page: Page, secured: SecuredBroker) -> None:
    secured.user("erin")
    secured.allow("erin", "READ", "TOPIC", "open")
    page.goto(f"http://127.0.0.1:{secured.admin_port}/console/#/topics")
    page.get_by_label("User").fill("erin")
    page.get_by_label("Password").fill("wrong")
    press(page, "Sign in")
    expect(page.get_by_role("alert")).to_have_text("Wrong user or password")
    assert_accessible(page)
    page.get_by_label("Password").fill(PASSWORD)
    press(page, "Sign in")
    expect(column(page, "Topics", 1)).to_have_text(["open"])
    page.get_by_role("link", name="Overview").click()
    expect(page.get_by_text("DESCRIBE permission on the cluster")).to_be_visible()
    expect(column(page, "Brokers", 2)).to_have_text([secured.secure])
    press(page, "Sign out")
    expect(page.get_by_label("Password")).to_be_visible()


@thorough
def test_a_holder_of_an_access_token_sees_why_the_cluster_was_scaled(page: Page, secured: SecuredBroker) -> None:
    scaling = json.dumps({"brokers_before": 3, "brokers_after": 5, "reason": HOSTILE})
    assert Visit(secured.admin_port, f"Bearer {TOKEN}").request("POST", "/v1/scaling", scaling)[0].status == 200
    secured.allow("heidi", "DESCRIBE", "BROKER", "kafka-cluster")
    page.goto(f"http://127.0.0.1:{secured.admin_port}/console/#/decisions")
    press(page, "OAuth")
    page.get_by_label("Access token").fill(secured.issuer.token(sub="heidi"))
    press(page, "Sign in")
    expect(rows(page, "Scaling").locator("td")).to_contain_text(["3 → 5 brokers", HOSTILE])


@thorough
def test_automq_console_lends_its_login_only_to_the_holder_of_its_key(
    page: Page, secured: SecuredBroker, tmp_path: Path
) -> None:
    secured.user("frank")
    secured.allow("frank", "READ", "TOPIC", "secret")
    properties = tmp_path / "client.properties"
    properties.write_text(
        f"security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nssl.truststore.type=PEM\nssl.truststore.location={secured.authority.file}\n"
        f'sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="frank" password="{PASSWORD}";\n'
    )
    gone, port = free_ports(2)
    command = [
        sys.executable,
        "-m",
        "automq_broker",
        "console",
        "--port",
        str(port),
        "--command-config",
        str(properties),
    ]
    command += ["--bootstrap", f"127.0.0.1:{gone},{secured.secure}"]
    command += ["--admin", f"http://127.0.0.1:{secured.admin_port}", "--token-file", str(secured.token_file)]
    process = ChildProcess(command, log_path=tmp_path / "console.log")
    try:
        process.wait_ready(lambda: "Ctrl-C" in process.log(), 60)
        assert Visit(port).status("topics") == Visit(port).status("cluster", view="overview") == 401
        page.goto(re.search(r"http\S+", process.log())[0])
        expect(page.get_by_role("status")).to_have_text("Healthy")
        assert "key" not in page.url
        page.get_by_role("link", name="Topics").click()
        expect(column(page, "Topics", 1)).to_have_text(["secret"])
    finally:
        code = process.terminate(20)
    assert code == 0
    expect(page.get_by_role("alert")).to_contain_text("Cannot connect to the console server at 127.0.0.1")


@thorough
def test_an_open_page_tells_of_a_broker_that_hangs_dies_and_is_taken_over(page: Page, up: UpProcess) -> None:
    visit(page, up, "")
    expect(page.get_by_role("status")).to_have_text("Healthy")
    up.signal(3, signal.SIGSTOP)
    try:
        page.locator(".problem", has_text="Broker 3").get_by_role("link", name="Runbook").click(timeout=40_000)
        expect(page.locator("h1")).to_contain_text("AutoMQBroker")
        expect(page.locator("pre").first).to_contain_text("kubectl")
    finally:
        up.signal(3, signal.SIGKILL)
    visit(page, up, "activity")
    stages = page.locator("article", has_text="Failover of broker 3").locator("strong")
    expect(stages).to_contain_text(["Takeover started", "Partitions released", "Starting", "Serving"], timeout=120_000)
    granted = rows(page, "Activity").filter(has=page.get_by_text("Takeover", exact=True))
    expect(granted).to_have_count(1)
    page.get_by_label("Search activity").fill(granted.locator("td").first.inner_text())
    expect(granted).to_have_count(1)
    press(page, "Dry run")
    expect(page.locator(".pair", has_text="Broker 1")).to_have_count(4)  # batches, bytes in, bytes out, leaders
    assert_accessible(page)
