"""The clients of a link's copy: producers whose batches are forwarded, consumers, and the administrator."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from automq_broker.contract.admin import links as api
from automq_broker.engine.partition import Partition
from automq_broker.engine.produce.appender import Done
from automq_broker.kernel.errors import ClientFault, Refused
from automq_broker.kernel.ids import Offset
from automq_broker.log.partition import Isolation
from automq_broker.metadata import links
from automq_broker.metadata.commands import CreateTopic
from automq_broker.wire.codes import ErrorCode

from sim.checks.history import Key, Sent, Violation
from sim.environment.process import Gone
from sim.links.broker import LinkBroker
from sim.links.ledger import LINK, Ledger
from sim.links.source import STATE, TOPICS
from sim.transactions import calls
from sim.workload.admin import Admin
from sim.workload.clients import TRY_AGAIN, Client, Scene, find
from sim.workload.producers import Producer

_READ_TIMEOUT_S = 10.0
_CALL_TIMEOUT_S = 20.0


@dataclass(slots=True, kw_only=True)
class LinkScene(Scene):
    """The state of the link's clients. Producers use the topics that are not compacted."""

    ledger: Ledger

    def live_keys(self) -> list[Key]:
        return [key for name, topic in self.ledger.topics.items() if name != STATE for key in topic.all_keys()]

    def all_keys(self) -> list[Key]:
        """Return the partitions of all copies."""
        return [key for topic in self.ledger.topics.values() for key in topic.all_keys()]

    def check_fault(self, what: str, key: Key, fault: ClientFault) -> None:
        if fault.code != ErrorCode.NOT_ENOUGH_REPLICAS:
            Scene.check_fault(self, what, key, fault)


class MovedProducer(Producer):
    """A producer that has moved to this cluster. Its batches are forwarded until their topic is promoted."""

    _last: tuple[Key, list[Sent]] | None = None

    async def deliver(self, key: Key, pending: list[Sent]) -> bool:
        self._last = key, pending
        return await super().deliver(key, pending)

    async def finish(self) -> None:
        """Deliver the idempotent batches that the end of the faults has interrupted, so that no sequence is skipped."""
        if self._last is not None and self._producer_id >= 0:
            await self.deliver(self._last[0], [each for each in self._last[1] if each.base_offset is None])

    def _append(self, process: LinkBroker, partition: Partition, batch: bytes, done: Done, timeout_s: float) -> None:
        if partition.log.link:
            process.linking.forwarder.append(partition, batch, done, timeout_s, None)
        else:
            super()._append(process, partition, batch, done, timeout_s)


class CopyConsumer(Client):
    """A consumer that seeks randomly, and reports every fetch to the ledger."""

    scene: LinkScene

    def __init__(self, scene: LinkScene, isolation: Isolation) -> None:
        super().__init__(scene, isolation.name.lower())
        self._isolation = isolation
        self._positions: dict[Key, int] = {}

    async def round(self) -> None:
        """Fetch once from two partitions."""
        keys = self.scene.all_keys()
        for key in self.rng.sample(keys, min(2, len(keys))):
            if self.rng.random() < 0.2:
                self._positions[key] = self.rng.randint(0, self._positions.get(key, 0))
            await self._fetch(key, self.rng.choice((1, 5000, 1 << 20)))

    async def read_everything(self, on_progress: Callable[[], None]) -> None:
        """Read each partition from its start, until it has all records and no open transaction."""
        self._positions.clear()
        for key in self.scene.all_keys():
            reached = 0
            while not await self._fetch(key, 1 << 20):
                if self._positions.get(key, 0) > reached:
                    reached = self._positions[key]
                    on_progress()
                else:
                    await asyncio.sleep(0.2)

    async def _fetch(self, key: Key, max_bytes: int) -> bool:
        """Fetch once, and return whether the consumer is at the end of a complete copy."""
        process, ledger = await self.scene.world.leader(key), self.scene.ledger
        try:
            offset, answer, is_current = await process.call(
                partial(self._read, process, key, max_bytes), _READ_TIMEOUT_S
            )
        except (Gone, TimeoutError, *TRY_AGAIN):
            return False
        except ClientFault as fault:
            if fault.code not in (ErrorCode.OFFSET_OUT_OF_RANGE, ErrorCode.KAFKA_STORAGE_ERROR):
                self.scene.check_fault("read", key, fault)
            return False
        is_committed, log, topic = self._isolation is Isolation.READ_COMMITTED, ledger.log_of(key), ledger.topic_of(key)
        bounds = f"start {answer.log_start_offset}, stable {answer.last_stable_offset}, end {answer.high_watermark}"
        self.note(f"reads {topic}-{key[1]} at {offset}: {bounds}; the source has {log.start}..{log.end}")
        end = self._positions[key] = ledger.fetched(key, offset, answer, is_committed=is_committed)
        has_start = answer.log_start_offset == log.start or ledger.is_promoted(topic)
        return is_current and has_start and end == answer.high_watermark >= log.end

    async def _read(self, process: LinkBroker, key: Key, max_bytes: int) -> Any:
        partition, reader = find(process, key), process.running.engine.reader
        offset = Offset(min(max(self._positions.get(key, 0), partition.log.start_offset), partition.log.high_watermark))
        answer = await reader.read(partition, offset, max_bytes, self.name, self._isolation)
        return offset, answer, self.scene.world.is_current(process, key)


class LinkAdmin(Admin):
    """Creates the link through the admin API's calls, pauses it, and in odd seeds promotes topics during the faults."""

    scene: LinkScene

    def __init__(self, scene: LinkScene) -> None:
        super().__init__(scene, "link admin")
        self._rate = self.rng.choice((0, 0, 100_000))

    async def run(self) -> None:
        """Create the internal topics, which would otherwise get 50 partitions each, and run rounds."""
        await self._create_groups_topic()
        state = calls.STATE
        await self._submit(CreateTopic(name=state.name, topic_id=state.topic_id, partitions=state.partitions))
        await Client.run(self)

    async def round(self) -> None:
        """Make the link run, and then sometimes pause it or start a cut-over."""
        await self.resume()
        await asyncio.sleep(self.rng.expovariate(0.5))
        choice, is_early = self.rng.random(), self.scene.world.now() < self.scene.world.options.minutes * 20
        if choice < 0.1:
            await self._apply(is_paused=True)
            await asyncio.sleep(self.rng.uniform(0, 4))
        elif choice < 0.6 and self.scene.world.options.seed % 2 and not is_early:
            await self._promote(self.rng.sample(TOPICS, self.rng.randint(1, 2)), self.rng.choice((1, 3, 20)))

    async def resume(self) -> None:
        """Try to create or resume the link, unless it is running."""
        if self._is_stopped():
            await self._apply(is_paused=False)

    def _is_stopped(self) -> bool:
        link = links.link_named(self.scene.world.agreed_on(), LINK)
        return link is None or link.is_paused

    async def promote_all(self) -> None:
        """Start cut-overs until all topics are promoted."""
        while not all(map(self.scene.ledger.is_promoted, TOPICS)):
            await self._promote(TOPICS, 20)
            await asyncio.sleep(1)

    async def verify(self, on_progress: Callable[[], None]) -> None:
        """Compare all batches as `automq link verify` does. A side that could not be read is tried again."""
        # A paused link is rightly reported as a difference, and may have been paused with its copy complete.
        while self._is_stopped():
            await asyncio.sleep(0.1)
        after, reached = "", set()
        while True:
            found = await self._call(api.VerifyLinkRequest(link=LINK, full=True, after=after))
            if found is None or any(each.reason == "NotCompared" for each in found.differences):
                await asyncio.sleep(1)
            elif found.differences:
                raise Violation(f"L6: verify reports {found.differences[0]!r}")
            elif not (after := found.next):
                return
            elif after not in reached:
                reached.add(after)
                on_progress()

    async def _apply(self, *, is_paused: bool) -> None:
        wanted = api.WantedLink(
            name=LINK, bootstrap="source:9092", topics=(".*",), bytes_per_second=self._rate, paused=is_paused
        )
        self.note(f"applies the link, paused {is_paused}: {await self._call(api.LinksRequest(apply=(wanted,)))}")

    async def _promote(self, topics: Any, timeout_s: int) -> None:
        found = await self._call(api.PromoteRequest(link=LINK, topics=tuple(topics), timeout_seconds=timeout_s))
        self.note(f"promotes {topics}: {found and [f'{each.subject}: {each.message}' for each in found.problems]}")

    async def _call(self, request: Any) -> Any:
        """Return a random broker's answer, or None where a user would try again."""
        process = await self.scene.world.serving()
        try:
            return await process.call(partial(process.links.act, request), _CALL_TIMEOUT_S)
        except (Gone, TimeoutError, Refused, ClientFault, *TRY_AGAIN) as error:
            self.note(f"gets {error!r}")
            return None
