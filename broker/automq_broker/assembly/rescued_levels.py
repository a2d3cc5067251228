"""Keeps a rescue from starting second copies in plaintext for clients that use TLS.

A rescue without surviving metadata gives the highest feature levels, but does not know the listeners. The cluster may have
been at a lower level, because it has no TLS between its brokers yet. So the first broker to start checks its own settings.
"""

import asyncio
import logging

from automq_broker.contract.durability import FEATURE
from automq_broker.kernel.errors import Retry
from automq_broker.metadata import features
from automq_broker.metadata.keyspaces import GUESSED_LEVELS
from automq_broker.ports import Metadata

log = logging.getLogger("automq.rescue")


async def confirm_rescued_levels(metadata: Metadata, *, would_expose_copies: bool) -> None:
    """Keep or lower the durability.version that a rescue has guessed. Call this before the broker registers."""
    while FEATURE in GUESSED_LEVELS.read(metadata.state):
        try:
            # ORDER: the mark goes last, so that a start after a crash checks again.
            if would_expose_copies:
                await metadata.submit(features.without_copies(metadata.state))
                log.warning(
                    "second copies and undo are off after the rescue, because clients use TLS and the brokers do not "
                    "require it of each other; see `automq cluster finish-upgrade`"
                )
            await metadata.submit(GUESSED_LEVELS.command({}, [FEATURE]))
        except Retry as later:
            await asyncio.sleep(later.delay_s)
