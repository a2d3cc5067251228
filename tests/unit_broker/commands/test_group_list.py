"""`automq group list` and `describe` while coordinators move, fail or do not respond, on virtual time."""

import json
import subprocess
import sys
from concurrent.futures import Future
from types import SimpleNamespace

import pytest
from automq_broker import cli
from automq_broker.commands.common import kafka_client, retry
from automq_broker.commands.group import non_consumer_groups
from automq_broker.kernel.errors import Refused
from confluent_kafka import ConsumerGroupState, ConsumerGroupType, KafkaError

REPORTS = SimpleNamespace(
    group_id="reports", state=ConsumerGroupState.EMPTY, type=ConsumerGroupType.CLASSIC, members=[]
)
QUEUE = {"group": "queue", "state": "STABLE", "protocol": "share"}


def done(result):
    future = Future()
    future.set_result(result)
    return future


def unsupported(*_):
    raise Refused("only librdkafka supports this login")


class Admin:
    """An admin client and its clock. `leaders` yields the leader of `__consumer_offsets`, and then stays at broker 1."""

    def __init__(self) -> None:
        self.now = 0.0
        self.leaders = iter(())
        self.lists = iter(())
        self.errors = []

    def monotonic(self):
        return self.now

    def sleep(self, seconds):
        self.now += seconds

    def silence(self, *, until):
        """Return a future that makes every wait time out until the given time."""

        def exception(timeout_s):
            self.sleep(timeout_s)
            raise TimeoutError

        return SimpleNamespace(result=exception, exception=exception) if self.now < until else None

    def list_topics(self, timeout):
        topic = SimpleNamespace(partitions={0: SimpleNamespace(leader=next(self.leaders, 1))})
        return SimpleNamespace(topics={"__consumer_offsets": topic})

    def list_consumer_groups(self):
        return done(SimpleNamespace(valid=next(self.lists, [REPORTS]), errors=self.errors))

    def list_groups(self, timeout):
        return []


@pytest.fixture
def admin(monkeypatch):
    admin = Admin()
    monkeypatch.setattr(kafka_client.Cluster, "admin", lambda _: admin)
    monkeypatch.setattr(kafka_client.Cluster, "unconnected_admin", lambda _: admin)
    monkeypatch.setattr(kafka_client, "time", admin)
    monkeypatch.setattr(retry, "time", admin)
    monkeypatch.setattr(non_consumer_groups, "summaries", lambda _: {"queue": QUEUE})
    monkeypatch.setattr(non_consumer_groups, "run_call", unsupported)
    return admin


def listed(capsys):
    code = cli.run(["group", "list", "--json"])
    printed = capsys.readouterr()
    return code, [row["group"] for row in json.loads(printed.out)], "groups may be missing" in printed.err


def test_a_list_that_overlapped_a_takeover_is_repeated(admin, capsys) -> None:
    admin.leaders, admin.lists = iter([2]), iter([[]])
    assert listed(capsys) == (0, ["reports"], False)


@pytest.mark.parametrize("code", [KafkaError.COORDINATOR_NOT_AVAILABLE, KafkaError._AUTHENTICATION])
def test_an_error_of_one_broker_fails_the_command_after_it_has_printed_the_other_groups(admin, capsys, code) -> None:
    admin.errors = [KafkaError(code)]
    assert listed(capsys) == (1, ["queue", "reports"], True)


def test_a_partition_without_a_leader_fails_the_list_also_if_no_broker_reports_it(admin, capsys) -> None:
    admin.leaders = iter(lambda: -1, None)
    assert listed(capsys) == (1, ["queue", "reports"], True)


def test_a_broker_that_never_responds_leaves_time_to_list_the_others(admin, capsys) -> None:
    admin.list_consumer_groups = lambda: admin.silence(until=1000)
    assert listed(capsys) == (1, ["queue"], True)
    assert admin.now < kafka_client.DEADLINE_S


def test_the_stages_of_a_command_share_one_deadline(admin) -> None:
    admin.describe_consumer_groups = lambda _: {"reports": admin.silence(until=19) or done(REPORTS)}
    admin.list_consumer_group_offsets = lambda _: {"reports": admin.silence(until=1000)}
    assert cli.run(["group", "describe", "reports"]) == 1
    assert kafka_client.RETRY_S < admin.now <= kafka_client.DEADLINE_S


def test_a_client_that_waits_for_a_dead_coordinator_is_replaced(admin, monkeypatch) -> None:
    stuck = Admin()
    stuck.describe_consumer_groups = lambda _: {"reports": admin.silence(until=1000)}
    monkeypatch.setattr(kafka_client.Cluster, "admin", lambda _: stuck)
    admin.describe_consumer_groups = lambda _: {"reports": done(REPORTS)}
    admin.list_consumer_group_offsets = lambda _: {"reports": done(SimpleNamespace(topic_partitions=[]))}
    assert cli.run(["group", "describe", "reports"]) == 0


BLOCKING_DESTRUCTOR = """
import os, confluent_kafka.admin
from automq_broker import cli
from automq_broker.commands.common.kafka_client import Cluster
class Client:
    def __init__(self, config): pass
    def __del__(self, exit=os._exit): exit(9)
confluent_kafka.admin.AdminClient = Client
Cluster("", {}).with_deadline().unconnected_admin()
cli.leave(0)
"""


def test_a_command_exits_without_running_the_destructor_of_its_client() -> None:
    assert subprocess.call([sys.executable, "-c", BLOCKING_DESTRUCTOR], timeout=60) == 0
