"""Runs an engine on a ClusterWorld member, so that a test can disconnect a partition leader from the controller."""

import asyncio
from random import Random

from automq_broker.controller.heartbeat import heartbeats
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.dependencies import EngineDependencies, Identity, TopicSettings
from automq_broker.engine.lifecycle import startup as engine_start
from automq_broker.engine.lifecycle.startup import RunningEngine
from automq_broker.engine.task_supervisor import Supervisor
from fakes.engine.engine_world import CAPACITY_BYTES, ENGINE_CONFIG, Workers, config_of, log_settings_of
from fakes.engine.helpers import Helpers
from fakes.engine.moves_world import BUDGETS
from fakes.metadata.cluster_world import ClusterWorld, Member
from fakes.storage.memory_wal import MemoryWal, Platter


async def start_engine(world: ClusterWorld, member: Member, config: EngineConfig = ENGINE_CONFIG) -> RunningEngine:
    """Start an engine, which registers the member and sends its heartbeats."""
    rng, node, own = Random(1), member.node, member.node.identity
    running = await engine_start.start(
        identity=Identity(node_id=own.node_id, incarnation=own.incarnation, volume_uuid=own.volume_uuid),
        superblock=None,
        outside=EngineDependencies(
            bucket=member.bucket,
            device=MemoryWal(platter=Platter(CAPACITY_BYTES)),
            clock=world.clock,
            workers=Workers(rng),
            rng=rng,
            allocate=lambda size: memoryview(bytearray(max(size, 64 << 10))),
            make_room=lambda _: None,
            helpers=Helpers(),
        ),
        metadata=node,
        supervisor=Supervisor(),
        config=config,
        budgets=BUDGETS,
        topics=TopicSettings(settings_of=log_settings_of, config_of=config_of),
    )
    member.beats = asyncio.create_task(heartbeats(node, own.node_id, running.engine.broker_epoch, member.load, rng))
    return running
