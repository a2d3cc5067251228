"""Runs one seed with transactions on a zonal and a regional pool, while topics and defaults change their durability.

D1: a regional partition never opens on a disk. D2: a topic that is reported as regional has no partition open on a disk.
D3: after the heal, every partition reaches its pool. The checks know the WALs from the machines, not from the metadata.

Both the surviving brokers and the operator take over the WALs in the bucket.
"""

import asyncio
from dataclasses import replace
from functools import partial
from random import Random

from automq_broker.contract.durability import DEFAULT_CONFIG, INTERNAL_CONFIG, TOPIC_CONFIG
from automq_broker.controller.balancing.pool_mover import PoolMover
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import finish
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.queries import durability_status
from automq_broker.metadata.records import Record, StreamOpened
from automq_broker.metadata.rows import NodeStatus, ResourceType

from sim.checks.history import Violation
from sim.environment.process import Gone
from sim.options import Options
from sim.run import LIVENESS_S
from sim.trace import Trace
from sim.transactions.member import TransactionalMember
from sim.transactions.run import TransactionRun
from sim.workload.clients import TRY_AGAIN, Client

_CALL_TIMEOUT_S = 20.0
_REGIONAL_BY_DEFAULT = ("__consumer_offsets", "__transaction_state")


class _PoolMember(TransactionalMember):
    def _announce(self, supervisor: Supervisor) -> None:
        super()._announce(supervisor)
        supervisor.start("moves between pools", PoolMover(self.control, self._decisions).run())


class Chooser(Client):
    """An administrator that changes durabilities, and sometimes kills a broker during the move."""

    pause_s = 1.5

    async def run(self) -> None:
        """Run until the workload ends."""
        while not self.scene.is_ending:
            await self.round()
            await asyncio.sleep(self.rng.expovariate(1 / self.pause_s))

    async def round(self) -> None:
        """Make one change, which may never be committed."""
        world = self.scene.world
        state = world.truth.state
        value = self.rng.choice(("regional", "regional", "zonal", "zonal", None))
        if state.topic_ids and self.rng.random() < 0.8:
            await self._set(ResourceType.TOPIC, self.rng.choice(sorted(state.topic_ids)), TOPIC_CONFIG, value)
        else:
            await self._set(ResourceType.BROKER, "", self.rng.choice((DEFAULT_CONFIG, INTERNAL_CONFIG)), value)
        if self.rng.random() < 0.1:
            await asyncio.sleep(self.rng.uniform(0.0, 0.5))
            if not self.scene.is_ending and not world.spares_processes:
                self.rng.choice(world.hosts).kill()

    async def _set(self, kind: ResourceType, resource: str, name: str, value: str | None) -> None:
        upserts = {} if value is None else {name: value}
        command = SetConfigs(resource_type=kind, resource_name=resource, upserts=upserts, deletes=(name,))
        process = await self.scene.world.serving()
        self.note(f"sets {name} of {resource or 'the cluster'} to {value}")
        try:
            await process.call(partial(process.control.submit, command), _CALL_TIMEOUT_S)
        except (Gone, TimeoutError, ClientFault, *TRY_AGAIN):
            return


class PoolsRun(TransactionRun):
    """A run in which some brokers have disks, and the others have their WAL in the bucket."""

    def __init__(self, options: Options, trace: Trace) -> None:
        assert options.cluster is not None
        rng, brokers = Random(f"pools {options.seed}"), options.cluster.brokers
        self._in_bucket = frozenset(rng.sample(range(1, brokers + 1), rng.randint(1, brokers - 1)))
        cluster = replace(options.cluster, has_disks=True, in_bucket=self._in_bucket, survivors_take_over=True)
        super().__init__(replace(options, cluster=cluster), trace)
        self._world.make_member = _PoolMember
        self._world.truth.judges.append(self._judge)
        self._regional_opens = 0

    def _make_clients(self) -> list[Client]:
        return [*super()._make_clients(), Chooser(self._scene, "chooser")]

    def _counts(self) -> dict[str, int]:
        return super()._counts() | {"regional opens": self._regional_opens}

    def _judge(self, record: Record) -> None:
        """Check a record before it is replayed, and the state that the records before it produced."""
        state = self._world.truth.state
        if isinstance(record, StreamOpened) and not (stream := state.streams[record.stream_id]).is_open:
            topic = state.stored_topics[stream.topic_id].name
            if self._is_regional(topic):
                self._regional_opens += 1
                if record.node_id not in self._in_bucket:
                    what = f"{topic}-{stream.partition} is regional and opens on the disk of node {record.node_id}"
                    self._checker.fail(Violation(f"D1: {what}"))
        for stream in state.streams.values():
            if stream.is_open and stream.owner not in self._in_bucket and stream.topic_id not in state.trash:
                topic = state.stored_topics[stream.topic_id].name
                if finish(durability_status.of_topic(state, topic)).effective == "regional":
                    self._checker.fail(Violation(f"D2: {topic} is reported regional and is open at {stream.owner}"))

    def _is_regional(self, topic: str) -> bool:
        """Whether the manual's rules certainly make the topic regional."""
        state = self._world.truth.state
        cluster = state.configs(ResourceType.BROKER, "")
        value = state.configs(ResourceType.TOPIC, topic).get(TOPIC_CONFIG)
        if value is None and topic in _REGIONAL_BY_DEFAULT:
            has_pool = any(
                node.status is NodeStatus.ACTIVE and node_id in self._in_bucket and not state.is_cordoned(node_id)
                for node_id, node in state.nodes.items()
            )
            value = cluster.get(INTERNAL_CONFIG, "regional" if has_pool else None)
        return (value or cluster.get(DEFAULT_CONFIG)) == "regional"

    async def _end(self) -> None:
        await super()._end()
        deadline = self._world.now() + LIVENESS_S
        while pending := self._pending():
            if self._world.now() > deadline:
                raise Violation(f"D3: {pending} are not in their pools {LIVENESS_S} s after the heal")
            await asyncio.sleep(0.5)

    def _pending(self) -> list[str]:
        state = self._world.truth.state
        return [name for name in state.topic_ids if finish(durability_status.of_topic(state, name)).partitions_pending]
