"""Tests that the bucket self-test rejects each store that violates the contract, with a specific message."""

import asyncio
from contextlib import suppress

import pytest
from automq_broker.adapters.bucket.selftest import check_bucket, check_for_new_cluster
from automq_broker.assembly import bucket as assembly
from automq_broker.kernel.errors import Refused
from automq_broker.ports import BucketDenied, BucketUnavailable, PreconditionFailed
from fakes.storage.flawed_buckets import ChecksThenWrites, EndsListingsEarly, OneWritePerSecond, SwapsMissingKeys
from fakes.storage.memory_bucket import Faults, MemoryBucket
from fakes.virtual_time import run_virtual


class IgnoresIfNoneMatch(MemoryBucket):
    async def put(self, key, segments, *, if_absent=False):
        return await super().put(key, segments)


class IgnoresIfMatch(MemoryBucket):
    async def put_if_match(self, key, data, etag):
        return await super().put(key, [data])


class RefusesIfMatch(MemoryBucket):
    async def put_if_match(self, key, data, etag):
        raise PreconditionFailed(key)


class DeniesSwapOfMissingKey(MemoryBucket):
    async def put_if_match(self, key, data, etag):
        if key not in self.store.objects:
            raise BucketDenied("400 InvalidRequest")
        return await super().put_if_match(key, data, etag)


class ListsWholeSegments(MemoryBucket):
    async def list(self, prefix, start_after=""):
        return await super().list(prefix.removesuffix("/") + "/", start_after)


class StoresAndRefuses(MemoryBucket):
    async def put(self, key, segments, *, if_absent=False):
        existed = key in self.store.objects
        await super().put(key, segments)
        if if_absent and existed:
            raise PreconditionFailed(key)
        return self.store.objects[key].etag


class ConstantEtag(MemoryBucket):
    async def get_with_etag(self, key):
        return (await super().get_with_etag(key))[0], "same"

    async def put_if_match(self, key, data, etag):
        await super().put(key, [data])
        return "same"


class StaleLists(MemoryBucket):
    async def list(self, prefix, start_after=""):
        return []


class ListsFromTheBeginning(MemoryBucket):
    async def list(self, prefix, start_after=""):
        return await super().list(prefix)


class NeverDeletes(MemoryBucket):
    async def delete_many(self, keys):
        return


class NoRanges(MemoryBucket):
    async def get(self, key, start=0, end=None):
        return await super().get(key)


@pytest.mark.parametrize(
    ("kind", "words"),
    [
        (IgnoresIfNoneMatch, "ignores If-None-Match"),
        (IgnoresIfMatch, "ignores If-Match"),
        (RefusesIfMatch, "refuses If-Match on PUT although the ETag matches"),
        (StoresAndRefuses, "stored it all the same"),
        (ConstantEtag, "ETag did not change"),
        (StaleLists, "listings are not consistent"),
        (ListsFromTheBeginning, "no listing would end"),
        (NeverDeletes, "still shows a key"),
        (NoRanges, "ranged reads"),
    ],
)
def test_store_that_violates_the_contract_is_rejected_with_the_reason(kind, words):
    bucket = kind()
    with pytest.raises(Refused, match=words):
        asyncio.run(check_bucket(bucket, "n1"))
    assert kind is NeverDeletes or bucket.store.keys() == []


@pytest.mark.parametrize(
    ("kind", "words"),
    [
        (SwapsMissingKeys, "accepts If-Match on a missing key"),
        (DeniesSwapOfMissingKey, "could not finish: 400 InvalidRequest"),
        (EndsListingsEarly, "skips or reorders keys"),
    ],
)
def test_store_that_earlier_releases_accepted_starts_with_a_warning(kind, words, monkeypatch, caplog):
    bucket = kind()
    monkeypatch.setattr(assembly, "open_bucket", lambda *_: bucket)

    async def start():
        async with assembly.checked_bucket("s3://orders", print):
            pass

    asyncio.run(start())
    (warning,) = caplog.records
    assert words in warning.getMessage()
    assert bucket.store.keys() == []


@pytest.mark.parametrize("kind", [OneWritePerSecond, ListsWholeSegments])
def test_store_with_the_limits_of_gcs_or_azure_passes_at_the_first_attempt(kind):
    bucket = kind()
    bucket.store.plant("selftest/alive-0000000001", b"of another broker")
    assert run_virtual(check_bucket(bucket, "n1")) == []
    assert bucket.store.keys() == ["selftest/alive-0000000001"]


@pytest.mark.parametrize("seed", range(20))
def test_start_on_an_unreliable_store_leaves_no_keys_of_its_failed_attempts(seed, monkeypatch):
    bucket = MemoryBucket(faults=Faults(unavailable=0.4, timeout_applied=0.3), seed=seed)
    monkeypatch.setattr(assembly, "open_bucket", lambda *_: bucket)

    async def start():
        async with assembly.checked_bucket("s3://orders", lambda _: None):
            pass

    run_virtual(start())
    assert bucket.store.keys() == []


@pytest.mark.parametrize(("check_s", "within_s"), [(0, 0), (5, 7)])
def test_a_takeover_does_not_wait_for_the_check_of_a_slow_store(check_s, within_s, monkeypatch):
    monkeypatch.setattr(assembly, "open_bucket", lambda *_: MemoryBucket(faults=Faults(latency_s=(2.0, 8.0))))

    async def seconds_to_open():
        began = asyncio.get_running_loop().time()
        async with assembly.checked_bucket("s3://orders", print, check_s=check_s):
            return asyncio.get_running_loop().time() - began

    assert run_virtual(seconds_to_open()) <= within_s


def test_cancelled_check_deletes_its_keys():
    async def scenario():
        bucket = MemoryBucket(faults=Faults(latency_s=(0.01, 0.01)))
        check = asyncio.ensure_future(check_bucket(bucket, "n1"))
        while not bucket.requests["list"]:
            await asyncio.sleep(0.001)
        check.cancel()
        await asyncio.wait([check])
        return check.cancelled(), bucket.store.keys()

    assert run_virtual(scenario()) == (True, [])


def test_denied_access_is_refused_with_the_reason():
    with pytest.raises(Refused, match="AccessDenied"):
        asyncio.run(check_bucket(MemoryBucket(faults=Faults(denied=True)), "n1"))


def test_unreachable_store_is_a_retriable_error():
    bucket = MemoryBucket(faults=Faults(outage=True))
    with pytest.raises(BucketUnavailable):
        asyncio.run(check_bucket(bucket, "n1"))
    bucket.faults.outage = False
    asyncio.run(check_bucket(bucket, "n2"))
    assert bucket.store.keys() == []


def test_store_that_fails_every_third_request_passes_within_a_few_checks() -> None:
    bucket = MemoryBucket(faults=Faults(unavailable=0.3, timeout_applied=0.1))
    passed = 0
    for attempt in range(100):
        with suppress(BucketUnavailable):
            run_virtual(check_bucket(bucket, f"n{attempt:03}"))
            passed += 1
    assert passed >= 25


def test_a_check_outlasts_a_second_of_throttling() -> None:
    async def scenario() -> None:
        bucket = MemoryBucket(faults=Faults(latency_s=(0.01, 0.01)))
        check = asyncio.ensure_future(check_bucket(bucket, "n1"))
        while not bucket.requests["list"]:
            await asyncio.sleep(0.001)
        bucket.faults.outage = True
        await asyncio.sleep(1)
        assert not check.done()
        bucket.faults.outage = False
        await check
        assert bucket.store.keys() == []

    run_virtual(scenario())


@pytest.mark.parametrize(
    ("kind", "words"), [(EndsListingsEarly, "skips or reorders"), (ChecksThenWrites, "not atomic")]
)
def test_new_cluster_refuses_a_store_that_an_existing_one_tolerates(kind, words):
    bucket = kind()
    run_virtual(check_bucket(bucket, "n1"))
    with pytest.raises(Refused, match=f"a new cluster could lose records.*{words}"):
        run_virtual(check_for_new_cluster(bucket, "n1"))
    assert bucket.store.keys() == []


@pytest.mark.parametrize(("kind", "limit_s"), [(MemoryBucket, 1), (SwapsMissingKeys, 1), (OneWritePerSecond, 6)])
def test_check_of_a_new_cluster_accepts_a_safe_store_quickly(kind, limit_s):
    bucket = kind()
    run_virtual(asyncio.wait_for(check_for_new_cluster(bucket, "n1"), limit_s))
    assert bucket.store.keys() == []
