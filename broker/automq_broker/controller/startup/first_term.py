"""Checks the bucket before a starting process becomes the controller: its store must be safe, and its head the latest.

On an outdated head, brokers would serve an earlier state and issue offsets and ids a second time. Object ids, broker
epochs and commit numbers are in the head before they are in a key, so a key with a higher one proves a later head.

Each listing begins after the numbers that the head knows. Below them, a versioned bucket has the delete markers of all
recently deleted objects, and a listing across those can take longer than a request may.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final

from automq_broker.concurrency.gather import gather_or_cancel
from automq_broker.controller.log.head_store import ConfirmedHead, HeadStore
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.ids import BrokerEpoch, ObjectId
from automq_broker.metadata.serde.head import Head
from automq_broker.metadata.state import State
from automq_broker.objects import keys
from automq_broker.objects.wal_listings import wal_listings

_LISTINGS_AT_ONCE: Final = 32
_FEW_OBJECT_IDS: Final = 100_000
"""A cluster that has issued fewer ids has too few delete markers of data objects to slow a listing."""


class FirstTermChecks:
    """Implements `active.leadership.BucketChecks`. `check_store` raises Refused if the store is unsafe for a new cluster.

    A cluster that has run is not refused for its store, so that an upgrade or a restart never causes an outage.
    """

    def __init__(self, check_store: Callable[[], Awaitable[None]]) -> None:
        self._check_store = check_store
        self._is_store_checked = False

    async def before_create(self) -> None:
        """See BucketChecks."""
        if not self._is_store_checked:
            await self._check_store()
            self._is_store_checked = True

    async def before_first_term(self, bucket: HeadStore, found: ConfirmedHead, state: State) -> None:
        """See BucketChecks."""
        if found.head.epoch == 0:  # it has never had a controller, as after `automq restore`
            await self.before_create()
        key = await _later_key(bucket, found.head, state)
        # ORDER: the head is read after the listings. If it has changed, the key may be a newer controller's.
        if key and (now := await bucket.read_head()) is not None and now.etag == found.etag:
            raise Refused(
                f"meta/head is outdated: the bucket has {key}, which was written after it. Restore the head's last "
                "version, or stop all brokers, keep every WAL and run `automq rescue --replace-head`"
            )


async def _later_key(bucket: HeadStore, head: Head, state: State) -> str:
    """Return a key that only a successor of `head` can have issued, or ""."""

    def is_later(key: str) -> bool:
        if (object_id := keys.parse_data_key(key)) is not None:
            return object_id >= state.next_object_id
        if (meta := keys.parse_meta_key(key)) is not None:
            return meta.seq > head.seq + 1  # a commit stores its delta before it replaces the head
        return (segment := keys.parse_wal_segment_key(key)) is not None and segment[0] > state.last_epoch

    gate = asyncio.Semaphore(_LISTINGS_AT_ONCE)

    async def search(prefix: str, start_after: str = "") -> str:
        async with gate:
            async for key in _listed(bucket, prefix, start_after):
                if is_later(key):
                    return key
        return ""

    async def search_data() -> str:
        """COST: a large bucket gets one listing for each of the 256 data prefixes, which skips the known ids."""
        if state.next_object_id < _FEW_OBJECT_IDS:
            page = [each.key for each in await bucket.list(keys.DATA_PREFIX)]
            key = next(filter(is_later, page), "")
            if key or not page or not await bucket.list(keys.DATA_PREFIX, page[-1]):
                return key
        last_known = f"{state.next_object_id - 1:020d}"
        prefixes = (keys.data_key(ObjectId(each)).rpartition("/")[0] for each in range(keys.DATA_PREFIXES))
        return await _any([asyncio.create_task(search(f"{each}/", f"{each}/{last_known}")) for each in prefixes])

    next_epoch = BrokerEpoch(state.last_epoch + 1)
    listings = [
        (keys.DELTA_PREFIX, keys.delta_key(head.seq + 2, "")),
        (keys.SNAPSHOT_PREFIX, keys.snapshot_key(head.seq + 2, "")),
        *wal_listings({each: keys.wal_prefix(each, next_epoch) for each in (*state.nodes, *state.forgotten)}),
    ]
    others = [asyncio.create_task(search(prefix, start_after)) for prefix, start_after in listings]
    return await _any([asyncio.create_task(search_data()), *others])


async def _any(searches: list[asyncio.Task[str]]) -> str:
    await gather_or_cancel(searches)
    return next(filter(None, (each.result() for each in searches)), "")


async def _listed(bucket: HeadStore, prefix: str, start_after: str) -> AsyncIterator[str]:
    while page := await bucket.list(prefix, start_after):
        start_after = page[-1].key
        for each in page:
            yield each.key
