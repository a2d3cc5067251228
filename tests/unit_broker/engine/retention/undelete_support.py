"""One broker on virtual time, and the mistakes and undeletions that tests make on it."""

import asyncio

from automq_broker.metadata import hidden
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.rows import ResourceType
from automq_broker.wire.records import Record, encode_batch
from fakes.engine.engine_world import ENGINE_CONFIG, World
from fakes.virtual_time import LoopClock, run_virtual
from unit_broker.engine.cleaner.cleaner_support import upload
from unit_broker.engine.retention.retention_support import SEGMENTS, started

TRASH_S = 600
"""A short time in the trash, because every idle second of the broker costs the test CPU time."""


async def configure(life, topic="t", kind=ResourceType.TOPIC, **configs):
    upserts = {name.replace("_", "."): value for name, value in configs.items()}
    await life.control.submit(SetConfigs(resource_type=kind, resource_name=topic, upserts=upserts))


async def filled(life, name="t", ages_s=(0, 0, 0), trash_s=TRASH_S, **configs):
    """Return a partition with one uploaded record of each age."""
    (partition,) = await started(life, {name: SEGMENTS | {k.replace("_", "."): v for k, v in configs.items()}})
    await configure(life, "", ResourceType.BROKER, automq_trash_retention_ms=str(trash_s * 1000))
    for age_s in ages_s:
        record = Record(timestamp=LoopClock().now_ms() - age_s * 1000, key=b"%d" % age_s, value=bytes(1000))
        await partition.append(encode_batch([record]))
        await upload(life)
    await asyncio.sleep(1)
    return partition


def starts(life, partition):
    """The stored start, and the one that clients see."""
    return life.control.state.streams[partition.stream_id].start_offset, partition.log.start_offset


async def delete_records(life, partition, offset):
    await life.running.engine.trimmer.advance_start(partition, offset, may_hide=True)


async def undelete(life, partition, since_ms=0):
    command = hidden.UndeleteRecords(topic_id=partition.topic_id, since_ms=since_ms, sets_hold=False, now_ms=0)
    await life.control.submit(command)


def play(config=ENGINE_CONFIG):
    """Run the decorated scenario at once, with one broker."""

    def run(scenario):
        async def whole():
            async with World().life(config=config) as life:
                await scenario(life)

        run_virtual(whole())

    return run
