"""The primitives with a C body give the results of their Python body, and refuse every access outside a buffer.

TEST_NATIVE_ROUNDS sets the number of random cases per test, for a run under AddressSanitizer.
"""

import os
import runpy
import struct
from array import array
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
from automq_broker import compiled
from automq_broker.handlers.fetch import fast_path
from automq_broker.kernel import native
from automq_broker.wire import frames

pytestmark = [
    pytest.mark.thorough,
    pytest.mark.skipif(compiled.form != "compiled", reason="needs the compiled modules, as in `make test-ci`"),
]

plain = SimpleNamespace(**runpy.run_path(str(Path(compiled.__file__).parent / "kernel" / "native.py")))
ROUNDS = int(os.environ.get("TEST_NATIVE_ROUNDS", "5000"))
REFUSALS = (struct.error, ValueError, IndexError, OverflowError, TypeError, BufferError)
REFUSED = "refused"
EDGES = [sign * (2**bits + step) for bits in (0, 7, 8, 15, 16, 31, 32, 62) for step in (-1, 0, 1) for sign in (1, -1)]
EDGES += [2**63 - 1, -(2**63)]


def outcome(function, *arguments):
    try:
        return function(*arguments)
    except REFUSALS:
        return REFUSED


def integer(rng, code="q"):
    """Return a 64-bit integer that mostly fits this struct code."""
    if rng.random() < 0.1:
        return rng.choice(EDGES)
    bits = min(8 * struct.calcsize("<" + code), 63 + code.islower())
    return rng.getrandbits(bits) - (2 ** (bits - 1) if code.islower() else 0)


def position(rng, size):
    return rng.choice(EDGES) if rng.random() < 0.1 else rng.randint(-1, size + 1)


def memory(data):
    """Return a writable copy without spare bytes at its end, so that AddressSanitizer sees an access beyond it."""
    return memoryview(array("B", list(data)))


def buffer(rng, size):
    data = rng.randbytes(size)
    return rng.choice((bytes, bytearray, memory, memory))(data)


def maybe_held(rng, data):
    return native.hold(data) if rng.random() < 0.3 else data


def layout(rng, count):
    codes = rng.choices("bBhHiIq", k=count)
    return rng.choice("<>") + "".join(rng.choice(("", "", " ", "x", "3x")) + code for code in codes), codes


def column(rng):
    code = rng.choice("IQqi")
    values = [integer(rng, code) >> rng.choice((0, 8, 40)) for _ in range(rng.randrange(12))]
    values = [each for each in values if outcome(array, code, [each]) != REFUSED]
    return values if rng.random() < 0.2 else array(code, values)


def test_both_bodies_have_the_same_names():
    assert [name for name in plain.__all__ if not hasattr(native, name)] == []


def test_layout_reads():
    rng = Random(1)
    for _ in range(ROUNDS):
        count = rng.choice((1, 2, 3, 4, 6, 13))
        fields, _ = layout(rng, count)
        ours, theirs = native.Layout(fields), plain.Layout(fields)
        data = buffer(rng, max(0, ours.size + rng.randint(-2, 20)))
        at = position(rng, max(0, len(data) - ours.size))
        expected = outcome(theirs.unpack_from, data, at) if at >= 0 else REFUSED
        found = outcome(getattr(ours, f"read{count}"), maybe_held(rng, data), at)
        assert (ours.size, found) == (theirs.size, expected), (fields, at)
        assert outcome(ours.read2 if count != 2 else ours.read13, data, 0) == REFUSED


def test_layout_writes():
    rng = Random(2)
    for _ in range(ROUNDS):
        fields, codes = layout(rng, rng.randint(1, 8))
        ours, theirs, values = native.Layout(fields), plain.Layout(fields), [integer(rng, code) for code in codes]
        packed = outcome(theirs.pack, *values)
        assert outcome(ours.pack, *values) == packed, (fields, values)
        target = buffer(rng, max(0, ours.size + rng.randint(-2, 20)))
        expected, at = memory(target), position(rng, max(0, len(target) - ours.size))
        is_valid = packed != REFUSED and at >= 0 and not isinstance(target, bytes)
        result = outcome(theirs.pack_into, expected, at, *values) if is_valid else REFUSED
        found = outcome(ours.pack_into, maybe_held(rng, target), at, *values)
        assert (found, target) == (result, expected), (fields, at, values)
        grown, expected = bytearray(target), bytearray(target)
        assert (outcome(ours.append, grown, *values), grown) == (outcome(theirs.append, expected, *values), expected)


@pytest.mark.parametrize("fields", ["", "i", "=i", ">Q", ">4s", ">d", ">14b", ">b250x"])
def test_unsupported_layout_is_refused(fields):
    with pytest.raises((ValueError, LookupError)):
        native.Layout(fields)


def test_wide_layout_is_not_packed():
    assert outcome(native.Layout(">9q").pack, *range(8)) == REFUSED


def test_checksums():
    rng = Random(3)
    for _ in range(ROUNDS):
        data = buffer(rng, rng.choice((0, 9, 70, 2100)))
        start, end, seed = position(rng, min(len(data), 60)), position(rng, len(data)), rng.getrandbits(32)
        expected = plain.crc_between(data, start, end, seed) if 0 <= start <= end <= len(data) else REFUSED
        assert outcome(native.crc_between, maybe_held(rng, data), start, end, seed) == expected, (len(data), start, end)


def test_copies():
    rng = Random(4)
    for _ in range(ROUNDS):
        target = buffer(rng, rng.randrange(40))
        source = target if rng.random() < 0.1 else buffer(rng, rng.randrange(30))
        at, start, size = position(rng, len(target)), position(rng, len(source)), position(rng, 10)
        if rng.random() < 0.5:
            name, arguments = "copy_bytes", (start, size)
        else:
            name, arguments, start, size = "write_bytes", (), 0, len(source)
        expected, result = memory(target), REFUSED
        fits = min(at, start, size) >= 0 and at + size <= len(target) and start + size <= len(source)
        if fits and not isinstance(target, bytes):
            result = getattr(plain, name)(expected, at, bytes(source), *arguments)
        assert (outcome(getattr(native, name), target, at, source, *arguments), target) == (result, expected)
        for each in (target, source):
            if isinstance(each, bytearray):
                each.clear()  # this raises if a buffer was not released


def test_views_and_appended_bytes():
    rng = Random(8)
    for _ in range(ROUNDS):
        source, target = buffer(rng, rng.randrange(30)), bytearray(rng.randbytes(rng.randrange(5)))
        start, size = position(rng, len(source)), position(rng, 10)
        fits = min(start, size) >= 0 and start + size <= len(source)
        view = plain.view_of(source, start, size) if fits else REFUSED
        assert outcome(native.view_of, maybe_held(rng, source), start, size) == view
        expected = bytearray(target)
        result = plain.append_bytes(expected, source, start, size) if fits else REFUSED
        assert (outcome(native.append_bytes, target, maybe_held(rng, source), start, size), target) == (
            result,
            expected,
        )


def test_memory_stays_in_place_while_it_is_held():
    data = bytearray(8)
    held = native.hold(data)
    assert outcome(data.clear) == outcome(native.append_bytes, data, held, 0, 8) == REFUSED
    assert outcome(native.Layout(">i").append, data, 1) == REFUSED
    del held
    assert outcome(native.append_bytes, data, data, 0, 8) == outcome(native.append_bytes, None, data, 0, 8) == REFUSED
    data.clear()


def test_unusable_buffers_are_refused():
    released = memory(bytes(16))
    released.release()
    for data in (released, memory(bytes(32))[::2], None, "sixteen letters.", [0] * 16):
        assert outcome(native.hold, data) == outcome(native.Layout(">i").read1, data, 0) == REFUSED
        assert outcome(native.Layout(">i").pack_into, data, 0, 1) == REFUSED
        assert outcome(native.crc_between, data, 0, 8, 0) == REFUSED
        assert outcome(native.copy_bytes, data, 0, bytes(8), 0, 8) == REFUSED
        assert outcome(native.copy_bytes, bytearray(8), 0, data, 0, 8) == REFUSED


def test_searches_and_sums():
    rng = Random(5)
    for _ in range(ROUNDS):
        items = column(rng)
        index = position(rng, len(items))
        assert outcome(native.item, items, index) == outcome(plain.item, items, index)
        assert outcome(native.largest, items) == outcome(plain.largest, items)
        fits = all(-(2**63) <= sum(items[: end + 1]) < 2**63 for end in range(len(items)))
        assert outcome(native.total, items) == (plain.total(items) if fits else REFUSED)
        ordered = sorted(items) if isinstance(items, list) else array(items.typecode, sorted(items))
        value = rng.choice([*items, integer(rng)])
        assert outcome(native.bisect_right, ordered, value, index) == outcome(plain.bisect_right, ordered, value, index)
    assert outcome(native.item, array("Q", [2**63]), 0) == REFUSED


def test_appends():
    rng = Random(6)
    for _ in range(ROUNDS // 20):
        code = rng.choice("IQqi")
        ours, theirs = array(code), array(code)
        for _ in range(100):
            value = integer(rng, code)
            assert outcome(native.push, ours, value) == outcome(plain.push, theirs, value)
            if rng.random() < 0.05:
                end = rng.randint(0, len(ours))
                del ours[:end], theirs[:end]
        with memoryview(ours):
            assert outcome(native.push, ours, 1) == REFUSED
        assert ours == theirs


def test_window_shifts():
    rng = Random(7)
    for _ in range(ROUNDS):
        code, values = rng.choice("qqqib"), [integer(rng) for _ in range(4)]
        ours = array(code, [rng.randrange(100) for _ in range(rng.randrange(12))])
        theirs = ours[:]
        expected = plain.shift_in(theirs, *values) if code == "q" and len(ours) >= 4 else REFUSED
        assert (outcome(native.shift_in, ours, *values), ours) == (expected, theirs)


def test_generators_and_coroutines_of_other_compiled_modules_are_recognized():
    assert type(frames.encode_request_in_steps(0, 3, 0, None, None)) in native.GENERATOR_TYPES - plain.GENERATOR_TYPES
    coroutine = fast_path.answer_in_parts(None, None, None)
    coroutine.close()
    assert type(coroutine) in native.COROUTINE_TYPES - plain.COROUTINE_TYPES
