"""Tests a follower's spill files on a real file system."""

import asyncio
from types import SimpleNamespace

import pytest
from automq_broker.adapters.spill import SpillFiles
from automq_broker.ports import SpillFailed

RECORD = b"a customer's address " * 100


def test_a_file_is_read_back_but_never_holds_a_record_in_the_clear(tmp_path):
    async def run():
        spill = SpillFiles(tmp_path / "copies")
        number = await spill.write([RECORD[:7], bytearray(RECORD[7:])])
        assert await spill.read(number) == RECORD
        (file,) = (tmp_path / "copies").iterdir()
        assert b"customer" not in file.read_bytes()
        spill.delete(number)
        with pytest.raises(SpillFailed):
            await spill.read(number)
        await spill.write([b"the next file"])
        assert not file.exists()
        spill.close()

    asyncio.run(run())


@pytest.mark.parametrize("damage", [lambda data: data[:-1], lambda data: b"x" + data[1:-1] + b"y", lambda _: b""])
def test_a_damaged_file_is_refused(tmp_path, damage):
    async def run():
        spill = SpillFiles(tmp_path / "copies")
        number = await spill.write([RECORD])
        (file,) = (tmp_path / "copies").iterdir()
        file.write_bytes(damage(file.read_bytes()))
        with pytest.raises(SpillFailed, match="damaged"):
            await spill.read(number)
        spill.close()

    asyncio.run(run())


def test_a_start_removes_the_files_of_a_crashed_process_and_reports_an_unusable_directory(tmp_path):
    async def run():
        (tmp_path / "copies").mkdir()
        (tmp_path / "copies" / "0").write_bytes(b"left")
        spill = SpillFiles(tmp_path / "copies")
        assert not (tmp_path / "copies").exists()
        (tmp_path / "copies").write_bytes(b"not a directory")
        with pytest.raises(SpillFailed, match="cannot be written"):
            await spill.write([RECORD])
        spill.close()

    asyncio.run(run())


@pytest.mark.parametrize(("total_gib", "free_gib", "room_gib"), [(20, 14, 10.75), (20, 3.25, 0), (1000, 30, 14)])
def test_the_files_leave_enough_space_that_a_kubelet_evicts_no_pod(
    tmp_path, monkeypatch, total_gib, free_gib, room_gib
):
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(total=total_gib << 30, free=free_gib * 2**30))
    assert SpillFiles(tmp_path / "copies").free_bytes() == room_gib * 2**30
