"""Real engines with their link component, which copy the topic `t` from a fake source on the virtual clock.

The test changes the topic's state itself, in place of the controller's loop.
"""

import asyncio
import uuid
from dataclasses import replace
from random import Random
from types import SimpleNamespace

from automq_broker.engine.dependencies import TopicSettings
from automq_broker.handlers import produce
from automq_broker.kernel.deferred import Deferred
from automq_broker.link.replication.linking import Linking
from automq_broker.log.partition import Isolation
from automq_broker.metadata import features, links
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.links import Link, TopicState
from automq_broker.metadata.rows import ResourceType
from automq_broker.wire import records
from automq_broker.wire.apis.k00_produce import PartitionProduceData, ProduceRequest, TopicProduceData
from automq_broker.wire.markers import read_marker
from fakes.engine.engine_world import ENGINE_CONFIG, config_of, log_settings_of
from fakes.engine.handler_context import context_of
from fakes.engine.moves_world import in_cluster
from fakes.engine.transactions import committed_only
from fakes.source import FakeCluster, FakeSources
from fakes.virtual_time import LoopClock, run_virtual

OWN_ID = 1_700_000_000_000_123
"""A producer id as this broker issues them."""

_TOPICS = TopicSettings(settings_of=log_settings_of, config_of=config_of)


class LinkWorld:
    """`log` is partition 0 of the source's topic, and `node` the process that leads the copy."""

    def __init__(self, cluster, seed=0, partitions=1):
        self.cluster = cluster
        self.source = FakeCluster(brokers=2, rng=Random(seed))
        self.source_topic = self.source.create_topic("t", partitions)
        self.log = self.source.log("t")
        self.sources = FakeSources({"old:9092": self.source})
        self.node = None
        self.nodes = {}

    async def start(self, node_id=1, fate=None, config=ENGINE_CONFIG):
        """Start a process, which becomes `node`."""
        node = self.node = self.nodes[node_id] = self.cluster.node(node_id, fate, config=config)
        node.topics = _TOPICS

        async def start():
            await node.start()
            node.linking = Linking(node.running.engine, self.sources, self._ask)

        await node.run(start())
        return node

    async def _ask(self, node_id, request):
        return self.nodes[node_id].linking.describe(request)

    async def link(self, configs=None, state=TopicState.FOLLOWING, **settings):
        """Create the link, and create or adopt its topic."""
        control = self.cluster.control
        levels = {features.TRANSACTION_VERSION: "2"}
        await control.submit(SetConfigs(resource_type=ResourceType.BROKER, resource_name="features", upserts=levels))
        settings = {"source_cluster_id": self.source.cluster_id, "topics": ("t.*",), **settings}
        await control.submit(links.PutLink(link=Link(name="old", bootstrap="old:9092", version=1, **settings)))
        new = links.NewLinkedTopic(
            name="t",
            topic_id=uuid.uuid5(uuid.NAMESPACE_OID, "t"),
            partitions=len(self.source_topic.logs),
            source_topic_id=uuid.UUID(bytes=self.source_topic.topic_id),
            configs=configs or {},
            state=state,
        )
        now_ms = LoopClock().now_ms()
        await control.submit(
            links.LinkTopics(link="old", topics=(new,), now_ms=now_ms, transactions_topic_partitions=1)
        )
        await self.node.serves(self.streams)

    @property
    def topic(self):
        return self.cluster.control.state.topic("t")

    @property
    def row(self):
        return links.linked(self.topic.configs)

    @property
    def streams(self):
        return [each.stream_id for each in self.topic.partitions]

    @property
    def engine(self):
        return self.node.running.engine

    @property
    def copy(self):
        """The log of partition 0 here."""
        return self.engine.partition("t", 0).log

    @property
    def progress(self):
        return self.node.linking.local_progress()[0]

    async def change(self, state, **fields):
        change = links.change_of(self.topic, self.row, replace(self.row, state=state, **fields))
        await self.cluster.control.submit(links.ChangeLinkedTopics(changes=(change,)))

    async def until(self, is_done, timeout_s=30):
        """Wait for a condition, and raise what has ended the process."""
        for _ in range(timeout_s * 50):
            if self.node.supervisor.has_failed:
                raise await self.node.supervisor.wait_failed()
            if is_done():
                return
            await asyncio.sleep(0.02)
        raise AssertionError(f"timed out: {self.row}, {self.node.linking.local_progress()}")

    async def caught_up(self):
        def is_equal(index, log):
            copy = self.engine.partition("t", index).log
            return copy.high_watermark == log.high_watermark and copy.start_offset >= log.start

        await self.until(lambda: all(is_equal(*each) for each in enumerate(self.source_topic.logs)))

    async def failure(self):
        """Wait until the topic has failed, and return the reason."""
        await self.until(lambda: self.row.state is TopicState.FAILED)
        return self.row.reason

    async def sealed(self):
        await self.until(lambda: self.row.is_sealed(len(self.streams)))

    async def promote(self):
        await self.change(TopicState.DRAINING, may_seal=True)
        await self.sealed()
        await self.change(TopicState.PROMOTED)

    async def restart(self):
        """Cut the power, and start the node again."""
        await self.node.die()
        await self.start(self.node.node_id)

    async def take_over(self):
        """Cut the power, recover the WAL with an adopter, and continue on another node."""
        dead = self.node
        await self.start(dead.node_id + 1)
        await dead.die()
        adopter = self.cluster.node(dead.node_id)
        adopter.topics = _TOPICS
        await adopter.run(adopter.adopt(await self.cluster.take_over(dead.node_id)))
        await self.node.serves(self.streams)

    async def move(self):
        """Move the partitions to a new node."""
        await self.start(self.node.node_id + 1)
        await self.cluster.assign(self.streams, self.node.node_id)
        await self.node.serves(self.streams)

    async def batches(self, isolation=Isolation.READ_UNCOMMITTED, index=0):
        """Return the batches with records that a consumer of the copy gets, after dropping aborted ones."""
        partition = self.engine.partition("t", index)
        offset, found = partition.log.start_offset, []
        while offset < await self.engine.reader.readable_end(partition, isolation):
            result = await self.engine.reader.read(partition, offset, 1 << 20, isolation=isolation)
            data = b"".join(result.segments)
            read = {header: data[at : at + header.size_bytes] for at, header in records.iter_headers(data)}
            offset = list(read)[-1].last_offset + 1
            if isolation is Isolation.READ_COMMITTED:
                flagged = [(header, _is_abort(batch)) for header, batch in read.items()]
                read = {header: read[header] for header in committed_only(flagged, result.aborted)}
            found += [batch for header, batch in read.items() if header.records_count]
        return found

    async def read(self, *, committed=False, index=0):
        """Return the records that a consumer of the copy reads, like `FakeLog.read`."""
        batches = await self.batches(Isolation(committed), index)
        data = (batch for batch in batches if not records.read_batch_header(batch).is_control)
        start = self.engine.partition("t", index).log.start_offset
        found = (each for batch in data for each in records.decode_records(batch, limit_bytes=1 << 30))
        return [each for each in found if each.offset >= start]

    async def values(self):
        return [each.value for each in await self.read()]

    async def assert_equal(self):
        """Wait for the copy, and compare its batches, except for leader epochs, and both isolation levels."""
        await self.caught_up()
        for index, log in enumerate(self.source_topic.logs):
            theirs = [each for each in log.batches if records.read_batch_header(each).records_count]
            assert list(map(_without_epoch, await self.batches(index=index))) == list(map(_without_epoch, theirs))
            for committed in (False, True):
                assert await self.read(committed=committed, index=index) == log.read(committed=committed)

    def context(self, api_version=9):
        """Return a request context of `node`. All contexts of one process share their services."""
        node = self.node
        if not hasattr(node, "context"):
            node.context = context_of(SimpleNamespace(running=node.running, control=node.link))
            node.context.services.forward = node.linking.forwarder.append
        return replace(node.context, api_version=api_version)

    def send(self, batch, timeout_ms=30_000):
        """Send a Produce request for partition 0, and return a future of its response row."""
        data = PartitionProduceData(index=0, records=memoryview(bytearray(batch)))
        request = ProduceRequest(
            acks=-1, timeout_ms=timeout_ms, topic_data=[TopicProduceData(name="t", partition_data=[data])]
        )
        future = asyncio.get_running_loop().create_future()

        def answered(response):
            future.set_result(response.responses[0].partition_responses[0])

        answer = produce.handle(request, self.context())
        if isinstance(answer, Deferred):
            answer.then(answered)
        else:
            answered(answer)
        return future


def run(work, **options):
    """Call `work` with a LinkWorld whose first node runs."""

    async def scenario(cluster):
        world = LinkWorld(cluster, **options)
        await world.start()
        await work(world)
        assert not world.node.supervisor.has_failed, await world.node.supervisor.wait_failed()

    run_virtual(in_cluster(scenario))


def _is_abort(batch):
    marker = read_marker(batch)
    return marker is not None and not marker.is_commit


def _without_epoch(batch):
    return batch[:12] + batch[16:]
