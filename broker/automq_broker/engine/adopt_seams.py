"""An adopter uploads at a leader epoch of its own where a transaction may be open, as a broker does after a crash.

It may have to go on without the last checkpoint, and readers then need to know where it began (`forgotten`). Its broker
epoch does not tell them: all adopters of one takeover share it, and object compaction replaces it.
"""

import asyncio
from collections.abc import Iterator
from itertools import islice

from automq_broker.engine.aborted import has_transactions
from automq_broker.engine.recover import WalContents
from automq_broker.kernel.errors import ClientFault, NotMine, Retry
from automq_broker.kernel.ids import BrokerEpoch, NodeId, StreamEpoch
from automq_broker.log.checkpoint import EMPTY_BYTES
from automq_broker.metadata.commands import OpenStream
from automq_broker.metadata.state import State
from automq_broker.ports import Metadata

_OPENS_AT_ONCE = 5_000


async def mark_seams(metadata: Metadata, node_id: NodeId, broker_epoch: BrokerEpoch, contents: WalContents) -> None:
    """ORDER: the caller takes the streams before it waits for anything: an earlier adopter's commit may still arrive."""
    while opens := list(islice(_unmarked(metadata.state, node_id, broker_epoch, contents), _OPENS_AT_ONCE)):
        if all(await asyncio.gather(*(_is_refused(metadata, each) for each in opens))):
            return


def _unmarked(state: State, node_id: NodeId, broker_epoch: BrokerEpoch, contents: WalContents) -> Iterator[OpenStream]:
    """For each stream whose next range would follow a checkpoint with producers at that checkpoint's epoch."""
    if not has_transactions(state):
        return
    for stream_id, recovered in contents.ends.items():
        head = state.stream_head(stream_id)
        if head is None or head.owner != node_id or recovered.end_offset <= head.committed_end:
            continue
        last = next(iter(state.ranges_from(stream_id, head.committed_end - 1, 1)), None)
        if last is not None and last.stream_epoch == head.epoch and last.checkpoint_length > EMPTY_BYTES:
            yield OpenStream(
                stream_id=stream_id,
                node_id=node_id,
                broker_epoch=broker_epoch,
                stream_epoch=StreamEpoch(head.epoch + 1),
                log_end=recovered.end_offset,
            )


async def _is_refused(metadata: Metadata, command: OpenStream) -> bool:
    """The controller of an earlier release refuses an adopter every opening. The takeover does not wait for a newer one."""
    try:
        await metadata.submit(command)
    except Retry as late:
        await asyncio.sleep(late.delay_s)
    except (NotMine, ClientFault):
        return True
    return False


__all__ = ["mark_seams"]
