"""Bumps leader epochs when a dead broker's WAL is recovered, so that readers can find transactions left open.

A restart after a crash also bumps them.

An adopter may have to continue without the last producer checkpoint, and readers then need to know where it began
(`engine.txn_index.marker_scan`). The broker epoch does not show that: all adopters of one takeover share it, and object
compaction replaces it.
Each recovery attempt starts a new leader epoch, but only if the cluster uses transactions.
"""

import asyncio
import contextlib
from itertools import islice

from automq_broker.engine.txn_index.index import has_transactions
from automq_broker.engine.wal.recovery import WalContents
from automq_broker.kernel.errors import ClientFault, NotMine
from automq_broker.kernel.ids import BrokerEpoch, NodeId, StreamEpoch
from automq_broker.metadata.commands import OpenStream
from automq_broker.ports import Metadata

_OPENS_AT_ONCE = 5_000


async def bump_leader_epochs(
    metadata: Metadata, node_id: NodeId, broker_epoch: BrokerEpoch, contents: WalContents
) -> None:
    """Open every stream that has records to upload at its next leader epoch.

    SAFETY: this ignores a stream's last range, because a dead adopter's commands may still arrive. Its commit is then
    refused for its epoch, and its OpenStream repeats this one.
    """
    if not has_transactions(metadata.state):
        return
    opens = (
        OpenStream(
            stream_id=stream_id,
            node_id=node_id,
            broker_epoch=broker_epoch,
            stream_epoch=StreamEpoch(head.epoch + 1),
            log_end=recovered.end_offset,
        )
        for stream_id, recovered in contents.ends.items()
        if (head := metadata.state.stream_head(stream_id)) is not None and head.owner == node_id
    )
    while some := list(islice(opens, _OPENS_AT_ONCE)):
        await asyncio.gather(*(_open(metadata, each) for each in some))


async def _open(metadata: Metadata, command: OpenStream) -> None:
    """Submit an OpenStream, and ignore a refusal, such as that for a deleted topic: a takeover must not wait."""
    with contextlib.suppress(NotMine, ClientFault):
        await metadata.submit(command)
