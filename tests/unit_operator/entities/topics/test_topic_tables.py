"""An AutoMQTopic shows the state and the bad rows of its Iceberg table."""

import json

from automq_broker.contract import tables
from automq_operator.broker_api import RefusedError
from automq_operator.entities.reconciler import IDLE_S
from fakes.kubernetes.admission import admit
from fakes.kubernetes.world import Brokers
from unit_operator.entities.support import Topics


def shown(topics, name="clicks"):
    topics.reconcile()
    return topics.resource(name)["status"].get("table")


def report(topics, name="clicks", **fields):
    now_ms = int(topics.world.api.now * 1000)
    topics.world.table_reports[name] = tables.Report(table=f"default.{name}", reported_ms=now_ms, **fields)


def test_the_status_follows_the_workers_reports_and_leaves_the_topic_ready():
    topics = Topics()
    topics.apply("plain")
    topics.apply("clicks", config={tables.ENABLE: True})
    assert topics.reconcile() < IDLE_S
    assert (shown(topics)["state"], shown(topics, "plain")) == ("no-worker", None)
    report(topics, state="halted", reason="field a changed", stored_bad_rows=3)
    assert shown(topics) == {"name": "default.clicks", "state": "halted", "reason": "field a changed", "badRows": 3}
    assert topics.ready_condition("clicks")[0] == "True"
    assert admit(topics.resource("clicks"))[1] == []

    writes = len(topics.world.api.writes)
    report(topics, state="halted", reason="field a changed", stored_bad_rows=3, last_commit_ms=5)
    assert (topics.reconcile(), len(topics.world.api.writes)) == (IDLE_S, writes)
    topics.world.api.now += tables.REPORT_LIFETIME_S
    assert (shown(topics)["state"], shown(topics)["badRows"]) == ("no-worker", 3)
    topics.apply("clicks", config={tables.ENABLE: False})
    assert shown(topics)["state"] == "disabled"
    topics.apply("clicks")
    assert shown(topics) is None


def test_the_status_stays_while_the_coordinator_is_away():
    topics = Topics()
    topics.apply("clicks", config={tables.ENABLE: True})
    report(topics, state="running", stored_bad_rows=0)
    before = shown(topics)
    topics.world.table_coordinator = 9
    assert shown(topics) == before == {"name": "default.clicks", "state": "running", "reason": "", "badRows": 0}


def test_a_broker_that_refuses_to_list_tables_does_not_keep_topics_from_becoming_ready(monkeypatch):
    def refuse(*_, **__):
        raise RefusedError("internal error")

    topics = Topics()
    topics.apply("clicks", config={tables.ENABLE: True})
    report(topics, state="running")
    before = shown(topics)
    monkeypatch.setattr(Brokers, "_tables", refuse)
    topics.apply("plain")
    assert (shown(topics), topics.ready_condition("plain")[0]) == (before, "True")


def test_every_page_of_tables_is_read(monkeypatch):
    monkeypatch.setattr("automq_operator.entities.topics.actions._PAGE_TABLES", 2)
    topics = Topics()
    for number, name in enumerate("abcd"):
        topics.apply(name, config={tables.ENABLE: True})
        report(topics, name, state="running", stored_bad_rows=number)
    assert [shown(topics, name)["badRows"] for name in "abcd"] == [0, 1, 2, 3]


def test_a_json_schema_may_be_longer_than_other_configs():
    schema = json.dumps({"properties": {f"field_{n}": {"type": "string"} for n in range(800)}})
    topics = Topics()
    topics.apply("clicks", config={tables.JSON_SCHEMA: schema})
    topics.reconcile()
    assert topics.topic("clicks")[1] == {tables.JSON_SCHEMA: schema}
