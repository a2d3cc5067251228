"""Brokers and adopters in imitated pods, whose WAL moves between SCSI and NVMe nodes, also from release 0.3.0.

A clone is imitated by the same file under another PersistentVolume and disk id.
"""

import json
import subprocess
import sys
import urllib.request
import uuid
from contextlib import ExitStack
from pathlib import Path

import pytest
from automq_broker.contract.pod_volume import file_name
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.brokers import cluster_processes
from fakes.processes.child_process import wait_until
from fakes.processes.releases import sources_of
from fakes.system import needs_linux
from process.load import make_topic, produce, read_back
from process.refusals import refusal

pytestmark = [needs_linux("imitating other platforms"), pytest.mark.thorough]

RELEASE = "d6817e79"
TOKEN = "the-token-of-the-admin-api-0123456789"
SETTINGS = {"s3.wal.capacity": str(64 << 20), "s3.wal.upload.interval.ms": "600000"}
SCSI, NVME, CLONE = "serial:naa.6002248a", "serial:eui.01", "serial:eui.02"
_SITE = """\
import contextlib, pathlib
from automq_broker.adapters.wal import volume_id
from automq_broker.contract import mounts
volume_id.device_handle = lambda _: {disk!r}
mounts.MOUNT_TABLE = pathlib.Path({pod!r}, "mountinfo")
with contextlib.suppress(ImportError):  # the release has no such module
    from automq_broker.contract import pod_volume
    pod_volume.CONFIG_DIR = {pod!r}
"""


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    """The directory from which the release is imported."""
    return sources_of(RELEASE, tmp_path_factory.mktemp("release"))


@pytest.fixture
def new_pod(tmp_path, monkeypatch):
    """new_pod(DISK, VOLUME, RELEASE): run the next processes in a new pod, on a node that calls the disk DISK."""

    def enter(disk, volume="pv-1/a", release=None):
        (pod := tmp_path / str(uuid.uuid4())).mkdir()
        root = f"/var/lib/kubelet/pods/{pod.name}/volumes/kubernetes.io~empty-dir/automq-data"
        (pod / "mountinfo").write_text(f"1 0 8:1 {root} {tmp_path} rw - ext4 /dev/sda1 rw\n")
        (pod / file_name(pod.name)).write_text(volume)
        (pod / "sitecustomize.py").write_text(_SITE.format(disk=disk, pod=str(pod)))
        monkeypatch.setenv("PYTHONPATH", f"{pod}:{release or Path(__file__).parents[3] / 'broker'}")

    return enter


def start_and_store_volume(broker):
    broker.start()
    wait_until(lambda: "the metadata has the Kubernetes volume" in broker.process.log(), 30, "the volume is stored")


def write_and_crash(broker, value):
    assert produce(broker.bootstrap, "orders", [value]) == [value]
    broker.kill()


def test_a_wal_of_the_release_moves_after_an_upgrade_and_crashes(tmp_path, new_pod, release):
    broker = BrokerProcess(tmp_path, settings=SETTINGS)
    with ExitStack() as stack:
        stack.callback(broker.kill)
        new_pod(SCSI, release=release)
        broker.start()
        make_topic(broker.bootstrap, "orders")
        write_and_crash(broker, b"1")
        new_pod(SCSI, "recreated-later/a")
        start_and_store_volume(broker)
        write_and_crash(broker, b"2")
        new_pod(SCSI)  # a new PV for the same disk
        start_and_store_volume(broker)
        write_and_crash(broker, b"3")
        new_pod(CLONE, "pv-2/b")
        assert "came with a copy" in refusal(broker)
        new_pod(NVME)
        start_and_store_volume(broker)
        write_and_crash(broker, b"4")
        new_pod(SCSI)
        broker.start()
        assert read_back(broker.bootstrap, "orders", 4) == [b"1", b"2", b"3", b"4"]


def test_an_adopter_takes_the_moved_wal_and_no_clone(tmp_path, new_pod):
    (token := tmp_path / "token").write_text(TOKEN)
    controller, broker = cluster_processes(tmp_path, 2, settings=SETTINGS | {"automq.admin.token.file": str(token)})
    with ExitStack() as stack:
        new_pod("serial:naa.other", "other/c")
        controller.start()
        stack.callback(controller.kill)
        new_pod(SCSI)
        start_and_store_volume(broker)
        stack.callback(broker.kill)
        for topic in "ab":  # one for each broker
            make_topic(controller.bootstrap, topic)
            assert produce(controller.bootstrap, topic, [b"1"]) == [b"1"]
        dead_epoch = broker.status()["broker_epoch"]
        broker.kill()
        epoch = grant_takeover(controller, 2, dead_epoch)

        def adopt():
            command = [sys.executable, "-m", "automq_broker", "adopt", "--node=2", f"--broker-epoch={epoch}"]
            command += [f"--data={broker.directory / 'data'}", f"--bucket={tmp_path / 'bucket'}"]
            done = subprocess.run(
                [*command, f"--secret-file={tmp_path / 'secret'}"], capture_output=True, timeout=120, check=False
            )
            return json.loads(done.stdout)

        new_pod(CLONE, "pv-2/b")
        assert adopt()["outcome"] == "foreign"
        new_pod(NVME)
        report = adopt()
        assert (report["outcome"], report["batches"]) == ("drained", 1)
        assert [read_back(controller.bootstrap, topic, 1) for topic in "ab"] == [[b"1"]] * 2


def grant_takeover(controller, node_id, epoch):
    body = {"node_id": node_id, "broker_epoch": epoch, "rescue": str(uuid.uuid4())}
    url = f"http://127.0.0.1:{controller.admin_port}/v1/rescue"
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {TOKEN}"}
    request = urllib.request.Request(url, json.dumps(body).encode(), headers)
    with urllib.request.urlopen(request, timeout=30) as response:
        return json.load(response)["broker_epoch"]
