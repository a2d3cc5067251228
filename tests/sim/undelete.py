"""Seeds in which records are removed by mistake and undeleted while clients run, with one broker or several.

The plain workload's checks apply, except that a log start offset may fall. These invariants are added:

- U1: Within the trash's time, neither DeleteRecords nor a lowered retention deletes a record for good.
- U2: A leader serves exactly the records from the visible start on.
- U3: After an undeletion, retention removes nothing until the hold is released.
- U4: After the heal, an undeletion brings back every record, and hidden records are deleted at their deadline.
"""

import asyncio
from collections import Counter
from dataclasses import replace
from functools import partial
from uuid import UUID

from automq_broker.contract.trash import HOLD_CONFIG, RETENTION_CONFIG
from automq_broker.kernel.errors import ClientFault
from automq_broker.metadata import hidden
from automq_broker.metadata.commands import CreateTopic, SetConfigs
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.trash import ReleaseHold

from sim.checks.history import Violation
from sim.cluster.run import ClusterRun, Mover
from sim.run import LIVENESS_S, Run
from sim.workload.admin import Admin
from sim.workload.clients import Client, TopicModel, find
from sim.workload.consumers import Consumer
from sim.workload.producers import Producer
from sim.world import World

_KEPT = {"retention.ms": "-1", "segment.ms": "1000"}


class _Undoer(Admin):
    """Removes the records of one topic again and again, with retention or else with DeleteRecords, and undeletes them."""

    def __init__(self, scene, number, counts, *, uses_retention=False, configs=_KEPT):
        super().__init__(scene, f"undoer{number}")
        self.topic = TopicModel(UUID(int=number), f"t{number}", min(2, self._partitions_max))
        self.is_brief = RETENTION_CONFIG in configs
        self._uses_retention, self._configs, self._counts = uses_retention, configs, counts
        scene.topics.append(self.topic)
        for key in self.topic.all_keys():
            history = scene.history.of(key)
            history.has_retention = history.may_be_undeleted = True

    async def run(self):
        await self.create()
        while not self.scene.is_ending:
            await asyncio.sleep(self.rng.uniform(0.5, 3.0))
            if self._uses_retention:
                await self.set_retention("1")
            else:
                await self._delete_records(self.rng.choice(self.topic.all_keys()))
            await asyncio.sleep(self.rng.uniform(0.5, 5.0))
            if not self.is_brief or self.rng.random() < 0.5:
                await self.undelete()
            if self._uses_retention:
                await asyncio.sleep(self.rng.uniform(0.0, 2.0))
                await self.set_retention("-1")
                await self._submit(ReleaseHold(topic_id=self.topic.topic_id))

    async def create(self):
        topic = self.topic
        command = CreateTopic(
            name=topic.name, topic_id=topic.topic_id, partitions=topic.partitions, configs=self._configs
        )
        topic.is_live = topic.is_live or await self._submit(command)

    async def set_retention(self, value):
        upserts = {"retention.ms": value}
        await self._submit(SetConfigs(resource_type=ResourceType.TOPIC, resource_name=self.topic.name, upserts=upserts))

    async def undelete(self):
        self._counts["undeleted by retention" if self._uses_retention else "undeleted"] += any(self.hidden_offsets())
        command = partial(hidden.UndeleteRecords, topic_id=self.topic.topic_id, since_ms=0, now_ms=1)
        await self._submit(command(sets_hold=self._uses_retention))

    def hidden_offsets(self, state=None):
        state = state or self.scene.world.agreed_on()
        topic = state and state.stored_topics.get(self.topic.topic_id)
        return [hidden.offsets_of(state, each) for each in topic.streams] if topic else []

    def steps(self):
        state = self.scene.world.agreed_on()
        topic = state and state.stored_topics.get(self.topic.topic_id)
        streams = [state.streams[each] for each in topic.streams] if topic else []
        return [step for stream in streams for step in hidden.steps_of(state, stream)]

    def check(self, state):
        """Check U1 and U3."""
        offsets = self.hidden_offsets(state)
        if not self.is_brief and any(each.start for each in offsets):
            raise Violation(f"U1: {self.topic.name} has lost its records below {[each.start for each in offsets]}")
        if any(offsets) and HOLD_CONFIG in state.configs(ResourceType.TOPIC, self.topic.name):
            raise Violation(f"U3: retention has removed {offsets} of {self.topic.name} after the undeletion")

    async def _advance(self, process, key):
        partition = find(process, key)
        offset = self.rng.randint(partition.log.start_offset, partition.log.high_watermark)
        await process.running.engine.trimmer.advance_start(partition, offset, may_hide=True)
        return 0


class _Witness(Client):
    """Compares every broker's partitions with its metadata."""

    def __init__(self, scene, undoers):
        super().__init__(scene, "witness")
        self._undoers = undoers

    async def round(self):
        world = self.scene.world
        for process in (host.process for host in world.hosts):
            if process is not None and process.is_serving and not process.is_dead:
                for undoer in self._undoers:
                    undoer.check(process.control.state)
                    for key, offsets in zip(
                        undoer.topic.all_keys(), undoer.hidden_offsets(process.control.state), strict=False
                    ):
                        if world.is_current(process, key):
                            self._check_served(process, key, offsets.stop)

    def _check_served(self, process, key, start):
        try:
            served = find(process, key).log.start_offset
        except ClientFault:
            return
        if served != start:
            raise Violation(
                f"U2: topic {key[0].int}-{key[1]} is served from {served}, but its visible start is {start}"
            )


def with_frequent_retention(options):
    """The erasure deadline of other seeds would end the trash's time."""
    engine = replace(
        options.engine, retention_interval_s=1.0, upload_interval_s=1.0, erasure_deadline_ms=7 * 86_400_000
    )
    return replace(options, engine=engine, work=replace(options.work, pause_s=0.4))


class _UndeleteRun(Run):
    def _loses_objects(self):
        return False

    async def _lasting_fault(self):
        """Other seeds cover lost objects, lasting faults and bursts."""

    def _make_clients(self):
        scene, self._committers, self._happened = self._scene, [], Counter()
        self._undoers = [
            _Undoer(scene, 1, self._happened),
            _Undoer(scene, 2, self._happened, uses_retention=True),
            _Undoer(scene, 3, self._happened, configs={**_KEPT, RETENTION_CONFIG: "2000"}),
        ]
        self._witness = _Witness(scene, self._undoers)
        return [
            *self._undoers,
            self._witness,
            Producer(scene, "i", 1000),
            Producer(scene, "p", -1),
            Consumer(scene, "c"),
        ]

    def _counts(self):
        return super()._counts() | self._happened

    async def _end(self):
        self._scene.is_ending = False
        *undoable, brief = self._undoers
        try:
            async with asyncio.timeout(2 * LIVENESS_S):
                for undoer in self._undoers:
                    await undoer.create()
                await self._restart()
                await self._witness.round()
                for undoer in undoable:
                    await undoer.undelete()
                    while any(undoer.hidden_offsets()):  # a DeleteRecords that timed out may have taken effect since
                        await undoer.undelete()
        except TimeoutError:
            raise Violation("U4: records cannot be undeleted after the heal") from None
        await self._use_everything(asyncio.get_running_loop().time() + LIVENESS_S)
        await self._witness.round()
        await self._garbage_goes()
        if overdue := [each for each in brief.steps() if not self._is_postponed(each)]:
            raise Violation(f"U4: {overdue} are still hidden after their deadline")
        self._happened["expired"] += any(each.start for each in brief.hidden_offsets())

    def _is_postponed(self, step):
        """Whether a clock that had stepped ahead set this deadline. `ClusterClock` prefers the later of two times."""
        return self._options.bucket_clock is not None and step.until_ms > self._world.hosts[0].clock.now_ms()


class StandaloneUndeleteRun(_UndeleteRun):
    """A run with one broker."""

    def __init__(self, options, trace):
        super().__init__(with_frequent_retention(options), trace, World)


class ClusterUndeleteRun(_UndeleteRun, ClusterRun):
    """A run with several brokers, moves and takeovers."""

    def __init__(self, options, trace):
        super().__init__(with_frequent_retention(options), trace)

    def _make_clients(self):
        return [*super()._make_clients(), Mover(self._scene, "mover")]
