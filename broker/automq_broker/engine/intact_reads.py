"""Reads whose bytes are checked: what fails its check may have been damaged in transit, and is asked for again."""

from collections.abc import Awaitable, Callable
from typing import TypeVar

from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.ports import Buffer
from automq_broker.store.damage import Damage

T = TypeVar("T")


async def read_intact(read: Callable[[], Awaitable[Buffer]], decode: Callable[[Buffer], T]) -> T:
    """Raises what `read` does, and what `decode` does once the bytes are known to be stored like that."""
    damage = Damage()
    while True:
        data = await read()
        try:
            return decode(data)
        except (Corrupt, Refused):  # a flipped bit may look like a later format
            if damage.is_stored(data):
                raise


__all__ = ["read_intact"]
