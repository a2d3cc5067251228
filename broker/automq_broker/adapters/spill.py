"""Keeps a follower's copies in temporary files when they exceed its memory, as they do during a bucket outage.

Each file is encrypted with a key of its own that exists only in this process. So deleting the key erases the records,
whatever the file system keeps, and a restart discards all of them. The cipher also detects damage.
"""

import asyncio
import itertools
import shutil
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from automq_broker.contract.private_files import make_private_directory
from automq_broker.ports import Buffer, SpillFailed

_NONCE: Final = bytes(12)
"""SAFETY: a key encrypts only one message."""

_RESERVE_BYTES: Final = 256 << 20
_RESERVE_SHARE: Final = 0.15
_RESERVE_BYTES_MAX: Final = 16 << 30
"""The part of the file system that is left for others. A kubelet evicts pods once less than 10 % or 15 % is free."""


class SpillFiles:
    """The spill files in one directory, which nothing else may use. It implements `ports.Spill`."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._ciphers: dict[int, AESGCM] = {}
        self._numbers = itertools.count()
        self._thread = ThreadPoolExecutor(1, "spill")
        shutil.rmtree(directory, ignore_errors=True)

    def free_bytes(self) -> int:
        """See Spill.free_bytes."""
        try:
            usage = shutil.disk_usage(self._directory.parent)
        except OSError:
            return 0
        return usage.free - min(_RESERVE_BYTES + int(usage.total * _RESERVE_SHARE), _RESERVE_BYTES_MAX)

    async def write(self, pieces: Sequence[Buffer]) -> int:
        """See Spill.write."""
        number, cipher = next(self._numbers), AESGCM(AESGCM.generate_key(128))

        def write() -> None:
            make_private_directory(self._directory)
            self._path(number).write_bytes(cipher.encrypt(_NONCE, b"".join(pieces), None))

        try:
            await asyncio.wrap_future(self._thread.submit(write))
        except OSError as error:
            self.delete(number)
            raise SpillFailed(f"{self._path(number)} cannot be written: {error.strerror}") from error
        self._ciphers[number] = cipher
        return number

    async def read(self, number: int) -> bytes:
        """See Spill.read."""
        path, cipher = self._path(number), self._ciphers.get(number)
        if cipher is None:
            raise SpillFailed(f"{path} was deleted")
        try:
            return await asyncio.wrap_future(
                self._thread.submit(lambda: cipher.decrypt(_NONCE, path.read_bytes(), None))
            )
        except OSError as error:
            raise SpillFailed(f"{path} cannot be read: {error.strerror}") from error
        except InvalidTag as error:
            raise SpillFailed(f"{path} is damaged") from error

    def delete(self, number: int) -> None:
        """See Spill.delete."""
        self._ciphers.pop(number, None)
        self._thread.submit(self._path(number).unlink, missing_ok=True)

    def close(self) -> None:
        """Delete all files, and stop the thread."""
        self._ciphers.clear()
        self._thread.submit(partial(shutil.rmtree, self._directory, ignore_errors=True))
        self._thread.shutdown(wait=False)

    def _path(self, number: int) -> Path:
        return self._directory / str(number)
