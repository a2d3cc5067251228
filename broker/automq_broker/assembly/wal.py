"""Opens the configured WAL storage (a file, a block device or an S3 bucket), and closes it at shutdown."""

import asyncio
import contextlib
import logging
import random
import uuid
from collections.abc import AsyncIterator, Callable

from automq_broker.adapters.bucket.metered import MeteredBucket
from automq_broker.adapters.bucket.s3.location import S3Location
from automq_broker.adapters.bucket.uri import DirectoryLocation, parse_bucket_uri
from automq_broker.adapters.process.io_threads import WAL_CONCURRENCY
from automq_broker.adapters.wal import pod_volume
from automq_broker.adapters.wal.device import DirectWal
from automq_broker.adapters.wal.factory import open_wal_device, parse_wal_uri
from automq_broker.adapters.wal.file import FileWal, grown_capacity
from automq_broker.adapters.wal.s3.device import S3WalDevice, open_s3_wal
from automq_broker.assembly.bucket import checked_bucket
from automq_broker.engine.lifecycle.startup import RunningEngine
from automq_broker.kernel.errors import Bug
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.state import State
from automq_broker.metadata.takeovers import DATA_BUCKET
from automq_broker.objects.keys import wal_node_prefix
from automq_broker.settings import WHOLE_VOLUME, Settings

log = logging.getLogger("automq.broker")

_CLOSE_S = 2.0
"""Seconds to wait for the WAL to close. A lost disk or an unavailable bucket must not block the process's exit."""


def measured(settings: Settings) -> Settings:
    """Return the settings with the actual size of a WAL that fills its volume.

    Raises Refused if the volume cannot be inspected.
    """
    if settings.wal.capacity != WHOLE_VOLUME:
        return settings
    kind, path, parameters = parse_wal_uri(settings.wal_uri)
    if kind != "file" or "capacity" in parameters:
        return settings
    return settings.with_wal_capacity(grown_capacity(path))


def wal_bandwidth(settings: Settings) -> int | None:
    """The bytes per second that the WAL's volume sustains; None if no limit is set, and for a WAL in a bucket."""
    if settings.wal_bucket_uri is not None:
        return None
    bandwidth = parse_wal_uri(settings.wal_uri)[2].get("iobandwidth", settings.wal.bandwidth)
    return bandwidth if bandwidth > 0 else None


@contextlib.asynccontextmanager
async def wal_device(
    settings: Settings, report_status: Callable[[str], None]
) -> AsyncIterator[tuple[DirectWal | S3WalDevice, MeteredBucket | None]]:
    """Yield this node's WAL, and its bucket if it has one.

    A disk is locked here, a bucket claimed later. Raises Refused if in use or out of space.
    """
    if settings.wal_bucket_uri is not None:
        async with open_wal_in_bucket(settings, report_status, capacity_bytes=settings.wal.capacity) as segments:
            yield segments
        return
    device = open_wal_device(
        settings.wal_uri,
        capacity_bytes=settings.wal.capacity,
        iops=max(settings.wal.iops, 0),
        bytes_per_s=max(settings.wal.bandwidth, 0),
    )
    if device.warning is not None:
        log.warning("write-ahead log", extra={"reason": device.warning})
    async with _closing(device):
        yield device, None


@contextlib.asynccontextmanager
async def open_wal_in_bucket(
    settings: Settings,
    report_status: Callable[[str], None],
    *,
    capacity_bytes: int | None = None,
    check_s: float | None = None,
) -> AsyncIterator[tuple[S3WalDevice, MeteredBucket]]:
    """Yield the node's WAL in a bucket. It has its own connections, so that uploads never delay an ack.

    The caller has checked the data bucket. `check_s` limits the check of another one, as in `checked_bucket`.
    """
    uri = settings.wal_bucket_uri
    if uri is None:
        raise Bug("a WAL on a disk was taken for one in a bucket")
    node_id = NodeId(settings.node.node_id)
    if parse_bucket_uri(uri) == parse_bucket_uri(settings.bucket_uri):
        check_s = 0
    async with checked_bucket(uri, report_status, WAL_CONCURRENCY, check_s=check_s) as bucket:
        device = await open_s3_wal(
            bucket,
            node_id,
            handle=f"{_place(uri, settings.bucket_uri)}:{wal_node_prefix(node_id)}",
            nonce=uuid.uuid4().bytes,
            capacity_bytes=capacity_bytes,
            rng=random.Random(),
        )
        async with _closing(device):
            yield device, bucket


async def recognize_wal(device: DirectWal | S3WalDevice, state: State, settings: Settings, *, is_adopter: bool) -> None:
    """Let a WAL on a disk keep its registered identity if a reboot, an upgrade or a move has renamed its volume.

    After a move, a broker without open streams registers the new name instead, which earlier releases accept too.
    """
    node = state.nodes.get(NodeId(settings.node.node_id))
    if not isinstance(device, DirectWal) or node is None:
        return
    device.recognize(node.volume.handle)
    if (is_adopter or state.open_streams_of(node.node_id)) and (file := pod_volume.id_file(settings.node.data_dir)):
        await pod_volume.recognize_moved(device, state, node, file)


def record_pod_volume(device: DirectWal | S3WalDevice, running: RunningEngine, settings: Settings) -> None:
    """In a pod, start the tasks that store which Kubernetes volume holds the WAL, and whether it is regional."""
    engine = running.engine
    if isinstance(device, DirectWal) and (file := pod_volume.id_file(settings.node.data_dir)):
        node = engine.metadata.state.nodes[engine.node_id]
        record = pod_volume.record_volume(device, engine.metadata, node, file)
        running.chores.append(engine.supervisor.start("volume of the pod", record))
        if settings.wal.durability == "regional":
            record = pod_volume.record_durability(engine.metadata, node, file)
            running.chores.append(engine.supervisor.start("durability of the pod's volume", record))


def leadership_uuid(device: DirectWal | S3WalDevice, volume_uuid: uuid.UUID) -> uuid.UUID:
    """Return the id by which a restarted controller recognises its own leadership and resumes it at once.

    A copy of a WAL gets a different id than its original. So the copy waits for the original's session to expire, and
    the original is rejected without disturbing the copy.
    """
    if isinstance(device, FileWal) and device.handle != device.own_handle:
        return uuid.uuid5(volume_uuid, device.own_handle)
    return volume_uuid


def _place(uri: str, data_uri: str) -> str:
    """Return a name for the WAL's bucket. The data bucket is called "data", so that its directory can be moved."""
    location = parse_bucket_uri(uri)
    if location == parse_bucket_uri(data_uri):
        return DATA_BUCKET
    if isinstance(location, DirectoryLocation):
        return str(location.path)
    return f"s3://{location.bucket}/{location.prefix}" if isinstance(location, S3Location) else location.name


@contextlib.asynccontextmanager
async def _closing(device: DirectWal | S3WalDevice) -> AsyncIterator[None]:
    try:
        yield
    finally:
        try:
            async with asyncio.timeout(_CLOSE_S):
                await device.close()
        except TimeoutError:
            if isinstance(device, S3WalDevice) and not device.is_writing:
                log.info("trimmed segments of the write-ahead log are left for its next owner to delete")
            else:
                log.error("the write-ahead log does not answer; what is under way ends with the process")
