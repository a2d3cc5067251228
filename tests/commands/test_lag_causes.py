"""`automq group describe` names why groups of real consumers lag, and names nothing for healthy ones."""

import os
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
from automq_broker.wire.apis import k49_alter_client_quotas as k49
from clients.differential.world import World
from commands.world import Shell, data_objects, produce, started
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from fakes.processes.child_process import wait_until
from fakes.processes.up_process import UpProcess

pytestmark = pytest.mark.thorough

CAUSES = {
    "healthy": set(),
    "ledger": set(),
    "metered": {"quota"},
    "restless": {"rebalances"},
    "paused": {"no_fetch"},
    "forgetful": {"no_commit"},
    "blocked": {"open_transaction"},
    "skewed": {"hot_partition"},
    "slow": {"slow_member"},
    "stopped": {"no_members"},
}
"""The right causes for each group. A group reads the topic of its name."""
KIP_848 = {"group.protocol": "consumer"}
MANUAL = {"enable.auto.commit": False}


@contextmanager
def repeating(step: Callable[[], object], pause_s: float) -> Iterator[None]:
    stop = threading.Event()

    def repeat() -> None:
        while not stop.wait(pause_s):
            step()

    with ThreadPoolExecutor(1) as thread:
        done = thread.submit(repeat)
        try:
            yield
        finally:
            stop.set()
            done.result()


class Applications:
    """The producers and consumers of all groups. Consumers have librdkafka's default client id unless they name one."""

    def __init__(self, bootstrap: str, stack: ExitStack) -> None:
        self.config = {"bootstrap.servers": bootstrap, "log_level": 0}
        self.stack = stack
        self.producer = Producer(self.config)

    def consumer(self, group: str, settings: dict[str, Any]) -> Consumer:
        return Consumer({**self.config, "group.id": group, "auto.offset.reset": "earliest", **settings})

    def member(self, group: str, settings: dict[str, Any], *, topic: str = "", is_paused: bool = False) -> Consumer:
        def pause(consumer: Consumer, partitions: list[TopicPartition]) -> None:
            consumer.assign(partitions)
            consumer.pause(partitions)

        member = self.stack.enter_context(closing(self.consumer(group, settings)))
        member.subscribe([topic or group], **({"on_assign": pause} if is_paused else {}))
        return member

    def write_transaction(self, topic: str) -> Producer:
        producer = Producer({**self.config, "transactional.id": topic, "transaction.timeout.ms": 900_000})
        producer.init_transactions(120)
        producer.begin_transaction()
        producer.produce(topic, b"v")
        assert producer.flush(120) == 0
        return producer

    def start(self) -> None:
        for topic, count in {"metered": 3000, "restless": 5, "paused": 5, "forgetful": 5, "stopped": 5}.items():
            for _ in range(count):
                self.producer.produce(topic, bytes(500))
        assert self.producer.flush(120) == 0
        self.write_transaction("ledger").commit_transaction(120)
        self.stack.callback(self.write_transaction("blocked").abort_transaction, 120)
        for group in ("restless", "paused", "forgetful", "blocked", "stopped", "ambiguous"):
            with closing(self.consumer(group, MANUAL)) as consumer:
                topic = "healthy" if group == "ambiguous" else group
                consumer.commit(offsets=[TopicPartition(topic, 0, 0)], asynchronous=False)
        self.ledger = self.member("ledger", MANUAL)
        self.slow = [self.member("skewed", KIP_848), self.member("slow", {})]
        self.quick = [
            self.member("healthy", {}),
            self.member("metered", {**KIP_848, "client.id": "metered"}),
            self.member("restless", {**MANUAL, "heartbeat.interval.ms": 500}),
            self.member("paused", {}, is_paused=True),
            self.member("ambiguous", {}, topic="healthy", is_paused=True),
            self.member("forgetful", {**KIP_848, **MANUAL, "client.id": "forgetful"}),
            self.member("blocked", {"client.id": "blocked"}),
        ]
        self.stack.enter_context(repeating(self.step, 0.5))
        self.stack.enter_context(repeating(self.join_and_leave, 5))

    def step(self) -> None:
        for topic in ("healthy", "skewed", "slow") * 10:
            self.producer.produce(topic, b"v", partition=0)
        for member in self.quick:
            member.consume(1000, 0)
        for member in self.slow:
            member.poll(0)
        if (record := self.ledger.poll(0)) is not None:  # the commit stays before the transaction's marker
            self.ledger.commit(record, asynchronous=False)

    def join_and_leave(self) -> None:
        joined = threading.Event()
        with closing(self.consumer("restless", MANUAL)) as member:
            member.subscribe(["restless"], on_assign=lambda *_: joined.set())
            wait_until(lambda: member.poll(0.2) or joined.is_set(), 120, "the member has joined")


def causes_in(described: Any) -> set[str]:
    return {each["cause"] for each in described["causes"]}


@pytest.mark.timeout(900)
def test_each_group_gets_the_cause_of_its_lag_and_no_other(tmp_path: Path) -> None:
    topics = ["offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=1"]
    up = UpProcess(tmp_path, settings=[*topics, "autobalancer.controller.enable=false"])
    with ExitStack() as stack:
        stack.callback(up.end_leftovers)
        up.start()
        up.wait_told("3 of 3 brokers serve", 60)
        shell, admin = Shell(up.bootstrap), AdminClient({"bootstrap.servers": up.bootstrap, "log_level": 0})
        for made in admin.create_topics([NewTopic(each, 3 if each == "skewed" else 1) for each in CAUSES]).values():
            made.result(120)
        quota = k49.AlterClientQuotasRequestEntryData(
            entity=[k49.AlterClientQuotasRequestEntityData(entity_type="client-id", entity_name="metered")],
            ops=[k49.OpData(key="consumer_byte_rate", value=1024.0)],
        )
        World(host="127.0.0.1", port=up.ports(1).kafka).aside(k49.AlterClientQuotasRequest(entries=[quota]))
        Applications(up.bootstrap, stack).start()
        found: dict[str, Any] = {}

        def is_explained(group: str) -> bool:
            found[group] = described = shell("group", "describe", group, "--json").json
            assert causes_in(described) <= CAUSES[group], described
            return causes_in(described) == CAUSES[group]

        # The healthy groups come last, when every rule has had its time.
        for group in reversed(CAUSES):
            wait_until(lambda group=group: is_explained(group), 180, f"{group} is explained", every_s=3)
        assert all(each["is_certain"] for group in found.values() for each in group["causes"]), found
        assert [found[each]["trend"] for each in ("slow", "ledger")] == ["growing", "steady"]
        assert found["stopped"]["lag_seconds"] >= 35
        assert (found["ledger"]["lag"], found["ledger"]["lag_seconds"]) == (1, 0)
        ambiguous = shell("group", "describe", "ambiguous", "--json").json["causes"]
        assert [(each["is_certain"], " may " in each["text"]) for each in ambiguous] == [(False, True)]
        assert "Cause: The quota consumer_byte_rate throttles metered in metered-0" in (
            shell("group", "describe", "metered").out
        )
        assert {row["group"]: row["lag"] for row in shell("group", "list", "--json").json}["stopped"] == 5


def test_a_group_that_waits_for_the_bucket_is_told_so(tmp_path: Path) -> None:
    broker = started(tmp_path, **{"offsets.topic.num.partitions": "1", "num.partitions": "1"})
    with ExitStack() as stack:
        stack.callback(broker.kill)
        produce(broker, "archive", ["old", "older"])
        broker.stop()
        (stored,) = data_objects(tmp_path)
        broker.start()
        stored.unlink()
        os.mkfifo(stored)  # a read of it never ends
        shell = Shell(broker.bootstrap)
        assert shell("group", "reset-offsets", "archive", "--topic", "archive", "--to", 0, "--execute").code == 0
        member = Applications(broker.bootstrap, stack).member("archive", {"client.id": "archivist"})

        def causes() -> set[str]:
            member.poll(2)
            return causes_in(shell("group", "describe", "archive", "--json").json)

        wait_until(lambda: causes() == {"bucket_reads"}, 120, "the bucket is named, and nothing else")
