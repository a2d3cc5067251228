"""Tests the behaviour of the directory bucket beyond the common bucket contract."""

import asyncio
import errno
import fcntl
import os
import subprocess
import sys
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest
from automq_broker.adapters.bucket.directory import locks
from automq_broker.adapters.bucket.directory.bucket import DirectoryBucket
from automq_broker.adapters.bucket.directory.errors import translated
from automq_broker.adapters.filesystem.files import remove_abandoned, temporary_name, walk, write_all
from automq_broker.adapters.process import yielding
from automq_broker.adapters.process.io_threads import BucketThreads
from automq_broker.adapters.process.yielding import STEP_BYTES
from automq_broker.kernel.errors import Bug
from automq_broker.ports import BucketDenied, BucketUnavailable, NotFound, PreconditionFailed
from hypothesis import given, settings
from hypothesis import strategies as st

INCREMENT = """
import asyncio, sys
from pathlib import Path
from automq_broker.adapters.bucket.directory.bucket import DirectoryBucket
from automq_broker.ports import PreconditionFailed

async def main():
    bucket = DirectoryBucket(Path(sys.argv[1]))
    done = 0
    while done < 25:
        data, etag = await bucket.get_with_etag("meta/head")
        try:
            await bucket.put_if_match("meta/head", b"%d" % (int(data) + 1), etag)
        except PreconditionFailed:
            continue
        done += 1
        if done == 12:
            (bucket.root / ".lock").unlink(missing_ok=True)
            (bucket.root / ".lock-meta").unlink(missing_ok=True)

asyncio.run(main())
"""


@pytest.mark.thorough
def test_concurrent_swaps_lose_no_update_even_if_the_lock_file_is_deleted(tmp_path):
    bucket = DirectoryBucket(tmp_path)
    asyncio.run(bucket.put("meta/head", [b"0"]))
    environment = {**os.environ, "PYTHONPATH": str(Path(sys.modules[DirectoryBucket.__module__].__file__).parents[2])}
    processes = [subprocess.Popen([sys.executable, "-c", INCREMENT, str(tmp_path)], env=environment) for _ in range(2)]
    assert [process.wait(timeout=60) for process in processes] == [0, 0]
    assert asyncio.run(bucket.get_with_etag("meta/head"))[0] == b"50"


def test_only_keys_are_listed_and_no_temporary_file_is_left(tmp_path):
    async def scenario():
        bucket = DirectoryBucket(tmp_path)
        await bucket.put("data/00/1", [b"x"])
        await bucket.put("data/00/1", [b"y"])
        with pytest.raises(PreconditionFailed):
            await bucket.put("data/00/1", [b"z"], if_absent=True)
        assert [found.key for found in await bucket.list("")] == ["data/00/1"]
        assert list((tmp_path / ".tmp").iterdir()) == []

    asyncio.run(scenario())


@pytest.mark.parametrize("key", ["", "/etc/passwd", "../x", "a/../x", "a//b", "a/.", ".tmp/x", ".lock", "a\0b"])
def test_a_key_that_would_leave_the_bucket_is_a_bug(tmp_path, key):
    bucket = DirectoryBucket(tmp_path)
    for call in (bucket.put(key, [b"x"]), bucket.get(key), bucket.head(key), bucket.delete_many([key])):
        with pytest.raises(Bug):
            asyncio.run(call)


@pytest.mark.parametrize(
    ("number", "family", "words"),
    [
        (errno.ENOSPC, BucketUnavailable, "disk is full"),
        (errno.EDQUOT, BucketUnavailable, "disk is full"),
        (errno.EIO, BucketUnavailable, "k: "),
        (errno.EACCES, BucketDenied, "Permission denied"),
        (errno.EROFS, BucketDenied, "Read-only"),
        (errno.ENOENT, NotFound, "not found"),
    ],
)
def test_each_file_system_error_maps_to_one_error_class(number, family, words):
    with pytest.raises(family, match=words), translated("k"):
        raise OSError(number, os.strerror(number))


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs /dev/full")
def test_full_disk_fails_the_write_with_a_clear_message():
    with (
        pytest.raises(BucketUnavailable, match="disk is full"),
        translated("data/1"),
        open("/dev/full", "wb", 0) as full,
    ):
        write_all(full.fileno(), [b"x" * 4096])


def disk_with(monkeypatch, *, size_mib, free_mib):
    reported = SimpleNamespace(f_frsize=1 << 20, f_blocks=size_mib, f_bavail=free_mib)
    monkeypatch.setattr(os, "statvfs", lambda _: reported)


@pytest.mark.parametrize(("size_mib", "free_mib"), [(100_000, 63), (100, 4)])
def test_data_writes_leave_space_for_the_commit_that_deletes_them(tmp_path, monkeypatch, size_mib, free_mib):
    async def main():
        bucket = DirectoryBucket(tmp_path)
        disk_with(monkeypatch, size_mib=size_mib, free_mib=free_mib)
        with pytest.raises(BucketUnavailable, match="disk is full"):
            await bucket.put("data/0/1", [b"records"], if_absent=True)
        await bucket.put_if_match("meta/head", b"2", await bucket.put("meta/head", [b"1"]))
        await bucket.put("producers/1/1", [b"kept before the last records go"])
        assert [each.key for each in await bucket.list("")] == ["meta/head", "producers/1/1"]
        assert not list((tmp_path / ".tmp").iterdir())
        disk_with(monkeypatch, size_mib=size_mib, free_mib=free_mib + 1)
        await bucket.put("data/0/1", [b"records"], if_absent=True)
        await bucket.close()

    asyncio.run(main())


def test_file_system_that_reports_no_size_accepts_data(tmp_path, monkeypatch):
    disk_with(monkeypatch, size_mib=0, free_mib=0)
    asyncio.run(DirectoryBucket(tmp_path).put("data/0/1", [b"records"]))


def test_short_write_is_continued(tmp_path, monkeypatch):
    sizes = iter([2, 4, 100])
    monkeypatch.setattr(os, "writev", lambda fd, parts: os.write(fd, b"".join(parts)[: next(sizes)]))
    with open(tmp_path / "file", "wb", 0) as file:
        write_all(file.fileno(), [b"abcde", b"", b"fgh", b"i"])
    assert (tmp_path / "file").read_bytes() == b"abcdefghi"


def test_only_large_writes_yield_the_cpu_between_steps(tmp_path, monkeypatch):
    offered_at, path = [], tmp_path / "file"
    monkeypatch.setattr(yielding, "yield_cpu", lambda: offered_at.append(path.stat().st_size))
    segments = [bytes([number]) * (STEP_BYTES // 2) for number in range(3)]
    with open(path, "wb", 0) as file:
        write_all(file.fileno(), segments)
        write_all(file.fileno(), [b"small"])
    assert offered_at == [STEP_BYTES]
    assert path.read_bytes() == b"".join(segments) + b"small"


@pytest.mark.parametrize(("offer_s", "offers"), [(0, 99), (10, 10)], ids=["nobody takes them", "a busy CPU"])
def test_yielding_at_most_doubles_the_time_of_a_write(monkeypatch, offer_s, offers):
    spent = []
    monkeypatch.setattr(yielding, "yield_cpu", lambda: spent.append(offer_s))
    for _ in yielding.with_cpu_yields(range(100), lambda: sum(spent)):
        spent.append(1)
    assert spent.count(offer_s) == offers


def test_lock_stays_exclusive_if_its_file_is_deleted_while_waiting(tmp_path, monkeypatch):
    flock, lock_file = fcntl.flock, tmp_path / ".lock-meta"

    def deleted_meanwhile(fd, how):
        monkeypatch.setattr(fcntl, "flock", flock)
        lock_file.unlink()
        flock(fd, how)

    monkeypatch.setattr(fcntl, "flock", deleted_meanwhile)
    with (
        locks.area_lock(tmp_path, tmp_path / "meta/head"),
        open(lock_file, "a") as other,
        pytest.raises(BlockingIOError),
    ):
        flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)


def test_opening_a_file_as_the_bucket_directory_is_denied(tmp_path):
    (tmp_path / "file").write_text("x")
    with pytest.raises((BucketDenied, NotFound)):
        DirectoryBucket(tmp_path / "file")


def test_deleted_directory_is_recreated_by_the_next_write(tmp_path):
    import shutil

    async def scenario():
        bucket = DirectoryBucket(tmp_path / "b")
        await bucket.put("data/00/1", [b"x"])
        shutil.rmtree(tmp_path / "b")
        with pytest.raises(NotFound):
            await bucket.get("data/00/1")
        await bucket.put("data/00/1", [b"y"])
        assert await bucket.get("data/00/1") == b"y"

    asyncio.run(scenario())


def test_only_temporary_files_of_dead_processes_are_removed(tmp_path):
    dead, alive, young, folder = (tmp_path / temporary_name() for _ in range(4))
    foreign = tmp_path / "of-another-program"
    folder.mkdir()
    os.utime(folder, (1000, 1000))
    for path in (dead, alive, young, foreign):
        path.write_text("x")
        os.utime(path, (1000, 1000))
    os.utime(young, (9000, 9000))
    with open(alive) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        remove_abandoned(tmp_path, older_than_s=600, now_s=9100)
    assert set(tmp_path.iterdir()) == {alive, young, foreign, folder}


def test_a_deletion_also_removes_what_a_crash_left_before_a_quick_restart(tmp_path):
    async def scenario():
        bucket = DirectoryBucket(tmp_path)
        left = tmp_path / ".tmp" / temporary_name()
        left.write_text("records")
        os.utime(left, (1000, 1000))
        await bucket.delete_many(["data/00/1"])
        await bucket.close()
        assert not left.exists()

    asyncio.run(scenario())


def test_a_large_object_written_twice_with_equal_bytes_still_changes_its_etag(tmp_path):
    async def scenario():
        bucket = DirectoryBucket(tmp_path)
        blob = bytes(300_000)
        tags = {await bucket.put("data/00/1", [blob]) for _ in range(4)}
        assert len(tags) == 4

    asyncio.run(scenario())


names = st.text(alphabet="ab-0/", min_size=1, max_size=6).filter(
    lambda key: all(part for part in key.split("/")) and not key.startswith(".")
)


@settings(max_examples=50, deadline=None)
@given(keys=st.sets(names, max_size=12), prefix=st.text("ab-0/", max_size=3), after=st.text("ab-0/", max_size=4))
def test_listing_is_in_the_order_of_whole_keys(tmp_path_factory, keys, prefix, after):
    root = tmp_path_factory.mktemp("walk")
    kept = [key for key in sorted(keys) if not any(other.startswith(key + "/") for other in keys)]
    for key in kept:
        (root / key).parent.mkdir(parents=True, exist_ok=True)
        (root / key).write_text("x")
    expected = [key for key in kept if key.startswith(prefix) and key > after]
    assert list(walk(root, prefix, after)) == expected


@settings(max_examples=30, deadline=None)
@given(st.lists(st.binary(max_size=50), max_size=1200))
def test_buffers_are_written_consecutively(tmp_path_factory, segments):
    path = tmp_path_factory.mktemp("write") / "file"
    with open(path, "wb", 0) as file:
        write_all(file.fileno(), segments)
    assert path.read_bytes() == b"".join(segments)


def test_a_cancelled_write_returns_only_when_its_buffers_are_free():
    async def scenario():
        threads, release, done = BucketThreads("t", 1), threading.Event(), []

        def work():
            release.wait(10)
            done.append(True)

        task = asyncio.create_task(threads.write(work))
        await asyncio.sleep(0.02)
        for _ in range(3):
            task.cancel()
            await asyncio.sleep(0.01)
            assert not task.done()
        release.set()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert done == [True]
        threads.close()

    asyncio.run(scenario())


def test_hanging_write_does_not_block_exit_after_close():
    async def scenario():
        threads, release = BucketThreads("t", 1), threading.Event()
        task = asyncio.create_task(threads.write(lambda: release.wait(20)))
        await asyncio.sleep(0.02)
        task.cancel()
        threads.close()
        with pytest.raises(asyncio.CancelledError):
            await asyncio.wait_for(task, 5)
        assert not release.is_set()
        release.set()

    asyncio.run(scenario())


@pytest.mark.parametrize("first", ["meta/head", "wal/1/claim"])
@pytest.mark.parametrize("leaves_mount_point", [False, True])
def test_no_object_is_stored_while_the_directory_is_missing(
    tmp_path: Path, first: str, leaves_mount_point: bool
) -> None:
    async def scenario() -> None:
        root = tmp_path / "b"
        bucket = DirectoryBucket(root)
        try:
            await bucket.put(first, [b"first"])
            root.rename(tmp_path / "away")
            if leaves_mount_point:
                root.mkdir()
            for key in ("data/1", "wal/1/2"):
                with pytest.raises(BucketUnavailable, match="unmounted"):
                    await bucket.put(key, [b"acknowledged"], if_absent=True)
            (tmp_path / "away").rename(root)
            await bucket.put("wal/1/2", [b"acknowledged"], if_absent=True)
        finally:
            await bucket.close()

    asyncio.run(scenario())


def test_broker_that_only_read_the_head_does_not_recreate_a_missing_directory(tmp_path: Path) -> None:
    async def scenario() -> None:
        root = tmp_path / "b"
        controller, follower = DirectoryBucket(root), DirectoryBucket(root)
        try:
            await controller.put("meta/head", [b"first"])
            await follower.get_with_etag("meta/head")
            root.rename(tmp_path / "away")
            with pytest.raises(BucketUnavailable, match="unmounted"):
                await follower.put("data/1", [b"acknowledged"], if_absent=True)
        finally:
            await controller.close()
            await follower.close()

    asyncio.run(scenario())


def test_head_swap_does_not_recreate_a_moved_directory(tmp_path: Path) -> None:
    async def scenario() -> None:
        root = tmp_path / "b"
        bucket = DirectoryBucket(root)
        try:
            etag = await bucket.put("meta/head", [b"first"])
            root.rename(tmp_path / "away")
            with pytest.raises(BucketUnavailable, match="unmounted"):
                await bucket.put_if_match("meta/head", b"second", etag)
            assert not root.exists(), "`mv` would put the directory into it"
        finally:
            await bucket.close()

    asyncio.run(scenario())


def test_put_fails_if_the_directory_disappears_during_it(tmp_path, monkeypatch):
    async def scenario():
        root = tmp_path / "b"
        bucket = DirectoryBucket(root)
        make_directory = bucket._names.make_directory

        def gone_just_before(path):
            if not (tmp_path / "away").exists():
                root.rename(tmp_path / "away")
            make_directory(path)

        try:
            await bucket.put("meta/head", [b"first"])
            await bucket.get_with_etag("meta/head")
            monkeypatch.setattr(bucket._names, "make_directory", gone_just_before)
            with pytest.raises(BucketUnavailable, match="unmounted"):
                await bucket.put("data/1", [b"acknowledged"], if_absent=True)
        finally:
            await bucket.close()

    asyncio.run(scenario())


@pytest.mark.parametrize("leaves_mount_point", [False, True])
def test_missing_directory_is_an_outage_not_an_empty_bucket(tmp_path: Path, leaves_mount_point: bool) -> None:
    async def scenario() -> None:
        root = tmp_path / "b"
        bucket = DirectoryBucket(root)
        try:
            await bucket.put("meta/head", [b"first"])
            await bucket.put("data/1", [b"records"])
            root.rename(tmp_path / "away")
            if leaves_mount_point:
                root.mkdir()
            for call in (bucket.get, bucket.get_with_etag, bucket.head, bucket.list):
                with pytest.raises(BucketUnavailable, match="unmounted"):
                    await call("data/1")
            with pytest.raises(BucketUnavailable, match="unmounted"):
                await bucket.delete_many(["data/1"])
            (tmp_path / "away").rename(root)
            assert await bucket.get("data/1") == b"records"
            with pytest.raises(NotFound):
                await bucket.get("data/2")
        finally:
            await bucket.close()

    asyncio.run(scenario())


@pytest.mark.parametrize("key", ["wal/1/2", "data/1"])
@pytest.mark.parametrize("leaves_mount_point", [False, True])
def test_put_in_progress_does_not_recreate_the_directory(tmp_path, monkeypatch, key, leaves_mount_point):
    async def scenario():
        root = tmp_path / "b"
        bucket = DirectoryBucket(root)
        make_directory = bucket._names.make_directory

        def gone_just_before(path):
            if not (tmp_path / "away").exists():
                root.rename(tmp_path / "away")
                if leaves_mount_point:
                    root.mkdir()
            make_directory(path)

        try:
            await bucket.put("wal/1/claim", [b"first"])
            monkeypatch.setattr(bucket._names, "make_directory", gone_just_before)
            with pytest.raises(BucketUnavailable, match="unmounted"):
                await bucket.put(key, [b"acknowledged"], if_absent=True)
            assert root.exists() == leaves_mount_point
        finally:
            await bucket.close()

    asyncio.run(scenario())


def test_write_is_retriable_if_its_temporary_file_is_removed(tmp_path, monkeypatch):
    async def scenario():
        bucket = DirectoryBucket(tmp_path)

        def tidied_up_before(call):
            def tidied(*arguments):
                for path in (tmp_path / ".tmp").iterdir():
                    path.unlink()
                return call(*arguments)

            return tidied

        try:
            etag = await bucket.put("meta/head", [b"first"])
            monkeypatch.setattr(locks, "_flocked", tidied_up_before(locks._flocked))
            monkeypatch.setattr(bucket, "_link", tidied_up_before(bucket._link))
            with pytest.raises(BucketUnavailable):
                await bucket.put("data/1", [b"records"], if_absent=True)
            with pytest.raises(BucketUnavailable):
                await bucket.put_if_match("meta/head", b"second", etag)
        finally:
            await bucket.close()

    asyncio.run(scenario())


@pytest.mark.parametrize(
    ("frozen_in", "is_new"),
    [("wal/3/7/0", True), ("data/00/3", True), ("wal/3/claim", False), ("producers/3/7", False)],
)
def test_writer_frozen_during_a_rename_blocks_no_other_broker(tmp_path, monkeypatch, frozen_in, is_new):
    is_frozen, thaw = threading.Event(), threading.Event()

    def freezing(change):
        def changed(source, target):
            if target == tmp_path / frozen_in:
                is_frozen.set()
                thaw.wait()
            change(source, target)

        return changed

    async def scenario():
        frozen, other = DirectoryBucket(tmp_path), DirectoryBucket(tmp_path)
        etags = {key: await other.put(key, [b"first"]) for key in ("meta/head", "wal/1/claim")}
        stuck = asyncio.ensure_future(frozen.put(frozen_in, [b"x"], if_absent=is_new))
        await asyncio.to_thread(is_frozen.wait)
        writes = [other.put_if_match(key, b"second", etag) for key, etag in etags.items()]
        writes += [other.put(key, [b"y"], if_absent=True) for key in ("wal/1/5/0", "data/00/1")]
        writes += [other.put("producers/1/5", [b"y"]), other.delete_many(["data/00/2"])]
        done, waiting = await asyncio.wait(map(asyncio.ensure_future, writes), timeout=5)
        thaw.set()
        await asyncio.gather(stuck, *done, *waiting)
        assert not waiting

    monkeypatch.setattr(os, "link", freezing(os.link))
    monkeypatch.setattr(os, "replace", freezing(os.replace))
    asyncio.run(scenario())


async def read_in_doubt(bucket, key):
    bucket._names.in_doubt.add(bucket.root / key)
    await bucket.get_with_etag(key)


REPLACING = {
    "put": lambda bucket, key: bucket.put(key, [b"other"]),
    "delete": lambda bucket, key: bucket.delete_many([key]),
    "written anew": read_in_doubt,
}
CHANGING = {**REPLACING, "new": lambda bucket, key: bucket.put(f"{key}-new", [b"new"], if_absent=True)}


async def waits_for_lock(change, file, how):
    held = os.open(file, os.O_RDWR)
    try:
        fcntl.flock(held, how)
        changing = asyncio.ensure_future(change)
        _, waiting = await asyncio.wait([changing], timeout=0.3)
    finally:
        os.close(held)
    await changing
    return bool(waiting)


@pytest.mark.parametrize("change", REPLACING)
def test_swap_is_atomic_between_its_comparison_and_its_rename(tmp_path, change):
    async def scenario():
        bucket = DirectoryBucket(tmp_path)
        await bucket.put("wal/3/claim", [b"first"])
        assert await waits_for_lock(REPLACING[change](bucket, "wal/3/claim"), tmp_path / ".lock-wal-3", fcntl.LOCK_SH)

    asyncio.run(scenario())


def test_swaps_that_wait_for_a_frozen_controller_leave_threads_for_reads(tmp_path, monkeypatch):
    """An overdue swap is retried repeatedly."""
    monkeypatch.setattr(locks, "_LOCK_WAIT_S", 0.1)

    async def scenario():
        bucket = DirectoryBucket(tmp_path)
        etag = await bucket.put("meta/head", [b"first"])
        held = os.open(tmp_path / ".lock-meta", os.O_RDWR)
        try:
            fcntl.flock(held, fcntl.LOCK_EX)
            swaps = [asyncio.ensure_future(bucket.put_if_match("meta/head", b"second", etag)) for _ in range(8)]
            await asyncio.sleep(0)
            assert await asyncio.wait_for(bucket.get("meta/head"), 5) == b"first"
            for swap in swaps:
                with pytest.raises(BucketUnavailable, match="frozen"):
                    await swap
        finally:
            os.close(held)
        await bucket.put_if_match("meta/head", b"second", etag)

    asyncio.run(scenario())
