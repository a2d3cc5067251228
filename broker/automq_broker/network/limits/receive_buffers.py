"""Provides receive buffers for sockets: a shared one for small reads, and one for each request that arrives in parts.

The shared buffer is called the slab.

A read on the event loop is atomic: the loop gets a buffer, fills it and reports the result, with nothing in between. So
one slab serves all connections, and an idle connection owns no buffer. Data that must outlive the read is copied out of
the slab. A complete request becomes immutable bytes, which any number of views may hold. The start of a longer request
goes into a buffer of its own, and the rest is received directly into that buffer.

Large buffers are reused, because fresh pages cost as much as the copy that they would save, but only once no view
refers to them. For a batch that was copied into the WAL's memory, that is long before the response. A producer with
many requests in flight therefore gets the same buffer each time, which is still in the CPU cache.
"""

import mmap

from automq_broker.kernel.mappings import CAN_REUSE, is_unused

SLAB_BYTES = 64 * 1024
_SMALL_READ_BYTES = 1024
_IDLE_BYTES_MAX = 16 * 1024 * 1024


class FrameBuffer:
    """The memory into which one Kafka request is read from its socket.

    `view` has exactly the request's size; drop all other views before `give_back`.
    """

    __slots__ = ("memory", "view")

    def __init__(self, memory: mmap.mmap | bytearray, size: int) -> None:
        self.memory: mmap.mmap | bytearray | None = memory
        self.view: memoryview | None = memoryview(memory)[:size]


class ReceiveBuffers:
    """Provides socket receive buffers: a shared one for small reads, and a pool of reusable ones for large requests.

    The pool is small and is organised by size class. Use it from one event loop only.
    """

    def __init__(self, idle_bytes_max: int = _IDLE_BYTES_MAX) -> None:
        self.slab = memoryview(bytearray(SLAB_BYTES))
        self.slab_when_tight = self.slab[:_SMALL_READ_BYTES]
        """A small part of the slab that is used while memory is short, so that connections that must wait hold little."""

        self._stock: dict[int, list[mmap.mmap]] = {}
        self._served: FrameBuffer | None = None
        self._idle_bytes_max = idle_bytes_max
        self.idle_bytes = 0
        self.reused_total = 0

    def take(self, size: int) -> FrameBuffer:
        """Return a buffer for a request of `size` bytes. It may contain old data."""
        if size <= SLAB_BYTES:
            return FrameBuffer(bytearray(size), size)
        self.served(None)
        capacity = size_class(size)
        stock = self._stock.get(capacity)
        if stock:
            self.idle_bytes -= capacity
            self.reused_total += 1
            return FrameBuffer(stock.pop(), size)
        return FrameBuffer(mmap.mmap(-1, capacity, flags=mmap.MAP_PRIVATE), size)

    def served(self, buffer: FrameBuffer | None) -> None:
        """Note that a buffer's request was dispatched, and try to recycle the buffer of the previous call.

        This buffer cannot be recycled before the next call, because the event loop still holds a view of it.
        """
        before, self._served = self._served, buffer
        if before is not None:
            self.give_back(before)

    def give_back(self, buffer: FrameBuffer) -> bool:
        """Pool a buffer if it is large, no view of it remains and the pool has space. Returns whether it was pooled.

        A view that is still held stays valid. The buffer is then not reused, and may be given back again later.
        """
        buffer.view = None
        memory, buffer.memory = buffer.memory, None
        if not (CAN_REUSE and isinstance(memory, mmap.mmap)):
            return False
        if not is_unused(memory):
            buffer.memory = memory
            return False
        capacity = len(memory)
        if self.idle_bytes + capacity > self._idle_bytes_max:
            return False
        self._stock.setdefault(capacity, []).append(memory)
        self.idle_bytes += capacity
        return True


def size_class(size: int) -> int:
    """Return the buffer capacity for `size` bytes: a power of two or the midpoint between two, and at least one slab."""
    power = max(SLAB_BYTES, 1 << (size - 1).bit_length())
    middle = power // 4 * 3
    return middle if middle >= max(size, SLAB_BYTES) else power
