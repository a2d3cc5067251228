"""Objects are replaced while a reader of committed records waits for the bucket."""

import asyncio
import random
import uuid

from automq_broker.metadata.commands import CreateTopic
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from twins.engine_world import World
from twins.memory_bucket import Faults
from twins.transactions import marker
from twins.virtual_time import run_virtual
from unit_broker.test_engine_cleaner import opened, put
from unit_broker.test_engine_forgotten import CONFIG, keyed, newest_object_away, stored
from unit_broker.test_engine_transactions import committed


def test_a_read_that_the_log_cleaner_overtakes_gives_no_aborted_record() -> None:
    """The new object has neither the record nor a word of its transaction."""

    async def scenario() -> None:
        world = World()
        async with world.life(config=CONFIG) as life:
            (partition,) = await opened(life)
            await life.control.submit(CreateTopic(name=TRANSACTIONS_TOPIC, topic_id=uuid.UUID(int=1), partitions=1))
            await stored(life.running.engine, partition, keyed(0, b"aborted"))
        async with world.life(config=CONFIG) as life:
            (partition,) = await opened(life)
            with newest_object_away(world.store, life.control.state, partition.stream_id):
                await stored(life.running.engine, partition, marker(1, 1, is_commit=False))
        async with world.life(config=CONFIG) as life:
            (partition,), engine, state = await opened(life), life.running.engine, life.control.state
            value = random.Random(0).randbytes(2000)
            await put(life, partition, {b"k": value})
            await engine.uploader.upload_round()
            first = state.stream(partition.stream_id).ranges[0]
            await engine.cold.streams(state.objects[first.object_id])  # so that only its block is late
            await committed(engine, partition, 1, 1 << 20)
            life.bucket.faults = Faults(latency_s=(1.0, 1.0))
            reading = asyncio.create_task(committed(engine, partition, 0, 1))
            await asyncio.sleep(0.01)
            life.bucket.faults = Faults()
            assert await engine.cleaner.look() == 1
            assert not reading.done()
            assert await reading == [value]

    run_virtual(scenario())
