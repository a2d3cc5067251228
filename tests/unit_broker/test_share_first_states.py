"""Where a new share group starts when the log refuses a part of its first states."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from twins.share_requests import ShareRequests
from twins.virtual_time import run_virtual
from unit_broker.test_share_groups import TOPIC_ID, Queue, queue


@contextmanager
def full_log(q: Queue) -> Iterator[None]:
    admission = q.engine.appender._admission
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(admission, "_free_bytes", lambda: 0)
        yield
    admission.drained(1)


@pytest.mark.parametrize("second", [ShareRequests.fetch, lambda other: other.alter_offset(3)], ids=["fetch", "reset"])
def test_a_group_starts_at_the_end_although_a_full_log_refused_its_first_open(second: Any) -> None:
    async def scenario() -> None:
        async with queue(auto_offset_reset="latest") as q:
            await q.ask(ShareRequests("h", "t", TOPIC_ID).alter_offset(0))
            await q.put(3)
            await q.put(3, partition=1)
            with full_log(q):
                await q.ask(q.one.fetch(partitions=[1]))
                await asyncio.sleep(10)
                await q.ask(second(q.other))
                await asyncio.sleep(21)  # the first append has given up, one of the second request would still wait
            await q.put(1, partition=1)
            assert await q.got(q.one.fetch(partitions=[1], max_wait_ms=5000)) == [(3, 3, 1)]

    run_virtual(scenario())
