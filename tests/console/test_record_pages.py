"""The Records tab shows the values that were written, finds what it shows, and never mixes two topics."""

import json
from collections.abc import Iterable
from io import BytesIO

import fastavro
import pytest
from confluent_kafka import Producer
from console.chromium import column, press, rows
from console.visiting import Visit
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.schema_registry import SchemaRegistry
from playwright.sync_api import Page, expect

pytestmark = [pytest.mark.clients, pytest.mark.thorough]


def fill(lone: BrokerProcess, topic: str, values: Iterable[bytes]) -> None:
    Visit(lone.admin_port).ask("create-topic", topic=topic, partitions=1, configs={})
    producer = Producer({"bootstrap.servers": lone.bootstrap})
    for at, value in enumerate(values):
        producer.produce(topic, value, headers={"number": f"{at}."})
    assert producer.flush(60) == 0


def test_values_are_shown_as_written_and_found_by_copied_text(
    page: Page, lone: BrokerProcess, registry: SchemaRegistry
) -> None:
    def finds(text: str, offset: int, label: str = "Value contains") -> None:
        page.locator("form").evaluate("form => form.reset()")
        page.get_by_label(label).fill(text)
        press(page, "Read")
        expect(column(page, "Records", 3)).to_have_text([str(offset)])

    fields = {
        "price": ("float", {}, 19.99),
        "fee": ("bytes", {"logicalType": "decimal", "precision": 18, "scale": 8}, b"\0"),
        "until": ("long", {"logicalType": "timestamp-millis"}, 2**63 - 1),
        "born": ("int", {"logicalType": "date"}, -800_000),
        "id": ("string", {"logicalType": "uuid"}, ""),
    }
    payload = BytesIO()
    for kind, _, value in fields.values():
        fastavro.schemaless_writer(payload, kind, value)
    types = [{"name": name, "type": {"type": kind, **logical}} for name, (kind, logical, _) in fields.items()]
    schema = registry.register("mixed-value", {"schema": json.dumps({"type": "record", "name": "R", "fields": types})})
    fill(
        lone, "mixed", [schema["id"].to_bytes(5) + payload.getvalue(), b'{"status":"blocked"}', rb'{"name":"Zo\u00eb"}']
    )
    page.goto(f"http://127.0.0.1:{lone.admin_port}/console/#/topic?name=mixed")
    expect(rows(page, "Records")).to_have_count(3)
    rows(page, "Records").get_by_role("button", name="blocked").click()
    value, header = page.locator("dialog pre").all_inner_texts()
    press(page, "Close")
    finds(value.splitlines()[1], 1)
    finds("Zoë", 2)
    finds(header, 1, "Header contains")
    finds('"price": 19.99,', 0)
    shown = '{"price":19.99,"fee":"0.00000000","until":9223372036854775807,"born":-800000,"id":""}'
    expect(column(page, "Records", 5)).to_have_text([shown])

    page.get_by_label("From").select_option("time")
    page.get_by_label("Local time").fill("1960-01-01T00:00")
    press(page, "Read")
    expect(page.get_by_role("alert")).to_have_text("Time: must not be before 1970")


def test_load_more_starts_again_in_a_recreated_topic(page: Page, lone: BrokerProcess, visit: Visit) -> None:
    fill(lone, "reborn", [b"old"] * 60)
    page.goto(f"http://127.0.0.1:{lone.admin_port}/console/#/topic?name=reborn")
    expect(column(page, "Records", 5)).to_have_text(["old"] * 50)
    visit.ask("delete-topic", topic="reborn")
    fill(lone, "reborn", [b"new"] * 20)
    press(page, "Load more")
    expect(column(page, "Records", 5)).to_have_text(["new"] * 20)
    expect(page.get_by_text("The topic was deleted and recreated")).to_be_visible()
