"""A follower's spill files, in memory and with seeded faults."""

import asyncio
import itertools
from collections.abc import Sequence
from dataclasses import dataclass
from random import Random

from automq_broker.ports import Buffer, SpillFailed

_LATENCY_S = (0.0, 0.05)


@dataclass(slots=True, kw_only=True)
class SpillFaults:
    """The state of a machine's file system. Rates are probabilities per file."""

    is_full: bool = False
    write_fails: float = 0.0
    damaged: float = 0.0

    def begin_one(self, rng: Random) -> str:
        """Begin a random fault, and return its name."""
        name = rng.choice(("is_full", "write_fails", "damaged"))
        setattr(self, name, True if name == "is_full" else rng.choice((0.2, 1.0)))
        return name

    def heal(self) -> None:
        """End all faults. Damaged files stay damaged."""
        self.is_full, self.write_fails, self.damaged = False, 0.0, 0.0


class SimSpill:
    """The spill files of one process. It implements `ports.Spill`."""

    def __init__(self, faults: SpillFaults, capacity_bytes: int, seed: str) -> None:
        self.files: dict[int, bytes] = {}
        self.damaged: set[int] = set()
        """The files that cannot be read back."""
        self.written_total = self.damaged_total = 0
        self._faults = faults
        self._capacity_bytes = capacity_bytes
        self._rng = Random(seed)
        self._numbers = itertools.count()

    def free_bytes(self) -> int:
        """See Spill.free_bytes."""
        return 0 if self._faults.is_full else self._capacity_bytes - sum(map(len, self.files.values()))

    async def write(self, pieces: Sequence[Buffer]) -> int:
        """See Spill.write. Like the real thread, it reads the pieces only after the caller has yielded."""
        await asyncio.sleep(self._rng.uniform(*_LATENCY_S))
        data = b"".join(pieces)
        if len(data) > self.free_bytes() or self._rng.random() < self._faults.write_fails:
            raise SpillFailed("no space left on device (fake)")
        number = next(self._numbers)
        self.files[number] = data
        if self._rng.random() < self._faults.damaged:
            self.damaged.add(number)
            self.damaged_total += 1
        self.written_total += 1
        return number

    async def read(self, number: int) -> bytes:
        """See Spill.read."""
        await asyncio.sleep(self._rng.uniform(*_LATENCY_S))
        if number not in self.files or number in self.damaged:
            raise SpillFailed(f"file {number} is deleted or damaged (fake)")
        return self.files[number]

    def delete(self, number: int) -> None:
        """See Spill.delete."""
        del self.files[number]
        self.damaged.discard(number)
