"""Takes over a leader's copied partitions from the copy that this broker holds. `engine.copies` has the protocol.

The upload begins while the controller still waits for the leader's session to end, so little is left to do afterwards. If
the leader was only paused, the objects stay uncommitted, and are deleted like those of a crashed upload.
"""

import asyncio
import contextlib
import logging
from typing import Final

from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.engine.copies.leader import PLANNED_CHANGE_S
from automq_broker.engine.copies.link import TICK_S
from automq_broker.engine.copies.store import Copy, CopyId
from automq_broker.engine.engine import Engine
from automq_broker.engine.lifecycle.copy_upload import StreamStart, UploadedCopy, streams_to_take, upload_copy
from automq_broker.kernel.errors import Corrupt, NotMine, Retry
from automq_broker.kernel.ids import StreamId
from automq_broker.metadata import copies
from automq_broker.metadata.copies import CloseFromCopy
from automq_broker.metadata.rows import NodeStatus
from automq_broker.ports import SpillFailed

log = logging.getLogger("automq.copies")

_SILENT_TICKS: Final = 12
"""The leader's silence after which its copy is uploaded: three seconds."""
_SUSPECT_TICKS: Final = 4

_LEAVING_S: Final = PLANNED_CHANGE_S + 2.0


class CopyTakeovers:
    """Watches the leader of each copy, and takes over when that is due."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._uploading = asyncio.Lock()
        """Copies are uploaded one at a time, which bounds the memory."""
        self.takeovers_total = 0

    async def run(self) -> None:
        """Watch every copy until its pairing is over, and do so until cancelled."""
        store, watches = self._engine.copy_store, dict[CopyId, asyncio.Task[None]]()
        try:
            while True:
                if not watches:
                    await store.has_copies.wait()
                for copy_id in [each for each in watches if each not in store.copies]:
                    watches.pop(copy_id).cancel()
                for copy in store.copies.values():
                    if copy.id not in watches:
                        watches[copy.id] = self._engine.supervisor.start("watch of a leader", self._watch(copy))
                await asyncio.sleep(TICK_S)
        finally:
            for watch in watches.values():
                watch.cancel()

    async def save_copies(self, timeout_s: float) -> None:
        """Before a stop, wait until no copy's leader is silent. Its disk may be gone, and the copy ends with this process.

        Once the leader is fenced, this broker asks for the grant itself, because it cannot wait for a majority.
        """
        metadata = self._engine.metadata
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while leaders := [
                    metadata.state.nodes[copy.id.leader_id]
                    for copy in self._engine.copy_store.copies.values()
                    if copy.silent_ticks >= _SUSPECT_TICKS and copy.end > copy.start and copy.pairing(metadata.state)
                ]:
                    for grant in filter(None, [copies.grant_for(metadata.state, leader) for leader in leaders]):
                        with contextlib.suppress(Retry):
                            await metadata.submit(grant)
                    await self._engine.changes.wait(TICK_S)

    async def _watch(self, copy: Copy) -> None:
        """Run an attempt whenever the leader of the valid pairing is silent, forever."""
        attempt: asyncio.Task[None] | None = None
        try:
            while True:
                await asyncio.sleep(TICK_S)
                copy.is_sealed |= self._is_due(copy)
                is_silent = copy.silent_ticks >= _SILENT_TICKS
                if is_silent and attempt is None and copy.pairing(self._engine.metadata.state) is not None:
                    attempt = self._engine.supervisor.start("takeover from a copy", self._take_over(copy))
                elif not is_silent and attempt is not None:
                    attempt.cancel()
                    attempt = None
        finally:
            if attempt is not None:
                attempt.cancel()

    def _is_due(self, copy: Copy) -> bool:
        state = self._engine.metadata.state
        pairing = copy.pairing(state)
        return pairing is not None and copies.is_takeover_due(state.nodes[copy.id.leader_id], pairing)

    async def _take_over(self, copy: Copy) -> None:
        """Upload the copy, wait until the takeover is due, and commit it. Repeat that until the pairing is over."""
        submitted: UploadedCopy | None = None
        try:
            while copy.pairing(self._engine.metadata.state) is not None:
                try:
                    end = copy.end
                    uploaded = await self._upload(copy)
                    while not self._is_due(copy):
                        await self._engine.changes.wait(TICK_S)
                    # ORDER: seal, then compare. Whatever this follower has confirmed is then in the objects.
                    copy.is_sealed = True
                    if copy.end == end and (await self._starts(copy)).items() <= uploaded.starts.items():
                        submitted = uploaded
                        await self._commit(copy, uploaded)
                except (NotMine, Retry) as refusal:
                    log.info("takeover put off", extra={"node": copy.id.leader_id, "reason": str(refusal)})
                    await asyncio.sleep(TICK_S)
        finally:
            # ORDER: the commit ends the pairing, which can cancel this task before the controller's response arrives.
            if submitted is not None and copies.is_replaced(self._engine.metadata.state, *copy.id[:2]):
                self.takeovers_total += 1
                size = sum(row.size for row in submitted.objects)
                found = {"node": copy.id.leader_id, "partitions": len(submitted.ends), "bytes": size}
                log.warning("copied partitions taken over", extra=found)

    async def _starts(self, copy: Copy) -> dict[StreamId, StreamStart]:
        return await run_sliced(streams_to_take(self._engine.metadata.state, copy), Priority.URGENT)

    async def _upload(self, copy: Copy) -> UploadedCopy:
        """Upload the copy. Of a damaged one, nothing is taken: its partitions wait for the leader's WAL."""
        async with self._uploading:
            start, starts = copy.start, await self._starts(copy)
            try:
                return await upload_copy(self._engine, copy, starts)
            except (Corrupt, SpillFailed) as damage:
                if copy.start != start:
                    raise NotMine("the leader has freed a part of the copy") from damage
                log.error("the copy is damaged", extra={"node": copy.id.leader_id, "reason": str(damage)})
                copy.is_sealed = True  # a leader that was only paused then pairs again
                return UploadedCopy(starts)

    async def _commit(self, copy: Copy, uploaded: UploadedCopy) -> None:
        engine = self._engine
        await engine.metadata.submit(
            CloseFromCopy(
                node_id=engine.node_id,
                broker_epoch=engine.broker_epoch,
                leader_id=copy.id.leader_id,
                leader_epoch=copy.id.leader_epoch,
                number=copy.id.number,
                epochs={stream_id: uploaded.starts[stream_id].epoch for stream_id in uploaded.ends},
                ends=uploaded.ends,
                objects=uploaded.objects,
            )
        )


async def wait_for_leaders(engine: Engine) -> None:
    """Keep confirming after this broker has reported its stop, until its leaders have other followers.

    They change as soon as they see the stop. Without this wait, their acks would stall, and their backlog would have only
    one copy for a moment. A leader that is silent is not waited for.
    """

    def is_needed(copy: Copy) -> bool:
        state = engine.metadata.state
        is_heard = copy.silent_ticks < _SUSPECT_TICKS and copy.pairing(state) is not None
        return is_heard and state.nodes[copy.id.leader_id].status is NodeStatus.ACTIVE

    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_LEAVING_S):
            while any(map(is_needed, engine.copy_store.copies.values())):
                await engine.changes.wait(TICK_S)
