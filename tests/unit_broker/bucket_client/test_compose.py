"""Tests that the client composes exactly the requested object or reports a failure, and how composing is metered."""

import asyncio
from collections import Counter
from random import Random

import crc32c
import pytest
from automq_broker.adapters.bucket.metered import MeteredBucket
from automq_broker.bucket_client.client import DATA, ObjectStore
from automq_broker.contract.metrics import BILLED_AS_PUT
from automq_broker.objects.keys import HEAD_KEY
from automq_broker.ports import CopiedRange, CopyFailed, CopyUnsupported
from fakes.storage.memory_bucket import Faults, MemoryBucket, MemoryStore
from fakes.virtual_time import run_virtual

SOURCE = Random(0).randbytes(300)
INDEX = Random(1).randbytes(5000)
PARTS = [
    CopiedRange("data/source", 0, 100, crc32c.crc32c(SOURCE[:100])),
    CopiedRange("data/source", 150, 300, crc32c.crc32c(SOURCE[150:])),
    [INDEX, b"trailer"],
]
COMPOSED = SOURCE[:100] + SOURCE[150:] + INDEX + b"trailer"


def bucket_with(faults=None, seed=0, **features):
    store = MemoryStore(part_bytes_min=100, **features)
    store.plant(HEAD_KEY, b"head")
    store.plant("data/source", SOURCE)
    return MemoryBucket(store, faults=faults, seed=seed)


def compose(bucket):
    return ObjectStore(bucket, Random(1), DATA).compose("data/new", PARTS)


@pytest.mark.parametrize(
    "fault",
    [
        "copy_failed",
        "copy_wrong",
        "copy_short",
        "copy_lost",
        "unavailable",
        "timeout_applied",
        "timeout_lost",
        "conflict",
    ],
)
def test_success_means_the_right_object_and_no_fault_looks_like_a_store_without_copies(fault):
    async def scenario():
        outcomes = Counter()
        for seed in range(40):
            bucket = bucket_with(Faults(corrupt_read=0.2, **{fault: 0.3}), seed)
            try:
                await compose(bucket)
            except CopyFailed as error:
                outcomes[type(error)] += 1
            else:
                assert bucket.store.data("data/new") == COMPOSED
                outcomes["stored"] += 1
            outcomes["faults"] += bucket.errors[fault]
        assert outcomes["stored"]
        assert outcomes["faults"]
        assert not outcomes[CopyUnsupported]

    run_virtual(scenario())


def test_attempt_whose_response_was_lost_is_accepted():
    bucket = bucket_with(Faults(timeout_applied=0.5), seed=1)
    run_virtual(compose(bucket))
    assert bucket.errors["timeout_applied"]
    assert bucket.store.data("data/new") == COMPOSED


def test_existing_object_of_the_same_size_is_neither_accepted_nor_replaced():
    bucket = bucket_with()
    bucket.store.plant("data/new", other := bytes(len(COMPOSED)))
    with pytest.raises(CopyFailed, match="other bytes"):
        run_virtual(compose(bucket))
    assert bucket.store.data("data/new") == other


@pytest.mark.parametrize("outage", ["outage", "denied"])
def test_outage_of_any_length_is_waited_out(outage):
    async def scenario():
        bucket = bucket_with(Faults(**{outage: True}))
        composing = asyncio.create_task(compose(bucket))
        await asyncio.sleep(600)
        bucket.faults = Faults()
        await composing
        assert bucket.store.data("data/new") == COMPOSED

    run_virtual(scenario())


@pytest.mark.parametrize("feature", ["can_copy", "has_copy_checksums"])
def test_store_without_checked_copies_is_not_asked_again(feature):
    bucket = bucket_with(**{feature: False})
    with pytest.raises(CopyUnsupported):
        run_virtual(compose(bucket))
    assert bucket.requests["copy_part"] == 1


@pytest.mark.parametrize("key", ["data/source", "data/new"])
def test_unreadable_object_does_not_block_the_caller(key):
    with pytest.raises(CopyFailed, match="archived"):
        run_virtual(compose(bucket_with(Faults(withheld=frozenset([key])))))


def test_denied_copy_is_not_reported_as_a_failure_of_the_bucket():
    async def scenario():
        metered = MeteredBucket(bucket_with(Faults(withheld=frozenset(["data/source"]))))
        with pytest.raises(CopyFailed):
            await compose(metered)
        assert metered.calls()["compose BucketDenied"] == 3
        assert metered.trouble is None

    run_virtual(scenario())


def test_requests_are_counted_and_copied_bytes_are_not():
    async def scenario():
        metered = MeteredBucket(bucket := bucket_with())
        await metered.compose("data/new", PARTS)
        assert metered.count(BILLED_AS_PUT) == bucket.puts == 5
        assert (metered.bytes_out, metered.bytes_in) == (len(INDEX + b"trailer"), 0)

    run_virtual(scenario())
