"""The clock of every deletion: retention, the trash, restore points, group offsets, tombstones and garbage collection.

A machine's wall clock can be wrong for seconds or for days, in either direction. So each process also keeps a *trusted
time*, which advances with the monotonic clock. While the two agree within `TOLERANCE_MS`, the local time is used. Otherwise
either may be the wrong one, and each use takes the one that deletes later:

- `now_ms` is the later one. Every stored time comes from it, so a clock that is behind shortens no deadline.
- `deletion_ms` is the earlier one. Every deletion compares its deadline with it, so a clock that is ahead ends none.

The trusted time starts from the bucket, never from a local clock that the bucket contradicts:

- An object store has its own clock, which is read as the modification time of `meta/head`. The controller rewrites that
  object every few seconds. A stop of any length therefore counts at once.
- A directory has no clock. The controller saves its trusted time in every head, and the next process continues from it. The
  time for which the cluster was stopped then looks like a step of the local clock. A head without a saved time gives its
  modification time instead.

While the two times disagree, the process keeps reading its reference: the store's clock, or for a directory the local one.
A step of the reference changes the trusted time only after it has lasted through `FORWARD_WAIT_MS` or `BACKWARD_WAIT_MS` of
running, and a directory adds that time up over restarts. A machine that slept has made such a step. A local clock that the
store contradicts never counts. While the two times agree, no request is sent.

Each broker has its own trusted time, from the same source, so a new controller needs nothing from the previous one.
"""

import asyncio
import logging
from contextlib import suppress
from random import Random
from typing import Final

from automq_broker.controller.config import ControllerConfig
from automq_broker.controller.log.head_store import HeadStore
from automq_broker.metadata.serde.head import SavedClock
from automq_broker.objects.keys import HEAD_KEY
from automq_broker.ports import Bucket, BucketDenied, BucketUnavailable, LocalClock, NotFound

_log = logging.getLogger("automq.clock")

TOLERANCE_MS: Final = 60_000
"""Above the longest interval between two writes of the head, and well below the default grace period of objects."""

FORWARD_WAIT_MS: Final = 3_600_000
BACKWARD_WAIT_MS: Final = 24 * 3_600_000
"""Longer, because waiting only keeps new data for longer, whereas a step that counts and is then undone shortens deadlines."""

_CHECK_INTERVAL_S: Final = 2.0
_READ_INTERVAL_S: Final = 30.0
"""Between two readings of the store's clock."""


class ClusterClock:
    """Implements the `Clock` port. Call `load` before the metadata is loaded, then `synchronize`, and then start `run`.

    Until `load` has found a cluster or `synchronize` has returned, nothing is due for deletion.
    """

    def __init__(self, local: LocalClock, *, forward_wait_ms: int = FORWARD_WAIT_MS) -> None:
        self.local = local
        self._forward_wait_ms = forward_wait_ms
        self.monotonic = local.monotonic
        self._store: HeadStore | None = None
        """None if the bucket has no clock."""
        self._offset_ms: int | None = None
        """The trusted time minus the monotonic time."""
        self._step_ms = 0
        """The reference minus the trusted time: the value nearest to 0 since `_step_began_ms`, or 0 if the two agree."""
        self._step_began_ms = 0
        """In monotonic time."""
        self._is_skew_logged = False

    def now_ms(self) -> int:
        """See Clock.now_ms."""
        local_ms = self.local.now_ms()
        if self._offset_ms is None:
            return local_ms
        trusted_ms = self._offset_ms + int(self.monotonic() * 1000)
        return trusted_ms if trusted_ms > local_ms + TOLERANCE_MS else local_ms

    def deletion_ms(self) -> int:
        """See Clock.deletion_ms."""
        if self._offset_ms is None:
            return 0
        local_ms, trusted_ms = self.local.now_ms(), self._offset_ms + self._running_ms()
        return trusted_ms if trusted_ms < local_ms - TOLERANCE_MS else local_ms

    def saved(self) -> SavedClock | None:
        """See Clock.saved."""
        if self._offset_ms is None:
            return None
        running_ms = self._running_ms()
        lasted_ms = running_ms - self._step_began_ms if self._step_ms else 0
        return SavedClock(self._offset_ms + running_ms, self._step_ms, lasted_ms)

    @property
    def skew_ms(self) -> int:
        """The local time minus the trusted time, or 0 while they agree. Deletions are late by up to this much."""
        if self._offset_ms is None:
            return 0
        skew_ms = self.local.now_ms() - self._offset_ms - self._running_ms()
        return skew_ms if abs(skew_ms) > TOLERANCE_MS else 0

    async def load(self, bucket: Bucket, rng: Random, *, has_clock: bool) -> None:
        """Start the trusted time from the head. Waits for an unavailable bucket, and raises as `HeadStore.read_head` does.

        ORDER: before this process writes the head, which in a directory gives it the local clock's modification time.
        """
        store = HeadStore(bucket, rng, ControllerConfig())
        self._store = store if has_clock else None
        found = None if has_clock else await store.read_head()
        saved = found.head.clock if found else None
        try:
            saved = saved or SavedClock((await store.head(HEAD_KEY)).modified_ms, 0, 0)
        except NotFound:
            return
        finally:
            store.is_starting = False
        running_ms = self._running_ms()
        self._offset_ms = saved.time_ms - running_ms
        self._step_ms, self._step_began_ms = saved.step_ms, running_ms - saved.lasted_ms
        if not has_clock:
            if self.skew_ms:
                self._observe(self.local.now_ms())
            else:
                self._trust(self.local.now_ms())  # otherwise short stops would add up to a step

    async def synchronize(self) -> None:
        """Set the trusted time again, right after a commit. The head that `load` found may have been weeks old."""
        if self._store is not None:
            with suppress(NotFound):  # the controller reports a lost head
                self._trust((await self._store.head(HEAD_KEY)).modified_ms)
        elif self._offset_ms is None:
            self._trust(self.local.now_ms())

    async def run(self) -> None:
        """Compare the two times at an interval, and follow the reference's lasting steps, forever."""
        while True:
            self._log_skew()
            if not self.skew_ms:
                self._step_ms = 0
            elif self._store is None:
                self._observe(self.local.now_ms())
            else:
                with suppress(BucketUnavailable, BucketDenied, NotFound):  # the next check asks again
                    self._observe((await self._store.bucket.head(HEAD_KEY)).modified_ms)
            await asyncio.sleep(_READ_INTERVAL_S if self._store and self._is_skew_logged else _CHECK_INTERVAL_S)

    def _observe(self, reference_ms: int) -> None:
        """Note a reading of the reference, and count the part of its step that has lasted for long enough."""
        assert self._offset_ms is not None
        running_ms = self._running_ms()
        step_ms = reference_ms - self._offset_ms - running_ms
        if self._step_ms * step_ms > 0 and abs(step_ms) > TOLERANCE_MS:
            # SAFETY: a further step must not count with the time for which an earlier one has lasted.
            self._step_ms = min(self._step_ms, step_ms, key=abs)
            if running_ms - self._step_began_ms < (self._forward_wait_ms if step_ms > 0 else BACKWARD_WAIT_MS):
                return
            _log.info("a step of the clock has lasted, and now counts", extra={"step_s": self._step_ms // 1000})
            self._offset_ms += self._step_ms
            step_ms -= self._step_ms
        self._step_ms, self._step_began_ms = step_ms if abs(step_ms) > TOLERANCE_MS else 0, running_ms

    def _trust(self, time_ms: int) -> None:
        self._offset_ms, self._step_ms = time_ms - self._running_ms(), 0

    def _running_ms(self) -> int:
        return int(self.monotonic() * 1000)

    def _log_skew(self) -> None:
        skew_ms = self.skew_ms
        if bool(skew_ms) == self._is_skew_logged:
            return
        self._is_skew_logged = bool(skew_ms)
        extra = {"skew_s": skew_ms // 1000}
        if not skew_ms:
            _log.info("deletions no longer wait for the clock")
        elif self._store is None and skew_ms > 0:  # usual after a stop
            _log.info("deletions wait: a stop or a jump of the clock counts after an hour of running", extra=extra)
        else:
            _log.warning("deletions wait: the local clock differs from the cluster's time", extra=extra)
