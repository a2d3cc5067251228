"""The lag in seconds is the age of a group's next record, wherever that is in its batch."""

import json

import pytest
from automq_broker.handlers.configs import lag_reads
from automq_broker.handlers.fetch_activity import FetchActivity
from automq_broker.wire.records import Record, encode_batch
from fakes.engine.link_world import run

GZIP = 1


async def ages(world, value, compression):
    """Store one batch of records that are 60, 30 and 1 minutes old, and return the age in minutes at each offset."""
    await world.link()
    await world.promote()
    context = world.context()
    context.services.fetches = FetchActivity()
    now_ms = context.services.clock.now_ms()
    records = [Record(key=None, value=value, timestamp=now_ms - 60_000 * minutes) for minutes in (60, 30, 1)]
    assert (await world.send(encode_batch(records, compression=compression))).error_code == 0
    rows = await lag_reads.facts(json.dumps([["t", 0, offset, None] for offset in range(4)]), context)
    return [(round(row.age_s / 60), row.is_age_exact) for row in rows]


@pytest.mark.parametrize("compression", [0, GZIP])
def test_each_record_of_a_batch_has_its_own_age(compression):
    async def work(world):
        assert await ages(world, b"v", compression) == [(60, True), (30, True), (1, True), (0, True)]

    run(work)


def test_the_age_in_a_batch_that_is_too_large_to_decompress_is_a_lower_bound():
    async def work(world):
        assert await ages(world, bytes(800_000), GZIP) == [(1, False)] * 3 + [(0, True)]

    run(work)
