"""The fake CSI driver conforms to CSI and detects doubly opened disks. Uses real loop devices and no cluster."""

import errno
import mmap
import os
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc
import pytest

from e2e.build.binaries import binary
from e2e.cluster import waiting
from e2e.csi.disks import Attachment, Disks
from e2e.csi.loops import BLOCK_SIZE, attached, loops_on
from e2e.csi.protos import csi, csi_grpc
from e2e.support.paths import ROOT


@pytest.fixture
def socket(tmp_path: Path) -> Iterator[Path]:
    """The socket of a driver with all its services. Its disks are in tmp_path/disks."""
    socket = tmp_path / "csi.sock"
    command = [sys.executable, "-m", "e2e.csi", "both", f"--socket={socket}", f"--disks={tmp_path}/disks"]
    driver = subprocess.Popen(command, cwd=ROOT)
    try:
        waiting.until(socket.exists, "the driver listens", seconds=30)
        yield socket
    finally:
        driver.kill()
        driver.wait()


@pytest.mark.parametrize("access", ["mount", "block"])
def test_the_driver_passes_csi_sanity(socket: Path, tmp_path: Path, access: str) -> None:
    options = {
        "csi.endpoint": socket,
        "csi.mountdir": tmp_path / "mount",
        "csi.stagingdir": tmp_path / "staging",
        "csi.testvolumesize": 64 << 20,
        "csi.testvolumeaccesstype": access,
    }
    subprocess.run([binary("csi-sanity"), *(f"--{name}={value}" for name, value in options.items())], check=True)


def test_a_disk_that_is_open_is_neither_detached_nor_opened_again(socket: Path, tmp_path: Path) -> None:
    disks = Disks(tmp_path / "disks")
    ability = csi.VolumeCapability(block=csi.VolumeCapability.BlockVolume())
    ability.access_mode.mode = csi.VolumeCapability.AccessMode.SINGLE_NODE_WRITER
    with grpc.insecure_channel(f"unix://{socket}") as channel:
        controller, node = csi_grpc.ControllerStub(channel), csi_grpc.NodeStub(channel)
        volume = controller.CreateVolume(csi.CreateVolumeRequest(name="one", volume_capabilities=[ability])).volume
        disk: dict[str, Any] = {"volume_id": volume.volume_id}
        where = {"node_id": "i-here"}
        controller.ControllerPublishVolume(
            csi.ControllerPublishVolumeRequest(**disk, **where, volume_capability=ability)
        )
        with attached(disks.image(volume.volume_id), "other"):  # another node has the disk open
            stage = csi.NodeStageVolumeRequest(
                **disk, staging_target_path=str(tmp_path / "staged"), volume_capability=ability
            )
            assert refusal(lambda: node.NodeStageVolume(stage)) is grpc.StatusCode.INTERNAL
            detach = csi.ControllerUnpublishVolumeRequest(**disk, **where)
            assert refusal(lambda: controller.ControllerUnpublishVolume(detach, timeout=3)) is grpc.StatusCode.ABORTED
        assert [event["volume"] for event in disks.violations()] == [volume.volume_id]
        controller.ControllerUnpublishVolume(detach)
        controller.DeleteVolume(csi.DeleteVolumeRequest(**disk))


def test_a_forced_detach_fails_a_running_writer_and_keeps_all_that_it_wrote(tmp_path: Path) -> None:
    disks = Disks(tmp_path)
    written: list[int] = []
    image = disks.image("vol-1")
    with image.open("wb") as file:
        file.truncate(1 << 30)

    def write_until_it_fails(descriptor: int) -> None:
        block = mmap.mmap(-1, BLOCK_SIZE)
        while True:
            block[:8] = (len(written) + 1).to_bytes(8)
            os.pwrite(descriptor, block, len(written) * BLOCK_SIZE)
            written.append(len(written) + 1)

    with attached(image, "old") as (_, device), ThreadPoolExecutor(1) as pool:
        descriptor = os.open(device, os.O_RDWR | os.O_DIRECT | os.O_DSYNC)
        writer = pool.submit(write_until_it_fails, descriptor)
        waiting.until(lambda: len(written) > 10, "it writes", seconds=10)
        disks.force_detach(Attachment(id="vol-1", machine="i-old", since=0))
        assert disks.open_devices("vol-1") == []
        with attached(image, "new") as (new, _):
            found = [int.from_bytes(os.pread(new, 8, each * BLOCK_SIZE)) for each in range(len(written) + 2)]
        with pytest.raises(OSError, match=rf"Errno ({errno.EIO}|{errno.ENOSPC})"):
            writer.result(10)
        os.close(descriptor)
    assert found[: len(written)] == written
    assert found[-1] == 0
    waiting.until(lambda: not loops_on(image), "both devices are free", seconds=10)


def refusal(call: Any) -> grpc.StatusCode:
    """The status with which the driver refuses the call."""
    with pytest.raises(grpc.RpcError) as refused:
        call()
    code: grpc.StatusCode = refused.value.code()
    return code
