"""Issues schema ids so that none is used twice, even if the end of `_schemas` was lost.

Records in other topics may carry an id whose own record is gone. The `Floor` record covers permanent deletions. It also
names the losses that it accounts for, and the metadata has the current ones. If they differ, ids skip ahead:

- by `WAL_MARGIN` after an accepted WAL loss. That is always enough, because no id is issued that is more than this above
  the highest id in the bucket. So the skip itself is uploaded before it is used, and a second loss cannot undo it.
- by `HISTORY_MARGIN` if the log comes from elsewhere: a restore, a rescue, a link or another registry. Several clusters
  can continue one log without knowing of each other, so each skips up to `HISTORY_SPREAD` more, by a hash of its own
  cluster id. Two clusters that each issue n ids then share some with a probability of 2n / `HISTORY_SPREAD`.
"""

import asyncio
import hashlib
import logging
from typing import Final

from automq_broker.engine.engine import Engine
from automq_broker.metadata import links, restored
from automq_broker.metadata.keyspaces import SCHEMA_LOSSES
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.schemas_topic import DATA_LOST_MS, SCHEMAS_TOPIC, WAL_LOSSES
from automq_broker.schema_registry.store import records
from automq_broker.schema_registry.store.errors import Code, RegistryError, Unavailable
from automq_broker.schema_registry.store.log import WAIT_S, Log
from automq_broker.schema_registry.store.records import FLOOR_KEY, Floor, Row
from automq_broker.schema_registry.store.state import NUMBER_MAX

logger = logging.getLogger("automq.schema_registry")

WAL_MARGIN: Final = 100_000
HISTORY_MARGIN: Final = 1_000_000
HISTORY_SPREAD: Final = 20_000_000

_SPREAD_SHARE: Final = 50
"""The spread takes at most one in this many of the remaining ids, so that repeated recoveries do not use them up."""

_POLL_S: Final = 0.05


class Ids:
    """Issues the ids of one loaded log. Only the task that may write calls it."""

    def __init__(self, log: Log, engine: Engine) -> None:
        self._log = log
        self._engine = engine
        self._uploaded_id = 0
        """An id that the log in the bucket is known to reach."""
        self._note_uploads()

    async def account_for_losses(self) -> None:
        """Skip ahead if records may have been lost. Call it before every other write."""
        state = self._log.state
        if (margin := self._margin(state.floor, self._floor(state.highest_id))) is None:
            return
        await self._log.write([self.floor_row(state.highest_id + margin), *state.missing_tombstones()])
        if margin:
            logger.warning("schema ids skip ahead, because some may be lost", extra={"next_id": state.highest_id + 1})

    async def take(self, wanted: int | None = None) -> int:
        """Return the next id, or `wanted` for an import, once a record with that id may be written."""
        state = self._log.state
        schema_id = state.highest_id + 1 if wanted is None else wanted
        if schema_id > NUMBER_MAX:
            raise RegistryError(Code.OPERATION_NOT_PERMITTED, f"A schema id cannot be higher than {NUMBER_MAX}.")
        self._note_uploads()
        # SAFETY: after a WAL loss, ids continue `WAL_MARGIN` above the highest one in the bucket. An id beyond that could
        # be issued twice, so the bucket must catch up first.
        if schema_id > self._uploaded_id + WAL_MARGIN:
            leaves_gap = schema_id > state.highest_id + 1
            if leaves_gap:  # the records so far may end too far below an imported id, so a floor is uploaded with them
                await self._log.write([self.floor_row(schema_id)])
            await self._upload()
        return schema_id

    def floor_row(self, highest_id: int) -> Row:
        """Return the record that keeps the ids up to this one from being issued again."""
        return records.encode(FLOOR_KEY, self._floor(highest_id))

    def _floor(self, highest_id: int) -> Floor:
        state = self._engine.metadata.state
        origin = restored.origin(state)
        parts = self._log.partition.topic_id, origin and origin.restored_ms, SCHEMA_LOSSES.get(state, DATA_LOST_MS)
        history = "/".join(str(each or 0) for each in parts)
        return Floor(highest_id, history, SCHEMA_LOSSES.get(state, WAL_LOSSES) or 0)

    def _margin(self, stored: Floor | None, now: Floor) -> int | None:
        """Return how many ids to skip, or None if the stored floor accounts for all losses."""
        if stored is not None and stored.history == now.history:
            return None if stored.wal_losses == now.wal_losses else WAL_MARGIN
        if stored is None and self._is_new():  # it may be empty only because its first records were in a lost WAL
            return WAL_MARGIN if now.wal_losses else 0
        return HISTORY_MARGIN + self._spread(now)

    def _spread(self, now: Floor) -> int:
        digest = hashlib.sha256(f"{self._engine.metadata.state.cluster_id}/{now.history}".encode()).digest()
        room = min(HISTORY_SPREAD, (NUMBER_MAX - self._log.state.highest_id) // _SPREAD_SHARE)
        return int.from_bytes(digest) % max(1, room)

    def _is_new(self) -> bool:
        """Whether the topic is empty, and does not replace one that had schemas."""
        state = self._engine.metadata.state
        is_copy = links.linked(state.configs(ResourceType.TOPIC, SCHEMAS_TOPIC)) is not None
        return not (self._log.position or is_copy or restored.origin(state) or SCHEMA_LOSSES.get(state, DATA_LOST_MS))

    def _note_uploads(self) -> bool:
        """Return whether all applied records are in the bucket."""
        head = self._engine.metadata.state.stream_head(self._log.partition.stream_id)
        if head is None or head.committed_end < self._log.position:
            return False
        self._uploaded_id = self._log.state.highest_id
        return True

    async def _upload(self) -> None:
        try:
            async with asyncio.timeout(WAIT_S):
                await self._engine.trimmer.upload_with_others(self._log.partition.stream_id)
                while not self._note_uploads():
                    await asyncio.sleep(_POLL_S)
                    await self._engine.trimmer.upload_with_others(self._log.partition.stream_id)
        except TimeoutError:
            raise Unavailable(f"{SCHEMAS_TOPIC} must be uploaded first, and the bucket has not responded.") from None
