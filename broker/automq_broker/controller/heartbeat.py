"""Sends a registered broker's heartbeats, with its broker epoch and load, to the active controller."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from random import Random

from automq_broker.cluster.sessions import Load
from automq_broker.controller.node import MetadataNode
from automq_broker.kernel.errors import Fenced
from automq_broker.kernel.ids import BrokerEpoch, NodeId
from automq_broker.metadata.features import known
from automq_broker.ports import NotController, PeerDenied, PeerUnavailable
from automq_broker.wire.apis.k20003_node_heartbeat import (
    FeatureRange,
    NodeHeartbeatRequest,
    NodeHeartbeatResponse,
    PartitionLoad,
)
from automq_broker.wire.codes import ErrorCode

_log = logging.getLogger("automq_broker.controller.heartbeat")

_AGAIN_S = 0.5
"""Seconds before a heartbeat that reached no controller is retried."""


async def heartbeats(
    metadata: MetadataNode,
    node_id: NodeId,
    broker_epoch: BrokerEpoch,
    take_load: Callable[[], Awaitable[Load]],
    rng: Random,
) -> None:
    """Send one heartbeat per interval, forever. Raises Fenced (EPOCH_GONE) if this process was replaced."""
    while True:
        request = _request(node_id, broker_epoch, await take_load())
        while (response := await _heard(metadata, request)) is None:
            await asyncio.sleep(_AGAIN_S * rng.uniform(0.5, 1.0))
        # The interval must fit the controller's session timeout, which a rollout changes last.
        interval_s = min(metadata.config.heartbeat_s, response.session_ms / 1000 / 2)
        await asyncio.sleep(interval_s * rng.uniform(0.9, 1.0))


async def _heard(metadata: MetadataNode, request: NodeHeartbeatRequest) -> NodeHeartbeatResponse | None:
    try:
        response = await metadata.heartbeat(request)
    except (NotController, PeerUnavailable, PeerDenied) as error:
        _log.debug("heartbeat not heard reason=%s", error)
        return None
    if response.error_code == ErrorCode.STALE_BROKER_EPOCH:
        raise Fenced(response.error_message or "EPOCH_GONE")
    return None if response.error_code else response


def _request(node_id: NodeId, broker_epoch: BrokerEpoch, load: Load) -> NodeHeartbeatRequest:
    request = NodeHeartbeatRequest(
        node_id=node_id,
        broker_epoch=broker_epoch,
        applied_seq=load.applied_seq,
        is_draining=load.is_draining,
        lacks_bucket=load.lacks_bucket,
        wal_used_bytes=load.wal_used_bytes,
        wal_capacity_bytes=load.wal_capacity_bytes,
        connections=load.connections,
        interval_ms=load.interval_ms,
        bytes_in=load.bytes_in,
        bytes_out=load.bytes_out,
        batches_in=load.batches_in,
        partitions=[
            PartitionLoad(
                stream_id=stream_id,
                bytes_in=bytes_in,
                bytes_out=bytes_out,
                batches_in=load.stream_batches.get(stream_id, 0),
            )
            for stream_id, (bytes_in, bytes_out) in load.streams.items()
        ],
        features=[
            FeatureRange(name=name, lowest=lowest, highest=highest) for name, (lowest, highest) in known().items()
        ],
    )
    if load.wal_health is not None:
        in_ms = (round(each * 1000) for each in load.wal_health)
        request.wal_stalled_ms, request.wal_healthy_ms, request.wal_written_ms = in_ms
    if load.takeover is not None:
        request.takeover_epoch, request.takeover_steps, request.has_takeover_failed = load.takeover
    return request
