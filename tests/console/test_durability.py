"""A topic's durability on the topic's page."""

import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from console.chromium import assert_accessible
from playwright.sync_api import expect


@pytest.mark.clients
@pytest.mark.thorough
def test_the_page_warns_that_three_replicas_make_no_copy_on_one_broker(page, lone):
    kafka = AdminClient({"bootstrap.servers": lone.bootstrap})
    kafka.create_topics([NewTopic("tripled", 1, 3)])["tripled"].result(30)
    page.goto(f"http://127.0.0.1:{lone.admin_port}/console/#/topic?name=tripled&tab=partitions")
    expect(page.get_by_role("group", name="Durability")).to_contain_text("Zonal")
    expect(page.get_by_text("Replication factor 3 makes no copy")).to_be_visible()
    expect(page.get_by_role("group", name="Copies")).to_contain_text("1, in the leader's WAL")
    assert_accessible(page)
