"""Lets a command change the metadata while no broker runs: before the first start, or after a graceful stop of all brokers."""

import asyncio
import logging
import uuid
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from random import Random

from automq_broker.adapters.clock import SystemClock
from automq_broker.adapters.missing_bucket import refuse_missing_cluster_directory
from automq_broker.assembly.bucket import check_store_of_new_cluster, checked_bucket
from automq_broker.controller.clock import ClusterClock
from automq_broker.controller.config import ControllerConfig, Identity
from automq_broker.controller.log.head_store import HeadStore
from automq_broker.controller.node import MetadataNode
from automq_broker.controller.startup.first_term import FirstTermChecks
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.rows import NodeStatus
from automq_broker.metadata.serde.head import Head
from automq_broker.offline.metadata import read_cluster
from automq_broker.ports import Bucket
from automq_broker.settings import Settings

log = logging.getLogger("automq.broker")

_TIMEOUT_S = 60.0
_REMEDY = "While brokers run, ask them: --bootstrap-server HOST:PORT"


@asynccontextmanager
async def metadata_without_brokers(settings: Settings) -> AsyncIterator[MetadataNode]:
    """Act as the controller for the duration of the block. Creates the cluster if the bucket prefix is empty.

    Raises Refused while a broker leads or serves, also if that broker crashed: only its next start can establish that.
    """
    # If only the bucket is configured, the WAL in the default data directory may belong to another cluster.
    is_own_disk = settings.wal_bucket_uri is None and bool(settings.wal.path or not settings.bucket.data_buckets)
    wal_uri = settings.wal_uri if is_own_disk else None
    await refuse_missing_cluster_directory(settings.bucket_uri, settings.node.cluster_id, wal_uri)
    try:
        async with asyncio.timeout(_TIMEOUT_S), checked_bucket(settings.bucket_uri, log.info) as bucket:
            identity = _identity(settings, await _free_head(bucket))
            checks = FirstTermChecks(partial(check_store_of_new_cluster, bucket, settings.bucket_uri, log.info))
            metadata = MetadataNode(bucket, ClusterClock(SystemClock()), identity, rng=Random(), checks=checks)
            try:
                await metadata.start()
                yield metadata
            finally:
                await metadata.stop()
    except TimeoutError:
        raise Refused(
            f"could not reach the bucket, or become the cluster's controller, within {_TIMEOUT_S:g} s"
        ) from None


def _identity(settings: Settings, head: Head | None) -> Identity:
    """Return this command's identity.

    It reuses that of a command that died as controller, to succeed it at once. If that command still runs, it loses
    leadership and waits.
    """
    new = Identity(
        node_id=NodeId(settings.node.node_id), incarnation=uuid.uuid4(), endpoint="", volume_uuid=uuid.uuid4()
    )
    if head is None or head.is_released:
        return new
    last = head.controller
    return replace(new, node_id=last.node_id, volume_uuid=last.volume_uuid, wal_cluster_id=head.cluster_id)


async def _free_head(bucket: Bucket) -> Head | None:
    """Return the metadata head, or None for an empty prefix. Raises Refused if a broker may be running."""
    found = await HeadStore(bucket, Random(), ControllerConfig()).read_head()
    if found is None:
        return None
    head, state = await read_cluster(bucket, Random())
    if not head.is_released and head.controller.endpoint:  # a command has no endpoint
        raise Refused(f"broker {head.controller.node_id} leads the cluster, or ended without a stop. {_REMEDY}")
    # SAFETY: leadership is also vacant between two controllers. This process receives no heartbeats, and would fence
    # every broker.
    for node in state.nodes.values():
        if node.status in (NodeStatus.ACTIVE, NodeStatus.RECOVERING):
            raise Refused(f"broker {node.node_id} runs, or ended without a stop. {_REMEDY}")
    return head
