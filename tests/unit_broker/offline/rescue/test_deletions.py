"""A rescue undoes no deletion, revocation or config change, and its cluster deletes nothing until the hold is released."""

import asyncio
from uuid import uuid4

import pytest
from automq_broker.cluster_jobs import restore_holds
from automq_broker.contract.admin.restore import ReleaseClusterHoldsRequest
from automq_broker.controller.log.deletions import PURGES_WAIT_S
from automq_broker.metadata import hidden, keyspaces, restored
from automq_broker.metadata.commands import CreateTopic, DeleteTopic, SetConfigs
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.serde.head import parse
from automq_broker.metadata.serde.record_codec import encode_batch
from automq_broker.metadata.trash import PurgeTopic
from automq_broker.objects.keys import DELTA_PREFIX, HEAD_KEY, delta_key
from fakes.engine.engine_world import World
from fakes.engine.moves_world import one_batch
from fakes.metadata.control_world import ControlWorld, register
from fakes.virtual_time import LoopClock, run_virtual
from unit_broker.engine.cleaner.cleaner_support import upload
from unit_broker.offline.point_support import take_point
from unit_broker.offline.rescue.holes_support import rescued, surveyed
from unit_broker.offline.restore.restore_support import state_of

ACLS, USERS = keyspaces.ACLS.as_text(), keyspaces.SCRAM_CREDENTIALS
REPARTITION = "app-words-repartition"


async def filled(life, name, records=2, **configs):
    """Create a topic with uploaded records, and return its partition."""
    await life.control.submit(CreateTopic(name=name, topic_id=uuid4(), partitions=1, configs=configs))
    await asyncio.sleep(1)
    partition = life.running.engine.partition(name, 0)
    for _ in range(records):
        await partition.append(one_batch(b"v"))
    await upload(life)
    return partition


def start_of(state, name):
    return hidden.visible_start(state, state.topic(name).partitions[0].stream_id)


def retention_change(name, retention_ms):
    return SetConfigs(resource_type=ResourceType.TOPIC, resource_name=name, upserts={"retention.ms": retention_ms})


async def delete_records(life):
    await life.running.engine.trimmer.advance_start(life.running.engine.partition("t", 0), 1)
    return lambda state: start_of(state, "t") == 1


async def delete_topic(life):
    await life.control.submit(DeleteTopic(topic_id=life.control.state.topic_ids["t"], now_ms=LoopClock().now_ms()))
    return lambda state: not state.topic_ids and len(state.trash) == 1


async def purge_topic(life):
    await delete_topic(life)
    await life.control.submit(PurgeTopic(topic_id=next(iter(life.control.state.trash)), now_ms=LoopClock().now_ms()))
    return lambda state: not state.stored_topics


async def delete_user(life):
    await life.control.submit(USERS.command(deletes=["former"]))
    return lambda state: "former" not in USERS.read(state)


async def change_password(life):
    await life.control.submit(USERS.command({"former": "new"}))
    return lambda state: USERS.read(state) == {"former": "new"}


async def delete_acl(life):
    await life.control.submit(ACLS.command(deletes=["rule"]))
    return lambda state: not ACLS.read(state)


async def raise_retention(life):
    await life.control.submit(retention_change("t", "-1"))
    return lambda state: state.topic("t").configs["retention.ms"] == "-1"


@pytest.mark.parametrize("head", ["lost", "lost after a point", "older"])
@pytest.mark.parametrize(
    "change", [delete_records, delete_topic, purge_topic, delete_user, change_password, delete_acl, raise_retention]
)
def test_the_last_change_before_a_crash_survives_the_loss_of_the_head(change, head):
    async def scenario():
        world = World()
        async with world.life() as life:
            await life.start()
            await life.control.submit(USERS.command({"former": "leaked"}))
            await life.control.submit(ACLS.command({"rule": ""}))
            await filled(life, "t")
            if head == "lost after a point":
                await take_point(life)
            older_head = world.store.data(HEAD_KEY)
            is_in_force = await change(life)
            left = dict(world.store.objects)
        world.store.objects = {key: each for key, each in left.items() if key != HEAD_KEY}
        if head == "older":
            world.store.plant(HEAD_KEY, older_head)
        assert (await rescued(world.store, now_ms=LoopClock().now_ms())).losses == ()
        assert is_in_force(await state_of(world.store))

    run_virtual(scenario())


@pytest.mark.parametrize("then", ["time passes", "the controller stops", "another process takes over"])
def test_the_purges_of_kafka_streams_share_one_request(then):
    async def scenario():
        world = World()
        async with world.life() as life:
            await life.start()
            partition = await filled(life, REPARTITION, records=5)
            for offset in range(1, 6):
                await life.running.engine.trimmer.advance_start(partition, offset)
                await asyncio.sleep(30)
            assert world.store.keys(DELTA_PREFIX) == []
            if then == "time passes":
                await asyncio.sleep(PURGES_WAIT_S)
            elif then == "the controller stops":
                await life.control.stop()
        if then == "another process takes over":
            async with world.life() as life:
                await life.start()
                await asyncio.sleep(PURGES_WAIT_S + 5)
        assert len(world.store.keys(DELTA_PREFIX)) == 1
        del world.store.objects[HEAD_KEY]
        assert start_of((await surveyed(world.store)).older.state, REPARTITION) == 5

    run_virtual(scenario())


def test_a_snapshot_replaces_the_deltas_with_their_old_secrets():
    async def scenario():
        world = ControlWorld()
        control = await world.started()
        await register(control)
        await control.submit(USERS.command({"alice": "the leaked verifier"}))
        for number in range(200):
            await control.submit(USERS.command({"alice": str(number)}))
            await asyncio.sleep(1)
            assert len(world.keys(DELTA_PREFIX)) < 70
        assert not [key for key in world.keys("meta/") if b"leaked" in world.store.data(key)]

    run_virtual(scenario())


def test_the_delta_of_a_replaced_controller_is_not_replayed():
    async def scenario():
        world = World()
        async with world.life() as life:
            await life.start()
            await filled(life, "t")
            head = parse(world.store.data(HEAD_KEY))
            await asyncio.sleep(10)
            await delete_records(life)
        never_committed = encode_batch(head.seq + 1, [USERS.record({"stranger": "verifier"})])
        world.store.plant(delta_key(head.seq + 1, "replaced"), head.inline + never_committed)
        del world.store.objects[HEAD_KEY]
        state = (await surveyed(world.store)).older.state
        assert (start_of(state, "t"), USERS.read(state)) == (1, {})

    run_virtual(scenario())


def test_a_rescued_cluster_keeps_expired_records_until_the_release():
    async def scenario():
        world = World()
        async with world.life() as life:
            await life.start()
            await filled(life, "t")
            await life.control.submit(retention_change("t", "1"))
        del world.store.objects[HEAD_KEY]
        await rescued(world.store, [life.device], now_ms=LoopClock().now_ms())
        async with world.life() as life:
            await life.start()
            await asyncio.sleep(10)
            assert await life.running.engine.retention.run_once() == 0
            await restore_holds.release(life.control, ReleaseClusterHoldsRequest())
            await life.running.engine.retention.run_once()
            assert start_of(life.control.state, "t") == 2

    run_virtual(scenario())


def test_the_hold_of_a_rescue_is_not_reported_as_that_of_an_earlier_restore():
    """The operator releases the restore's holds as long as spec.restore.release names them."""

    async def scenario():
        world = World()
        async with world.life() as life:
            await life.start()
            await filled(life, "t")
        await rescued(world.store, [life.device], now_ms=7)
        state = await state_of(world.store)
        assert (restored.held_since_ms(state), restored.holds_of_restore(state)) == ({"retention": 7}, ())

    run_virtual(scenario())
