"""Lets a restarted broker lead again the partitions that its follower took, once its WAL has none of their old batches.

Such a batch may never have been acknowledged, and the next leader has given its offsets to other records. A replay
ignores leader epochs, so after a crash it would put the old batch in the place of an acknowledged one.
"""

import asyncio
from typing import Final

from automq_broker.engine.engine import Engine
from automq_broker.kernel.errors import Retry
from automq_broker.kernel.ids import Lsn
from automq_broker.metadata.copies import ClearTakenStreams
from automq_broker.metadata.keyspaces import TAKEN_STREAMS

_POLL_S: Final = 0.1


async def release_taken_streams(engine: Engine, recovered_end: Lsn) -> None:
    """Upload and trim the WAL up to `recovered_end`, and then tell the controller."""
    if TAKEN_STREAMS.get(engine.metadata.state, engine.node_id) is None:
        return
    while engine.wal_trimmer.trim_lsn < recovered_end:
        engine.uploader.press()
        await asyncio.sleep(_POLL_S)
    for _ in range(2):  # SAFETY: recovery uses the older superblock if the newer one is damaged
        await engine.wal_trimmer.write_trim_point()
    while True:
        try:
            await engine.metadata.submit(ClearTakenStreams(node_id=engine.node_id, broker_epoch=engine.broker_epoch))
        except Retry as later:
            await asyncio.sleep(later.delay_s)
        else:
            return
