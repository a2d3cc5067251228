"""Lets a stopping follower end only when nothing depends on its copies. `engine.copies` has the protocol."""

import asyncio
import contextlib
import logging
from itertools import chain
from typing import Final

from automq_broker.engine.copies.copy import Copy, CopyState
from automq_broker.engine.copies.feed import POLL_S, TICK_S
from automq_broker.engine.engine import Engine
from automq_broker.kernel.errors import Retry
from automq_broker.metadata import copies, features
from automq_broker.ports import SpillFailed

log = logging.getLogger("automq.copies")

_SUSPECT_TICKS: Final = 4
_SILENT_TICKS: Final = 8
"""The leader's silence after which its copy is saved: two seconds."""

_SAVE_S: Final = 4.0
_SAVE_BYTES_PER_S: Final = 40 << 20
"""The time that is reserved before the deadline for saving the copies, and the rate that is assumed beyond it."""


class CopyHandOver:
    """Asks this broker's leaders to choose other followers, and saves the copies of those that do not in time."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._store = engine.copy_store
        self._task: asyncio.Task[None] | None = None

    @property
    def needed(self) -> list[Copy]:
        """The copies that the end of this process would lose."""
        return [copy for copy in self._store.copies.values() if copy.is_needed and not self._is_negligible(copy)]

    def _is_negligible(self, copy: Copy) -> bool:
        """Whether a copy that cannot be saved has no record, and will get none."""
        return not self._may_save and not copy.size_bytes and copy.silent_ticks >= _SILENT_TICKS

    @property
    def _may_save(self) -> bool:
        return features.has_safe_level(self._engine.metadata.state)

    def begin(self, deadline: float) -> None:
        """Begin the hand-over unless it has begun. The process ends at the event loop time `deadline`.

        ORDER: this is the first step of a stop. The others need a controller, which may be the leader that was lost.
        """
        if self._task is None:
            self._store.is_leaving = True
            self._task = self._engine.supervisor.start("hand-over of copies", self._run(deadline))

    async def take_over_silent(self) -> None:
        """Until copies may be saved, wait for the takeover of the silent leaders, and ask for its grant.

        ORDER: this comes before the stop is reported, because a stopped broker can commit nothing.
        """
        metadata = self._engine.metadata
        while not self._may_save and (
            leaders := [
                metadata.state.nodes[copy.id.leader_id]
                for copy in self.needed
                if copy.silent_ticks >= _SUSPECT_TICKS and self._store.pairing(copy)
            ]
        ):
            for grant in filter(None, [copies.grant_for(metadata.state, leader) for leader in leaders]):
                with contextlib.suppress(Retry):
                    await metadata.submit(grant)
            await self._engine.changes.wait(TICK_S)

    async def finish(self) -> None:
        """Wait without limit until no copy is needed."""
        assert self._task is not None
        await self._task

    async def _run(self, deadline: float) -> None:
        saves: dict[Copy, asyncio.Task[None]] = {}
        try:
            while needed := self.needed:
                needs_s = _SAVE_S + sum(copy.size_bytes for copy in needed) / _SAVE_BYTES_PER_S
                is_late = asyncio.get_running_loop().time() + needs_s >= deadline
                for copy in needed:
                    if copy not in saves and self._may_save and (is_late or copy.silent_ticks >= _SILENT_TICKS):
                        saves[copy] = self._engine.supervisor.start("saving of a copy", self._save(copy))
                await asyncio.sleep(POLL_S)
                self._store.drop_ended()
        finally:
            for save in saves.values():
                save.cancel()

    async def _save(self, copy: Copy) -> None:
        # ORDER: seal, then read. Whatever this follower has confirmed is then in the bucket.
        copy.advance(CopyState.SEALED)
        found = {"node": copy.id.leader_id, "bytes": copy.size_bytes}
        floors = list(chain.from_iterable(copy.floors.items()))
        try:
            await self._engine.saved_copies.save(copy.folder, floors, self._store.read(copy))
        except SpillFailed as damage:
            if copy.is_needed:
                log.error("the copy is damaged", extra={**found, "reason": str(damage)})
        else:
            copy.advance(CopyState.SAVED)
            log.warning("copy saved in the bucket, because its leader has not chosen another follower", extra=found)
