"""Machine and disk faults, and how Kubernetes reacts to them. All failover tests rely on this."""

import json
import time
from collections.abc import Callable

import pytest

from e2e.aws.detach import DENIED
from e2e.aws.instances import Instances, State
from e2e.aws.volumes import force_detach, machine_of
from e2e.cluster import layout, local, node, waiting
from e2e.cluster.kubectl import Kubectl
from e2e.cluster.waiting import TooLate
from e2e.csi.disks import Attachment, Disks
from e2e.csi.loops import loops_on
from e2e.images import images
from e2e.support import budgets
from e2e.support.pods import attachments, roll_out, uid_of, volume_of, where

pytestmark = pytest.mark.usefixtures("machines")

A1, A2, B1, B2 = layout.NODES

COUNT = """
import os, time
numbers = os.open("/disk/numbers", os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_DSYNC)
with open("/tmp/synced", "w", buffering=1) as synced:
    for number in range(1 << 30):
        try:
            os.write(numbers, b"%d\\n" % number)
        except OSError:
            synced.write("failed\\n")
            break
        synced.write(f"{number}\\n")
        time.sleep(0.01)
"""
"""A program that appends numbers to the disk, and notes in its container which of them are durable."""


@pytest.fixture
def ledger(kubectl: Kubectl, manifest: Callable[..., str]) -> str:
    """The id of the disk of a pod that runs on a1, and would run on a2 next."""
    kubectl.apply(manifest("ledger"))
    roll_out(kubectl, "ledger", seconds=budgets.POD_RUNS)
    assert where(kubectl, "ledger-0") == "a1"
    return volume_of(kubectl, "disk-ledger-0")


def test_frozen_machine_keeps_its_disk_even_if_it_is_declared_dead(kubectl: Kubectl, disks: Disks, ledger: str) -> None:
    began = time.time()
    node.freeze(A1)
    kubectl.wait("node/a1", "condition=Ready=Unknown", seconds=budgets.NODE_NOT_READY)
    local.vouch_dead(A1)
    waiting.until(lambda: refusals(disks, ledger, since=began), "the detach is refused", seconds=budgets.VOLUME_MOVED)
    with pytest.raises(TooLate):
        kubectl.wait("pod/ledger-0", "condition=Ready", seconds=5)
    assert attachments(disks, ledger, since=began) == []

    node.kill(A1)
    kubectl.wait("pod/ledger-0", "condition=Ready", seconds=budgets.VOLUME_MOVED)
    assert where(kubectl, "ledger-0") == "a2"
    assert kubectl.execute("ledger-0", ["cat", "/disk/starts"]).split() == ["a1", "a2"]


def test_partitioned_machine_keeps_writing_and_releases_its_disk_when_it_is_back(
    kubectl: Kubectl, disks: Disks, ledger: str
) -> None:
    began, before = time.time(), uid_of(kubectl, "ledger-0")
    node.cut_off(A1)
    kubectl.wait("node/a1", "condition=Ready=Unknown", seconds=budgets.NODE_NOT_READY)
    kubectl.wait("pod/ledger-0", "jsonpath={.metadata.deletionTimestamp}", seconds=budgets.POD_EVICTED)
    assert "sleep infinity" in node.enter(A1, "ps", "-eo", "args")
    assert attachments(disks, ledger, since=began) == []

    node.heal(A1)
    waiting.until(lambda: uid_of(kubectl, "ledger-0") not in ("", before), "a new pod", seconds=budgets.VOLUME_MOVED)
    kubectl.wait("pod/ledger-0", "condition=Ready", seconds=budgets.VOLUME_MOVED)
    assert kubectl.execute("ledger-0", ["cat", "/disk/starts"]).split() == ["a1", where(kubectl, "ledger-0")]


@pytest.mark.parametrize("fault", [node.freeze, node.cut_off], ids=["frozen", "cut off"])
def test_a_forced_detach_moves_the_disk_and_fails_the_old_machines_writes(
    kubectl: Kubectl, disks: Disks, ledger: str, fault: Callable[[layout.Node], None]
) -> None:
    kubectl.execute("ledger-0", ["sh", "-c", 'python3 -c "$0" > /dev/null 2>&1 &', COUNT])
    (pid,) = node.enter(A1, "pgrep", "--full", "^sleep infinity").split()

    def synced() -> list[str]:
        return node.enter(A1, "cat", f"/proc/{pid}/root/tmp/synced", check=False).split()

    waiting.until(synced, "the pod writes", seconds=budgets.POD_RUNS)
    old, other = Instances().id_of(A1), Instances().id_of(A2)
    fault(A1)
    disks.inject(DENIED)
    assert force_detach(ledger, old, is_dry_run=True) == force_detach(ledger, old) == "UnauthorizedOperation"
    disks.inject({})
    assert force_detach(ledger, old, is_dry_run=True) == "DryRunOperation"
    assert force_detach(ledger, other) == "InvalidAttachment.NotFound"
    assert machine_of(ledger) == old

    assert force_detach(ledger, old) == ""
    assert machine_of(ledger) is None
    assert force_detach(ledger, old) == "IncorrectState"
    kubectl.run("cordon", "a1")
    kubectl.run("delete", "pod", "ledger-0", "--force", "--grace-period=0")
    release = [{"op": "add", "path": "/status/volumesInUse", "value": []}]
    kubectl.run("patch", "node", "a1", "--subresource=status", "--type=json", f"--patch={json.dumps(release)}")
    waiting.until(lambda: where(kubectl, "ledger-0") == "a2", "the pod is elsewhere", seconds=budgets.VOLUME_MOVED)
    kubectl.wait("pod/ledger-0", "condition=Ready", seconds=budgets.VOLUME_MOVED)
    assert force_detach(ledger, old) == "InvalidAttachment.NotFound", "a late call leaves the new machine alone"
    moved = kubectl.execute("ledger-0", ["cat", "/disk/numbers"]).split()

    node.cut_off(A1)  # the kubelet must not stop the old pod before it has tried to write
    node.thaw(A1)
    waiting.until(lambda: synced()[-1] == "failed", "the old pod's write fails", seconds=budgets.POD_RUNS)
    durable = synced()[:-1]
    assert moved[: len(durable)] == durable
    node.heal(A1)
    waiting.until(lambda: len(loops_on(disks.image(ledger))) == 1, "a1 has unmounted", seconds=budgets.NODE_BACK)
    read_from_disk = ["dd", "if=/disk/numbers", "iflag=direct", "bs=1M", "status=none"]
    assert kubectl.execute("ledger-0", read_from_disk).split() == moved


def test_terminated_instance_loses_power_and_returns_as_another_machine(cluster: Kubectl) -> None:
    instances, before = Instances(), Instances().id_of(B2)
    instances.terminate(B2)
    waiting.until(lambda: not node.is_running(B2), "b2 has lost its power", seconds=budgets.NODE_NOT_READY)
    assert instances.states()["b2"] == State.TERMINATED

    local.switch_on(B2, [image.archive for image in images.all_images()])
    assert instances.states()["b2"] == State.RUNNING
    assert instances.id_of(B2) != before
    assert cluster.get("node", "b2")["spec"]["providerID"].endswith(f"/{instances.id_of(B2)}")


def test_a_raw_device_moves_with_its_pod_and_an_ordinary_user_may_open_it(
    kubectl: Kubectl, manifest: Callable[..., str]
) -> None:
    kubectl.apply(manifest("raw"))
    roll_out(kubectl, "raw", seconds=budgets.POD_RUNS)
    assert where(kubectl, "raw-0") == "b1"
    write = "import os; f = os.open('/dev/wal', os.O_RDWR | os.O_DSYNC); os.pwrite(f, b'kept', 4096)"
    kubectl.execute("raw-0", ["python3", "-c", write])

    node.kill(B1)
    kubectl.wait("node/b1", "condition=Ready=Unknown", seconds=budgets.NODE_NOT_READY)
    local.vouch_dead(B1)
    waiting.until(lambda: where(kubectl, "raw-0") == "b2", "the pod is elsewhere", seconds=budgets.VOLUME_MOVED)
    kubectl.wait("pod/raw-0", "condition=Ready", seconds=budgets.VOLUME_MOVED)
    read = "import os; print(os.pread(os.open('/dev/wal', os.O_RDONLY), 4, 4096).decode())"
    assert kubectl.execute("raw-0", ["python3", "-c", read]) == "kept\n"


def test_an_attach_that_the_cloud_refuses_for_a_while_is_tried_again(
    kubectl: Kubectl, disks: Disks, manifest: Callable[..., str]
) -> None:
    began = time.time()
    disks.inject({"ControllerPublishVolume": {"error": "UNAVAILABLE"}})
    kubectl.apply(manifest("ledger"))
    waiting.until(lambda: refusals(disks, None, since=began), "an attach is refused", seconds=budgets.POD_RUNS)
    assert disks.all(Attachment) == []

    disks.inject({})
    roll_out(kubectl, "ledger", seconds=budgets.POD_RUNS)


def test_a_disk_is_as_fast_as_its_class_says(kubectl: Kubectl, manifest: Callable[..., str]) -> None:
    kubectl.apply(manifest("slow_class"), manifest("ledger", storage_class="slow"))
    roll_out(kubectl, "ledger", seconds=budgets.POD_RUNS)
    write = ["dd", "if=/dev/zero", "of=/disk/data", "bs=1M", "count=60", "oflag=direct", "conv=fdatasync"]
    began = time.monotonic()
    kubectl.execute("ledger-0", write)
    assert 5.0 <= time.monotonic() - began <= budgets.SLOW_WRITE


def refusals(disks: Disks, volume: str | None, *, since: float) -> list[str]:
    """Return the reasons for refused calls on that disk. None selects all disks, and refusals that name no disk."""
    return [
        event["refused"]
        for event in disks.events()
        if event["at"] >= since and "refused" in event and volume in (None, event.get("volume"))
    ]
