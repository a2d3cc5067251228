"""Contract tests for every bucket implementation: the in-memory fake, the directory, a real S3 server and moto."""

import asyncio
import os
import shutil
from dataclasses import replace
from itertools import count, pairwise

import crc32c
import pytest
from automq_broker.adapters.bucket.directory.bucket import DirectoryBucket
from automq_broker.adapters.bucket.selftest import check_bucket, detect_features
from automq_broker.adapters.bucket.uri import open_bucket, parse_bucket_uri
from automq_broker.adapters.process.io_threads import OBJECT_CONCURRENCY
from automq_broker.bucket_client.retries import retry_briefly
from automq_broker.kernel.errors import Corrupt
from automq_broker.ports import (
    BucketUnavailable,
    CopiedRange,
    CopyFailed,
    CopyUnsupported,
    NotFound,
    PreconditionFailed,
)
from fakes.storage.azurite import azurite
from fakes.storage.ceph import ceph
from fakes.storage.faulty_s3 import RawResponse, faulty_s3
from fakes.storage.gcs import fake_gcs
from fakes.storage.memory_bucket import MemoryBucket
from fakes.storage.minio import minio
from fakes.storage.s3_server import CREDENTIALS
from fakes.storage.seaweed import seaweed

KINDS = ["memory", "directory", "seaweed", "moto"]
KINDS += ["gcs", pytest.param("azure", marks=[pytest.mark.thorough, pytest.mark.skip_in_ci])]
SKIP_IN_CI = [pytest.mark.thorough, pytest.mark.skip_in_ci]
NEEDS_CEPH = pytest.mark.skipif(not shutil.which("radosgw"), reason="apt-get install ceph-mon ceph-osd radosgw")
KINDS += [pytest.param(kind, marks=SKIP_IN_CI) for kind in ("minio_plain", "minio_tls")]
KINDS += [pytest.param("radosgw", marks=[*SKIP_IN_CI, NEEDS_CEPH])]
COPYING_KINDS = {"memory", "directory", "seaweed"}
"""The stores that copy a range and report its CRC32C."""
PREFIXES = count()
PART_BYTES = 5 * 1024 * 1024


@pytest.fixture(scope="module")
def weed(tmp_path_factory):
    with seaweed(tmp_path_factory.mktemp("weed")) as server, server.environment():
        yield server


@pytest.fixture(scope="module")
def moto():
    with faulty_s3() as server:
        yield server


@pytest.fixture(scope="module")
def gcs(tmp_path_factory):
    with fake_gcs(tmp_path_factory.mktemp("gcs")) as server:
        yield server


@pytest.fixture(scope="module")
def azure(tmp_path_factory):
    with azurite(tmp_path_factory.mktemp("azurite")) as server:
        yield server


@pytest.fixture(scope="module")
def minio_plain(tmp_path_factory):
    with minio(tmp_path_factory.mktemp("minio")) as server:
        yield server


@pytest.fixture(scope="module")
def minio_tls(tmp_path_factory):
    with minio(tmp_path_factory.mktemp("minio"), has_tls=True) as server:
        yield server


@pytest.fixture(scope="module")
def radosgw(tmp_path_factory):
    with ceph(tmp_path_factory.mktemp("ceph")) as server:
        yield server


def expect_failure(request, store, reason, raises, *, strict=True):
    """Mark a test that a real store is known to fail. If `strict`, the test fails when that store passes it."""
    if request.node.callspec.params["bucket"].startswith(store):
        request.applymarker(pytest.mark.xfail(reason=reason, raises=raises, strict=strict))


@pytest.fixture(params=KINDS)
def bucket(request, tmp_path, monkeypatch):
    made = make_bucket(request.param, request, tmp_path, monkeypatch)
    yield made
    asyncio.run(made.close())


def make_bucket(kind, request, tmp_path, monkeypatch):
    match kind:
        case "memory":
            return MemoryBucket()
        case "directory":
            return DirectoryBucket(tmp_path / "bucket")
        case "seaweed":
            return open_s3(request.getfixturevalue("weed").uri(prefix=f"p{next(PREFIXES)}"))
        case "gcs" | "azure":
            return open_bucket(request.getfixturevalue(kind).uri(prefix=f"p{next(PREFIXES)}"))
        case "minio_plain" | "minio_tls" | "radosgw":
            for name, value in CREDENTIALS.items():
                monkeypatch.setenv(name, value)
            made = open_s3(request.getfixturevalue(kind).uri(prefix=f"p{next(PREFIXES)}"))
            return made if kind == "radosgw" else with_retries(made)
        case _:
            server = request.getfixturevalue("moto")
            for name, value in server.environment.items():
                monkeypatch.setenv(name, value)
            return open_s3(server.uri(prefix=f"p{next(PREFIXES)}"))


def with_retries(bucket):
    """MinIO closes the connection after a refused write, so the next request can meet a reset. Brokers retry it too."""

    def retried(call):
        return lambda *arguments, **options: retry_briefly(lambda: call(*arguments, **options))

    for name in ("get", "get_with_etag", "head", "put", "put_if_match", "compose"):
        setattr(bucket, name, retried(getattr(bucket, name)))
    return bucket


def open_s3(uri):
    from automq_broker.adapters.bucket.s3.bucket import open_s3_bucket

    return open_s3_bucket(parse_bucket_uri(uri), part_bytes=PART_BYTES, single_put_bytes=PART_BYTES)


def test_stored_object_can_be_read_whole_and_by_range(bucket):
    async def scenario():
        segments = [b"abc", bytearray(b"defg"), memoryview(b"xhijx")[1:4], b""]
        await bucket.put("data/00/1", segments)
        assert bytes(await bucket.get("data/00/1")) == b"abcdefghij"
        assert bytes(await bucket.get("data/00/1", 2, 5)) == b"cde"
        assert bytes(await bucket.get("data/00/1", 7)) == b"hij"
        assert bytes(await bucket.get("data/00/1", 9, 10)) == b"j"

    asyncio.run(scenario())


@pytest.mark.parametrize(("version", "is_versioned"), [(None, False), ("null", False), ("3HL4kqtJ", True)])
def test_a_put_shows_whether_the_bucket_keeps_versions(moto, monkeypatch, version, is_versioned):
    for name, value in moto.environment.items():
        monkeypatch.setenv(name, value)
    headers = [("ETag", '"1"'), *([("x-amz-version-id", version)] if version else [])]
    monkeypatch.setattr(moto, "instead", lambda _: RawResponse("200 OK", headers, b""))

    async def scenario():
        bucket = open_s3(moto.uri())
        await bucket.put("relay/1", [b"x"])
        await bucket.close()
        return bucket.keeps_versions

    assert asyncio.run(scenario()) == is_versioned


def test_range_beyond_the_object_is_an_error_not_a_short_read(bucket):
    async def scenario():
        await bucket.put("data/00/1", [b"0123456789"])
        for start, end in ((5, 11), (11, 12), (20, 30)):
            with pytest.raises(Corrupt):
                await bucket.get("data/00/1", start, end)

    asyncio.run(scenario())


def test_empty_range_and_empty_object_read_as_no_bytes(bucket):
    async def scenario():
        await bucket.put("data/00/1", [b"0123"])
        assert bytes(await bucket.get("data/00/1", 2, 2)) == b""
        await bucket.put("data/00/2", [])
        assert bytes(await bucket.get("data/00/2")) == b""
        assert (await bucket.head("data/00/2")).size == 0

    asyncio.run(scenario())


def test_a_missing_key_is_not_found(bucket):
    async def scenario():
        for call in (
            lambda: bucket.get("no/such"),
            lambda: bucket.get("no/such", 0, 4),
            lambda: bucket.get_with_etag("no/such"),
            lambda: bucket.head("no/such"),
        ):
            with pytest.raises(NotFound):
                await call()

    asyncio.run(scenario())


def test_put_replaces_and_put_if_absent_does_not(bucket):
    async def scenario():
        await bucket.put("a/key", [b"one"])
        await bucket.put("a/key", [b"two"])
        with pytest.raises(PreconditionFailed):
            await bucket.put("a/key", [b"three"], if_absent=True)
        assert bytes(await bucket.get("a/key")) == b"two"
        await bucket.put("a/other", [b"three"], if_absent=True)
        assert bytes(await bucket.get("a/other")) == b"three"

    asyncio.run(scenario())


def test_exactly_one_concurrent_create_of_a_key_wins(bucket):
    async def scenario():
        async def create(number):
            try:
                await bucket.put("meta/x", [b"%d" % number], if_absent=True)
            except PreconditionFailed:
                return None
            return number

        winners = [got for got in await asyncio.gather(*map(create, range(6))) if got is not None]
        assert len(winners) == 1
        assert bytes(await bucket.get("meta/x")) == b"%d" % winners[0]

    asyncio.run(scenario())


def test_put_if_match_replaces_only_the_matching_etag(bucket):
    async def scenario():
        first = await bucket.put("meta/head", [b"one"])
        second = await bucket.put_if_match("meta/head", b"two", first)
        assert second != first
        with pytest.raises(PreconditionFailed):
            await bucket.put_if_match("meta/head", b"three", first)
        assert await bucket.get_with_etag("meta/head") == (b"two", second)

    asyncio.run(scenario())


def test_put_if_match_does_not_create_a_missing_key(bucket, request):
    expect_failure(request, "minio", "MinIO ignores If-Match on a missing key", pytest.fail.Exception)

    async def scenario():
        etag = await bucket.put("meta/head", [b"one"])
        with pytest.raises(PreconditionFailed):
            await bucket.put_if_match("meta/none", b"x", etag)

    asyncio.run(scenario())


def test_exactly_one_concurrent_put_if_match_wins(bucket, request):
    expect_failure(request, "radosgw", "Ceph 16 can answer a loser with 500", BucketUnavailable, strict=False)

    async def scenario():
        etag = await bucket.put("meta/head", [b"start"])

        async def replace(number):
            try:
                return await bucket.put_if_match("meta/head", b"%d" % number, etag)
            except PreconditionFailed:
                return None

        won = [got for got in await asyncio.gather(*map(replace, range(4))) if got is not None]
        assert len(won) == 1
        assert (await bucket.get_with_etag("meta/head"))[1] == won[0]

    asyncio.run(scenario())


def test_changed_bytes_change_the_etag_and_all_calls_agree_on_it(bucket, request):
    lists_etags = request.node.callspec.params["bucket"] != "gcs"  # see ports.ObjectStat

    async def scenario():
        tags = []
        for data in (b"a", b"b", b"a" * 300_000, b"b" * 300_000):
            etag = await bucket.put("meta/k", [data])
            assert (await bucket.get_with_etag("meta/k"))[1] == etag
            stat = await bucket.head("meta/k")
            assert (stat.key, stat.size, stat.etag) == ("meta/k", len(data), etag)
            assert [found.etag for found in await bucket.list("meta/k")] == [etag if lists_etags else ""]
            tags.append(etag)
        assert len(set(tags)) == len(tags)

    asyncio.run(scenario())


@pytest.mark.parametrize("kind", KINDS)
def test_clusters_with_similar_prefixes_do_not_see_each_others_keys(kind, request, tmp_path, monkeypatch):
    number = next(PREFIXES)
    monkeypatch.setitem(globals(), "PREFIXES", iter([f"{number}x", f"{number}x-2", f"{number}xdata"]))
    own, *neighbours = (make_bucket(kind, request, tmp_path / name, monkeypatch) for name in ("x", "x-2", "xdata"))

    async def scenario():
        for each in (own, *neighbours):
            await each.put("data/00/1", [b"x"])
        listed = [each.key for prefix in ("", "data/") for each in await own.list(prefix)]
        await own.delete_many(listed)
        assert listed == ["data/00/1"] * 2
        assert [len(await each.list("")) for each in (own, *neighbours)] == [0, 1, 1]
        for each in (own, *neighbours):
            await each.close()

    asyncio.run(scenario())


def test_listing_is_in_key_order_by_prefix_and_starts_after_a_key(bucket):
    async def scenario():
        # These keys have the shapes that the broker uses. No key is a folder of another (a directory could not hold
        # both), and no folder name is a prefix of a sibling (SeaweedFS sorts folders without their slash).
        keys = ["data/0a/1", "data/0a/2", "data/1a/1", "data/1b/7", "meta/head", "meta/snapshot/1"]
        for key in keys:
            await bucket.put(key, [key.encode()])
        assert [found.key for found in await bucket.list("data/")] == keys[:4]
        assert [found.key for found in await bucket.list("data/0a/")] == keys[:2]
        assert [found.key for found in await bucket.list("data/1")] == keys[2:4]
        assert [found.key for found in await bucket.list("data/", "data/0a/1")] == keys[1:4]
        assert [found.key for found in await bucket.list("data/", "data/0b")] == keys[2:4]
        assert [found.size for found in await bucket.list("meta/h")] == [9]
        assert await bucket.list("nothing/") == []
        assert [found.key for found in await bucket.list("")] == keys

    asyncio.run(scenario())


def test_delete_takes_many_keys_and_ignores_missing_ones(bucket):
    async def scenario():
        for number in range(5):
            await bucket.put(f"data/0{number}/k", [b"x"])
        await bucket.delete_many([f"data/0{number}/k" for number in range(1, 8)])
        assert [found.key for found in await bucket.list("data/")] == ["data/00/k"]
        await bucket.delete_many([])
        await bucket.put("data/01/k", [b"again"], if_absent=True)

    asyncio.run(scenario())


def test_keys_may_hold_characters_that_urls_treat_specially(bucket):
    async def scenario():
        for key in ("data/a b", "data/a+b", "data/a%20b", "data/ä", "data/a=b&c"):
            await bucket.put(key, [key.encode()])
            assert bytes(await bucket.get(key, 0, len(key.encode()))) == key.encode()
        assert len(await bucket.list("data/")) == 5

    asyncio.run(scenario())


def test_a_megabyte_in_many_small_segments_arrives_in_order(bucket):
    async def scenario():
        blob = bytes(range(256)) * 4096
        view = memoryview(blob)
        await bucket.put("data/big", [view[at : at + 700] for at in range(0, len(blob), 700)], if_absent=True)
        assert bytes(await bucket.get("data/big")) == blob
        assert bytes(await bucket.get("data/big", 700_001, 700_099)) == blob[700_001:700_099]

    asyncio.run(scenario())


@pytest.mark.sampled(2)
def test_multipart_upload_is_complete_and_keeps_its_condition(bucket, request):
    expect_failure(request, "radosgw", "Ceph 16 completes an upload without an ETag", BucketUnavailable)

    async def scenario():
        blob = os.urandom(1024) * (11 * 1024)
        view = memoryview(blob)
        cuts = [0, 3, 5_000_000, 5_000_001, 9_000_000, len(blob)]
        segments = [view[a:b] for a, b in pairwise(cuts)]
        await bucket.put("data/parts", segments, if_absent=True)
        assert bytes(await bucket.get("data/parts")) == blob
        with pytest.raises(PreconditionFailed):
            await bucket.put("data/parts", [blob[::-1]], if_absent=True)
        assert bytes(await bucket.get("data/parts", 5_242_870, 5_242_890)) == blob[5_242_870:5_242_890]
        await bucket.put("data/parts", [view[:6_000_000]])
        assert (await bucket.head("data/parts")).size == 6_000_000

    asyncio.run(scenario())


def test_startup_self_test_passes_and_leaves_no_objects(bucket, request):
    kind = request.node.callspec.params["bucket"]

    async def scenario():
        for nonce in ("n1", "n2"):
            found = await check_bucket(bucket, nonce)
            assert ["missing key" in each for each in found] == ([True] if kind.startswith("minio") else [])
        found = await detect_features(bucket, "n3")
        assert ["one request each" in each for each in found] == ([True] if kind == "radosgw" else [])
        assert await bucket.list("") == []

    asyncio.run(scenario())


@pytest.mark.sampled(1)
def test_listing_continues_across_pages(bucket):
    async def scenario():
        keys = [f"data/{number % 7}/{number:04d}" for number in range(1003)]
        if not isinstance(bucket, MemoryBucket):
            keys = keys[:30]
        await asyncio.gather(*(bucket.put(key, [b"x"]) for key in keys))
        seen, last = [], ""
        while page := await bucket.list("data/", last):
            seen += [found.key for found in page]
            last = seen[-1]
        assert seen == sorted(keys)

    asyncio.run(scenario())


def test_stream_is_stored_whole_or_not_at_all(bucket):
    content = os.urandom(2 * (8 << 20) + 17)

    async def parts(error=None):
        for start in range(0, len(content), 8 << 20):
            if error and start > 8 << 20:
                raise error
            yield [content[start : start + 5], content[start + 5 : start + (8 << 20)]]

    async def scenario():
        with pytest.raises(Corrupt, match="the source is damaged"):
            await bucket.put_stream("data/a", parts(Corrupt("the source is damaged")), if_absent=True)
        assert await bucket.list("data/") == []
        await bucket.put_stream("data/a", parts(), if_absent=True)
        assert bytes(await bucket.get("data/a")) == content

    asyncio.run(scenario())


def test_more_streamed_copies_than_threads_all_end(bucket):
    """Each copy holds a thread while it reads its source from the same bucket, as in an import."""
    copies = [f"data/copy-{number:02d}" for number in range(OBJECT_CONCURRENCY.writers + 4)]

    async def parts():
        size = (await bucket.head("data/source")).size
        yield [await bucket.get("data/source", 0, size)]

    async def scenario():
        await bucket.put("data/source", [b"records"])
        async with asyncio.timeout(60):
            await asyncio.gather(*(bucket.put_stream(key, parts(), if_absent=True) for key in copies))
        assert [(each.key, each.size) for each in await bucket.list("data/copy-")] == [(key, 7) for key in copies]

    asyncio.run(scenario())


def range_of(key, content, start, end):
    return CopiedRange(key, start, end, crc32c.crc32c(content[start:end]))


def test_object_is_composed_from_checked_copies_or_the_store_says_that_it_cannot(bucket, request):
    content, sent = os.urandom(PART_BYTES + 100), os.urandom(PART_BYTES)
    first, second = range_of("data/a b+c", content, 0, PART_BYTES), range_of("data/a b+c", content, 7, PART_BYTES + 99)
    parts = [first, [sent[:9], memoryview(sent)[9:]], second, [b"index", b"trailer"]]

    async def scenario():
        await detect_features(bucket, "n")
        await bucket.put(first.key, [content])
        if request.node.callspec.params["bucket"] not in COPYING_KINDS:
            with pytest.raises(CopyUnsupported):
                await bucket.compose("data/new", parts)
            assert await bucket.list("data/new") == []
            return
        await bucket.compose("data/new", parts)
        with pytest.raises(PreconditionFailed):
            await bucket.compose("data/new", [second, [b"other"]])
        for wrong in replace(first, crc=first.crc ^ 1), range_of(first.key, content, 101, PART_BYTES + 101):
            with pytest.raises(CopyFailed) as failure:
                await bucket.compose("data/wrong", [wrong, [b"index"]])
            assert not isinstance(failure.value, CopyUnsupported)
        with pytest.raises(NotFound):
            await bucket.compose("data/wrong", [replace(first, key="data/missing"), [b"index"]])
        with pytest.raises(ValueError, match="part 1 of 2 has 5 bytes"):
            await bucket.compose("data/wrong", [[b"small"], first])
        await bucket.delete_many([first.key])
        assert [found.key for found in await bucket.list("data/")] == ["data/new"]
        assert bytes(await bucket.get("data/new")) == content[:PART_BYTES] + sent + content[7:-1] + b"indextrailer"

    asyncio.run(scenario())
