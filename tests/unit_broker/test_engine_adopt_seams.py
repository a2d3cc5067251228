"""Where an adopter began shows in the leader epoch, so aborted records stay hidden whatever object it lacked."""

import asyncio
import dataclasses

import pytest
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from twins import moves_world
from twins.moves_world import Cluster, in_cluster
from twins.transactions import marker
from twins.virtual_time import run_virtual
from unit_broker.test_engine_cleaner_moves import TOPICS
from unit_broker.test_engine_forgotten import CONFIG, joined, keyed, newest_object_away, stored
from unit_broker.test_engine_forgotten_compaction import NEW, OLD, adopted, plain
from unit_broker.test_engine_transactions import committed


@pytest.mark.parametrize("is_commit", [False, True])
def test_a_transaction_that_the_second_adopter_of_a_takeover_forgot_ends_as_its_marker_says(is_commit: bool) -> None:
    async def scenario(cluster: Cluster) -> None:
        node = await cluster.start(1, config=CONFIG)
        await cluster.make_topic(TRANSACTIONS_TOPIC, 1, owner=1)
        streams = await cluster.make_topic("t", 1, owner=1)
        await node.serves(streams)
        for batch in keyed(0, b"x"), marker(1, 0, is_commit=is_commit):
            await node.running.engine.partition("t", 0).append(batch)
        await node.die()
        survivor, epoch = await cluster.start(2, config=CONFIG), await cluster.take_over(1)
        first = cluster.node(1, config=dataclasses.replace(CONFIG, upload_batches_max=1))
        first.bucket.faults.latency_s = 0.5, 0.5
        first.run(first.adopt(epoch))
        while not cluster.control.state.stream(streams[0]).ranges:
            await asyncio.sleep(0.01)
        await first.die()
        second = cluster.node(1)
        with newest_object_away(cluster.store, cluster.control.state, streams[0]):
            assert (await second.run(second.adopt(epoch))).batches == 1
        await second.die()
        await survivor.serves(streams)
        engine = survivor.running.engine
        partition = engine.partition("t", 0)
        assert await committed(engine, partition, 0, 1) == [b"x"] * is_commit
        await joined(engine, partition)
        assert await committed(engine, partition, 0, 1) == [b"x"] * is_commit

    run_virtual(in_cluster(scenario))


def test_a_transaction_that_an_adopter_forgot_holds_up_no_neighbour(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(cluster: Cluster) -> None:
        engine = await adopted(cluster, [keyed(0, b"open")], [plain(OLD)], is_shared=True)
        await engine.cleaner.look()
        assert await committed(engine, engine.partition("t", 1), 0, 1) == [NEW]

    monkeypatch.setattr(moves_world, "TOPICS", TOPICS)
    run_virtual(in_cluster(scenario))


@pytest.mark.parametrize("has_transactions", [False, True])
def test_adopters_that_fail_take_one_epoch_and_only_where_a_transaction_may_be_open(has_transactions: bool) -> None:
    async def scenario(cluster: Cluster) -> None:
        node = await cluster.start(1, config=CONFIG)
        await cluster.make_topic(TRANSACTIONS_TOPIC if has_transactions else "other", 1, owner=1)
        streams = await cluster.make_topic("t", 4, owner=1)
        await node.serves(streams)
        engine = node.running.engine
        marked, uploaded, without_producers, new = (engine.partition("t", index) for index in range(4))
        for partition, batch in (marked, keyed(0, b"x")), (uploaded, keyed(0, b"x")), (without_producers, plain(OLD)):
            await stored(engine, partition, batch)
        for partition in marked, without_producers, new:
            await partition.append(plain(NEW))
        await node.die()
        epoch = await cluster.take_over(1)
        for _ in range(3):
            adopter = cluster.node(1)
            adopter.bucket.faults.outage = True
            adopter.run(adopter.adopt(epoch))
            await asyncio.sleep(5)
            await adopter.die()
        histories = [list(cluster.control.state.streams[each].epochs()) for each in streams]
        assert histories == [[(0, 0)] + [(1, 2)] * has_transactions, *[[(0, 0)]] * 3]

    run_virtual(in_cluster(scenario))
