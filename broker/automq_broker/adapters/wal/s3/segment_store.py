"""Reads and writes the S3 objects that hold a broker's WAL and record which process owns it.

Segments hold the data, a seal ends the log of a broker epoch, and the claim names the owner.

If the store throttles, times out or denies access, a request is retried forever with the same bytes. An overdue request
is hedged. Both are safe because every write is conditional on a key or an ETag, so it takes effect once.

If the outcome of a conditional write is unknown, the object is read back. Our own bytes mean success. No object, or the
unchanged claim, means retry. Anything else means that another process has taken over the WAL (Fenced).
"""

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial

from crc32c import crc32c

from automq_broker.bucket_client.checksum_retry import read_intact
from automq_broker.bucket_client.client import WAL, ObjectStore, Route
from automq_broker.cluster.wal_health import WalHealthMeter
from automq_broker.kernel.errors import Corrupt, Fenced
from automq_broker.kernel.ids import BrokerEpoch, Lsn, NodeId
from automq_broker.objects import keys
from automq_broker.ports import (
    Bucket,
    BucketDenied,
    BucketUnavailable,
    Buffer,
    NotFound,
    PartialDeleteDenied,
    PreconditionFailed,
    WalWriteFailed,
)
from automq_broker.wal.segments import (
    HEADER_BYTES,
    Claim,
    Log,
    WalSegment,
    decode_claim,
    decode_header,
    encode_claim,
    encode_header,
)

_HEADERS_AT_ONCE = (16, 64)
"""Segment headers read concurrently: at first, and once a log has turned out to be long."""
_DELETES_AT_ONCE = 1000
_RECENT_SEGMENTS = 1000
"""How far before a log's first needed segment `sweep_recent` begins: about four minutes of a busy broker."""


class ClaimMoved(Fenced):
    """Raised when the S3 object that names a WAL's owner has changed since this process last read or wrote it.

    That object is called the claim.
    """


class ClaimDeleted(ClaimMoved, WalWriteFailed):
    """Raised when the S3 object that names a WAL's owner (the claim) was deleted.

    For the owner this is like a failed disk: no other process can read the WAL either.
    """


class ClaimDamaged(Corrupt, WalWriteFailed):
    """Raised when the S3 object that names a WAL's owner (the claim) is corrupt.

    For the owner this is like a failed disk.
    """


class SegmentStore:
    """Reads, writes and deletes the S3 objects that hold one broker's WAL and record which process owns it.

    Retries all transient errors forever; raises Fenced, Corrupt and Refused.
    """

    def __init__(self, bucket: Bucket, node_id: NodeId, rng: random.Random) -> None:
        self.node_id = node_id
        self._bucket = bucket
        self._client = ObjectStore(bucket, rng, WAL)
        self._claim_key = keys.wal_claim_key(node_id)
        self._claim_etag: str | None = None
        self._obsolete: list[str] = []
        self._deleting = asyncio.Lock()
        self.health = WalHealthMeter(asyncio.get_running_loop().time())

    async def _write(self, route: Route | None, call: Callable[[], Awaitable[str]], size_bytes: int = 0) -> str:
        """Make one attempt to write the claim or a segment, and record how it went."""
        now, is_answered = asyncio.get_running_loop().time, True
        began_at = now()
        self.health.began(began_at)
        try:
            return await self._client.send(route, call, size_bytes)
        except (BucketUnavailable, BucketDenied):
            is_answered = False
            raise
        finally:
            self.health.ended(began_at, now(), is_answered=is_answered)

    # the claim

    async def read_claim(self) -> Claim | None:
        """Return the current claim, or None if the node has no WAL here.

        The next `put_claim` replaces exactly this version.
        """
        claim, self._claim_etag = await self._fetch_claim()
        return claim

    async def check_owner(self, nonce: bytes) -> None:
        """Raise ClaimMoved unless the claim belongs to the process with this nonce."""
        claim, _ = await self._fetch_claim()
        if claim is None or claim.nonce != nonce:
            raise self._moved(claim)

    async def _fetch_claim(self) -> tuple[Claim | None, str | None]:
        etag = ""

        async def read() -> bytes:
            nonlocal etag
            data, etag = await self._client.get_with_etag(self._claim_key)
            return data

        try:
            claim = await read_intact(read, self._decode_claim)
        except NotFound:
            return None, None
        return claim, etag

    def _decode_claim(self, data: bytes) -> Claim:
        try:
            return decode_claim(data, self._claim_key)
        except Corrupt as error:
            raise ClaimDamaged(str(error)) from None

    async def put_claim(self, claim: Claim) -> None:
        """Replace the claim that was last read or written. Raises ClaimMoved if another process has replaced it."""
        data, known = encode_claim(claim), self._claim_etag
        backoff = self._client.backoff()
        while True:
            try:
                self._claim_etag = await self._swap_claim(data, known)
                return
            except (PreconditionFailed, BucketUnavailable, BucketDenied):
                found, etag = await self._fetch_claim()
            if found == claim:
                self.health.found_written(asyncio.get_running_loop().time())
                self._claim_etag = etag
                return
            if etag != known:
                raise self._moved(found)
            await backoff.wait()

    async def _swap_claim(self, data: bytes, known: str | None) -> str:
        # SAFETY: no two claims have the same bytes, so an ETag never repeats, and a late request changes nothing.
        if known is None:
            return await self._write(WAL.swap, lambda: self._bucket.put(self._claim_key, [data], if_absent=True))
        return await self._write(WAL.swap, lambda: self._bucket.put_if_match(self._claim_key, data, known))

    def _moved(self, found: Claim | None) -> ClaimMoved:
        if found is None:
            return ClaimDeleted(f"{self._claim_key}, the write-ahead log's claim, was deleted")
        epoch = found.logs[-1].epoch
        return ClaimMoved(
            f"the write-ahead log of node {self.node_id} was taken over by another process at broker epoch {epoch}"
        )

    # segments and seals

    def key(self, segment: WalSegment) -> str:
        """Return the object key of a segment."""
        return keys.wal_segment_key(self.node_id, segment.epoch, segment.number)

    async def put_segment(self, segment: WalSegment, blocks: Sequence[Buffer]) -> None:
        """Store a segment durably. Raises Fenced if another process has written its key."""
        key, segments = self.key(segment), [encode_header(segment), *blocks]
        backoff = self._client.backoff()
        while True:
            with contextlib.suppress(BucketUnavailable, BucketDenied):
                try:
                    await self._write(WAL.put, lambda: self._bucket.put(key, segments, if_absent=True), segment.length)
                    return
                except PreconditionFailed:
                    if await self._is_ours(key, segment):
                        return
            await backoff.wait()

    async def _is_ours(self, key: str, segment: WalSegment) -> bool:
        """Whether an earlier attempt of this PUT is stored; False if the key does not exist. Raises Fenced otherwise.

        Comparing headers is enough: the header contains the CRC of the blocks, and a PUT is atomic.
        """
        try:
            found = await self._read_header(key)
        except NotFound:
            return False
        if found == segment:
            return True
        what = "a seal" if found.is_seal else "a segment"
        raise Fenced(f"{key} holds {what} of another process: the write-ahead log was taken over")

    async def read_whole(self, segment: WalSegment) -> Buffer:
        """Return all blocks of a segment, verified. Raises NotFound, or Corrupt if the stored bytes are damaged."""
        key = self.key(segment)

        def check(data: Buffer) -> Buffer:
            if crc32c(data) != segment.crc:
                raise Corrupt(f"the blocks of {key} do not fit their CRC")
            return data

        return await read_intact(partial(self._client.get, key, HEADER_BYTES, HEADER_BYTES + segment.length), check)

    async def read(self, segment: WalSegment, skip: int, length: int) -> Buffer:
        """Return `length` bytes of a segment's blocks from `skip` on, unverified. Raises NotFound."""
        start = HEADER_BYTES + skip
        return await self._client.get(self.key(segment), start, start + length)

    async def walk(self, log: Log, *, seal_logs: bool, is_short: Callable[[], bool]) -> AsyncIterator[WalSegment]:
        """Yield the segments of an earlier epoch's log, from the first that is needed, and optionally seal the log.

        The seal is written at the first missing key. Once it is stored, no segment can follow. If a segment takes that
        key first, the walk continues. Raises Corrupt if a missing segment is known to have been stored, either from a
        later segment or because the claim records more durable bytes than were found (`is_short`).
        """
        number = log.first
        backoff = self._client.backoff()
        at_once, at_once_max = _HEADERS_AT_ONCE
        while True:
            found = await self._headers(log.epoch, number, at_once)
            for segment in found:
                if segment.is_seal:
                    return
                yield segment
            number += len(found)
            if len(found) == at_once:
                at_once = at_once_max
                continue
            if await self._was_there(log.epoch, number):
                continue
            # ORDER: check before sealing. The seal would take the key of a segment that could still be restored.
            if seal_logs and is_short():
                raise _missing(keys.wal_segment_key(self.node_id, log.epoch, number), self._claim_key)
            if not seal_logs or await self._put_seal(log.epoch, number):
                return
            if not found:
                await backoff.wait()

    async def _headers(self, epoch: BrokerEpoch, number: int, count: int) -> list[WalSegment]:
        """Return the headers of up to `count` segments from `number` on, ending at the first missing segment or a seal."""
        wanted = range(number, number + count)
        found: list[WalSegment] = []
        read = await asyncio.gather(*(self._header(epoch, number) for number in wanted), return_exceptions=True)
        for each in read:
            if isinstance(each, BaseException):
                raise each  # raised only here, because errors beyond the end of the log do not matter
            if each is None:
                break
            found.append(each)
            if each.is_seal:
                break
        return found

    async def _header(self, epoch: BrokerEpoch, number: int) -> WalSegment | None:
        key = keys.wal_segment_key(self.node_id, epoch, number)
        try:
            segment = await self._read_header(key)
        except NotFound:
            return None
        if (segment.node_id, segment.epoch, segment.number) != (self.node_id, epoch, number):
            raise Corrupt(
                f"{key} holds another segment: node {segment.node_id}, epoch {segment.epoch}, number {segment.number}"
            )
        return segment

    async def _read_header(self, key: str) -> WalSegment:
        return await read_intact(partial(self._client.get, key, 0, HEADER_BYTES), lambda data: decode_header(data, key))

    async def _was_there(self, epoch: BrokerEpoch, number: int) -> bool:
        """Whether the missing segment `number` is known to have been stored, and can be read on a second try.

        Raises Corrupt if a later segment confirms it and it is still missing: it was acknowledged and then deleted.
        """
        key = keys.wal_segment_key(self.node_id, epoch, number)
        page = await self._client.list(keys.wal_prefix(self.node_id, epoch), key)
        if not page:
            return False
        last = keys.parse_wal_segment_key(page[-1].key)
        later = None if last is None else await self._header(*last)
        if later is None or later.confirmed <= number:
            return False
        if await self._header(epoch, number) is None:
            raise _missing(key, page[-1].key)
        return True

    async def _put_seal(self, epoch: BrokerEpoch, number: int) -> bool:
        """Seal a log. Return False if the key is taken or the outcome is unknown; the caller must then read the key again."""
        seal = WalSegment(
            node_id=self.node_id,
            epoch=epoch,
            number=number,
            generation=0,
            lsn=Lsn(0),
            length=0,
            confirmed=number,
            is_seal=True,
        )
        try:
            await self._client.send(
                WAL.swap, lambda: self._bucket.put(self.key(seal), [encode_header(seal)], if_absent=True)
            )
        except (PreconditionFailed, BucketUnavailable, BucketDenied):
            return False
        return True

    # deletion

    async def delete(self, segments: Sequence[WalSegment]) -> None:
        """Delete segments, or add them to the deletion in progress. Missing segments count as deleted."""
        await self._delete([self.key(segment) for segment in segments])

    async def sweep(self, below: BrokerEpoch, live: frozenset[tuple[BrokerEpoch, int]]) -> None:
        """Delete the segments of earlier epochs that are not `live`: leftovers of interrupted trims, and writes after a
        seal.

        SAFETY: seals are never deleted. A PUT that was in flight when its writer died may still arrive.

        COST: in a versioned bucket, the listing crosses the delete markers of all segments, which can take minutes.
        """
        await self._sweep_after("", below, live)

    async def sweep_recent(self, oldest: Log, below: BrokerEpoch, live: frozenset[tuple[BrokerEpoch, int]]) -> None:
        """Like `sweep`, but begin shortly before the oldest log that is needed, or as far back as its leftovers reach."""
        reach = _RECENT_SEGMENTS
        while True:
            number = max(0, oldest.first - reach)
            start_after = keys.before_wal_segment(self.node_id, oldest.epoch, number)
            first_found = await self._sweep_after(start_after, below, live)
            if number == 0 or first_found != keys.wal_segment_key(self.node_id, oldest.epoch, number):
                return
            reach *= 2

    async def _sweep_after(self, after: str, below: BrokerEpoch, live: frozenset[tuple[BrokerEpoch, int]]) -> str:
        """Sweep the keys after `after`. Return the first key that was listed, or ""."""
        prefix = keys.wal_node_prefix(self.node_id)
        first_found = ""
        while page := await self._client.list(prefix, after):
            first_found = first_found or page[0].key
            after = page[-1].key
            obsolete = []
            for stat in page:
                place = keys.parse_wal_segment_key(stat.key)
                if place is not None and stat.size > HEADER_BYTES and place[0] < below and place not in live:
                    obsolete.append(stat.key)
            await self._delete(obsolete)
        return first_found

    async def _delete(self, obsolete: Sequence[str]) -> None:
        """Delete keys through one shared retry loop.

        Otherwise each trim would add its own loop while the store denies deletes.
        """
        self._obsolete += obsolete
        if self._deleting.locked():
            return
        async with self._deleting:
            backoff = self._client.backoff()
            while page := self._obsolete[:_DELETES_AT_ONCE]:
                kept = await self._delete_page(page)
                del self._obsolete[: len(page)]
                self._obsolete += kept
                if kept:
                    await backoff.wait()

    async def _delete_page(self, page: list[str]) -> list[str]:
        """Try once and return the keys that may remain. COST: not hedged, since no ack waits and a page may take long."""
        try:
            await self._bucket.delete_many(page)
        except PartialDeleteDenied as kept:
            return [key for key in page if key in kept.keys]
        except (BucketUnavailable, BucketDenied):
            return page
        return []


def _missing(key: str, witness: str) -> Corrupt:
    return Corrupt(f"{key} is missing, and {witness} says that it was stored: the write-ahead log is damaged")
