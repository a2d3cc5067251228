"""Recognizes a WAL on Kubernetes after its disk has moved to a node that names it differently, as from SCSI to NVMe.

The operator tells each pod the id of its volume (`contract.pod_volume`). A broker stores that id in the metadata, beside
the handle that it has registered. A later process on the same volume goes by the registered handle, so the controller
needs no new rule and may be of an earlier release.
"""

import asyncio
import logging
import re
from pathlib import Path
from typing import Final

from automq_broker.adapters.wal.device import DirectWal
from automq_broker.adapters.wal.file import FileWal
from automq_broker.contract import pod_volume
from automq_broker.contract.durability import Durability
from automq_broker.contract.mounts import mount_of
from automq_broker.kernel.errors import Retry
from automq_broker.metadata.keyspaces import POD_VOLUMES, ZONAL_VOLUMES, PodVolume
from automq_broker.metadata.rows import NodeRow
from automq_broker.metadata.state_tables import StateTables
from automq_broker.ports import Metadata

log = logging.getLogger("automq.wal")

_EMPTY_DIR: Final = re.compile(r"/([0-9a-f-]{36})/volumes/kubernetes\.io~empty-dir/")
_NAME_KIND: Final = re.compile(r"serial:(?:naa|t10|eui|uuid)\.|[a-z]*:?")
"""Matches how a handle names its volume: by a wwid of SCSI (naa, t10) or NVMe (eui, uuid), a serial, and so on."""
_DEVICE_NUMBER: Final = "device:"
_POLL_S: Final = 1.0
_WAIT_S: Final = 120.0
"""How long to wait for the operator's file. The kubelet refreshes a mounted ConfigMap at least every 90 s."""


def id_file(data_dir: str) -> Path | None:
    """Return the file in which the operator names this pod's volume, or None outside of a pod.

    The data directory is an emptyDir, whose path on the node has the pod's UID. Passing the UID in a variable would
    change the pod template, and so restart every broker.
    """
    mount = mount_of(data_dir)
    found = _EMPTY_DIR.search(mount.root) if mount is not None else None
    return Path(pod_volume.CONFIG_DIR, pod_volume.file_name(found[1])) if found else None


async def record_volume(device: DirectWal, metadata: Metadata, node: NodeRow, file: Path) -> None:
    """Store the id of the volume that `node` has just registered and confirmed, as soon as the operator has named it."""
    volume_id = await _read(file)
    entry = PodVolume(id=volume_id, uuid=node.volume.uuid, handle=node.volume.handle, own_handle=device.own_handle)
    while POD_VOLUMES.get(metadata.state, node.node_id) != entry:
        try:
            await metadata.submit(POD_VOLUMES.command({node.node_id: entry}))
            break
        except Retry as late:
            await asyncio.sleep(late.delay_s)
    log.info("the metadata has the Kubernetes volume of the write-ahead log", extra={"volume": volume_id})


async def record_durability(metadata: Metadata, node: NodeRow, file: Path) -> None:
    """Store whether the operator has found that a volume which is declared regional cannot leave its zone."""
    is_zonal = await _read(file.with_name(pod_volume.durability_file_name(file.name))) == Durability.ZONAL
    handle = node.volume.handle
    command = ZONAL_VOLUMES.command({node.node_id: handle}) if is_zonal else ZONAL_VOLUMES.command({}, [node.node_id])
    while ZONAL_VOLUMES.get(metadata.state, node.node_id) != (handle if is_zonal else None):
        try:
            await metadata.submit(command)
            break
        except Retry as late:
            await asyncio.sleep(late.delay_s)


async def recognize_moved(device: DirectWal, state: StateTables, node: NodeRow, file: Path) -> None:
    """Give the device its registered handle if it is the registered Kubernetes volume under another name."""
    known = POD_VOLUMES.get(state, node.node_id)
    if device.handle == node.volume.handle or known is None:
        return
    if (known.uuid, known.handle) != (node.volume.uuid, node.volume.handle) or not _may_be(device, known.own_handle):
        return
    names = {"registered": known.handle, "found": device.handle, "registered_volume": known.id}
    log.info("the write-ahead log has another name here; waiting for the operator to identify its volume", extra=names)
    try:
        async with asyncio.timeout(_WAIT_S):
            volume_id = await _read(file)
    except TimeoutError:
        log.warning("the operator has not identified the volume of this pod", extra=names)
        return
    if volume_id == known.id:
        device.handle = known.handle
    else:
        log.warning(
            "this pod has another PersistentVolume than the registered one", extra=names | {"volume": volume_id}
        )


def _may_be(device: DirectWal, before: str) -> bool:
    """Whether a move to another node explains the difference between the device's own handle and an earlier one.

    SAFETY: a disk that is restored from a snapshot under its old name keeps its PV. So another id of the same kind
    means another disk, whatever Kubernetes says. Likewise, another inode or file id means a copy of the file.
    """
    now = device.own_handle
    if isinstance(device, FileWal) and now.split(":")[-2:] != before.split(":")[-2:]:
        return False
    return (
        now == before or now.startswith(_DEVICE_NUMBER) or _NAME_KIND.findall(now)[0] != _NAME_KIND.findall(before)[0]
    )


async def _read(file: Path) -> str:
    """Wait until the file exists, and return its text."""
    while True:
        try:
            return file.read_text(encoding="ascii", errors="replace")  # noqa: ASYNC240 - a few bytes, in the page cache
        except OSError:
            await asyncio.sleep(_POLL_S)
