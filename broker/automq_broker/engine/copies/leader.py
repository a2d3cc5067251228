"""A broker's side of second copies as a leader: which followers it awaits, and when it chooses another.

The package's docstring has the protocol.
"""

import asyncio
import contextlib
import logging
import math
from collections.abc import Callable
from enum import Enum, auto
from functools import cache
from random import Random
from typing import Final

from automq_broker.engine.change_notifier import ChangeNotifier
from automq_broker.engine.copies import choice
from automq_broker.engine.copies.backlog import CopyBacklog, Floors
from automq_broker.engine.copies.feed import POLL_S, TICK_S, Feed, FollowerFeed, Phase, StartTask
from automq_broker.engine.produce.copy_queue import CopyQueue
from automq_broker.engine.produce.promises import Admission, Promises
from automq_broker.kernel.errors import NotMine, Retry
from automq_broker.kernel.ids import BrokerEpoch, NodeId
from automq_broker.metadata import copies
from automq_broker.metadata.commands import CATCH_UP
from automq_broker.metadata.control.nodes import check_not_replaced
from automq_broker.metadata.copies import CopyId, SetFollower
from automq_broker.metadata.rows import NO_NODE, NodeRow, NodeStatus
from automq_broker.ports import Brokers, Metadata

log = logging.getLogger("automq.copies")

_OVERRIDE_S: Final = 60.0
"""After this time without a follower that it may choose, a leader takes any, or none."""

_REBALANCE_S: Final = 60.0
"""The mean time between two looks for a follower that protects no better, but is less busy."""

_RETRY_S: Final = 5.0
"""The pause after a failed attempt to replace a follower that still serves."""

_UPLOAD_S: Final = 5.0
"""How long a leader that has found no follower waits for its upload, before it looks for one again."""

_DISMISS_S: Final = 0.5


class LeaderState(Enum):
    """What the committed pairing gives the batches of this process."""

    UNPAIRED = auto()
    """No pairing is committed yet, so no copied batch is acknowledged."""
    PAIRED = auto()
    """The follower is complete, and confirms."""
    LOSING = auto()
    """The follower confirms, but is stopping or fenced."""
    STALLED = auto()
    """The follower does not confirm. Its copy stays valid, and nothing is acknowledged."""
    ALONE = auto()
    """Batches are acknowledged with one copy, unless they were promised two."""


_ADMISSIONS: Final = {
    LeaderState.UNPAIRED: Admission.WAIT,
    LeaderState.PAIRED: Admission.APPEND,
    LeaderState.LOSING: Admission.APPEND,
    LeaderState.STALLED: Admission.WAIT,
    LeaderState.ALONE: Admission.REFUSE,
}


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
        promises: Promises,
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
        self._promises = promises
        self._start_task = start_task
        self._rng = rng
        self._node_id = node_id
        self._broker_epoch = broker_epoch
        self._feeds: list[Feed] = []
        """The awaited pairings, by number: the committed one, and every later one that is or may become committed."""
        self._committed: Feed | None = None
        self._dismissed: list[FollowerFeed] = []
        """The pairings that were given up before their proposal, until their followers know that."""
        self._number = 0
        """The highest number so far."""
        self._needed_since = math.inf
        """Since when another follower is needed."""
        self._rebalance_at = 0.0
        self._retry_at = 0.0
        self._is_parting = False
        """Whether the follower is about to be given up without a successor."""
        self._has_ended = False
        self.is_stopping = False
        """Whether the broker has no clients any more, and only waits to upload its last batches."""
        self.changes_total = 0

    @property
    def follower(self) -> NodeRow | None:
        """The follower of the committed pairing."""
        return None if self._committed is None else self._committed.follower

    @property
    def state(self) -> LeaderState:
        """The state of the committed pairing."""
        feed = self._committed
        if feed is None:
            return LeaderState.UNPAIRED
        if feed.follower is None:
            return LeaderState.ALONE
        if feed.is_failed:
            return LeaderState.STALLED
        return LeaderState.PAIRED if self._serves(feed.follower) and not feed.is_leaving else LeaderState.LOSING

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
            for feed in (*self._feeds, *self._dismissed):
                feed.close()

    async def dismiss_followers(self) -> None:
        """Tell the followers that their copies are not needed. SAFETY: all streams must be closed for good."""
        self._has_ended = True
        feeds = [feed for feed in (*self._feeds, *self._dismissed) if isinstance(feed, FollowerFeed)]
        for feed in feeds:
            feed.dismiss()
        await _until(lambda: all(feed.phase is Phase.CLOSED for feed in feeds), _DISMISS_S)

    # --- sending

    def _send(self) -> None:
        for feed in self._feeds:
            feed.send()
        self._backlog.check()

    def _confirm(self) -> None:
        self._queue.full_at = min((feed.full_at for feed in self._feeds), default=math.inf)
        self._queue.confirm(0 if self._committed is None else min(feed.confirmed for feed in self._feeds))

    async def _tick(self) -> None:
        while True:
            await asyncio.sleep(TICK_S)
            self._backlog.fit(min((feed.memory_bytes for feed in self._feeds), default=math.inf))
            self._dismissed = [feed for feed in self._dismissed if self._must_be_told(feed)]
            for feed in (*self._feeds, *self._dismissed):
                feed.tick()
            self._learn()

    def _must_be_told(self, feed: FollowerFeed) -> bool:
        """Whether the follower of a dismissed pairing may still hold its copy."""
        node = self._metadata.state.nodes.get(feed.follower.node_id)
        is_running = node is not None and node.broker_epoch == feed.follower.broker_epoch
        is_replaced = self._committed is not None and self._committed.number > feed.number
        return feed.phase is Phase.DISMISSING and is_running and not is_replaced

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
            self._commit(pairing.number)
        keeps_promises = copies.keeps_promises(state)
        # ORDER: this is set before any batch is released without a follower.
        self._promises.has_one_copy = keeps_promises and self.state is LeaderState.ALONE
        self._confirm()
        self._promises.update(self._admission() if keeps_promises else Admission.APPEND)

    def _admission(self) -> Admission:
        """Return the admission of promised writes. None may get offsets that a pairing without a follower would release."""
        is_parting = self._is_parting or any(feed.follower is None for feed in self._feeds)
        admission = _ADMISSIONS[self.state]
        return Admission.WAIT if is_parting and admission is Admission.APPEND else admission

    def _commit(self, number: int) -> None:
        """Make the pairing with this number the committed one."""
        while self._feeds[0].number < number:
            self._feeds.pop(0).close()
        feed = self._committed = self._feeds[0]
        assert feed.number == number, "a pairing that was never proposed is committed"
        feed.commit()
        self.changes_total += 1
        level = logging.WARNING if feed.follower is None else logging.INFO
        follower_id = NO_NODE if feed.follower is None else feed.follower.node_id
        protection = copies.protection(self._own, feed.follower).name.lower()
        log.log(level, "follower chosen", extra={"follower": follower_id, "survives_loss_of": protection})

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
        if self._feeds and (newest := self._feeds[-1]) is not self._committed and self._may_choose(newest.follower):
            await self._propose(newest)
            return
        nodes = self._candidates(now, is_needed=is_needed)
        follower = await choice.first_responding(self._brokers, nodes) if nodes and self._brokers else None
        is_wanted = not self._is_settled() if is_needed else follower is not None
        if is_wanted and self._may_choose(follower):
            feed = await (self._go_alone() if follower is None else self._pair_with(follower, is_needed=is_needed))
            if feed is not None:
                await self._propose(feed)

    def _is_settled(self, besides: Feed | None = None) -> bool:
        """Whether the committed pairing will do, and no proposal is pending."""
        is_enough = self.state in (LeaderState.PAIRED, LeaderState.ALONE)
        is_enough |= self.is_stopping and self.state is LeaderState.LOSING
        return self._has_ended or (is_enough and all(feed in (self._committed, besides) for feed in self._feeds))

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
        if self._brokers is None or (not is_needed and (now < self._retry_at or self.is_stopping)):
            return []
        is_drained = present is not None and state.is_cordoned(present.node_id)
        is_best = copies.protection(own, present) is copies.Protection.ZONE and not is_drained
        if not is_needed and is_best and now < self._rebalance_at:
            return []
        rank = choice.ranking(state, own, self._brokers.controller_id)
        nodes = choice.candidates(state, own, rank)
        if is_needed or present is None:
            # A follower that has just failed may respond to a probe, and fail again.
            return sorted(
                nodes, key=lambda node: (rank(node).exposure, bool(present and node.node_id == present.node_id))
            )
        if now < self._rebalance_at or self._backlog.is_stuck:
            return [node for node in nodes if rank(node).urgency < rank(present).urgency]
        self._put_off_rebalance()
        return [node for node in nodes if rank(node) < rank(present)]

    def _put_off_rebalance(self) -> None:
        self._rebalance_at = asyncio.get_running_loop().time() + _REBALANCE_S * self._rng.uniform(0.5, 1.5)

    # --- changing

    async def _pair_with(self, follower: NodeRow, *, is_needed: bool) -> Feed | None:
        """Begin to await a new follower. Return the pairing when it may be proposed, or None if it was given up."""
        assert self._brokers is not None
        self._number += 1
        floors = self._backlog.set_floors()
        feed = FollowerFeed(
            copy_id=CopyId(self._node_id, self._broker_epoch, self._number),
            leader_volume=self._own.volume.uuid,
            follower=follower,
            floors=floors,
            backlog=self._backlog.entries(floors),
            queue=self._queue,
            brokers=self._brokers,
            start_task=self._start_task,
            on_response=self._confirm,
        )

        def is_ready() -> bool:
            # An earlier release takes no backlog. As there, the bucket is awaited only while the old follower confirms.
            has_old_copy = self.state in (LeaderState.PAIRED, LeaderState.LOSING)
            return feed.is_complete or not (feed.takes_backlog or has_old_copy)

        def is_futile() -> bool:
            is_in_the_way = is_needed or (feed.lacks_room and self._backlog.is_stuck and self.follower is not None)
            is_unfit = feed.is_failed or feed.is_leaving or not self._may_choose(follower)
            return is_unfit or (is_in_the_way and self._is_settled(besides=feed))

        if await self._prepare(feed, is_ready, is_futile):
            return feed
        feed.dismiss()
        self._dismissed.append(feed)
        self._retry_at = asyncio.get_running_loop().time() + (_RETRY_S if self.state is LeaderState.PAIRED else 0)
        return None

    async def _go_alone(self) -> Feed | None:
        """Return a pairing without a follower when the bucket has what the old copy has, or None if that takes too long.

        Acknowledgements stop for the last upload and the commit. An earlier upload keeps that time short.
        """
        floors = self._floors_of_old_copy()
        await _until(lambda: floors.are_reached or self._is_settled(), _UPLOAD_S)
        if not floors.are_reached or self._is_settled():
            return None
        await self._finish_promised_writes()
        self._number += 1
        feed = Feed(self._number, self._queue.released, self._floors_of_old_copy())
        loop = asyncio.get_running_loop()
        deadline = loop.time() + _UPLOAD_S

        def is_futile() -> bool:
            is_late = loop.time() >= deadline and not feed.is_complete
            return is_late or self._is_settled(besides=feed) or not self._may_choose(None)

        return feed if await self._prepare(feed, lambda: feed.is_complete, is_futile) else None

    async def _finish_promised_writes(self) -> None:
        """Hold back new promised writes, and let a follower that still confirms finish those that have offsets.

        They would otherwise fail after their append, and a producer without idempotence would store them again.
        """
        self._is_parting = True
        self._learn()
        await asyncio.sleep(POLL_S)  # the appender may still be forming a group
        end = self._queue.end
        await _until(lambda: self._queue.released >= end or self.state is not LeaderState.LOSING, _UPLOAD_S)
        self._is_parting = False

    def _floors_of_old_copy(self) -> Floors:
        """Return what the bucket must have before the old copy is freed. After a long wait, only what was promised."""
        if self.follower is None:
            return Floors(self._metadata, {})
        if self._has_waited() and not self.is_stopping:
            return self._backlog.set_floors(cache(self._promises.is_promised))
        return self._backlog.set_floors()

    async def _prepare(self, feed: Feed, is_ready: Callable[[], bool], is_futile: Callable[[], bool]) -> bool:
        """Await a new pairing, and return True when it is ready. If it becomes futile first, stop awaiting it.

        A proposal cannot be taken back. So it is made only while a controller responds.
        """
        self._put_off_rebalance()
        self._feeds.append(feed)
        self._confirm()
        asked = self._start_task("call of the controller", self._reach_controller())
        try:
            await _until(lambda: is_futile() or (asked.done() and is_ready()))
        finally:
            asked.cancel()
        if not is_futile():
            return True
        self._feeds.remove(feed)  # SAFETY: it was never proposed
        self._confirm()
        return False

    async def _reach_controller(self) -> None:
        while True:
            try:
                await self._metadata.submit(CATCH_UP)
            except Retry as later:
                await asyncio.sleep(later.delay_s)
            else:
                return

    async def _propose(self, feed: Feed) -> None:
        """Submit SetFollower once. Whatever the response, the pairing stays awaited until a later one is committed."""
        command = SetFollower(
            node_id=self._node_id,
            broker_epoch=self._broker_epoch,
            number=feed.number,
            follower_id=NO_NODE if feed.follower is None else feed.follower.node_id,
            follower_epoch=0 if feed.follower is None else feed.follower.broker_epoch,
            has_waited=self._has_waited(),
        )
        with contextlib.suppress(Retry, NotMine):
            await self._metadata.submit(command)
        self._learn()


async def _until(is_over: Callable[[], bool], timeout_s: float = math.inf) -> None:
    loop = asyncio.get_running_loop()
    deadline = loop.time() + timeout_s
    while not is_over() and loop.time() < deadline:
        await asyncio.sleep(POLL_S)
