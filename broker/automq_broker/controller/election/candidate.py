"""Replicates the metadata from the active controller, and tries to become the controller when that one fails.

While the controller is reachable, confirmed batches arrive by long poll. Otherwise the follower polls the bucket: the
head names the current controller, and a head that is unchanged for the controller's session timeout may be taken. So a
follower that reaches only the bucket lags by at most one poll interval.
"""

import asyncio
import contextlib
import logging
import math
from collections.abc import Coroutine
from dataclasses import replace
from random import Random
from typing import Any, TypeVar
from uuid import UUID

from automq_broker.controller.active.leadership import ControllerLeadership
from automq_broker.controller.channel import ControllerLink
from automq_broker.controller.config import NOT_LOADED, ClusterConfig, Identity
from automq_broker.controller.election.candidate_priority import CandidatePriority
from automq_broker.controller.election.required_levels import refuse_older_brokers
from automq_broker.controller.log.head_store import ConfirmedHead, HeadStore, MetadataLost
from automq_broker.controller.log.image import MetadataImage, RecentBatches
from automq_broker.controller.log.loader import load_batches, load_state
from automq_broker.kernel.errors import AutomqError, Refused
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.rows import NodeStatus
from automq_broker.metadata.serde.head import Head
from automq_broker.metadata.serde.record_codec import split_batches
from automq_broker.metadata.state import State
from automq_broker.ports import BucketDenied, Clock, NotController, NotFound, PeerDenied, PeerUnavailable
from automq_broker.wire.apis.k20004_tail_metadata import TailMetadataRequest
from automq_broker.wire.codes import ErrorCode

T = TypeVar("T")

_log = logging.getLogger("automq_broker.controller.election")

_BUCKET_TIMEOUT_POLLS = 3
"""The number of poll intervals that a bucket call may take before the active controller is tried again."""

_RELEASED_JITTER_S = 0.2
"""The maximum jitter before taking released leadership, because object stores respond slowly under contention."""

_EXPIRED_JITTER_POLLS = 0.5
"""The maximum jitter after a controller's session timeout, in poll intervals. All followers reach that timeout together."""

_REPLACEMENT_S = 60.0
"""Seconds to wait for the controller to replace unreadable metadata. After that, rewriting it evidently does not help."""

_PROOF_TRIES = 2
"""Election attempts per proof of death. The dead controller's last write may still be in flight and beat the first."""


class Candidate:
    """Replicates the metadata on a broker that is not the active controller, and runs for controller when that one fails.

    `follow` returns when it has won.
    """

    def __init__(
        self,
        *,
        bucket: HeadStore,
        clock: Clock,
        identity: Identity,
        leadership: ControllerLeadership,
        image: MetadataImage,
        link: ControllerLink,
        config: ClusterConfig,
        rng: Random,
    ) -> None:
        self._bucket = bucket
        self._clock = clock
        self._identity = identity
        self._leadership = leadership
        self._image = image
        self._link = link
        self._config = config
        self._rng = rng
        self._must_load = True
        self._is_behind_tail = False
        """Whether the controller no longer caches the batches after the image. The bucket's deltas go further back."""
        self.is_loading = False
        """Whether the whole state is being read from the bucket."""
        self._is_linked = False
        self._was_linked = False
        self._has_led = False
        self._sign_of_life = (-1, -1)
        self._alive_at = 0.0
        self._answered_at = 0.0
        self._is_unanswered = False
        self._proven_dead: UUID | None = None
        self._proof_tries = 0
        self._wake = asyncio.Event()
        self.is_leaving = False
        self.priority = CandidatePriority(identity, image, link, config)
        self._requests_until = math.inf
        self.ousted: NodeId | None = None
        """The controller that this process replaced, if that had been silent for a session timeout."""
        bucket.on_unreadable = self._have_replaced

    @property
    def is_linked(self) -> bool:
        """Whether the active controller responded to the last request."""
        return self._is_linked

    async def join(self) -> bool:
        """Load the metadata at startup; return True if this process became the controller, and False if it follows.

        Creates the cluster in an empty prefix. Raises Refused for another cluster's prefix, a cluster that this process
        does not belong to, an outdated head or a newer format, and MetadataLost if neither the bucket nor a live
        controller has the metadata.
        """
        backoff = self._bucket.backoff()
        while True:
            found = await self._bucket.read_head()
            if found is None:
                await self._leadership.create()
                continue
            self._leadership.see(found.head)
            if not await self._leadership.ownership.admits(self._bucket, found.head, self._identity):
                continue
            self._link.learn(found.head.epoch, found.head.controller.endpoint)
            may_stand = self._leadership.may_stand(found.head, 0.0)
            try:
                await self._catch_up(found.head)
            except (NotFound, MetadataLost) as missing:
                if not may_stand and await self._copy_from_controller(found.head):
                    await self._refuse_older_brokers()
                    return False
                if may_stand or not await self._request_snapshot(found.head, missing):
                    if isinstance(missing, MetadataLost):
                        raise
                    self._leadership.missed(found.head, missing)
                await backoff.wait()
                continue
            await self._refuse_older_brokers()
            if not may_stand:
                return False
            if await self._take(found):
                return True

    async def _refuse_older_brokers(self) -> None:
        if self._identity.is_candidate:  # an adopter does not join, and a failover must not wait for an upgrade
            await refuse_older_brokers(self._image.state, self._identity, self._link, self._config)

    async def _copy_from_controller(self, head: Head) -> bool:
        """Load the snapshot from the bucket and the later batches from the controller's memory; return whether that worked.

        Only a broker that must lead needs everything from the bucket, and the controller's next snapshot repairs that.
        """
        at_snapshot = replace(head, seq=head.snapshot_seq, deltas=(), inline=b"")
        try:
            loaded = await load_state(self._bucket, at_snapshot, self._config.control)
        except (NotFound, MetadataLost):
            return False
        self._image.replace(loaded.state, head.snapshot_seq, loaded.recent)
        self._must_load = False
        while self._image.seq < head.seq:
            if not await self._is_tail_alive(self._config.tail_wait_s):
                self._must_load = True
                return False
        _log.warning("metadata are damaged in the bucket, and copied from the controller seq=%d", self._image.seq)
        return True

    async def _request_snapshot(self, head: Head, missing: AutomqError) -> bool:
        """Ask the controller to rewrite metadata that cannot be loaded; return whether it received the request."""
        if not self._image.state.cluster_id:  # brokers send their cluster id in the handshake
            self._image.replace(State(head.cluster_id), NOT_LOADED, RecentBatches(self._config.control.recent_bytes))
        request = TailMetadataRequest(node_id=self._identity.node_id, after_seq=NOT_LOADED)
        try:
            await self._link.call(request, self._config.grace_s)
        except (PeerUnavailable, NotController, PeerDenied):
            return False
        what = missing.what if isinstance(missing, MetadataLost) else str(missing)
        _log.warning("metadata cannot be loaded, waiting for the controller's next snapshot reason=%s", what)
        return True

    async def _have_replaced(self, key: str, error: AutomqError) -> None:
        """Report an unreadable object to the controller.

        Raises NotFound if the caller should continue from a later head.
        """
        head = (await self._read_head()).head
        self._leadership.see(head)
        self._link.learn(head.epoch, head.controller.endpoint)
        now = self._clock.monotonic()
        is_replaced = not head.references(key)
        if not is_replaced and now < self._requests_until and await self._request_snapshot(head, error):
            self._requests_until = min(self._requests_until, now + _REPLACEMENT_S)
            is_replaced = isinstance(error, BucketDenied)  # other errors may clear sooner
        if is_replaced:
            raise NotFound(f"{key}: {error}") from error

    def discard(self) -> None:
        """Force a reload of the image before it is used for another term, because leadership was lost."""
        self._must_load = True
        self._is_linked = False

    def leave(self) -> None:
        """See MetadataNode.leave."""
        self.is_leaving = True
        self._wake.set()

    def report_dead(self, node_id: NodeId, incarnation: UUID) -> None:
        """Skip the session timeout if the head names this process, which the caller is taking over.

        This affects liveness only and allows few attempts. The compare-and-swap still decides, even if the process is
        alive.
        """
        # Compare node ids: the head that names this incarnation may not have been read yet. The next poll checks that.
        if (controller := self._leadership.controller) is not None and controller.node_id == node_id:
            self._proven_dead, self._proof_tries = incarnation, _PROOF_TRIES
            self._link.give_up()
            self._wake.set()

    async def follow(self) -> None:
        """Follow until this process leads. Raises Refused if the brokers have never accepted each other."""
        self._alive_at = self._clock.monotonic()
        while True:
            while await self._is_tail_alive(self._config.tail_wait_s):
                pass
            if await self._watch():
                return

    async def _watch(self) -> bool:
        """Poll the head until the controller is reachable again (False) or this process leads (True)."""
        watched, since = "", 0.0
        while True:
            found = await self._unless_linked(self._read_head())
            if found is None:
                return False
            now = self._clock.monotonic()
            if found.etag != watched:
                watched, since = found.etag, self._silent_since(found.head, now)
            self._leadership.see(found.head)
            self._link.learn(found.head.epoch, found.head.controller.endpoint)
            is_current = await self._unless_linked(self._is_caught_up(found.head))
            if is_current is None:
                return False
            if is_current and await self._stands(found.head, now - since):
                if found.head.is_released:
                    await asyncio.sleep(self._rng.uniform(0, _RELEASED_JITTER_S))
                if await self._take(found):
                    return True
                continue
            if await self._is_linked_before(since + self._leadership.session_s(found.head)):
                return False

    def _silent_since(self, head: Head, now: float) -> float:
        """Return the start of the controller's silence: its last response, if it has not changed the head since then.

        At most one failed long poll counts. During any further time, this process may have been the one that was paused.
        """
        if head.is_released or not self._is_unanswered or (head.epoch, head.seq) != self._sign_of_life:
            return now
        return max(self._answered_at, now - self._config.tail_wait_s - self._config.grace_s)

    async def _is_linked_before(self, expires_at: float) -> bool:
        """Try the controller once, and pause if that fails. A hanging call does not delay the election at `expires_at`."""
        left_s = expires_at - self._clock.monotonic()
        jitter_s = self._rng.uniform(0, _EXPIRED_JITTER_POLLS * self._config.control.watch_interval_s)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(left_s + jitter_s if left_s > 0 else None):
                if await self._is_tail_alive(0.0):
                    return True
                await self._pause()
        return False

    async def _stands(self, head: Head, unchanged_s: float) -> bool:
        """Whether to try for leadership now."""
        has_authenticated = head.epoch == self._sign_of_life[0]
        if not has_authenticated and unchanged_s < await self._leadership.ownership.silence_needed_s(head):
            return False
        defers = head.is_released and self._identity.is_candidate and not self.is_leaving
        if defers and unchanged_s < await self.priority.wait_s(head):
            return False
        is_dead = self._proof_tries > 0 and head.controller.incarnation == self._proven_dead
        return self._leadership.may_stand(head, math.inf if is_dead else unchanged_s)

    async def _read_head(self) -> ConfirmedHead:
        known_seq = self._image.seq  # ORDER: before the read, so that the latest head cannot be below it
        if (found := await self._bucket.read_head()) is None:
            raise MetadataLost("the object meta/head was deleted by someone else")
        if found.head.seq < known_seq:
            raise MetadataLost(f"meta/head is outdated: it has commit {found.head.seq}, and this broker {known_seq}")
        return found

    async def _unless_linked(self, work: Coroutine[Any, Any, T], beyond_seq: int = NOT_LOADED) -> T | None:
        """Return the result of `work`, which uses the bucket. Only this broker may be unable to reach the bucket.

        Cancel `work` and return None once the controller responds again and the image is beyond `beyond_seq`.
        """
        task = asyncio.ensure_future(work)
        try:
            while not (
                await asyncio.wait({task}, timeout=_BUCKET_TIMEOUT_POLLS * self._config.control.watch_interval_s)
            )[0]:
                if await self._is_tail_alive(0.0) and self._image.seq > beyond_seq:
                    self._bucket.trouble = None  # no further bucket call would clear the error
                    return None
        finally:
            task.cancel()
        return task.result()

    async def _pause(self) -> None:
        self._wake.clear()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._config.control.watch_interval_s * self._rng.uniform(0.75, 1.0)):
                await self._wake.wait()

    async def _take(self, found: ConfirmedHead) -> bool:
        if self._leadership.checks is not None and not (self._was_linked or self._has_led):
            await self._leadership.checks.before_first_term(self._bucket, found, self._image.state)
        self._proof_tries = max(0, self._proof_tries - 1)
        commits, size_bytes = self._image.recent.since(found.head.snapshot_seq)
        if self._image.recent.floor_seq > found.head.snapshot_seq:
            size_bytes = self._config.control.snapshot_bytes  # the log is longer than the cache, so a snapshot is due
        # SAFETY: cancel only after the head has moved beyond `found`, so that a PUT in flight cannot succeed later.
        if not await self._unless_linked(self._leadership.take(found, commits, size_bytes), found.head.seq):
            return False
        self.ousted = found.head.controller.node_id if self._was_silent(found.head) else None
        self._link.learn(found.head.epoch + 1, self._identity.endpoint)
        self._image.advance(found.head.seq + 1)
        self._is_linked, self._proof_tries, self._has_led = False, 0, True
        return True

    def _was_silent(self, head: Head) -> bool:
        """Whether the controller of `head` timed out, or stepped down after a whole session without contact to this broker."""
        if head.controller.node_id == self._identity.node_id:
            return False
        own = self._image.state.nodes.get(self._identity.node_id)
        is_fenced = (
            own is not None and own.status is NodeStatus.FENCED and own.incarnation == self._identity.incarnation
        )
        return not head.is_released or is_fenced

    async def _is_tail_alive(self, wait_s: float) -> bool:
        """Fetch new batches once; return whether the controller responded and its head still advances."""
        self._is_linked = await self._tail(wait_s)
        return self._is_linked

    async def _tail(self, wait_s: float) -> bool:
        if self._must_load:
            return False
        request = TailMetadataRequest(
            node_id=self._identity.node_id,
            after_seq=self._image.seq,
            max_wait_ms=round(wait_s * 1000),
            max_bytes=self._config.tail_bytes_max,
        )
        try:
            response = await self._link.call(request, wait_s + self._config.grace_s)
        except (PeerUnavailable, NotController) as error:
            if self._is_linked:
                _log.info("controller link lost endpoint=%s reason=%s", self._link.endpoint, error)
            self._is_unanswered = True
            return False
        except PeerDenied as error:
            if not self._was_linked:
                raise Refused(str(error)) from error
            _log.error("controller link denied endpoint=%s reason=%s", self._link.endpoint, error)
            return False
        # Only a tail response proves who leads at its epoch. Others wait for a commit and may carry the successor's
        # epoch.
        self._link.epoch = response.controller_epoch
        self._is_behind_tail = response.error_code == ErrorCode.OFFSET_OUT_OF_RANGE
        if self._is_behind_tail:
            return False
        for batch in split_batches(bytes(response.batches)):
            self._image.add_batch(batch)
        self._image.advance(response.seq)
        self._was_linked, self._requests_until = True, math.inf
        self.priority.reset_tie_break()
        return self._is_moving(response.controller_epoch, response.seq)

    def _is_moving(self, epoch: int, seq: int) -> bool:
        """Whether the controller's head still advances. A controller that responds but cannot renew it counts as failed."""
        now = self._answered_at = self._clock.monotonic()
        self._is_unanswered = False
        if (epoch, seq) > self._sign_of_life:
            self._sign_of_life, self._alive_at = (epoch, seq), now
        return now - self._alive_at < self._config.control.session_s

    async def _is_caught_up(self, head: Head) -> bool:
        """Catch up, and return whether the image is at `head`.

        A running broker keeps serving even if the bucket lost metadata.
        """
        try:
            await self._catch_up(head)
        except (NotFound, MetadataLost) as missing:
            # The controller has the metadata in memory and its next snapshot restores it. Without a controller, log the
            # loss.
            needs_bucket = self._must_load or self._is_behind_tail
            if not (needs_bucket and await self._request_snapshot(head, missing)):
                self._leadership.missed(head, missing)
            return False
        return True

    async def _catch_up(self, head: Head) -> None:
        """Bring the image up to `head` from the bucket. Raises NotFound if the head has changed meanwhile."""
        if self._must_load or self._image.seq < head.snapshot_seq:
            self.is_loading = True
            try:
                loaded = await load_state(self._bucket, head, self._config.control)
            finally:
                self.is_loading = False
            self._must_load = False
            self._image.replace(loaded.state, head.seq, loaded.recent)
        elif self._image.seq < head.seq:
            for batch in await load_batches(self._bucket, head, self._image.seq, self._config.control):
                self._image.add_batch(batch)
                # COST: there may be a whole snapshot interval of batches, and this broker is serving
                await asyncio.sleep(0)
            self._image.advance(head.seq)
