"""A cluster that release 0.3.0 created gets every protection, and this release never runs beside that one."""

from contextlib import ExitStack

import pytest
from automq_broker.cli import OK, run
from clients.confluent import create_topic, read_partition
from fakes.processes import forked
from fakes.processes.brokers import cluster_processes
from fakes.processes.child_process import wait_until
from fakes.processes.link_admin import token_settings
from fakes.processes.releases import COMMITS, sources_of
from process.load import produce
from process.refusals import refusal

pytestmark = pytest.mark.thorough


def environment_of(release, directory):
    (directory / release).mkdir()
    return {"PYTHONPATH": str(sources_of(COMMITS[release], directory / release))}


def brokers_of(directory, count, stack):
    settings = {"broker.session.timeout.ms": "4000", **token_settings(directory)}
    brokers = cluster_processes(directory, count, settings=settings)
    stack.callback(lambda: [each.kill() for each in brokers if each.process is not None])
    return brokers


def start(broker, environment):
    broker.environment = environment
    broker.start()


def delete_and_restore(broker):
    for words in (["delete", "orders", "--yes"], ["restore", "orders"]):
        assert run(["topic", *words, "--bootstrap-server", broker.bootstrap]) == OK
    assert [each.value() for each in read_partition(broker.bootstrap, "orders", 0)] == [b"kept"]


def test_it_refuses_to_join_release_0_3_0_and_opens_its_data_after_a_crash(tmp_path, capsys):
    too_old = environment_of("0.3.0", tmp_path)
    with ExitStack() as stack:
        first, second = brokers_of(tmp_path, 2, stack)
        start(first, too_old)
        create_topic(first.bootstrap, "orders")
        assert produce(first.bootstrap, "orders", [b"kept"]) == [b"kept"]

        second.environment = forked.NOT_FORKED
        assert "broker 1 runs a release before 0.5.0" in refusal(second)
        start(second, too_old)  # the attempt has changed nothing

        first.kill()
        second.kill()
        start(first, forked.NOT_FORKED)
        start(second, forked.NOT_FORKED)
        delete_and_restore(second)

        def manage(*words):
            capsys.readouterr()
            either = [f"--admin=http://127.0.0.1:{each.admin_port}" for each in (first, second)]  # for the controller
            run([*words, *either, f"--token-file={tmp_path / 'admin.token'}"])
            return capsys.readouterr().out

        wait_until(lambda: "Took restore point" in manage("point", "take"), 60, "a point is taken", every_s=0.5)
        still_off = manage("cluster", "status").partition("finish-upgrade`: ")[2]
        assert all(each in still_off for each in ("dead-letter topics", "second copies", "replicas", "ranges in ACLs"))
        raised, _, gained = manage("cluster", "finish-upgrade", "--yes").partition(" Now on: ")
        assert raised == "Raised durability.version=3, metadata.version=33, share.version=2."
        assert "traffic between zones" in gained
        assert "finish-upgrade" not in manage("cluster", "status")


def test_it_refuses_to_join_release_0_4_0(tmp_path):
    with ExitStack() as stack:
        old, new = brokers_of(tmp_path, 2, stack)
        start(old, environment_of("0.4.0", tmp_path))
        new.environment = forked.NOT_FORKED
        assert "broker 1 runs a release before 0.5.0" in refusal(new)
