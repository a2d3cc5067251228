"""Builds and runs `automq adopt`, the process that uploads a dead broker's WAL to the bucket.

The process opens the WAL and the bucket, and follows the metadata without ever becoming the controller.
"""

import asyncio
import contextlib
import logging
import os
import random
import stat
import uuid
from collections.abc import AsyncIterator, Callable, Coroutine
from dataclasses import replace
from functools import partial
from typing import Any

from automq_broker.adapters.clock import SystemClock
from automq_broker.adapters.credentials.secret_files import SecretFiles
from automq_broker.adapters.missing_bucket import refuse_absent_directory
from automq_broker.adapters.peers import WirePeers
from automq_broker.adapters.process.allocator import use_one_arena
from automq_broker.adapters.process.buffer_pool import SlabPool
from automq_broker.adapters.process.event_loop import run_loop
from automq_broker.adapters.process.memory_trim import release_idle_memory
from automq_broker.adapters.process.thread_pool import ThreadWorkers
from automq_broker.adapters.process.worker_process import HelperProcesses
from automq_broker.adapters.wal.device import DirectWal
from automq_broker.adapters.wal.factory import is_in_use, open_wal_device, parse_wal_uri
from automq_broker.adapters.wal.s3.device import S3WalDevice
from automq_broker.assembly import config
from automq_broker.assembly.bucket import checked_bucket, has_clock
from automq_broker.assembly.inter_broker import caller_tls, cluster_config
from automq_broker.assembly.log_settings import topic_settings
from automq_broker.assembly.wal import open_wal_in_bucket, recognize_wal
from automq_broker.contract.adopt import AdoptOutcome, AdoptReport
from automq_broker.controller.clock import ClusterClock
from automq_broker.controller.config import Identity
from automq_broker.controller.node import MetadataNode
from automq_broker.controller.ownership import OwnershipCheck, Proofs
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.dependencies import Budgets, EngineDependencies
from automq_broker.engine.lifecycle.survivor import NewRequests
from automq_broker.engine.lifecycle.takeover import Adopter, NotAdoptable, adopt
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.kernel.errors import AutomqError, Bug, Corrupt, Fenced, Refused
from automq_broker.kernel.ids import BrokerEpoch, NodeId
from automq_broker.ports import Bucket, WalWriteFailed
from automq_broker.settings import Settings
from automq_broker.settings.live import LiveConfigs

log = logging.getLogger("automq.adopt")

_OBJECT_BYTES_MAX = 16 << 20
_UPLOAD_BYTES_MAX = 4 * _OBJECT_BYTES_MAX
_INCREMENT_BYTES = _OBJECT_BYTES_MAX
"""COST: several increments must fit the upload memory. Otherwise each object reads the increment's part of the WAL again."""
_BATCHES_AT_ONCE = 60_000
_PRODUCERS_MAX = 150_000
_CACHE_BYTES = 1 << 20
"""An adopter pod has 256 MiB: four objects in flight with a limited number of batches, 64 MiB of producer state, and minimal
caches.
"""
_CHECK_S = 5.0
"""The time for the bucket's startup check, which reports wrong credentials at once.

The cluster's brokers have passed that check, so a slow store must not keep the partitions waiting for it.
"""


def report_of(
    settings: Settings,
    broker_epoch: int,
    secret_file: str,
    *,
    check_s: float = _CHECK_S,
    on_progress: Callable[[], None] = lambda: None,
) -> tuple[AdoptReport, BaseException | None]:
    """Upload the WAL in `settings` on behalf of its node. Return the report and the error, if any, but raise a Bug."""
    use_one_arena()
    try:
        return run_loop(_run(settings, BrokerEpoch(broker_epoch), secret_file, check_s, NewRequests(on_progress))), None
    except Bug:
        raise
    except (AutomqError, WalWriteFailed) as error:
        match error:
            case NotAdoptable():
                outcome = error.outcome
            case Fenced():
                outcome = AdoptOutcome.SUPERSEDED
            case Corrupt():
                outcome = AdoptOutcome.DAMAGED
            case _:
                outcome = AdoptOutcome.FAILED
        node_id = settings.node.node_id
        report = AdoptReport(outcome=outcome, reason=str(error), node_id=node_id, broker_epoch=broker_epoch)
        return report, error


async def _run(
    settings: Settings, broker_epoch: BrokerEpoch, secret_file: str, check_s: float, progress: NewRequests
) -> AdoptReport:
    refuse_absent_directory(settings.bucket_uri)
    supervisor = Supervisor()
    clock, rng = ClusterClock(SystemClock()), random.Random()
    workers, slabs = ThreadWorkers(1), SlabPool()
    async with contextlib.AsyncExitStack() as stack:
        stack.callback(workers.close)
        bucket = await stack.enter_async_context(checked_bucket(settings.bucket_uri, log.info, check_s=check_s))
        bucket.on_response = progress.answered
        device = await stack.enter_async_context(_dead_brokers_wal(settings, check_s, progress))
        metadata = await stack.enter_async_context(_following(settings, bucket, secret_file, rng))
        await clock.load(bucket, rng, has_clock=has_clock(settings.bucket_uri))
        stack.push_async_callback(supervisor.stop)
        await recognize_wal(device, metadata.state, settings, is_adopter=True)
        adopter = Adopter(
            node_id=NodeId(settings.node.node_id),
            broker_epoch=broker_epoch,
            outside=EngineDependencies(
                bucket=bucket,
                device=device,
                clock=clock,
                workers=workers,
                rng=rng,
                allocate=slabs.take,
                make_room=partial(release_idle_memory, slabs),
                helpers=HelperProcesses(),
            ),
            metadata=metadata,
            supervisor=supervisor,
            config=_within_its_memory(config.engine_config(settings)),
            budgets=Budgets(tail_cache_bytes=_CACHE_BYTES, block_cache_bytes=_CACHE_BYTES),
            topics=topic_settings(LiveConfigs(settings, metadata)),
        )
        return await _unless_failed(adopt(adopter), supervisor, metadata)


def _within_its_memory(brokers: EngineConfig) -> EngineConfig:
    return replace(
        brokers,
        object_size_bytes_max=_OBJECT_BYTES_MAX,
        upload_bytes_max=_UPLOAD_BYTES_MAX,
        upload_wave_bytes=_INCREMENT_BYTES,
        upload_batches_max=_BATCHES_AT_ONCE,
        producers_max=min(brokers.producers_max, _PRODUCERS_MAX),
    )


async def _unless_failed(
    work: Coroutine[Any, Any, AdoptReport], supervisor: Supervisor, metadata: MetadataNode
) -> AdoptReport:
    """Return the result of `work`. If a background task or the metadata fails first, raise that error."""
    adopting = asyncio.ensure_future(work)
    failed = asyncio.ensure_future(supervisor.wait_failed())
    ended = asyncio.ensure_future(metadata.wait_ended())
    await asyncio.wait({adopting, failed, ended}, return_when=asyncio.FIRST_COMPLETED)
    for other in (failed, ended):
        other.cancel()
    if adopting.done():
        return adopting.result()
    adopting.cancel()
    await asyncio.gather(adopting, failed, ended, return_exceptions=True)
    reasons = [other.result() for other in (failed, ended) if not other.cancelled()]
    raise next((reason for reason in reasons if reason is not None), Fenced("the metadata's loop ended"))


@contextlib.asynccontextmanager
async def _dead_brokers_wal(
    settings: Settings, check_s: float, progress: NewRequests
) -> AsyncIterator[DirectWal | S3WalDevice]:
    """Open the dead broker's existing WAL, and lock it if it is on a disk.

    Raises NotAdoptable if a process still uses the disk.
    """
    if settings.wal_bucket_uri is not None:
        async with open_wal_in_bucket(settings, log.info, check_s=check_s) as (segments, bucket):
            bucket.on_response = progress.answered
            yield segments
        return
    uri = settings.wal_uri
    kind, path, _ = parse_wal_uri(uri)
    try:
        found = os.stat(path)
    except OSError as error:
        raise Refused(f"WAL {path}: {error.strerror}") from error
    if stat.S_ISBLK(found.st_mode) and kind != "block":
        uri = f"block://{path}"
    elif stat.S_ISREG(found.st_mode) and not found.st_size:
        raise NotAdoptable(AdoptOutcome.FOREIGN, f"foreign: {path} is an empty file, not a WAL")
    try:
        device = open_wal_device(uri)
    except Refused as refused:
        if is_in_use(uri):
            raise NotAdoptable(AdoptOutcome.NOT_PROVEN_DEAD, f"not proven dead: {refused}") from refused
        raise
    try:
        yield device
    finally:
        await device.close()


@contextlib.asynccontextmanager
async def _following(
    settings: Settings, bucket: Bucket, secret_file: str, rng: random.Random
) -> AsyncIterator[MetadataNode]:
    """Load the metadata and follow the active controller."""
    secrets = SecretFiles(secret_file)
    peers = WirePeers(
        node_id=settings.node.node_id,
        cluster_id=lambda: metadata.state.cluster_id,
        shared_secrets=secrets,
        rng=rng,
        tls=caller_tls(settings) if settings.inter_broker_listener else None,
        allows_plaintext=settings.cluster.allows_plaintext,
    )
    identity = Identity(
        node_id=NodeId(settings.node.node_id),
        incarnation=uuid.uuid4(),
        endpoint="",
        volume_uuid=uuid.UUID(int=0),
        is_candidate=False,
    )
    check = OwnershipCheck(Proofs(verifiers=secrets.verifiers))
    metadata = MetadataNode(
        bucket, ClusterClock(SystemClock()), identity, peers, cluster_config(settings), rng=rng, ownership=check
    )
    try:
        await metadata.start()
        yield metadata
    finally:
        await metadata.stop()
        await peers.close()
