"""A broker's side of second copies as a leader: which followers it awaits, and when it chooses another.

The package's docstring has the protocol.
"""

import asyncio
import contextlib
import logging
import math
from collections.abc import Callable
from random import Random
from typing import Final

from automq_broker.contract.durability import MIN_INSYNC_CONFIG, Durability
from automq_broker.engine.change_notifier import ChangeNotifier
from automq_broker.engine.copies import choice
from automq_broker.engine.copies.backlog import CopyBacklog
from automq_broker.engine.copies.link import TICK_S, FollowerLink, Link, StartTask
from automq_broker.engine.produce.copy_queue import CopyQueue
from automq_broker.kernel.errors import NotMine, Retry
from automq_broker.kernel.ids import BrokerEpoch, NodeId
from automq_broker.metadata import copies
from automq_broker.metadata.commands import CATCH_UP
from automq_broker.metadata.control.nodes import check_not_replaced
from automq_broker.metadata.copies import SetFollower
from automq_broker.metadata.durability import Policy
from automq_broker.metadata.rows import NO_NODE, NodeRow, NodeStatus, TopicRow
from automq_broker.ports import Brokers, Metadata

log = logging.getLogger("automq.copies")

PLANNED_CHANGE_S: Final = 3.0
"""How long a change waits for the upload of the floors while an old follower that is about to exit still confirms."""

_OVERRIDE_S: Final = 60.0
"""After this time without a follower that it may choose, a leader takes any, or none."""

_REBALANCE_S: Final = 60.0
"""The mean time between two looks for a follower that protects no better, but is less busy or not about to stop."""

_POLL_S: Final = 0.02


class CopyLeader:
    """Keeps a follower for this broker process, from its first copied partition on."""

    def __init__(
        self,
        *,
        metadata: Metadata,
        changes: ChangeNotifier,
        brokers: Brokers | None,
        queue: CopyQueue,
        backlog: CopyBacklog,
        config_of: Callable[[TopicRow, str], str],
        start_task: StartTask,
        rng: Random,
        node_id: NodeId,
        broker_epoch: BrokerEpoch,
    ) -> None:
        self._metadata = metadata
        self._changes = changes
        self._brokers = brokers
        self._queue = queue
        self._backlog = backlog
        self._config_of = config_of
        self._start_task = start_task
        self._rng = rng
        self._node_id = node_id
        self._broker_epoch = broker_epoch
        self._links: list[Link] = []
        """The awaited pairings, by number: the committed one, and every later one that is or may become committed."""
        self._committed: Link | None = None
        self._number = 0
        """The highest number so far. Until it is committed, some follower holds a copy that the metadata do not end."""
        self._needed_since = math.inf
        """Since when another follower is needed."""
        self._rebalance_at = 0.0
        self.is_stopping = False
        """Whether the broker has no clients any more, and only waits to upload its last batches."""
        self.changes_total = 0

    @property
    def follower(self) -> NodeRow | None:
        """The follower of the committed pairing."""
        return None if self._committed is None else self._committed.follower

    def is_promised(self, topic: str) -> bool:
        """Whether a write with acks=all to this copied topic must be refused instead of getting a single copy."""
        state = self._metadata.state
        row = state.topic(topic)
        is_regional = Policy(state).wanted(topic) is Durability.REGIONAL
        return is_regional or (row is not None and int(self._config_of(row, MIN_INSYNC_CONFIG)) > 1)

    async def run(self, has_copied: asyncio.Event) -> None:
        """Wait for the first copied partition, and then keep a follower until cancelled.

        ORDER: call this after the replay, so that the first floors cover the recovered batches.
        """
        await has_copied.wait()
        self._queue.on_frame = self._send
        work = {"ticks": self._tick(), "metadata": self._follow_metadata(), "uploads": self._backlog.run()}
        tasks = [self._start_task(f"{name} for the follower", each) for name, each in work.items()]
        try:
            while True:
                await self._review()
                await self._changes.wait(TICK_S)
        finally:
            for task in tasks:
                task.cancel()
            for link in self._links:
                link.close()

    # --- sending

    def _send(self) -> None:
        for link in self._links:
            link.send()
        self._backlog.check()

    def _confirm(self) -> None:
        self._queue.confirm(0 if self._committed is None else min(link.confirmed for link in self._links))

    async def _tick(self) -> None:
        queue = self._queue
        while True:
            await asyncio.sleep(TICK_S)
            self._backlog.fit(min((link.memory_bytes for link in self._links), default=math.inf))
            queue.is_full = any(queue.end - max(queue.stored, link.start) >= link.allowed_bytes for link in self._links)
            for link in self._links:
                link.tick()

    async def _follow_metadata(self) -> None:
        """Stop awaiting the pairings that a commit has replaced. Raises Fenced once a follower has taken over."""
        while True:
            await self._changes.wait(_REBALANCE_S)
            self._learn()

    def _learn(self) -> None:
        state = self._metadata.state
        check_not_replaced(state, self._node_id, self._broker_epoch)
        pairing = copies.pairing_of(state, self._own)
        is_own = pairing is not None and pairing.broker_epoch == self._broker_epoch
        if pairing is not None and is_own and (self._committed is None or self._committed.number < pairing.number):
            while self._links[0].number < pairing.number:
                self._links.pop(0).close()
            self._committed = self._links[0]
            self.changes_total += 1
            level = logging.WARNING if self.follower is None else logging.INFO
            protection = copies.protection(self._own, self.follower).name.lower()
            log.log(level, "follower chosen", extra={"follower": pairing.follower_id, "survives_loss_of": protection})
        self._queue.is_short = self._committed is not None and self.follower is None and copies.keeps_promises(state)
        self._confirm()

    # --- choosing

    @property
    def _own(self) -> NodeRow:
        state = self._metadata.state
        return state.nodes.get(self._node_id) or state.forgotten[self._node_id]

    async def _review(self) -> None:
        """Take the next step towards the best follower, if there is one."""
        self._learn()
        now = asyncio.get_running_loop().time()
        is_needed = not self._is_settled()
        self._needed_since = min(self._needed_since, now) if is_needed else math.inf
        # A pending proposal is decided first. While no controller responds, another pairing could not be committed.
        if self._links and (newest := self._links[-1]) is not self._committed and self._may_choose(newest.follower):
            await self._propose(newest)
            return
        nodes = self._candidates(now, is_needed=is_needed)
        follower = await choice.first_responding(self._brokers, nodes) if nodes and self._brokers else None
        is_wanted = not self._is_settled() if is_needed else follower is not None
        if is_wanted and self._may_choose(follower) and (link := await self._open(follower)) is not None:
            await self._propose(link)

    def _is_settled(self) -> bool:
        link = self._committed
        return link is not None and link.number == self._number and not link.is_failed and self._serves(link.follower)

    def _serves(self, follower: NodeRow | None) -> bool:
        if follower is None:
            return True
        now = self._metadata.state.nodes.get(follower.node_id)
        return now is not None and now.status is NodeStatus.ACTIVE and now.broker_epoch == follower.broker_epoch

    def _may_choose(self, follower: NodeRow | None) -> bool:
        is_allowed = self._has_waited() or not copies.objection(self._metadata.state, self._own, follower)
        return is_allowed and self._serves(follower)

    def _has_waited(self) -> bool:
        if self._brokers is None or self.is_stopping:
            return True
        return asyncio.get_running_loop().time() - self._needed_since >= _OVERRIDE_S

    def _candidates(self, now: float, *, is_needed: bool) -> list[NodeRow]:
        """Return the brokers to choose from, best first. If the present follower will do, only better ones."""
        state, own, present = self._metadata.state, self._own, self.follower
        if self._brokers is None:
            return []
        if not is_needed and now < self._rebalance_at and copies.protection(own, present) is copies.Protection.ZONE:
            return []
        rank = choice.ranking(state, own, self._brokers.controller_id)
        nodes = choice.candidates(state, own, rank)
        if is_needed or present is None:
            # A follower that has just failed may respond to a probe, and fail again.
            return sorted(
                nodes, key=lambda node: (rank(node).exposure, bool(present and node.node_id == present.node_id))
            )
        if now < self._rebalance_at or self._backlog.is_stuck:
            return [node for node in nodes if rank(node).exposure < rank(present).exposure]
        self._put_off_rebalance()
        return [node for node in nodes if rank(node) < rank(present)]

    def _put_off_rebalance(self) -> None:
        self._rebalance_at = asyncio.get_running_loop().time() + _REBALANCE_S * self._rng.uniform(0.5, 1.5)

    async def _open(self, follower: NodeRow | None) -> Link | None:
        """Begin to await a new pairing. Return it when it may be proposed, or None if its follower has failed."""
        self._number += 1
        self._put_off_rebalance()
        link = self._link_to(follower)
        self._links.append(link)
        self._confirm()
        if follower is not None:
            await self._wait_until_ready(link)
        if not link.is_failed:
            return link
        self._links.remove(link)  # SAFETY: it was never proposed
        link.close()
        self._confirm()
        return None

    async def _wait_until_ready(self, link: Link) -> None:
        """Wait until the follower has responded and the bucket has reached its floors, or until it has failed.

        SAFETY: the commit frees the old copy. So the floors are skipped only if that copy is lost anyway, and only while
        a controller responds. A proposal that waited out a bucket outage would free a copy that has long been back.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + PLANNED_CHANGE_S
        asked: asyncio.Task[bool] | None = None
        try:
            while not link.is_failed and not (link.has_responded and not self._backlog.floors):
                old = self._committed
                is_lost = old is None or old.is_failed or (loop.time() >= deadline and not self._serves(old.follower))
                if asked is not None and asked.done():
                    if asked.result() and is_lost:
                        return
                    asked = None
                elif asked is None and is_lost and link.has_responded:
                    asked = self._start_task("call of the controller", self._controller_responds())
                await asyncio.sleep(_POLL_S)
        finally:
            if asked is not None:
                asked.cancel()

    async def _controller_responds(self) -> bool:
        try:
            await self._metadata.submit(CATCH_UP)
        except Retry:
            return False
        return True

    def _link_to(self, follower: NodeRow | None) -> Link:
        if follower is None or self._brokers is None:
            return Link(self._number, self._queue.released)
        return FollowerLink(
            leader_id=self._node_id,
            leader_epoch=self._broker_epoch,
            number=self._number,
            follower=follower,
            floors=self._backlog.set_floors(),
            queue=self._queue,
            brokers=self._brokers,
            start_task=self._start_task,
            on_response=self._confirm,
        )

    async def _propose(self, link: Link) -> None:
        """Submit SetFollower once. Whatever the response, the pairing stays awaited until a later one is committed."""
        command = SetFollower(
            node_id=self._node_id,
            broker_epoch=self._broker_epoch,
            number=link.number,
            follower_id=NO_NODE if link.follower is None else link.follower.node_id,
            follower_epoch=0 if link.follower is None else link.follower.broker_epoch,
            has_waited=self._has_waited(),
        )
        with contextlib.suppress(Retry, NotMine):
            await self._metadata.submit(command)
        self._learn()
