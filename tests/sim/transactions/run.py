"""Runs one seed with transactions. Other seeds cover lost objects, garbage and bursts."""

from dataclasses import replace
from unittest.mock import patch

from automq_broker.metadata.commands import CreateTopic
from automq_broker.transactions import decisions
from automq_broker.transactions.transaction import EPOCH_LAST, Transaction, begun

from sim.checks.history import Violation
from sim.cluster.run import ClusterRun, Mover
from sim.groups.lister import TRANSACTIONS, Lister
from sim.options import Options
from sim.run import LIVENESS_S, Outcome
from sim.trace import Trace
from sim.transactions.calls import PAYMENTS, STATE
from sim.transactions.consumer import CommittedConsumer
from sim.transactions.ledger import Fate, Ledger
from sim.transactions.member import TransactionalMember
from sim.transactions.producer import TransactionalProducer
from sim.workload.admin import Admin
from sim.workload.clients import Client, Scene, TopicModel
from sim.workload.producers import Producer

_RECOMPRESSED = {"compression.type": "gzip", "retention.ms": "-1"}
"""Makes batches wait for a worker before they are appended."""
_COMPACTED = {
    "cleanup.policy": "compact,delete",
    "retention.ms": "-1",
    "min.cleanable.dirty.ratio": "0.01",
    "segment.ms": "1000",
}


def _is_compacted(options: Options) -> bool:
    return options.seed % 2 == 0


def eager(options: Options) -> Options:
    """Return options that upload, merge and compact often enough for a short run."""
    engine = replace(
        options.engine,
        upload_interval_s=min(3.0, options.engine.upload_interval_s),
        compaction_interval_s=2.0,
        compaction=replace(options.engine.compaction, force_age_ms=2000, merge_count_min=2),
        cleaning=replace(options.engine.cleaning, interval_s=3.0),
    )
    return replace(options, engine=engine)


class _Setup(Admin):
    """An administrator that first creates the topics that transactions need."""

    def __init__(self, scene: Scene, name: str, topic: TopicModel) -> None:
        super().__init__(scene, name)
        self._topics = dict.fromkeys(map(topic.topic_of, range(topic.partitions)))

    async def run(self) -> None:
        await self.make_topics()
        await super().run()

    async def make_topics(self) -> None:
        payments = _COMPACTED if _is_compacted(self.scene.world.options) else _RECOMPRESSED
        await self._create_groups_topic()
        for topic, configs in (*((each, payments) for each in self._topics), (STATE, {})):
            await self._submit(
                CreateTopic(name=topic.name, topic_id=topic.topic_id, partitions=topic.partitions, configs=configs)
            )


class TransactionRun(ClusterRun):
    """A run with one producer for each transaction.version, and a plain producer that fills the WALs."""

    topic = PAYMENTS

    def __init__(self, options: Options, trace: Trace) -> None:
        super().__init__(eager(options), trace)
        self._world.make_member = TransactionalMember
        self._ledger = Ledger(is_compacted=_is_compacted(options))
        self._setup = _Setup(self._scene, "admin", self.topic)
        self._producers = [
            TransactionalProducer(self._scene, f"v{n}", self._ledger, is_v2=n == 2, topic=self.topic) for n in (1, 2)
        ]
        self._lister = Lister(self._scene, TRANSACTIONS, lambda: {each.producer for each in self._ledger.attempts})

    async def outcome(self) -> Outcome:
        """Start transactional ids near the maximum epoch, which a real producer reaches after 32 766 transactions."""

        def aged(producer_id: int, timeout_ms: int, now_ms: int) -> Transaction:
            return replace(begun(producer_id, timeout_ms, now_ms), epoch=EPOCH_LAST - self._rng.randrange(8))

        with patch.object(decisions, "begun", aged):
            return await super().outcome()

    def _loses_objects(self) -> bool:
        return False

    def _make_clients(self) -> list[Client]:
        consumers = [CommittedConsumer(self._scene, f"c{n}", self._ledger, self.topic) for n in range(2)]
        others = [self._setup, Producer(self._scene, "plain", -1), Mover(self._scene, "mover")]
        return [*self._producers, *consumers, *others, self._lister]

    def _counts(self) -> dict[str, int]:
        own = {"transactions": len(self._ledger.attempts), "committed": self._committed(), **self._lister.counts}
        return super()._counts() | own

    def _committed(self) -> int:
        return sum(attempt.fate is Fate.COMMITTED for attempt in self._ledger.attempts)

    async def _end(self) -> None:
        """Check twice, with a restart in between, that open transactions end, all is readable and each producer commits."""
        self._scene.is_ending = False
        try:
            async with self._scene.stall_timeout(4 * LIVENESS_S):
                await self._setup.make_topics()
                await self._check_everything()
                for producer in self._producers:
                    before = self._committed()
                    while self._committed() == before:
                        await producer.round()
                await self._restart()
                await self._check_everything()
        except TimeoutError:
            raise Violation("T5: transactions or their consumers stand still after the heal") from None

    async def _check_everything(self) -> None:
        await CommittedConsumer(self._scene, "last", self._ledger, self.topic).read_everything()
        for producer in self._producers:
            await producer.check_offset()
        self._ledger.check_atomicity()
