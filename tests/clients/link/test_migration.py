"""A running application migrates from real Kafka through the `automq link` commands, and loses and repeats nothing.

The application has two idempotent Java producers, a consumer group of each protocol, and a Kafka Streams application
with exactly_once_v2 for each protocol. The producers write from the first step to the last.
"""

import json
import subprocess
import threading
from collections import Counter, defaultdict
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from clients.confluent import create_topic, read_partition
from clients.link.link_support import QUICK_GROUPS, sasl_properties, write_login
from fakes.processes import forked
from fakes.processes.brokers import cluster_processes
from fakes.processes.child_process import die_with_parent, wait_until
from fakes.processes.kafka_peer import streams_command

pytestmark = [pytest.mark.clients, pytest.mark.thorough]

_PATIENCE_S = 90
_PARTITIONS = 2
_PROTOCOLS = {"audit": "classic", "billing": "consumer"}
_STREAMS = {"sums-a": "classic", "sums-b": "streams"}


class Shop:
    """Controls Shop.java, and collects what its instances report."""

    def __init__(self, directory):
        self._log = directory / "shop.log"
        with self._log.open("w") as log:
            command = [*die_with_parent(), *streams_command(Path(__file__).with_name("Shop.java"))]
            self._process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True
            )
        self.acked = []
        """(partition, offset, value) of each acknowledged order."""
        self.read = defaultdict(list)
        """The same for each order that a group has read."""
        self.counts = Counter()
        """The orders so far, by the name of the producer or consumer."""
        self._failures, self._asked, self._done = [], 0, 0
        self._reader = threading.Thread(target=self._collect)
        self._reader.start()

    def _collect(self):
        for kind, *words in map(str.split, self._process.stdout):
            if kind == "done":
                self._done += 1
            elif kind in ("acked", "read"):
                order = (int(words[-3]), int(words[-2]), words[-1])
                (self.acked if kind == "acked" else self.read[words[0]]).append(order)
                self.counts[words[1] if kind == "read" else order[2].partition(":")[0]] += 1
            else:
                self._failures.append(" ".join([kind, *words]))

    def until(self, condition, what, every_s=0.1):
        def is_met():
            assert self._process.poll() is None, self._log.read_text()[-4000:]
            assert not self._failures, f"{self._failures[0]}\n{self._log.read_text()[-4000:]}"
            return condition()

        wait_until(is_met, _PATIENCE_S, what, every_s=every_s)

    def do(self, *words):
        self._asked += 1
        print(*words, file=self._process.stdin, flush=True)
        self.until(lambda: self._done == self._asked, " ".join(map(str, words)))

    def progresses(self, *names):
        before = self.counts.copy()
        self.until(lambda: all(self.counts[name] >= before[name] + 20 for name in names), f"progress of {names}")

    def close(self):
        self._process.kill()
        self._reader.join()
        self._process.communicate()


def totals(bootstrap, name):
    """Return the committed output of a Streams application."""
    return [each for index in range(_PARTITIONS) for each in read_partition(bootstrap, f"{name}-totals", index)]


def assert_recomputes(output, orders):
    """Each digit's output must add exactly its orders, one at a time. Their order between partitions is free."""
    added, last = defaultdict(list), defaultdict(lambda: (0, 0))
    for message in output:
        digit, (count, total) = message.key().decode(), map(int, message.value().split(b":"))
        assert count == last[digit][0] + 1
        added[digit].append(total - last[digit][1])
        last[digit] = count, total
    expected = defaultdict(list)
    for number in sorted(int(value.partition(":")[2]) for _, _, value in orders):
        expected[str(number % 10)].append(number)
    assert {digit: sorted(numbers) for digit, numbers in added.items()} == expected


@pytest.mark.timeout(600)
def test_a_running_application_migrates_and_its_output_equals_a_recomputation(kafka_source, tmp_path):  # noqa: PLR0915
    def link(*arguments, succeeds=True):
        options = ["--admin", f"http://127.0.0.1:{brokers[1].admin_port}", "--token-file", str(token)]
        done = forked.run([*forked.AUTOMQ, "link", *arguments, *options], timeout_s=_PATIENCE_S)
        printed = (done.stdout + done.stderr).decode()
        print("$ automq link", *arguments, f"\n{printed}")
        assert (done.returncode == 0) == succeeds, printed
        return done.stdout.decode() if succeeds else printed

    def states(kind):
        return {each["name"]: each["state"] for each in json.loads(link("status", "old", "--json"))[kind]}

    def wait_for_totals(bootstrap, count):
        def has_all():
            return all(len(totals(bootstrap, name)) >= count for name in _STREAMS)

        shop.until(has_all, f"{count} totals at {bootstrap}", every_s=1)

    def start_consumer(group, instance, cluster):
        shop.do("consumer", f"{group}-{instance}", cluster, group, _PROTOCOLS[group])

    token, old, new = tmp_path / "secrets" / "admin.token", tmp_path / "old.properties", tmp_path / "new.properties"
    write_login(token.parent, kafka_source, sasl_properties("bob"))
    token.write_text("the admin token of the migration test")
    brokers = cluster_processes(tmp_path, 2, settings={"automq.admin.token.file": str(token), **QUICK_GROUPS})
    source, target = f"localhost:{kafka_source.sasl_port}", brokers[0].bootstrap
    old.write_text(f"bootstrap.servers={source}\n{sasl_properties('ann', ca=kafka_source.authority.file)}")
    new.write_text(f"bootstrap.servers={target}\n")
    with ExitStack() as stack:
        shop = stack.enter_context(closing(Shop(tmp_path)))
        for broker in brokers:
            broker.start()
            stack.callback(broker.kill)

        # The application runs against Kafka.
        for topic in ("orders", *(f"{name}-totals" for name in _STREAMS)):
            create_topic(kafka_source.server.bootstrap, topic, partitions=_PARTITIONS)
        for name in ("p1", "p2"):
            shop.do("producer", name, old)
        for group in _PROTOCOLS:
            start_consumer(group, 1, old)
            start_consumer(group, 2, old)
        for name, protocol in _STREAMS.items():
            shop.do("streams", name, old, protocol, tmp_path / "state")
        shop.progresses("audit-1", "audit-2", "billing-1", "billing-2")
        wait_for_totals(kafka_source.server.bootstrap, 100)

        # The link copies.
        selection = ["--topics", "orders|sums-.*", "--groups", "audit|billing|sums-.*"]
        link("check", "old", "--source", source, "--login", "old", *selection)
        link("create", "old", "--source", source, "--login", "old", *selection)
        wait_for_totals(target, 100)
        refusal = link("promote", "old", "orders", "--dry-run", succeeds=False)
        assert all(group in refusal for group in (*_PROTOCOLS, *_STREAMS))

        # The consumers restart one by one. The first ones wait here while the others still read at the source.
        for group in _PROTOCOLS:
            shop.do("stop", f"{group}-1")
            start_consumer(group, 3, new)
        shop.progresses("audit-2", "billing-2")
        assert set(states("groups").values()) == {"followed"}
        assert shop.counts["audit-3"] == shop.counts["billing-3"] == 0
        for group in _PROTOCOLS:
            shop.do("stop", f"{group}-2")
            start_consumer(group, 4, new)
        shop.progresses("audit-3", "audit-4", "billing-3", "billing-4")

        # One producer restarts. Its batches go through the link to the source.
        shop.do("stop", "p1")
        shop.do("producer", "p1", new)
        shop.progresses("p1", "p2")

        # Streams stops, its own topics are promoted, and it starts here: once with its state directory, once without.
        for name in _STREAMS:
            shop.do("stop", name)
        link("promote", "old", "--pattern", "sums-.*")
        for (name, protocol), state in zip(_STREAMS.items(), ("state", "empty-state"), strict=True):
            shop.do("streams", name, new, protocol, tmp_path / state)
        at_restart = len(shop.acked)
        wait_for_totals(target, at_restart + 20)

        # The other producer restarts, and the input is promoted while both write.
        shop.do("stop", "p2")
        shop.do("producer", "p2", new)
        shop.progresses("p1", "p2")
        link("promote", "old", "orders")
        shop.progresses("p1", "p2")
        for name in ("p1", "p2"):
            shop.do("stop", name)
        total = len(shop.acked)
        shop.until(lambda: all(len(shop.read[group]) >= total for group in _PROTOCOLS), "the last orders")
        wait_for_totals(target, total)

        stored = [
            (index, each.offset(), each.value().decode())
            for index in range(_PARTITIONS)
            for each in read_partition(target, "orders", index)
        ]
        assert stored == sorted(shop.acked)
        for name in ("p1", "p2"):
            numbers = [(index, int(value[3:])) for index, _, value in stored if value.startswith(name)]
            assert numbers == sorted(numbers)
            assert sorted(number for _, number in numbers) == list(range(shop.counts[name]))
        for group in _PROTOCOLS:
            assert sorted(shop.read[group]) == stored, group
        for name in _STREAMS:
            assert_recomputes(totals(target, name), stored)
        link("verify", "old")
        assert states("groups") == dict.fromkeys((*_PROTOCOLS, *_STREAMS), "moved")
        topics = states("topics")
        assert set(topics.values()) == {"promoted"}
        assert Counter(name.rpartition("-")[2] for name in topics) == {
            "orders": 1, "totals": 2, "changelog": 2, "repartition": 2
        }  # fmt: skip
        link("status", "old")
        link("delete", "old")
