"""The link component of one broker, which keeps a follower for each linked partition that the broker leads."""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from typing import Any, Final

from automq_broker.contract import metrics
from automq_broker.contract.metrics import Sample
from automq_broker.engine.engine import Engine
from automq_broker.engine.partition import Partition
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.ids import NodeId
from automq_broker.link.replication.copier import Copier
from automq_broker.link.replication.fetcher import LinkCounters, LinkFetcher
from automq_broker.link.replication.follower import Follower
from automq_broker.link.replication.forwarder import Forwarder
from automq_broker.link.replication.sealer import Sealer
from automq_broker.link.replication.upkeep import Upkeep
from automq_broker.link.rules.progress import PartitionProgress
from automq_broker.link.source import Source, SourceLoginFailed, Sources, TopicPartition
from automq_broker.metadata import json_rows, keyspaces, links
from automq_broker.metadata.links import UNCHECKED_MS, Link, LinkedTopic, TopicState
from automq_broker.metadata.records import ConfigsChanged, PartitionsAdded, Record, TopicRemoved, TopicTrashed
from automq_broker.metadata.rows import NodeStatus, ResourceType
from automq_broker.ports import PeerDenied, PeerUnavailable
from automq_broker.wire.apis.k20020_describe_link_progress import (
    DescribeLinkProgressRequest,
    DescribeLinkProgressResponse,
)
from automq_broker.wire.schema import Message

SendRequest = Callable[[NodeId, Message], Awaitable[Any]]

_REQUEST_TIMEOUT_S: Final = 2.0


class Linking:
    """Runs the data path of all links on this broker, and shares the clients of their sources.

    `send_request` sends a request to another broker, and is None for a single broker. Without a link, nothing runs.
    """

    def __init__(self, engine: Engine, sources: Sources, send_request: SendRequest | None = None) -> None:
        self.sources = sources
        self._engine = engine
        self._send_request = send_request
        self._clock = engine.outside.clock
        self._clients: dict[str, tuple[Link, Source]] = {}
        self._followers: dict[Partition, Follower] = {}
        self._fetchers: dict[str, LinkFetcher] = {}
        self._counters: defaultdict[str, LinkCounters] = defaultdict(LinkCounters)
        self._is_count_scheduled = False
        self._copier = Copier(engine)
        self.forwarder = Forwarder(
            engine=engine, followers=self._followers, source_of=self.source_of, counters=self._counters
        )
        self._upkeep = Upkeep(engine, self._copier, self._followers.values(), self.source_of)
        self._sealer = Sealer(
            engine=engine,
            followers=self._followers.values(),
            source_of=self.source_of,
            is_forwarding=self.forwarder.is_forwarding,
            on_frozen=self._update,
        )
        self._tasks: set[asyncio.Task[None]] = set()
        self._is_stopped = False
        self.add_loop("link seals", self._sealer.run)
        self.add_loop("link upkeep", self._upkeep.run)
        self.add_loop("link deletions", self._upkeep.run_final_deletions)
        self.add_loop("link failures", self._upkeep.run_failures)
        engine.metadata.subscribe(self._applied, lambda _: self._refresh_all())
        engine.open_partitions.on_opened(self._refresh)
        engine.open_partitions.on_closed(self._refresh)
        self._refresh_all()

    def add_loop(self, name: str, run: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run `run()` until the broker stops. An error in it ends the process."""
        task = self._engine.supervisor.start(name, run())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def stop(self) -> None:
        """Stop copying and end all loops. Call it before the engine stops."""
        self._is_stopped = True
        for partition in list(self._followers):
            self._refresh(partition)
        for fetcher in self._fetchers.values():
            fetcher.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for _, client in self._clients.values():
            client.close()

    def source_of(self, link: Link) -> Source:
        """Return the shared client of a link's source, which checks the pinned cluster id. Do not keep or close it.

        Raises SourceLoginFailed if the link's address or login name is malformed.
        """
        link = links.link_named(self._engine.metadata.state, link.name) or link
        known, client = self._clients.get(link.name, (None, None))
        if known is None or client is None or _address(known) != _address(link):
            try:
                replaced, client = client, self.sources.open(*_address(link))
            except Refused as malformed:
                raise SourceLoginFailed(str(malformed)) from malformed
            if replaced is not None:
                replaced.close()
            self._clients[link.name] = link, client
        return client

    # --- reports

    def local_progress(self, link_name: str = "") -> list[PartitionProgress]:
        """Return the progress of the unpromoted partitions that this broker leads, for one link or for all."""
        now = self._clock.monotonic()
        return [each.progress(now) for each in self._followers.values() if link_name in ("", each.link.name)]

    async def cluster_progress(self, link_name: str = "") -> list[PartitionProgress]:
        """Return the progress on all active brokers. The partitions of a broker that does not answer are missing."""
        state = self._engine.metadata.state
        others = [
            node.node_id
            for node in state.nodes.values()
            if node.status is NodeStatus.ACTIVE and node.node_id != self._engine.node_id and links.has_links(state)
        ]
        reports = await asyncio.gather(*(self._progress_of(node_id, link_name) for node_id in others))
        return [*self.local_progress(link_name), *(each for report in reports for each in report)]

    async def _progress_of(self, node_id: NodeId, link_name: str) -> Sequence[PartitionProgress]:
        if self._send_request is None:
            return ()
        try:
            async with asyncio.timeout(_REQUEST_TIMEOUT_S):
                response = await self._send_request(node_id, DescribeLinkProgressRequest(link=link_name))
        except (PeerUnavailable, PeerDenied, TimeoutError):
            return ()
        return json_rows.decode(tuple[PartitionProgress, ...], bytes(response.report).decode())

    def describe(self, request: DescribeLinkProgressRequest) -> DescribeLinkProgressResponse:
        """Answer another broker's `cluster_progress`."""
        report = tuple(self.local_progress(request.link))
        return DescribeLinkProgressResponse(report=json_rows.encode(report).encode())

    def samples(self) -> Iterator[Sample]:
        """Yield this broker's counters."""
        for link in links.all_links(self._engine.metadata.state):
            counters = self._counters[link.name]
            yield Sample(metrics.LINK_BYTES, counters.copied_bytes, (link.name,))
            yield Sample(metrics.LINK_FORWARDED_BYTES, counters.forwarded_bytes, (link.name,))
            for reason, count in counters.source_errors.items():
                yield Sample(metrics.LINK_SOURCE_ERRORS, count, (link.name, reason))

    # --- following the metadata

    def _applied(self, records: Sequence[Record]) -> None:
        state = self._engine.metadata.state
        if not (self._clients or self._fetchers or links.has_links(state)):
            return
        names: dict[str, None] = {}
        for record in records:
            if isinstance(record, PartitionsAdded | TopicRemoved | TopicTrashed):
                self._schedule_count()
            elif isinstance(record, ConfigsChanged) and record.resource_type == ResourceType.TOPIC:
                names[record.resource_name] = None
            elif keyspaces.LINKS.is_changed_by(record):
                self._refresh_all()
                return
        for name in names:
            self._schedule_count()
            topic = state.topic(name)
            for row in topic.partitions if topic is not None else ():
                if (partition := self._engine.partition_of(row.stream_id)) is not None:
                    self._refresh(partition)

    def _refresh_all(self) -> None:
        for partition in list(self._engine.open_partitions.by_stream.values()):
            self._refresh(partition)
        names = {link.name for link in links.all_links(self._engine.metadata.state)}
        for name in self._fetchers.keys() - names:
            self._fetchers.pop(name).close()
        for name in self._clients.keys() - names:
            self._clients.pop(name)[1].close()
        self._schedule_count()

    def _refresh(self, partition: Partition) -> None:
        """Bring a partition's follower in line with the metadata.

        ORDER: this runs in the loop step in which the log opens to clients, so that held batches are appended first.
        """
        follower = self._followers.get(partition)
        if follower is None and not partition.log.link:
            return
        state = self._engine.metadata.state
        is_served = partition.is_open and partition.is_announced and not self._is_stopped
        row = links.unpromoted(state.configs(ResourceType.TOPIC, partition.topic)) if is_served else None
        link = None if row is None else links.link_named(state, row.link)
        if follower is not None and (row is None or not _continues(follower, row)):
            del self._followers[partition]
            self._fetchers[follower.link.name].remove(follower)
            self.forwarder.released(follower)
            follower = None
        if row is None or link is None:
            return
        if follower is None:
            follower = self._add(partition, link, row)
        if (follower.row.state, row.state) == (TopicState.FAILED, TopicState.FOLLOWING):
            follower.failure, follower.corrupt_reads = None, 0
        if row.attempt != follower.row.attempt:
            follower.seal_waits_for = ""
        follower.link, follower.row = link, row
        if (gap := links.gap_of(state, link, partition.topic, partition.topic_id, partition.index)) is not None:
            follower.skip_to(gap.end)
        self._fetchers[link.name].link = link
        self._update(follower)
        self.forwarder.changed(follower)
        self._sealer.wake.set()

    def _add(self, partition: Partition, link: Link, row: LinkedTopic) -> Follower:
        if link.name not in self._fetchers:
            self._fetchers[link.name] = LinkFetcher(
                link=link,
                engine=self._engine,
                copier=self._copier,
                counters=self._counters[link.name],
                source_of=self.source_of,
                on_copied=self.forwarder.copied,
                on_reset=self.forwarder.reset,
                on_failed=lambda _: self._upkeep.has_failure.set(),
            )
            self._schedule_count()
        follower = self._followers[partition] = Follower(
            partition=partition,
            key=TopicPartition(partition.topic, partition.index),
            link=link,
            row=row,
            reached_at=self._clock.monotonic(),
            reached_ms=self._engine.metadata.state.stored_topics[partition.topic_id].created_ms,
        )
        follower.reached_ms = max(follower.reached_ms, follower.caught_up_ms)
        if follower.caught_up_ms == UNCHECKED_MS:
            follower.check_below = partition.log.end_offset
        self._upkeep.has_followers.set()
        self.add_loop("link partition", lambda: self._prepare(follower))
        return follower

    async def _prepare(self, follower: Follower) -> None:
        await self._copier.prepare(follower)
        if self._followers.get(follower.partition) is follower:
            self._update(follower)

    def _update(self, follower: Follower) -> None:
        self._fetchers[follower.link.name].update(follower)

    def _schedule_count(self) -> None:
        if not self._is_count_scheduled:
            self._is_count_scheduled = True
            asyncio.get_running_loop().call_soon(self._count_partitions)

    def _count_partitions(self) -> None:
        """Count the partitions that share each rate limit. COST: this scans all topics, so only if a link has a limit."""
        self._is_count_scheduled = False
        if not any(fetcher.link.bytes_per_second for fetcher in self._fetchers.values()):
            return
        counts: Counter[str] = Counter()
        for topic, row in links.linked_topics(self._engine.metadata.state):
            if row.state in (TopicState.FOLLOWING, TopicState.DRAINING):
                counts[row.link] += len(topic.partitions)
        for name, fetcher in self._fetchers.items():
            fetcher.partitions_in_cluster = max(1, counts[name])


def _address(link: Link) -> tuple[str, str, str]:
    return link.bootstrap, link.login, link.source_cluster_id


def _continues(follower: Follower, row: LinkedTopic) -> bool:
    """Whether a follower's knowledge of its log still holds. Local transactions end while a topic is demoting."""
    was_demoting, is_demoting = (each.state is TopicState.DEMOTING for each in (follower.row, row))
    return row.link == follower.link.name and was_demoting == is_demoting
