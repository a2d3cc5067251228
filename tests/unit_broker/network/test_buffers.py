"""Tests of receive buffers: a buffer is reused only when no view of it exists."""

import ctypes

import pytest
from automq_broker.kernel.mappings import CAN_REUSE
from automq_broker.network.limits.receive_buffers import SLAB_BYTES, ReceiveBuffers, size_class
from fakes.system import needs_buffer_reuse


@needs_buffer_reuse
def test_a_buffer_without_views_is_reused() -> None:
    buffers = ReceiveBuffers()
    buffer = buffers.take(200_000)
    assert buffer.view is not None
    buffer.view[:5] = b"first"
    assert buffers.give_back(buffer)
    again = buffers.take(197_000)
    assert buffers.reused_total == 1
    assert again.view is not None
    assert (len(again.view), bytes(again.view[:5])) == (197_000, b"first")


def test_a_buffer_with_a_view_is_not_reused() -> None:
    buffers = ReceiveBuffers()
    buffer = buffers.take(200_000)
    assert buffer.view is not None
    kept = buffer.view[10:20]
    kept[:] = b"0123456789"
    assert not buffers.give_back(buffer)
    other = buffers.take(200_000)
    assert other.view is not None
    other.view[:] = b"x" * 200_000
    assert bytes(kept) == b"0123456789"


@needs_buffer_reuse
def test_a_buffer_that_had_a_view_is_reused_when_returned_again() -> None:
    buffers = ReceiveBuffers()
    buffer = buffers.take(200_000)
    kept = buffer.view
    assert not buffers.give_back(buffer)
    del kept
    assert buffers.give_back(buffer)


@needs_buffer_reuse
def test_the_stock_is_bounded() -> None:
    buffers = ReceiveBuffers(idle_bytes_max=300_000)
    taken = [buffers.take(200_000) for _ in range(3)]
    assert [buffers.give_back(buffer) for buffer in taken] == [True, False, False]
    assert buffers.idle_bytes <= 300_000


@needs_buffer_reuse
def test_small_buffers_and_double_returns_are_harmless() -> None:
    buffers = ReceiveBuffers()
    small, large = buffers.take(100), buffers.take(100_000)
    assert not buffers.give_back(small)
    assert buffers.give_back(large)
    assert not buffers.give_back(large)
    assert buffers.idle_bytes == size_class(100_000)


@pytest.mark.parametrize("size", [1, SLAB_BYTES, SLAB_BYTES + 1, 98_304, 98_305, 1 << 20, (1 << 20) + 1, 104_857_600])
def test_a_size_class_wastes_at_most_half(size: int) -> None:
    capacity = size_class(size)
    assert size <= capacity
    assert capacity <= max(size * 3 // 2 + 1, SLAB_BYTES)


def test_an_export_to_an_extension_module_keeps_a_buffer_in_use() -> None:
    buffers = ReceiveBuffers()
    buffer = buffers.take(200_000)
    exported = (ctypes.c_char * 10).from_buffer(buffer.view)
    assert not buffers.give_back(buffer)
    del exported
    assert buffers.give_back(buffer) is CAN_REUSE
