"""Takes over a leader's copied partitions from the copy that this broker holds. `engine.copies` has the protocol.

The upload begins while the controller still waits for the leader's session to end, so little is left to do afterwards. If
the leader was only paused, the objects stay uncommitted, and are deleted like those of a crashed upload.
"""

import asyncio
import contextlib
import logging
from typing import Final

from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.engine.copies.copy import Copy, CopyState
from automq_broker.engine.copies.feed import TICK_S
from automq_broker.engine.data_store import DataStore
from automq_broker.engine.dependencies import EngineDependencies
from automq_broker.engine.engine import Engine
from automq_broker.engine.lifecycle.copy_upload import StreamStart, UploadedCopy, streams_to_take, upload_copy
from automq_broker.engine.saved_copies import SavedCopies
from automq_broker.kernel.errors import Corrupt, NotMine, Retry
from automq_broker.kernel.ids import NodeId, StreamId
from automq_broker.metadata import copies
from automq_broker.metadata.copies import CloseFromCopy, CopyId, InheritCopy
from automq_broker.metadata.rows import NodeRow, NodeStatus
from automq_broker.ports import Metadata, SpillFailed

log = logging.getLogger("automq.copies")

_SILENT_TICKS: Final = 12
"""The leader's silence after which its copy is uploaded: three seconds."""

_SAVED_POLL_S: Final = 1.0
_FOLLOWER_POLL_S: Final = 0.1
_FOLLOWER_S_MAX: Final = 10.0


class CopyTakeovers:
    """Watches the leader of each copy, and takes over when that is due."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._pairing = engine.copy_store.pairing
        self._uploading = asyncio.Lock()
        """Copies are uploaded one at a time, which bounds the memory."""
        self.takeovers_total = 0

    async def run(self) -> None:
        """Watch every copy until its pairing is over, and do so until cancelled."""
        store, watches = self._engine.copy_store, dict[CopyId, asyncio.Task[None]]()
        try:
            while True:
                if not watches:
                    await store.is_not_empty.wait()
                for copy_id in [each for each in watches if each not in store.copies]:
                    watches.pop(copy_id).cancel()
                for copy in store.copies.values():
                    if copy.id not in watches:
                        watches[copy.id] = self._engine.supervisor.start("watch of a leader", self._watch(copy))
                await asyncio.sleep(TICK_S)
        finally:
            for watch in watches.values():
                watch.cancel()

    async def run_for_saved(self) -> None:
        """While this broker is the controller, inherit the saved copies of leaders that do not serve, until cancelled."""
        engine = self._engine
        while True:
            await asyncio.sleep(_SAVED_POLL_S)
            if engine.metadata.is_active_controller and not engine.copy_store.is_leaving:
                for leader in list(engine.metadata.state.nodes.values()):
                    if leader.status is not NodeStatus.ACTIVE:
                        await self._inherit(leader)

    async def _inherit(self, leader: NodeRow) -> None:
        engine = self._engine
        copy_id = copies.unheld_copy(engine.metadata.state, leader)
        index = await engine.saved_copies.find(leader)
        if copy_id is None or index is None:
            return
        # ORDER: the copy is held first, because the command may take effect without a response.
        engine.copy_store.inherit(copy_id, leader.volume.uuid, index)
        command = InheritCopy(
            node_id=engine.node_id,
            broker_epoch=engine.broker_epoch,
            leader_id=copy_id.leader_id,
            leader_epoch=copy_id.leader_epoch,
            number=copy_id.number,
        )
        with contextlib.suppress(NotMine, Retry):
            await engine.metadata.submit(command)

    async def _watch(self, copy: Copy) -> None:
        """Run an attempt whenever the leader of the valid pairing is silent or its takeover is due, forever."""
        attempt: asyncio.Task[None] | None = None
        try:
            while True:
                await asyncio.sleep(TICK_S)
                if is_due := self._is_due(copy):
                    copy.advance(CopyState.SEALED)
                is_silent = is_due or copy.silent_ticks >= _SILENT_TICKS
                if is_silent and attempt is None and self._pairing(copy) is not None:
                    attempt = self._engine.supervisor.start("takeover from a copy", self._take_over(copy))
                elif not is_silent and attempt is not None:
                    attempt.cancel()
                    attempt = None
        finally:
            if attempt is not None:
                attempt.cancel()

    def _is_due(self, copy: Copy) -> bool:
        state = self._engine.metadata.state
        pairing = self._pairing(copy)
        return pairing is not None and copies.is_takeover_due(state.nodes[copy.id.leader_id], pairing)

    async def _take_over(self, copy: Copy) -> None:
        """Upload the copy, wait until the takeover is due, and commit it. Repeat that until the pairing is over."""
        submitted: UploadedCopy | None = None
        try:
            while self._pairing(copy) is not None:
                try:
                    end = copy.frames.end
                    uploaded = await self._upload(copy)
                    while not self._is_due(copy):
                        await self._engine.changes.wait(TICK_S)
                    # ORDER: seal, then compare. Whatever this follower has confirmed is then in the objects.
                    copy.advance(CopyState.SEALED)
                    if copy.frames.end == end and (await self._starts(copy)).items() <= uploaded.starts.items():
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
            begins = [section.start for section in copy.sections]
            starts = await self._starts(copy)
            try:
                return await upload_copy(self._engine, copy, starts)
            except (Corrupt, SpillFailed) as damage:
                if [section.start for section in copy.sections] != begins:
                    raise NotMine("the leader has freed a part of the copy") from damage
                log.error("the copy is damaged", extra={"node": copy.id.leader_id, "reason": str(damage)})
                copy.advance(CopyState.SEALED)  # a leader that was only paused then pairs again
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


async def wait_for_follower(metadata: Metadata, node_id: NodeId, outside: EngineDependencies) -> None:
    """Before a WAL is confirmed at a new epoch, give the follower of its last process some time to take over.

    The confirmation frees the copy. The recovered records would then depend on one disk until their upload.
    """
    saved = SavedCopies(DataStore(outside.bucket, outside.rng), metadata)

    async def is_awaited() -> bool:
        state = metadata.state
        node = state.nodes[node_id]
        if copies.follower_of(state, node) is not None:
            return True
        has_heir = any(each.status is NodeStatus.ACTIVE for each in state.nodes.values())
        # The metadata may change during the search.
        return has_heir and (await saved.find(node) is not None or copies.follower_of(metadata.state, node) is not None)

    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_FOLLOWER_S_MAX):
            while await is_awaited():
                await asyncio.sleep(_FOLLOWER_POLL_S)
