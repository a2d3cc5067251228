"""Fetch (key 1), versions 4-18: reads record batches from partitions.

Checks and supports: leader epochs, offset ranges, the isolation level, the byte limits of the request and of each
partition, long polling with `min_bytes` and `max_wait_ms`, diverging epochs (v12) and topic ids (v13). The response has
the last stable offset and the aborted transactions among the returned records. Batches are returned whole: the batch
that holds the fetch offset is returned even if it starts earlier, and the first batch of a response may exceed the
limits. Partitions share the response in request order.

Differences from Kafka:

- A response waits at most 3 s for data that only the bucket has (Kafka: `remote.fetch.max.wait.ms`). The read continues
  for a later fetch, and after 5 s it no longer delays the records of other partitions.
- Partitions that are read from the WAL each get a small part of every response, instead of one large part in rotation.
- Partitions that are read from the bucket take turns in the order in which they are stored. A first response has at most
  4 MiB of them, and later ones grow while the consumer keeps up. Such a response does not wait for `min_bytes`.
- If the broker returns less than `max_bytes`, the next response starts with another partition, as in Kafka's fetch
  sessions.
- A fetch for more than 1,024 partitions reads a few hundred of them from storage, and the next fetch continues there.
- Up-to-date consumers of many partitions may get their records up to 25 ms later (`handlers.fetch_pacing`).
- A FindCoordinator on the same connection ends the long poll. A storage error ends it every 5 s.
- A last fetched epoch that is missing from the epoch history diverges only if the next known epoch began before the
  fetch offset.
- A position from a trashed topic with the same name goes to the log start (`engine.fetch.rewinds`).

Ignored:

- Fetch sessions (KIP-227). Every response has session id 0, which Kafka allows, so clients send full requests.
- `rack_id`, except to count traffic between zones and for read replicas (`handlers.fetch.read_replica`).
- Replica ids, because there are no followers. A request with one needs CLUSTER_ACTION as well as READ.
"""

import asyncio
from collections.abc import Iterable, Mapping
from functools import partial
from itertools import chain
from operator import attrgetter
from typing import Any

from automq_broker.engine.fetch.limits import RequestedRange, wal_limits
from automq_broker.engine.fetch.pending_reads import READS_S, HeldReads, PendingRead, wait_for_all
from automq_broker.engine.partition import Partition
from automq_broker.engine.remote.planner import WantedRecords
from automq_broker.handlers.common.request_parts import PART_PARTITIONS, WHOLE_PARTITIONS_MAX
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.fetch import fast_path as fast_fetch
from automq_broker.handlers.fetch.empty_batches import SINGLE_GAPS_UNTIL, with_single_gaps
from automq_broker.handlers.fetch.long_poll import LongPoll
from automq_broker.handlers.fetch.partition_request import PartitionFetch, ResponseBudget, budget_of
from automq_broker.handlers.fetch.partition_response import (
    TopicNames,
    fill,
    is_watched,
    leave_out,
    left_to_read,
    permitted_names,
    point_to_leader,
    read_now,
    refuse,
    resolve,
)
from automq_broker.handlers.fetch.parts import join, next_part, scan, split
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.ids import StreamId
from automq_broker.wire.apis.k01_fetch import FetchRequest, FetchResponse
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.frames import LargeResponses

_NO_SESSION = 0

_BEHIND = object()
"""A value of `ClientConnection.next_fetch_start` that names no partition but marks the consumer as lagging.

COST: the fast path would read in vain for such a consumer.
"""

_SLOW_READS_MAX = 128
"""A read from storage is charged at least 1/128 of the response, even if its partition has few records.

This limits the reads of one fetch, because other consumers' GETs queue behind them.
"""

_READS_ENOUGH = 256
"""A fetch in parts starts no reads for further parts once it has this many. Reads that share a GET all end together."""

_PLANNED_PART, _PLANNED_PART_BYTES = 64, 1 << 20
"""The limits for one part of a fetch from the bucket. A partition costs several times as much as one in the tail cache.

COST: only the reads of one part can share a GET that was not planned, so small ranges need large parts.
"""

_PARTITION, _READ = attrgetter("partition"), attrgetter("read")

_Parts = list[list[PartitionFetch]]
"""A request's partitions in the order in which they share the response. Other work runs between two parts."""


def handle(request: FetchRequest, context: RequestContext) -> Any:
    """Return the response, or an awaitable of it if the fetch has to wait."""
    if request.session_id != _NO_SESSION:
        return FetchResponse(error_code=ErrorCode.FETCH_SESSION_ID_NOT_FOUND)
    context.client_rack = request.rack_id
    partitions = fast_fetch.row_count(request)
    context.services.fetches.store(context, request, partitions)
    if partitions > WHOLE_PARTITIONS_MAX:
        poll = LongPoll(poll_deadline(request, context))
        context.peer.end_long_poll = poll.end
        return _fetch_in_parts(request, poll, context)
    names = permitted_names(request, context)
    general = partial(fetch_from_anywhere, request, names, context)
    if is_watched(request.topics, context):
        return general(poll_deadline(request, context), ())
    return fast_fetch.answer(request, names, context, poll_deadline(request, context), general)


def poll_deadline(request: FetchRequest, context: RequestContext) -> float:
    """Return the loop time at which a fetch that arrives now stops waiting for new records."""
    wait_ms = min(max(request.max_wait_ms, 0), context.services.settings.fetch_max_wait_ms)
    return asyncio.get_running_loop().time() + wait_ms / 1000


def consumer_name(context: RequestContext) -> str:
    """Return the name under which reads from the bucket are planned. Many consumers of a host may have one client id."""
    return f"{context.client_host}/{context.client_id}/{context.connection_id}"


def fetch_from_anywhere(
    request: FetchRequest, names: TopicNames, context: RequestContext, deadline: float, partitions: Iterable[Partition]
) -> Any:
    """Serve a fetch on the general path: from memory if that is enough, else after waiting for records, the WAL or the
    bucket.

    A fetch that has already waited on the fast path passes the `partitions` that its rows named when it arrived.
    """
    # As in Kafka, do not wait for more bytes than the response may hold.
    request.min_bytes = min(request.min_bytes, request.max_bytes, context.services.settings.fetch_max_bytes)
    response = FetchResponse()
    entries = _rotated(resolve(request, names, response, context, iter(partitions)), context)
    budget = budget_of(request, context)
    is_whole = True
    for place in left_to_read(entries):
        if not (is_whole := read_now(entries[place], budget, context)):
            break
    if is_whole and _is_enough(request, entries, budget):
        _count_bytes(entries, context)
        _choose_next_start(entries, budget, context)
        return response
    poll = LongPoll(deadline)
    context.peer.end_long_poll = poll.end
    return _wait_and_read(request, response, entries, budget if is_whole else None, poll, context)


async def _fetch_in_parts(request: FetchRequest, poll: LongPoll, context: RequestContext) -> FetchResponse:
    """Serve a large request like any other, on the fast path if possible, but in parts (`handlers.fetch.parts`)."""
    request.min_bytes = min(request.min_bytes, request.max_bytes, context.services.settings.fetch_max_bytes)
    fast = [] if is_watched(request.topics, context) else await fast_fetch.answer_in_parts(request, poll, context)
    if isinstance(fast, FetchResponse):
        return fast
    response = FetchResponse(responses=LargeResponses())
    entries = await _resolve_in_parts(request, response, fast, context)
    parts = [entries[first : first + PART_PARTITIONS] for first in range(0, len(entries), PART_PARTITIONS)]
    engine, partitions = context.services.engine, list(filter(None, map(_PARTITION, entries)))
    with HeldReads(engine.pending_reads, consumer_name(context)) as held:
        while True:
            with poll.watching(engine.waiters, partitions, request.min_bytes) as wait:
                budget = await _read_all(request, parts, held, poll, context)
                context.peer.reserve(budget.taken)
                is_enough = any(await scan(partial(_is_enough, request, budget=budget), parts))
                if is_enough or asyncio.get_running_loop().time() >= poll.deadline:
                    break
                if not budget.has_late_reads:
                    is_held_back = any(await scan(_has_open_transaction, parts))  # see `_wait_for_records`
                    wait.appended(request.min_bytes - 1 if is_held_back else budget.counted)
                    await poll.wait()
        for part in parts:
            await next_part(context, budget.taken)
            _deliver(part, response, held, context)
            _count_bytes(part, context)
    context.peer.reserve(budget.taken)
    budget.is_cut = True  # always rotate, or the first parts could take every response
    _choose_next_start(entries, budget, context)
    return response


async def _resolve_in_parts(
    request: FetchRequest, response: FetchResponse, partitions: list[Partition], context: RequestContext
) -> list[PartitionFetch]:
    """See `resolve` and `_rotated`."""
    entries: list[PartitionFetch] = []
    known, start = iter(partitions), 0
    for part in split(request):
        await next_part(context)
        first = len(response.responses)
        # SAFETY: names and partitions are looked up in one step, because a name may pass to a new topic.
        for entry in resolve(part, permitted_names(part, context), response, context, known):
            if entry.name == context.peer.next_fetch_start:
                start = len(entries)
            entries.append(entry)
        join(response.responses, first)
    return entries[start:] + entries[:start]


def _has_open_transaction(entries: list[PartitionFetch]) -> bool:
    return any(entry.readable_end < entry.row.high_watermark for entry in entries)


def _rotated(entries: list[PartitionFetch], context: RequestContext) -> list[PartitionFetch]:
    """Return the partitions in request order, rotated to start with the one that the last response had no space for.

    Many clients send the same order every time and assume that max_bytes is enough for all partitions.
    """
    first = context.peer.next_fetch_start
    if first is not None and first is not _BEHIND:
        for place, entry in enumerate(entries):
            if entry.name == first:
                return entries[place:] + entries[:place]
    return entries


def _count_bytes(entries: list[PartitionFetch], context: RequestContext) -> None:
    topic_sizes: dict[str, int] = {}
    for entry in entries:
        if entry.size_bytes and (partition := entry.partition) is not None:
            partition.bytes_out += entry.size_bytes
            topic_sizes[partition.topic] = topic_sizes.get(partition.topic, 0) + entry.size_bytes
    for topic, size in topic_sizes.items():
        context.count_fetched(topic, size)


def _choose_next_start(entries: list[PartitionFetch], budget: ResponseBudget, context: RequestContext) -> None:
    left_out = next((entry.name for entry in entries[1:] if entry.is_short), None) if budget.is_cut else None
    context.peer.next_fetch_start = _BEHIND if left_out is None and budget.unfilled else left_out


async def _wait_and_read(
    request: FetchRequest,
    response: FetchResponse,
    entries: list[PartitionFetch],
    read: ResponseBudget | None,
    poll: LongPoll,
    context: RequestContext,
) -> FetchResponse:
    """Wait and read until the response is complete. `read` is set if all available records were in memory but too few."""
    loop = asyncio.get_running_loop()
    with HeldReads(context.services.engine.pending_reads, consumer_name(context)) as held:
        while True:
            if read is not None:
                poll.wakeup = _wait_for_records(entries, request.min_bytes - read.counted, poll.deadline, context)
                if poll.wakeup is not None:
                    await poll.wakeup
            budget = await _read_all(request, [entries], held, poll, context)
            if _is_enough(request, entries, budget) or loop.time() >= poll.deadline:
                break
            read = None if budget.has_late_reads else budget
        _deliver(entries, response, held, context)
    _count_bytes(entries, context)
    _choose_next_start(entries, budget, context)
    return response


def _deliver(entries: list[PartitionFetch], response: FetchResponse, held: HeldReads, context: RequestContext) -> None:
    for entry in entries:
        if entry.read is not None and entry.size_bytes:
            held.delivered(entry.read)
        if entry.row.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER:  # the partition moved while this fetch waited
            point_to_leader(entry, response, context)


def _wait_for_records(
    entries: list[PartitionFetch], missing_bytes: int, deadline: float, context: RequestContext
) -> asyncio.Future[None] | None:
    """Return a future for new records, or None if a partition has changed since it was read and no wakeup will follow."""
    partitions = []
    for entry in entries:
        if (partition := entry.partition) is None:
            continue
        if not partition.is_open:
            return None
        partitions.append(partition)
        log = partition.log
        if entry.readable_end == log.high_watermark:
            continue
        end = log.readable_end(entry.isolation)
        if -1 < entry.readable_end != end:
            return None
        if end < log.high_watermark:
            # A transaction marker makes bytes readable that were counted earlier, so wake on any append while a
            # transaction is open.
            missing_bytes = 1
    return context.services.engine.waiters.wait(partitions, missing_bytes, deadline)


async def _read_all(
    request: FetchRequest, parts: _Parts, held: HeldReads, poll: LongPoll, context: RequestContext
) -> ResponseBudget:
    """Fill the rows from memory where possible, and read all other partitions concurrently.

    Each partition's share of the response is reserved in order, wherever its records are, so that partitions in memory
    do not crowd out the others. When the reads have ended, the response is divided again according to what they
    returned.
    """
    ends_at = asyncio.get_running_loop().time() + READS_S
    planned = await _planned_limits(parts, context)
    if planned:
        context.services.fetches.waited(context, ends_at - READS_S)
    with context.services.engine.cold.planner.postponed(consumer_name(context)):
        parts, unfilled = await _without_left_out(parts, planned, context) if planned else (parts, 0)
        promised, started, is_cut = budget_of(request, context, unfilled), 0, False
        for place, part in enumerate(parts):
            if place:
                await _pause(promised, context)
            if is_cut := started >= _READS_ENOUGH:
                break
            started += _start_reads(part, planned, promised, held, poll, context)
    reads = list(filter(None, map(_READ, chain.from_iterable(parts))))
    if not reads:
        promised.has_late_reads = bool(planned) and not any(planned.values())
        return promised
    context.peer.reserve(promised.taken)
    await wait_for_all([read for read in reads if not read.is_slow], ends_at)
    if any(read.is_running for read in reads):
        budget = await _distribute_or_wait(request, parts, unfilled, reads, ends_at, poll, context)
    else:
        budget = await _distribute(request, parts, unfilled, context)
    context.services.fetches.waited(context, ends_at - READS_S)
    budget.has_late_reads |= is_cut and not budget.taken  # the remaining parts may have records, so read again at once
    context.peer.reserve(budget.taken)
    return budget


async def _planned_limits(parts: _Parts, context: RequestContext) -> dict[StreamId, int]:
    """Return the limits that `engine.remote.planner` chooses for the partitions whose records are in the bucket."""
    wanted: dict[StreamId, WantedRecords] = {}
    ready: list[StreamId] = []
    for place, part in enumerate(parts):
        if place:
            await next_part(context)
        for partition, offset, max_bytes in _ranges_to_read(part, context, ready):
            wanted[partition.stream_id] = WantedRecords(offset, max_bytes)
    return await context.services.engine.cold.planner.limits(consumer_name(context), wanted, ready)


async def _without_left_out(
    parts: _Parts, planned: Mapping[StreamId, int], context: RequestContext
) -> tuple[_Parts, int]:
    """Fill the rows of the partitions whose turn comes in a later response.

    Returns the other rows in new parts, and the sum of the client's limits for the filled ones.
    """
    kept: _Parts = []
    unfilled = part_bytes = 0
    for place, part in enumerate(parts):
        if place:
            await next_part(context)
        for entry in part:
            partition = entry.partition
            size = None if partition is None else planned.get(partition.stream_id)
            if partition is not None and size == 0 and leave_out(entry, partition):
                unfilled += max(0, entry.requested.partition_max_bytes)
                continue
            if not kept or len(kept[-1]) == _PLANNED_PART or part_bytes >= _PLANNED_PART_BYTES:
                kept.append([])
                part_bytes = 0
            kept[-1].append(entry)
            part_bytes += size or 0
    return kept, unfilled


def _ranges_to_read(
    entries: list[PartitionFetch], context: RequestContext, ready: list[StreamId]
) -> list[RequestedRange]:
    """Return the partitions for which a limit may be chosen, and add those with a finished read to `ready`.

    A partition with a pending read keeps the client's limit, so that its result fits and a slow read holds back no
    other partition. A partition that waits for the end of a transaction does not advance, so the others must not wait
    for it.
    """
    find, ranges = context.services.engine.pending_reads.find, []
    for entry in entries:
        if (partition := entry.partition) is None:
            continue
        log, requested = partition.log, entry.requested
        end = log.readable_end(entry.isolation) if log.is_stability_known else log.high_watermark
        if not log.start_offset <= requested.fetch_offset < end:
            continue
        if (read := find(entry.position)) is None:
            ranges.append(RequestedRange(partition, requested.fetch_offset, requested.partition_max_bytes))
        elif read.answer is not None:
            ready.append(partition.stream_id)
    return ranges


async def _distribute_or_wait(
    request: FetchRequest,
    parts: _Parts,
    unfilled: int,
    reads: list[PendingRead],
    ends_at: float,
    poll: LongPoll,
    context: RequestContext,
) -> ResponseBudget:
    """Wait for slow reads only while the response is insufficient, and only until another partition gets records."""
    entries = list(chain.from_iterable(parts))
    others = [entry.partition for entry in entries if entry.partition and not (entry.read and entry.read.is_running)]
    # ORDER: start waiting first, because records may arrive between two parts.
    wakeup = context.services.engine.waiters.wait(others, 1, ends_at)
    try:
        budget = await _distribute(request, parts, unfilled, context)
        until = min(ends_at, poll.deadline) if budget.taken else ends_at
        is_ready = _is_enough(request, entries, budget) if budget.taken else _is_urgent(entries)
        if is_ready or asyncio.get_running_loop().time() >= until:
            return budget
        served = asyncio.ensure_future(wait_for_all(reads, until))
        try:
            await asyncio.wait([wakeup, served], return_when=asyncio.FIRST_COMPLETED)
        finally:
            served.cancel()
    finally:
        wakeup.cancel()
    return await _distribute(request, parts, unfilled, context)


async def _pause(budget: ResponseBudget, context: RequestContext) -> None:
    """Let other work run between two parts, and shrink the budget if other responses have taken its memory."""
    await next_part(context, budget.taken)
    budget.room = context.peer.room()
    if budget.room - budget.taken < budget.left:
        budget.left, budget.is_cut = budget.room - budget.taken, True


def _start_reads(
    entries: list[PartitionFetch],
    planned: Mapping[StreamId, int],
    promised: ResponseBudget,
    held: HeldReads,
    poll: LongPoll,
    context: RequestContext,
) -> int:
    """Fill the rows whose records are in memory, and start or join a read for each of the others.

    Returns the number of these reads that are neither slow nor planned.
    """
    engine, now = context.services.engine, asyncio.get_running_loop().time()
    least, started = max(1, -(-(promised.left + promised.taken) // _SLOW_READS_MAX)), 0
    unread = [entries[place] for place in left_to_read(entries)]
    unplanned = [entry for entry in unread if entry.partition and entry.partition.stream_id not in planned]
    in_wal = wal_limits(engine.cache, _ranges_to_read(unplanned, context, []), promised.left)
    for entry in unread:
        assert entry.partition is not None
        chosen = planned.get(entry.partition.stream_id, in_wal.get(entry.partition))
        entry.max_bytes = entry.requested.partition_max_bytes if chosen is None else chosen
        entry.read, entry.is_left_out = None, planned.get(entry.partition.stream_id) == 0
        if entry.is_left_out:
            _fill_watermarks(entry, context)
            promised.leave_behind(entry)
            continue
        share = promised.limit(entry.max_bytes)
        if read_now(entry, promised, context):
            continue
        earlier = engine.pending_reads.find(entry.position)
        if earlier is not None and earlier.fault is not None and now < earlier.retry_at:
            poll.deadline = min(poll.deadline, earlier.retry_at)  # this fetch will not read the partition again
            entry.has_failed_before = True
            refuse(entry, earlier.fault)
            continue
        if chosen is None:
            share = min(share, max(least, engine.bytes_from(entry.partition, entry.requested.fetch_offset, share)))
        entry.read = held.start(entry.position, share)
        # A slow read's share would probably stay unused, and might leave nothing for the other partitions
        if not entry.read.is_slow:
            promised.spend(min(share, entry.read.size_bytes))
            started += entry.partition.stream_id not in planned
    return started


async def _distribute(request: FetchRequest, parts: _Parts, unfilled: int, context: RequestContext) -> ResponseBudget:
    """Fill the rows with the records that memory and the finished reads have now."""
    budget = budget_of(request, context, unfilled)
    with context.services.engine.cold.planner.postponed(consumer_name(context)):
        for place, part in enumerate(parts):
            if place:
                await _pause(budget, context)
            _fill_part(part, budget, context)
    budget.is_cut |= budget.has_late_reads  # the shares of late reads stay unused, and an object may hang for ever
    return budget


def _fill_part(entries: list[PartitionFetch], budget: ResponseBudget, context: RequestContext) -> None:
    for place in left_to_read(entries):
        entry = entries[place]
        if entry.is_left_out:
            budget.leave_behind(entry)
            continue
        if read_now(entry, budget, context):
            if not entry.max_bytes:
                budget.leave_behind(entry)
            continue
        limit = budget.limit(entry.max_bytes)
        outcome = None if entry.read is None else context.services.engine.pending_reads.take(entry.read, limit)
        if isinstance(outcome, ClientFault):
            refuse(entry, outcome)
            budget.is_cut = True  # rotate the order, or this partition's share would stay unused in every response
        elif outcome is not None:
            fill(
                entry, with_single_gaps(outcome) if context.api_version <= SINGLE_GAPS_UNTIL else outcome, budget, limit
            )
        else:
            _fill_watermarks(entry, context)
            if entry.read is None:
                budget.leave_behind(entry)
            else:
                budget.has_late_reads = True


def _fill_watermarks(entry: PartitionFetch, context: RequestContext) -> None:
    """Fill a row without records, or with its error."""
    read_now(entry, ResponseBudget(0, taken=1), context)


def _is_enough(request: FetchRequest, entries: list[PartitionFetch], budget: ResponseBudget) -> bool:
    """Whether to respond now: the response has enough bytes, has nothing to wait for, or has an error to report."""
    return (
        budget.counted >= request.min_bytes
        or (budget.taken > 0 and budget.room < request.min_bytes)
        or request.max_wait_ms <= 0
        or not entries
        or _is_urgent(entries)
    )


def _is_urgent(entries: list[PartitionFetch]) -> bool:
    return any(
        (entry.row.error_code and not entry.has_failed_before) or entry.row.diverging_epoch.epoch >= 0
        for entry in entries
    )
