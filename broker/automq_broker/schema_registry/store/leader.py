"""Loads `_schemas` on the broker that leads it, and decides when the state may be read or changed.

The topic is created by the first change. Until then, a link can still create it as the copy of another registry's topic.
"""

import asyncio
import logging
import uuid
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Final, NamedTuple

from automq_broker.contract import metrics
from automq_broker.contract.metrics import Sample
from automq_broker.coordinators.groups import GroupCoordinators
from automq_broker.coordinators.machine import CoordinatorSpec
from automq_broker.coordinators.runtime import CoordinatorRuntime
from automq_broker.coordinators.shard import Shard
from automq_broker.engine.engine import Engine
from automq_broker.engine.partition import Partition
from automq_broker.kernel.errors import ClientFault, NotMine, Retry
from automq_broker.kernel.ids import Offset
from automq_broker.metadata import links
from automq_broker.metadata.commands import CATCH_UP, Command, CreateTopic
from automq_broker.metadata.keyspaces import SCHEMA_LOSSES
from automq_broker.metadata.rows import NO_NODE, ResourceType
from automq_broker.metadata.schemas_topic import DATA_LOST_MS, SCHEMAS_TOPIC
from automq_broker.schema_registry.store import records
from automq_broker.schema_registry.store.errors import Code, NotLeader, RegistryError, Unavailable
from automq_broker.schema_registry.store.ids import Ids
from automq_broker.schema_registry.store.log import WAIT_S, Log, Machine
from automq_broker.schema_registry.store.ownership import Ownership
from automq_broker.schema_registry.store.records import Row
from automq_broker.schema_registry.store.state import State
from automq_broker.wire.codes import ErrorCode

logger = logging.getLogger("automq.schema_registry")

_CONFIGS: Final = {"cleanup.policy": "compact", "max.message.bytes": str(4 << 20)}
"""A record holds its schema as a JSON string, whose escapes take a schema of the maximum size beyond Kafka's default."""
_FOLLOW_S: Final = 1.0


class Writer(NamedTuple):
    """The exclusive right to change the registry."""

    log: Log
    ids: Ids

    @property
    def state(self) -> State:
        """The state, which nothing else changes meanwhile."""
        return self.log.state

    async def write(self, rows: Sequence[Row]) -> None:
        """See Log.write."""
        await self.log.write(rows)


class Leader:
    """Gives access to the registry's state. Its coroutines raise Unavailable, or NotLeader on other brokers."""

    def __init__(self, engine: Engine, groups: GroupCoordinators, after_load: Callable[[], None]) -> None:
        """Create it before the engine announces its partitions."""
        self._engine = engine
        self._after_load = after_load
        self._ownership = Ownership(engine.metadata, engine.node_id, groups)
        kind = CoordinatorSpec(
            topic=SCHEMAS_TOPIC,
            what="subjects",
            remedy=f"automq topic delete-records {SCHEMAS_TOPIC} --accept-loss",
            new_machine=Machine,
            encode=lambda row: row,
            decode=records.decode,
            before_loss=self._note_loss,
            loads_tombstones=True,
            outlives_loss=bool,
        )
        start = engine.supervisor.start
        self._runtime = CoordinatorRuntime(kind, engine.outside.clock, start_task=start, loaded=self._loaded)
        self._opened_at: tuple[Partition, Offset] | None = None
        self._log: Log | None = None
        self._writer: Writer | None = None
        self._writing = asyncio.Lock()
        self._task = start("schema registry", self._run())
        engine.open_partitions.on_opened(self._opened)
        engine.open_partitions.on_closed(self._closed)

    @property
    def node_id(self) -> int | None:
        """The id of the broker that leads the topic, or None."""
        topic = self._engine.metadata.state.topic(SCHEMAS_TOPIC)
        node_id = NO_NODE if topic is None else self._engine.leadership(topic.partitions[0]).node_id
        return None if node_id == NO_NODE else node_id

    @property
    def link(self) -> str | None:
        """The name of the link that may still copy schemas, or None."""
        return links.copying_link(self._engine.metadata.state, SCHEMAS_TOPIC)

    def cached(self) -> State | None:
        """Return the loaded state without proof that it is current. It can show what an id means, but not what is absent."""
        return self._log.state if self._log is not None and self._log.is_open and not self._obstacle() else None

    async def current(self) -> State:
        """Return a state with every change that any broker had acknowledged before this call."""
        if SCHEMAS_TOPIC not in self._engine.metadata.state.topic_ids:
            await self._submit(CATCH_UP)
            if SCHEMAS_TOPIC not in self._engine.metadata.state.topic_ids:
                return State()
        log = self._served_log()
        await log.confirm()
        return log.state

    @asynccontextmanager
    async def writer(self) -> AsyncIterator[Writer]:
        """Wait for the right to change the registry. Call `current` first, so that a refusal is not based on stale state."""
        if SCHEMAS_TOPIC not in self._engine.metadata.state.topic_ids and self._ownership.is_claimed:
            await self._create_topic()
        async with self._writing:
            log = self._served_log()
            await log.settle()
            if (link := self.link) is not None:
                text = f"The registry is read-only while link '{link}' copies {SCHEMAS_TOPIC}. Promote the topic first."
                raise RegistryError(Code.OPERATION_NOT_PERMITTED, text)
            if self._writer is None or self._writer.log is not log:
                self._writer = Writer(log, Ids(log, self._engine))
            writer = self._writer
            await writer.ids.account_for_losses()
            yield writer

    async def accept_loss(self, partition: Partition) -> None:
        """See Shard.accept_loss."""
        await self._runtime.accept_loss(partition)

    def samples(self) -> Iterator[Sample]:
        """Yield the registry's gauges."""
        state = self.cached()
        yield Sample(metrics.SCHEMA_REGISTRY_LEADER, int(state is not None))
        yield Sample(metrics.SCHEMA_REGISTRY_BLOCKED, int(bool(self._ownership.refusal or self._runtime.trouble)))
        if state is not None:
            yield Sample(metrics.SCHEMA_REGISTRY_SUBJECTS, len(state.subjects))
            yield Sample(metrics.SCHEMA_REGISTRY_VERSIONS, state.version_count)

    def close(self) -> None:
        """Fail all waiting operations before the process exits."""
        self._task.cancel()
        self._runtime.close()

    def _obstacle(self) -> str | None:
        if refusal := self._ownership.refusal:
            return refusal
        if not self._ownership.is_claimed:
            return f"The registry is starting. It takes over an existing {SCHEMAS_TOPIC} once every broker enables it."
        link = links.unpromoted(self._engine.metadata.state.configs(ResourceType.TOPIC, SCHEMAS_TOPIC))
        if link is not None and link.state is not links.TopicState.DEMOTING and not any(link.caught_up_ms):
            return f"Link '{link.link}' has not copied all of {SCHEMAS_TOPIC} yet."
        return None

    def _served_log(self) -> Log:
        if obstacle := self._obstacle():
            raise Unavailable(obstacle)
        if self._opened_at is None:
            raise NotLeader(f"This broker does not lead {SCHEMAS_TOPIC}.")
        if self._log is None or not self._log.is_open:
            raise Unavailable(self._runtime.trouble or "The schemas are being loaded.")
        return self._log

    async def _create_topic(self) -> None:
        if (link := self.link) is not None:  # SAFETY: new ids would collide with those in the link's other topics
            text = f"Link '{link}' selects {SCHEMAS_TOPIC}, but has not copied it yet"
            raise RegistryError(
                Code.OPERATION_NOT_PERMITTED, f"{text}. For an empty registry, exclude it from the link."
            )
        now_ms = self._engine.outside.clock.now_ms()
        await self._submit(
            CreateTopic(name=SCHEMAS_TOPIC, topic_id=uuid.uuid4(), partitions=1, configs=_CONFIGS, created_ms=now_ms)
        )

    async def _submit(self, command: Command[object]) -> None:
        try:
            async with asyncio.timeout(WAIT_S):
                await self._engine.metadata.submit(command)
        except (TimeoutError, Retry, NotMine) as error:
            raise Unavailable("The controller does not respond.") from error
        except ClientFault as fault:
            if fault.code != ErrorCode.TOPIC_ALREADY_EXISTS:
                raise RegistryError(Code.STORE_ERROR, f"{SCHEMAS_TOPIC} cannot be created: {fault.message}") from fault

    async def _note_loss(self, _index: int) -> None:
        await self._engine.metadata.submit(SCHEMA_LOSSES.command({DATA_LOST_MS: self._engine.outside.clock.now_ms()}))

    async def _run(self) -> None:
        """Claim the topic, then apply what a link copies. A reader that waited for a request could miss tombstones."""
        while True:
            await self._ownership.claim()  # another broker may withdraw the claim while this broker starts
            await asyncio.sleep(_FOLLOW_S)
            if self._log is not None and self._log.is_open:
                with suppress(Unavailable):  # the next request reports it
                    await self._log.catch_up()

    def _opened(self, partition: Partition) -> None:
        if (partition.topic, partition.index) == (SCHEMAS_TOPIC, 0):
            self._opened_at = partition, partition.log.high_watermark
            self._runtime.opened(partition)

    def _closed(self, partition: Partition) -> None:
        if self._opened_at is not None and self._opened_at[0] is partition:
            self._runtime.closed(partition)
            if self._log is not None:
                self._log.release()
            self._opened_at = self._log = self._writer = None

    def _loaded(self, shard: Shard[Machine]) -> None:
        assert self._opened_at is not None
        self._log = Log(shard, *self._opened_at)
        self._after_load()
        if count := self._log.state.context_records:
            logger.warning("schemas in contexts are not served, because their ids overlap", extra={"records": count})
