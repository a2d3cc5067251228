"""What clients notice of the relays when brokers are drained, restarted or added."""

import asyncio
import contextlib

import pytest
from automq_broker.metadata.commands import NodeStopped, SetConfigs
from automq_broker.metadata.control.topics import CORDON_CONFIG
from automq_broker.metadata.rows import Endpoint, ResourceType
from automq_broker.relay import broker_side
from automq_broker.relay.core.messages import Offers
from automq_broker.relay.routes import RelayRoutes
from fakes.metadata.meta_port import MetaPort
from fakes.metadata.meta_world import MetaWorld
from fakes.protocol.network_client import running_server
from unit_broker.network.server_support import Gate, _produce

REMOTE = [1000, 1001, 1002, 2000, 2001, 2002]


class Cluster(MetaPort):
    """Brokers with relays that always connect. The zones are a, b and c, by the thousands of the node id."""

    def __init__(self, node_ids):
        super().__init__(MetaWorld())
        self.routes = RelayRoutes()
        self._callbacks = []
        self._channels = {}
        for node_id in node_ids:
            self._register(node_id)

    def subscribe(self, on_records, on_reload=None):
        self._callbacks.append(on_records)

    def _register(self, node_id):
        endpoints = tuple(
            Endpoint(listener=name, host=f"host-{node_id}", port=1, security_protocol="PLAINTEXT")
            for name in ("A", broker_side.ENDPOINT_NAME)
        )
        self.world.start(node_id, rack="abc"[node_id // 1000], endpoints=endpoints)

    async def keep_connected(self, host, port, claim, shared, make):
        self._channels[claim.called_id] = channel = make()
        channel.send = lambda message: None
        channel.opened()
        self._offer()
        try:
            await asyncio.Event().wait()
        finally:
            self._channels.pop(claim.called_id).lost()
            self._offer()

    def _offer(self):
        for node_id, channel in self._channels.items():
            channel.received(Offers([("A", each, each) for each in self._channels if each // 1000 != node_id // 1000]))

    async def start(self, node_id):
        self._register(node_id)
        await self.until(lambda: node_id in self._channels)

    async def stop(self, node_id):
        self.world.do(NodeStopped(node_id=node_id, broker_epoch=self.world.epochs[node_id], clean=True))
        await self.until(lambda: node_id not in self._channels)

    async def until(self, condition):
        async with asyncio.timeout(10):
            while not condition():  # noqa: ASYNC110 - the watcher polls too
                await asyncio.sleep(0.001)

    def configure(self, node_id, **change):
        before = len(self.world.records)
        self.world.do(SetConfigs(resource_type=ResourceType.BROKER, resource_name=str(node_id), **change))
        for callback in self._callbacks:
            callback(self.world.records[before:])

    def hosts(self):
        """Return the host of the relay that clients of zone a are told for each relayed broker."""
        found = {node_id: self.routes.address("a", "", "A", node_id) for node_id in self.state.nodes}
        return {node_id: address[0] for node_id, address in found.items() if address}


@contextlib.asynccontextmanager
async def watched(monkeypatch, node_ids):
    cluster = Cluster(node_ids)
    monkeypatch.setattr(broker_side, "keep_connected", cluster.keep_connected)
    monkeypatch.setattr(broker_side, "_POLL_S", 0.001)
    watcher = broker_side.RelayWatcher(2000, "localhost", ["A"], cluster, list, cluster.routes)
    running = asyncio.create_task(watcher.run(lambda *_: None))
    try:
        await cluster.until(lambda: len(cluster.hosts()) == sum(each >= 1000 for each in node_ids))
        yield cluster
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


@pytest.mark.parametrize("stopped", [1, 1000, 2001])
def test_a_restart_changes_only_the_addresses_that_depend_on_that_broker(monkeypatch, stopped):
    async def scenario():
        async with watched(monkeypatch, [0, 1, 2, *REMOTE]) as cluster:
            before = cluster.hosts()
            assert sorted(before.values()) == sorted(["host-0", "host-1", "host-2"] * 2)
            unaffected = {each: host for each, host in before.items() if each != stopped and host != f"host-{stopped}"}
            await cluster.stop(stopped)
            during = cluster.hosts()
            assert during.items() >= unaffected.items()
            assert during.keys() == before.keys() - {stopped}
            assert f"host-{stopped}" not in during.values()
            await cluster.start(stopped)
            assert cluster.hosts() == before

    asyncio.run(scenario())


def test_a_new_broker_in_another_zone_changes_no_address(monkeypatch):
    async def scenario():
        async with watched(monkeypatch, [0, 1, 2, *REMOTE]) as cluster:
            before = cluster.hosts()
            await cluster.start(1003)
            assert cluster.hosts().items() > before.items()

    asyncio.run(scenario())


def test_the_relay_of_a_cordoned_broker_is_withdrawn_before_its_partitions_move(monkeypatch):
    async def scenario():
        async with watched(monkeypatch, [0, 1000, 2000]) as cluster:
            cluster.configure(0, upserts={CORDON_CONFIG: "*"})
            assert cluster.hosts() == {}, "clients must know an address that outlives the zone's only pod"
            assert cluster.routes.address("b", "", "A", 0) == ("host-1000", 0)
            cluster.configure(0, deletes=(CORDON_CONFIG,))
            assert cluster.hosts() == {1000: "host-0", 2000: "host-0"}

    asyncio.run(scenario())


def test_a_producer_with_acks_0_is_not_among_the_connections_that_may_be_moved_to_a_relay():
    async def scenario():
        gate = Gate()
        async with running_server(gate) as running:
            for acks in (0, 1, -1):
                (await running.client()).send(0, 9, _produce(100, acks), client_id=f"acks={acks}")
            await running.until(lambda: len(gate.asked) == 3)
            return {view.client_id for view, _ in running.server.traffic()}

    assert asyncio.run(scenario()) == {"acks=1", "acks=-1"}
