"""A cluster of release 0.5.0 is upgraded, rolled back and upgraded again, one broker at a time and under load.

All topics have three replicas and `min.insync.replicas=2`, so old and new brokers follow each other.
"""

import shutil
import time
from contextlib import ExitStack, contextmanager

import pytest
from automq_broker.cli import OK, run
from automq_broker.commands.common.admin_client import AdminClient
from automq_broker.contract import admin, durability
from automq_broker.kernel.errors import Refused
from chaos import figures
from chaos.checker import check
from chaos.cluster import TOPIC
from chaos.history import load
from chaos.transaction_checker import check_transactions
from chaos.transaction_clients import final_log, transacting
from chaos.workload import PARTITIONS, read_to_the_end, running_clients
from clients.confluent import create_topic, read_partition
from fakes.processes import forked
from fakes.processes.brokers import cluster_processes
from fakes.processes.child_process import wait_until
from fakes.processes.link_admin import token_settings
from fakes.processes.releases import COMMITS, LAST_RELEASE, sources_of
from process.load import produce

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(600)]

BEFORE_COPIES = COMMITS["0.4.0"]
"""A cluster that this release created stays at level 1 of durability.version until an upgrade is finished."""
PROMISED = {"replicas": 3, "config": {"min.insync.replicas": "2"}}
RECORDS_PER_S = 300
SECONDS_OF_COPIES = 2
"""How long the clients write before a disk is lost, so that it has records which are not in the bucket."""


class Cluster:
    """Three brokers without an operator."""

    def __init__(self, directory, settings):
        self._directory = directory
        self.old = self.release(LAST_RELEASE)
        self.new = forked.NOT_FORKED
        self.brokers = cluster_processes(directory, 3, settings=settings | token_settings(directory))
        self.bootstrap = ",".join(each.bootstrap for each in self.brokers)
        self._token_file = directory / "admin.token"

    def release(self, commit):
        """Return the environment in which a broker runs this release."""
        (self._directory / commit).mkdir()
        return {"PYTHONPATH": str(sources_of(commit, self._directory / commit))}

    @contextmanager
    def running(self, release):
        with ExitStack() as stack:
            for each in self.brokers:
                each.environment = release
                each.start()
                stack.callback(each.stop)
            yield

    @contextmanager
    def under_load(self):
        """Run producers, consumers and transactions during the block, and then check all that they saw."""
        histories = self._directory / "histories"
        histories.mkdir()
        create_topic(self.bootstrap, TOPIC, partitions=PARTITIONS, **PROMISED)
        with running_clients(histories, self.bootstrap, RECORDS_PER_S) as end_producers:
            with transacting(self.bootstrap, seed=1, **PROMISED) as attempts:
                yield
            end_producers()
            read_to_the_end(histories, self.bootstrap)
        log = final_log(self.bootstrap)
        recorded = [load(path) for path in sorted(histories.glob("*.jsonl"))]
        assert check(recorded) == []
        assert len(figures.answers(recorded)) > 10 * RECORDS_PER_S
        assert log is not None, "a transaction hangs"
        assert check_transactions(attempts, log) == []

    def restart(self, broker, release, *, is_killed=False):
        broker.kill() if is_killed else broker.stop()
        broker.environment = release
        broker.start()
        self._wait_until_settled()

    def view(self, broker):
        client = AdminClient([f"http://127.0.0.1:{broker.admin_port}"], token=self._token_file.read_text())
        return client.send_request(admin.CLUSTER, admin.Cluster)

    def followers(self):
        """Return the id of each broker's follower, or None, by the ids of the brokers that have chosen."""
        return {each.leader: each.follower for each in self.view(self.brokers[0]).durability.followers}

    def finish(self):
        """Take the upgrade's last step."""
        first = self.brokers[0]
        assert self.view(first).features_available[durability.FEATURE] == durability.SAFE_LEVEL
        everyone = [f"--admin=http://127.0.0.1:{each.admin_port}" for each in self.brokers]
        command = ["cluster", "finish-upgrade", "--yes", *everyone, f"--token-file={self._token_file}"]
        wait_until(lambda: run(command) == OK, 30, "all have reported their levels", every_s=0.5)
        wait_until(lambda: not self.view(first).features_available, 30, "all levels are raised", every_s=0.2)

    def lose_disk(self, lost):
        """Destroy a broker together with its WAL, and start it again when its follower has taken over."""
        node_id = self.brokers.index(lost) + 1
        others = [each for each in self.brokers if each is not lost]

        def takeovers():
            return sum(counter(each, "automq_copy_takeovers_total") for each in others)

        self._give_a_partition_to(node_id)
        wait_until(lambda: self.followers().get(node_id), 60, "the broker has a follower", every_s=0.2)
        self._wait_until_settled()
        time.sleep(SECONDS_OF_COPIES)
        before = takeovers()
        lost.kill()
        shutil.rmtree(lost.directory / "data")
        try:
            wait_until(lambda: takeovers() > before, 60, "the follower takes over", every_s=0.2)
        except AssertionError as failure:
            failure.add_note("\n\n".join(each.process.log()[-3000:] for each in others))
            raise
        lost.start()
        self._wait_until_settled()

    def topic_command(self, *words):
        assert run(["topic", *words, "--bootstrap-server", self.bootstrap]) == OK

    def _give_a_partition_to(self, node_id):
        """A broker that has just restarted may lead nothing."""
        self.topic_command("move", TOPIC, "0", "--to", str(node_id))

    def _wait_until_settled(self):
        wait_until(self._is_settled, 90, "all brokers serve, and all partitions are open", every_s=0.2)

    def _is_settled(self):
        try:
            views = [self.view(each) for each in self.brokers]
        except Refused:
            return False
        return all(
            each.brokers == {admin.BrokerStatus.ACTIVE: len(self.brokers)} and each.partitions_open == each.partitions
            for each in views
        )


def verify(directory):
    assert run(["verify", "--deep", "--bucket", str(directory / "bucket")]) == OK


@pytest.mark.parametrize("settings", [{}, {"s3.wal.path": "s3"}], ids=["disk", "bucket"])
def test_clients_see_one_log_through_an_upgrade_and_a_rollback(tmp_path, settings):
    cluster = Cluster(tmp_path, settings)
    first, second, third = cluster.brokers
    has_disks = not settings
    with cluster.running(cluster.old):
        create_topic(cluster.bootstrap, "deleted", **PROMISED)
        assert produce(cluster.bootstrap, "deleted", [b"kept"]) == [b"kept"]
        with cluster.under_load():
            cluster.restart(first, cluster.new)
            if has_disks:
                cluster.lose_disk(first)  # the only new broker, so an old one takes over
            cluster.restart(second, cluster.new)
            if has_disks:
                cluster.lose_disk(third)  # the only old broker, so a new one takes over
            cluster.restart(third, cluster.new)
            cluster.topic_command("delete", "deleted", "--yes")

            # Release 0.5.0 must also recover a WAL that this one wrote
            cluster.restart(first, cluster.old, is_killed=True)
            for each in (second, third):
                cluster.restart(each, cluster.old)
            cluster.topic_command("restore", "deleted")

            for each in reversed(cluster.brokers):
                cluster.restart(each, cluster.new)
            cluster.finish()
        assert [each.value() for each in read_partition(cluster.bootstrap, "deleted", 0)] == [b"kept"]
    verify(tmp_path)


def test_a_cluster_that_never_finished_its_last_upgrade_gets_copies_only_at_the_last_step(tmp_path):
    cluster = Cluster(tmp_path, {})
    first = cluster.brokers[0]
    first.environment = cluster.release(BEFORE_COPIES)
    first.start()
    first.stop()
    with cluster.running(cluster.old), cluster.under_load():
        for each in cluster.brokers:
            cluster.restart(each, cluster.new)
        time.sleep(SECONDS_OF_COPIES)
        assert cluster.followers() == {}
        assert [copied_bytes(each) for each in cluster.brokers] == [0, 0, 0]

        cluster.finish()
        wait_until(lambda: any(map(copied_bytes, cluster.brokers)), 60, "copies begin", every_s=0.2)
        cluster.lose_disk(first)
    verify(tmp_path)


def copied_bytes(broker):
    return counter(broker, "automq_copy_sent_bytes_total")


def counter(broker, name):
    return sum(float(each.split()[-1]) for each in broker.metrics().splitlines() if each.startswith(name))
