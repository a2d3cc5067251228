"""A running cluster changes to TLS between its brokers and on the admin port, in two rolling restarts under load."""

import threading
from contextlib import ExitStack

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient
from fakes.processes.brokers import cluster_processes
from fakes.processes.child_process import wait_until
from fakes.security.certificates import Authority
from process.load import make_topic, read_back


class Load(threading.Thread):
    """Produces numbers with idempotence until `finish`, and keeps those that were acknowledged."""

    def __init__(self, bootstrap):
        super().__init__(daemon=True)
        self._producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "log_level": 0})
        self._is_over = threading.Event()
        self.sent, self.acknowledged = [], []

    def run(self):
        while not self._is_over.wait(0.005):
            self.sent.append(b"%d" % len(self.sent))
            self._producer.produce("t", self.sent[-1], on_delivery=self._delivered)
            self._producer.poll(0)

    def _delivered(self, error, message):
        self.acknowledged += [] if error else [message.value()]

    def finish(self):
        self._is_over.set()
        self.join()
        self._producer.flush(60)


def restart(broker, settings, *, is_killed=False):
    (broker.kill if is_killed else broker.stop)()
    broker.settings |= settings
    broker.start()


def check_all_reach_the_controller(brokers, topic):
    """Every broker learns of a topic that the controller creates now."""
    make_topic(brokers[0].bootstrap, topic)
    for broker in brokers:
        admin = AdminClient({"bootstrap.servers": broker.bootstrap})
        wait_until(lambda admin=admin: topic in admin.list_topics(timeout=10).topics, 20, f"the topic {topic}")
        assert broker.is_ready()


@pytest.mark.thorough
def test_brokers_change_to_tls_under_load_and_lose_no_record(tmp_path):
    authority = Authority(tmp_path, "ca")
    optional = {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INTERNAL:SSL",
        "admin.listener.security.protocol": "SSL",
        "ssl.keystore.location": str(authority.issue("broker")),
        "ssl.truststore.location": str(authority.file),
        "automq.tls.allow.plaintext": "true",
    }
    brokers = cluster_processes(tmp_path, 3, settings={"broker.session.timeout.ms": "3000"})
    with ExitStack() as stack:
        for broker in brokers:
            broker.settings["listeners"] = broker.settings["listeners"].replace(
                "INTERNAL://127.0.0.1", "INTERNAL://localhost"
            )
            broker.start()
            stack.callback(broker.stop)
        bootstrap = ",".join(each.bootstrap for each in brokers)
        make_topic(bootstrap, "t")
        load = Load(bootstrap)
        load.start()
        stack.callback(load.finish)
        # Broker 1 is the controller. So it is first called without TLS by a broker that has it, and then the reverse.
        for broker in (brokers[1], brokers[0], brokers[2]):
            restart(broker, optional, is_killed=broker is brokers[0])
            check_all_reach_the_controller(brokers, f"optional-{broker.port}")
        # The tests' readiness probe is plaintext, which this admin listener on loopback would now refuse.
        required = {"automq.tls.allow.plaintext": "false", "admin.listener.security.protocol": "PLAINTEXT"}
        for broker in brokers:
            restart(broker, required)
            check_all_reach_the_controller(brokers, f"required-{broker.port}")
        load.finish()
        assert load.acknowledged == load.sent
        assert read_back(bootstrap, "t", len(load.sent)) == load.sent
