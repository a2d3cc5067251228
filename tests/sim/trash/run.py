"""Runs one seed with the trash. Other seeds cover lost objects, lasting faults and bursts."""

import asyncio
from collections.abc import Callable
from dataclasses import replace

from automq_broker.metadata.commands import CreateTopic
from automq_broker.metadata.rows import NO_NODE

from sim.checks.history import Violation
from sim.cluster.run import ClusterRun, Mover
from sim.options import Options
from sim.run import LIVENESS_S, Run
from sim.trace import Trace
from sim.transactions.calls import PAYMENTS, STATE
from sim.transactions.consumer import CommittedConsumer
from sim.transactions.ledger import Fate, Ledger
from sim.transactions.member import TransactionalBroker, TransactionalMember
from sim.trash.admin import TrashAdmin
from sim.trash.clients import (
    FollowingTransactionalProducer,
    OffsetKeeper,
    PersistentCutOffProducer,
    PersistentProducer,
)
from sim.trash.topics import FollowedTopic, Topics
from sim.workload.admin import Admin
from sim.workload.clients import Client
from sim.workload.consumers import Consumer
from sim.world import World


class _Setup(Admin):
    """An administrator that creates the internal topics."""

    async def run(self) -> None:
        await self._create_groups_topic()
        await self._submit(
            CreateTopic(name=STATE.name, topic_id=STATE.topic_id, partitions=STATE.partitions, is_internal=True)
        )


def _with_frequent_retention(options: Options) -> Options:
    """Return options with which retention runs several times during a hold."""
    return replace(options, engine=replace(options.engine, retention_interval_s=1.0))


class _TrashRun(Run):
    """A run in which a topic with transactions and two plain topics go through the trash."""

    def _prepare(self) -> None:
        scene = self._scene
        self._committers = []
        self._topics = Topics(scene)
        self._payments = FollowedTopic(
            PAYMENTS.topic_id, PAYMENTS.name, PAYMENTS.partitions, configs={"retention.ms": "-1"}
        )
        self._topics.all.append(self._payments)
        for key in self._payments.all_keys():
            self._history.of(key).has_retention = True  # the ledger knows which records were deleted
        self._ledger = Ledger(is_compacted=False)
        self._setup = _Setup(scene, "setup")
        self._admin = TrashAdmin(scene, "payments", self._topics, self._payments)
        self._keeper = OffsetKeeper(scene, "keeper", self._topics)
        self._producers = [
            FollowingTransactionalProducer(scene, f"v{n}", self._ledger, is_v2=n == 2, topic=self._payments)
            for n in (1, 2)
        ]

    def _loses_objects(self) -> bool:
        return False

    async def _lasting_fault(self) -> None:
        """See the module's docstring."""

    def _make_clients(self) -> list[Client]:
        scene = self._scene
        admins = [self._setup, self._admin, *(TrashAdmin(scene, name, self._topics) for name in ("a", "b"))]
        producers = [*self._producers, PersistentProducer(scene, "i", 1000), PersistentProducer(scene, "p", -1)]
        consumers = [Consumer(scene, "c"), CommittedConsumer(scene, "committed", self._ledger, self._payments)]
        return [self._topics, *admins, *producers, *consumers, self._keeper]

    def _counts(self) -> dict[str, int]:
        committed = sum(attempt.fate is Fate.COMMITTED for attempt in self._ledger.attempts)
        return super()._counts() | self._topics.counts | self._keeper.counts | {"committed": committed}

    async def _end(self) -> None:
        """Delete every topic and restart a broker. Then restore and check all topics, and purge them."""
        self._scene.is_ending = False
        try:
            async with self._scene.stall_timeout(4 * LIVENESS_S):
                await self._setup.run()
                await self._admin.make_topic()
                await self._check_everything()
                await self._delete_everything()
                await self._restart()
                await self._wait_for(self._unsettled, "are in the trash and still on a broker")
                await self._check_everything()
                await self._delete_everything()
                for topic in self._topics.trashed():
                    if not self._topics.is_given_up(topic):
                        await self._admin.purge(topic)
        except TimeoutError:
            raise Violation("T5: restores, transactions or consumers make no progress after the heal") from None
        await self._garbage_goes()
        await self._wait_for(self._overdue, "are in the trash after their deadline")

    async def _check_everything(self) -> None:
        self._topics.follow()
        await self._admin.restore_all()
        await self._use_everything(asyncio.get_running_loop().time() + LIVENESS_S)
        await CommittedConsumer(self._scene, "last", self._ledger, self._payments).read_everything()
        for producer in self._producers:
            await producer.check_offset()
        self._ledger.check_atomicity()
        await self._keeper.check_all()

    async def _delete_everything(self) -> None:
        for topic in self._topics.all:
            if topic.first_stream is not None:
                await self._admin.delete(topic)

    def _unsettled(self) -> list[str]:
        state = self._world.agreed_on()
        return [
            topic.name
            for topic in self._topics.trashed()
            if state is None
            or any(state.streams[each].assigned != NO_NODE for each in state.stored_topics[topic.topic_id].streams)
        ]

    def _overdue(self) -> list[str]:
        return [topic.name for topic in self._topics.trashed() if topic.is_briefly_in_trash]

    async def _wait_for(self, late: Callable[[], list[str]], what: str) -> None:
        """Check R4: wait until `late` names no topic."""
        deadline = asyncio.get_running_loop().time() + LIVENESS_S
        self._topics.follow()
        while names := late():
            if asyncio.get_running_loop().time() > deadline:
                raise Violation(f"R4: {names} {what}")
            await asyncio.sleep(0.5)
            self._topics.follow()


class StandaloneTrashRun(_TrashRun):
    """A run with one broker."""

    def __init__(self, options: Options, trace: Trace) -> None:
        super().__init__(_with_frequent_retention(options), trace, World)
        self._world.make_process = TransactionalBroker
        self._prepare()


class ClusterTrashRun(_TrashRun, ClusterRun):
    """A run with several brokers, moves and takeovers."""

    def __init__(self, options: Options, trace: Trace) -> None:
        super().__init__(_with_frequent_retention(options), trace)
        self._world.make_member = TransactionalMember
        self._prepare()

    def _make_clients(self) -> list[Client]:
        others = [Mover(self._scene, "mover"), PersistentCutOffProducer(self._scene, "cut-off", 2000)]
        return [*super()._make_clients(), *others]
