"""A cluster of the last release is upgraded, rolled back and upgraded again, one broker at a time and under load.

With disks, the upgrade's last step then turns second copies on, and the cluster loses a disk.
"""

import shutil
import time
from contextlib import ExitStack

import pytest
from automq_broker.cli import OK, run
from automq_broker.commands.common.admin_client import AdminClient
from automq_broker.contract import admin
from automq_broker.kernel.errors import Refused
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS
from chaos import figures
from chaos.checker import check
from chaos.cluster import TOPIC
from chaos.history import load
from chaos.transaction_checker import check_transactions
from chaos.transaction_clients import final_log, transacting
from chaos.workload import PARTITIONS, read_to_the_end, running_clients
from clients.confluent import create_topic, read_partition
from confluent_kafka.admin import AdminClient as KafkaAdmin
from fakes.processes import forked
from fakes.processes.brokers import cluster_processes
from fakes.processes.child_process import wait_until
from fakes.processes.link_admin import token_settings
from fakes.processes.releases import LAST_RELEASE, sources_of
from process.load import produce

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(600)]

RECORDS_PER_S = 300
SECONDS_OF_COPIES = 2
"""How long the clients write before a disk is lost, so that it has records which are not in the bucket."""


class Cluster:
    """Three brokers without an operator, which start with the last release."""

    def __init__(self, directory, settings):
        self.old = {"PYTHONPATH": str(sources_of(LAST_RELEASE, directory))}
        self.new = forked.NOT_FORKED
        self.brokers = cluster_processes(directory, 3, settings=settings | token_settings(directory))
        self.bootstrap = ",".join(each.bootstrap for each in self.brokers)
        self._token_file = directory / "admin.token"
        for each in self.brokers:
            each.environment = self.old

    def restart(self, broker, release, *, is_killed=False):
        broker.kill() if is_killed else broker.stop()
        broker.environment = release
        broker.start()
        wait_until(self.is_settled, 90, "all brokers serve, and all partitions are open", every_s=0.2)

    def is_settled(self):
        token = self._token_file.read_text()
        clients = [AdminClient([f"http://127.0.0.1:{each.admin_port}"], token=token) for each in self.brokers]
        try:
            views = [each.send_request(admin.CLUSTER, admin.Cluster) for each in clients]
        except Refused:
            return False
        return all(
            each.brokers == {admin.BrokerStatus.ACTIVE: len(self.brokers)} and each.partitions_open == each.partitions
            for each in views
        )

    def admin_command(self, *words):
        everyone = [f"--admin=http://127.0.0.1:{each.admin_port}" for each in self.brokers]
        return run([*words, *everyone, f"--token-file={self._token_file}"])

    def finish_and_lose_a_disk(self):
        """Turn second copies on for all topics, and then destroy a broker together with its WAL."""
        kafka = KafkaAdmin({"bootstrap.servers": self.bootstrap})
        for topic in kafka.list_topics(timeout=30).topics.keys() - INTERNAL_TOPICS:
            self.topic_command("configs", topic, "--set", "min.insync.replicas=2")
        finish = ("cluster", "finish-upgrade", "--yes")
        wait_until(lambda: self.admin_command(*finish) == OK, 30, "all have reported their levels", every_s=0.5)
        for each in self.brokers:
            wait_until(lambda each=each: "follower chosen" in each.process.log(), 60, "every broker has a follower")
        wait_until(self.is_settled, 60, "the partitions are open again")
        time.sleep(SECONDS_OF_COPIES)
        lost, *others = self.brokers
        lost.kill()
        shutil.rmtree(lost.directory / "data")
        try:
            wait_until(
                lambda: any("taken over" in each.process.log() for each in others), 60, "the follower takes over"
            )
        except AssertionError as failure:
            failure.add_note("\n\n".join(each.process.log()[-3000:] for each in others))
            raise
        lost.start()
        wait_until(self.is_settled, 90, "all brokers serve, and all partitions are open", every_s=0.2)

    def topic_command(self, *words):
        assert run(["topic", *words, "--bootstrap-server", self.bootstrap]) == OK


@pytest.mark.parametrize("settings", [{}, {"s3.wal.path": "s3"}], ids=["disk", "bucket"])
def test_clients_see_one_log_through_an_upgrade_and_a_rollback(tmp_path, settings):
    cluster, histories = Cluster(tmp_path, settings), tmp_path / "histories"
    histories.mkdir()
    first, *others = cluster.brokers
    with ExitStack() as stack:
        for each in cluster.brokers:
            each.start()
            stack.callback(each.stop)
        create_topic(cluster.bootstrap, TOPIC, partitions=PARTITIONS)
        create_topic(cluster.bootstrap, "deleted")
        assert produce(cluster.bootstrap, "deleted", [b"kept"]) == [b"kept"]
        with running_clients(histories, cluster.bootstrap, RECORDS_PER_S) as end_producers:
            with transacting(cluster.bootstrap, seed=1) as attempts:
                for each in cluster.brokers:
                    cluster.restart(each, cluster.new)
                cluster.topic_command("delete", "deleted", "--yes")

                # The last release must also recover a WAL that this one wrote
                cluster.restart(first, cluster.old, is_killed=True)
                for each in others:
                    cluster.restart(each, cluster.old)
                cluster.topic_command("restore", "deleted")

                for each in reversed(cluster.brokers):
                    cluster.restart(each, cluster.new)
                if not settings:
                    cluster.finish_and_lose_a_disk()
            end_producers()
            read_to_the_end(histories, cluster.bootstrap)
        log = final_log(cluster.bootstrap)
        assert [each.value() for each in read_partition(cluster.bootstrap, "deleted", 0)] == [b"kept"]

    recorded = [load(path) for path in sorted(histories.glob("*.jsonl"))]
    assert check(recorded) == []
    assert len(figures.answers(recorded)) > 10 * RECORDS_PER_S
    assert log is not None, "a transaction hangs"
    assert check_transactions(attempts, log) == []
    assert run(["verify", "--deep", "--bucket", str(tmp_path / "bucket")]) == OK
