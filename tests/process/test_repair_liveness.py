"""Repair commands query the brokers directly, because a broker without its bucket acknowledges records but updates no head."""

import os
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from fakes.processes import forked
from fakes.processes.brokers import cluster_processes
from fakes.security.certificates import Authority
from process.load import make_topic, produce

ACCEPT, RESCUE = ("wal", "accept-copy", "--yes"), ("rescue", "--replace-head")


@pytest.mark.thorough
def test_broker_that_seems_dead_but_responds_blocks_repairs_of_its_own_cluster(tmp_path):
    (broker,) = cluster_processes(tmp_path / "original", 1, settings={"s3.wal.upload.interval.ms": "600000"})
    broker.start()
    broker.stop()
    # In a backup the broker seems to have stopped
    subprocess.run(["cp", "-a", tmp_path / "original", tmp_path / "0"], check=True)
    broker.start()
    make_topic(broker.bootstrap, "orders")
    produce(broker.bootstrap, "orders", [b"1"])
    (tmp_path / "other").write_text("the secret of a clone, long enough\n")
    cases = [(RESCUE, "original/secret"), (ACCEPT, "original/secret"), (RESCUE, "other"), (ACCEPT, "absent")]
    os.kill(broker.process.pid, signal.SIGSTOP)
    for number in range(1, len(cases)):
        subprocess.run(["cp", "-a", tmp_path / "original", tmp_path / str(number)], check=True)
    os.kill(broker.process.pid, signal.SIGCONT)

    def repair(number):
        (words, secret), copy = cases[number], tmp_path / str(number)
        settings = {**broker.settings, "automq.inter.broker.secret.file": tmp_path / secret}
        options = [f"--data={copy}/node-1/data", f"--bucket={copy}/bucket"]
        options += [f"--set={key}={value}" for key, value in settings.items()]
        done = forked.run([*forked.AUTOMQ, *words, *options], timeout_s=120)
        return done.returncode, done.stderr.decode()

    with ThreadPoolExecutor(len(cases)) as pool:  # each command watches its head for one session timeout
        rescued, accepted, cloned, unasked = pool.map(repair, range(len(cases)))
    broker.stop()
    for code, said in (accepted, rescued):
        assert (code, "broker 1 is alive: it answers at" in said) == (1, True), said
    assert cloned[0] == 0, cloned
    assert (unasked[0], "cannot check whether brokers are still running" in unasked[1]) == (0, True), unasked


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("client_auth", "code", "message"),
    [("none", 1, "broker 1 is alive"), ("required", 0, "broker 1 last used SSL on listener INTERNAL")],
)
def test_a_rescue_with_settings_from_before_tls_does_not_overlook_a_broker(tmp_path, client_auth, code, message):
    (broker,) = cluster_processes(tmp_path / "original", 1, settings={"broker.session.timeout.ms": "3000"})
    before, authority = dict(broker.settings), Authority(tmp_path, "ca")
    broker.settings |= {
        "listeners": before["listeners"].replace("INTERNAL://127.0.0.1", "INTERNAL://localhost"),
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INTERNAL:SSL",
        "ssl.keystore.location": str(authority.issue("broker")),
        "ssl.truststore.location": str(authority.file),
        "ssl.client.auth": client_auth,
    }
    broker.start()
    broker.stop()
    subprocess.run(["cp", "-a", tmp_path / "original", copy := tmp_path / "copy"], check=True)
    broker.start()
    options = [f"--data={copy}/node-1/data", f"--bucket={copy}/bucket"]
    options += [f"--set={key}={value}" for key, value in before.items()]
    done = forked.run([*forked.AUTOMQ, *RESCUE, *options], timeout_s=120)
    broker.stop()
    assert (done.returncode, message in done.stderr.decode()) == (code, True), done.stderr
