"""A rescue keeps restored, renamed and trashed topics, whether the metadata is whole, older than the restore, or lost."""

import asyncio
import uuid
from contextlib import asynccontextmanager
from random import Random

import pytest
from automq_broker.contract.trash import HOLD_CONFIG, PROTECTION_CONFIG
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.ids import successor_topic_id
from automq_broker.metadata import trash
from automq_broker.metadata.commands import CreateTopic, DeleteTopic
from automq_broker.metadata.keyspaces import TOPIC_POLICIES, TopicLimits
from automq_broker.offline.verify import ProgressCallbacks, verify
from automq_broker.wire.codes import ErrorCode
from fakes.engine.moves_world import Cluster, one_batch
from fakes.storage.memory_bucket import MemoryBucket
from fakes.virtual_time import LoopClock, run_virtual
from unit_broker.offline.rescue.holes_support import rescued

DAY_MS = 24 * 3_600_000
ALL_REMAINS = pytest.mark.parametrize("remains", ["whole", "older", "nothing"])


class Story:
    """A cluster with two brokers. `keep_metadata` chooses the moment of the older metadata."""

    def __init__(self):
        self.cluster = Cluster()
        self.nodes = {}
        self._older = {}

    @property
    def state(self):
        return self.cluster.control.state

    @asynccontextmanager
    async def running(self):
        async with self.cluster.running():
            self.nodes = {node_id: await self.cluster.start(node_id) for node_id in (1, 2)}
            yield
            for node in self.nodes.values():
                await node.die()
        await self.cluster.control.stop()

    async def submit(self, command):
        await self.cluster.control.submit(command)
        await asyncio.sleep(5)

    async def create(self, name, *values, owner=1, configs=None):
        topic_id = uuid.uuid4()
        await self.submit(CreateTopic(name=name, topic_id=topic_id, partitions=2, configs=configs or {}))
        await self.write(name, *values, owner=owner)
        return topic_id

    async def write(self, name, *values, owner=1, partitions=(0, 1), uploads=True):
        streams = [each.stream_id for each in self.state.topic(name).partitions]
        await self.cluster.assign(streams, owner)
        await self.nodes[owner].serves(streams)
        engine = self.nodes[owner].running.engine
        for value in values:
            for index in partitions:
                await engine.partition(name, index).append(one_batch(value))
        if uploads:
            await engine.uploader.upload_all()
            await asyncio.sleep(1)

    async def delete(self, topic_id):
        await self.submit(DeleteTopic(topic_id=topic_id, now_ms=LoopClock().now_ms()))

    async def restore(self, topic_id, name):
        new_id = topic_id if self.state.trash[topic_id].name == name else successor_topic_id(topic_id, uuid.uuid4())
        now_ms = LoopClock().now_ms()
        await self.submit(
            trash.RestoreTopic(topic_id=topic_id, name=name, new_topic_id=new_id, swaps=True, now_ms=now_ms)
        )
        return new_id

    async def read(self, name):
        await self.write(name)
        return [await self.nodes[1].read_back(name, index) for index in (0, 1)]

    def keep_metadata(self):
        self._older = {key: self.cluster.store.data(key) for key in self.cluster.store.keys("meta/")}

    async def rescue(self, remains):
        store = self.cluster.store
        if remains != "whole":
            store.objects = {key: each for key, each in store.objects.items() if "meta/" not in key}
        for key, data in self._older.items() if remains == "older" else ():
            store.plant(key, data)
        devices = [self.cluster.node(node_id).device for node_id in self.nodes]
        plan = await rescued(store, devices, now_ms=LoopClock().now_ms())
        assert plan.losses == ()
        return plan

    async def verified(self):
        watching = ProgressCallbacks(total=lambda _: None, advance=lambda _: None)
        return await verify(MemoryBucket(self.cluster.store), Random(1), now_ms=1, is_deep=True, watching=watching)


@ALL_REMAINS
@pytest.mark.parametrize("kept_after", ["the first topic", "the deletion", "the namesake"])
def test_swapped_in_topic_keeps_its_name_against_a_namesake_with_higher_stream_ids(remains, kept_after):
    async def scenario():
        story = Story()
        async with story.running():
            first = await story.create("t", b"old")
            story.keep_metadata()
            await story.delete(first)
            if kept_after == "the deletion":
                story.keep_metadata()
            namesake = await story.create("t", b"namesake", owner=2)
            if kept_after == "the namesake":
                story.keep_metadata()
            await story.restore(first, "t")
            await story.write("t", b"new")
            await story.write("t", b"in the WAL", uploads=False)
        await story.rescue(remains)
        async with story.running():
            assert story.state.topic_ids["t"] == first
            assert await story.read("t") == [[b"old", b"new", b"in the WAL"]] * 2
            if remains != "nothing":  # without metadata, no object shows that the namesake is in the trash
                await story.restore(namesake, "rescued-topic-3")
            assert await story.read("rescued-topic-3") == [[b"namesake"]] * 2

    run_virtual(scenario())


@ALL_REMAINS
def test_topic_that_uploaded_nothing_since_its_restore_is_kept_and_reported(remains):
    async def scenario():
        story = Story()
        async with story.running():
            first = await story.create("t", b"old")
            story.keep_metadata()
            await story.delete(first)
            await story.create("t", b"namesake", owner=2)
            await story.restore(first, "t")
        plan = await story.rescue(remains)
        assert any(str(first) in note for note in plan.notes) == (remains != "whole")
        async with story.running():
            if remains == "older":
                await story.restore(first, "t")
            assert await story.read("rescued-topic-1" if remains == "nothing" else "t") == [[b"old"]] * 2

    run_virtual(scenario())


@ALL_REMAINS
@pytest.mark.parametrize("is_kept_in_trash", [False, True])
def test_renamed_topic_has_the_records_that_objects_list_under_its_former_names(remains, is_kept_in_trash):
    async def scenario():
        story = Story()
        async with story.running():
            first = await story.create("t", b"old", configs={"retention.ms": "123456789"})
            story.keep_metadata()
            await story.write("t", b"trashed", uploads=False)
            await story.delete(first)
            if is_kept_in_trash:
                story.keep_metadata()
            await story.create("t", b"namesake")
            await story.delete(second := await story.restore(first, "u"))
            last = await story.restore(second, "v")
            await story.write("v", b"new", partitions=[1], owner=2)
        await story.rescue(remains)
        async with story.running():
            assert (sorted(story.state.topic_ids), story.state.topic_ids["v"]) == (["t", "v"], last)
            assert await story.read("v") == [[b"old", b"trashed"], [b"old", b"trashed", b"new"]]
            assert await story.read("t") == [[b"namesake"]] * 2
            configs = story.state.topic("v").configs
            if remains == "nothing":
                assert configs == {"cleanup.policy": ""}
            else:
                assert (configs["retention.ms"], HOLD_CONFIG in configs) == ("123456789", True)

    run_virtual(scenario())


def test_metadata_that_knows_a_rename_overrules_all_objects():
    async def scenario():
        story = Story()
        async with story.running():
            await story.delete(first := await story.create("t", b"old"))
            renamed = await story.restore(first, "u")
            await story.write("u", b"in the WAL", uploads=False)
        await story.rescue("whole")
        async with story.running():
            assert dict(story.state.topic_ids) == {"u": renamed}
            assert await story.read("u") == [[b"old", b"in the WAL"]] * 2

    run_virtual(scenario())


@ALL_REMAINS
def test_trashed_topic_stays_in_the_trash_for_a_week_and_can_be_restored(remains):
    async def scenario():
        story = Story()
        async with story.running():
            topic_id = await story.create("t", b"old")
            story.keep_metadata()
            await story.write("t", b"last", uploads=False)
            await story.delete(topic_id)
        plan = await story.rescue(remains)
        assert any("1 topics stay in the trash" in note for note in plan.notes)
        report = await story.verified()
        assert (report.is_clean, report.topics, report.trashed_topics, report.streams) == (True, 0, 1, 2)
        async with story.running():
            await asyncio.sleep(5)
            assert story.state.trash[topic_id].purge_ms > LoopClock().now_ms() + 6 * DAY_MS
            assert (trash.is_settled(story.state, topic_id), trash.cluster_retention_ms(story.state)) == (True, DAY_MS)
            await story.restore(topic_id, "t")
            assert await story.read("t") == [[b"old", b"last"]] * 2

    run_virtual(scenario())


def test_trashed_topic_keeps_the_records_in_the_wal_of_a_dead_broker():
    async def scenario():
        story = Story()
        async with story.running():
            topic_id = await story.create("t", b"old")
            await story.write("t", b"in the WAL", uploads=False)
            story.nodes[1].link.freeze()
            await story.delete(topic_id)
        await story.rescue("whole")
        async with story.running():
            await asyncio.sleep(5)
            await story.restore(topic_id, "u")
            assert await story.read("u") == [[b"old", b"in the WAL"]] * 2

    run_virtual(scenario())


def test_second_rescue_keeps_a_topic_that_the_first_one_renamed():
    async def scenario():
        story = Story()
        async with story.running():
            await story.delete(await story.create("t", b"old"))
            await story.create("t", b"namesake")
        await story.rescue("nothing")
        async with story.running():
            await story.write("rescued-topic-1", b"new")
        await story.rescue("nothing")
        async with story.running():
            assert await story.read("rescued-topic-1") == [[b"old", b"new"]] * 2

    run_virtual(scenario())


def test_protection_and_policies_of_the_older_metadata_still_hold():
    async def scenario():
        story = Story()
        async with story.running():
            topic_id = await story.create("team-a", b"old", configs={PROTECTION_CONFIG: "true"})
            await story.submit(TOPIC_POLICIES.command({("team-", "admin"): TopicLimits(partitions=3)}))
            story.keep_metadata()
            await story.write("team-a", b"new")
        await story.rescue("older")
        async with story.running():
            with pytest.raises(ClientFault) as deletion:
                await story.delete(topic_id)
            with pytest.raises(ClientFault) as creation:
                await story.create("team-b")
            assert deletion.value.code == ErrorCode.TOPIC_DELETION_DISABLED
            assert creation.value.code == ErrorCode.POLICY_VIOLATION

    run_virtual(scenario())
