"""Decodes and encodes Kafka protocol messages in steps, so that a large message does not block the event loop.

It follows the layout that `codec` has compiled down to each array of structs, strings or ids, and leaves everything else
to that codec. Both therefore give the same bytes, messages and errors.
"""

import struct
from itertools import repeat
from typing import Any, Final, TypeVar

from automq_broker.kernel.steps import Steps
from automq_broker.wire.codec import ArrayLayout, Codec, StructLayout, struct_codec
from automq_broker.wire.primitives import MAX_ITEMS, Cursor, Sink, WireError
from automq_broker.wire.schema import EncodedRows, Message

M = TypeVar("M", bound=Message)

_ITEMS_PER_STEP: Final = 64
_ITEM_COST: Final = 3
_COPIED_BYTES_PER_COST: Final = 1000


def decode(
    message_class: type[M], version: int, view: memoryview, position: int = 0, *, items: int = MAX_ITEMS
) -> Steps[M]:
    """See `codec.decode`."""
    try:
        message: M = yield from _read(struct_codec(message_class, version), Cursor(view, position, items))
    except (struct.error, IndexError) as error:
        raise WireError(f"{message_class.__name__} v{version} ends before its last field") from error
    return message


def encode_into(sink: Sink, message: Message, version: int) -> Steps[None]:
    """See `codec.encode_into`. The message must not change until the last step."""
    try:
        yield from _write(struct_codec(type(message), version), sink, message)
    except (struct.error, TypeError, AttributeError, UnicodeEncodeError) as error:
        raise WireError(f"{type(message).__name__} v{version} cannot be encoded: {error}") from error


def encode(message: Message, version: int) -> Steps[bytes]:
    """See `codec.encode`."""
    sink = Sink()
    yield from encode_into(sink, message, version)
    return b"".join((*sink.parts, sink.head))


def _read(codec: Codec, cursor: Cursor) -> Steps[Any]:
    layout = codec.layout
    if layout is None:
        return codec.read(cursor)
    if isinstance(layout, StructLayout):
        if layout.is_nullable:
            cursor.position += 1
            if cursor.view[cursor.position - 1] > 0x7F:
                return None
        message = layout.message_class.__new__(layout.message_class)
        for step in layout.read_steps:
            if isinstance(step, tuple):
                setattr(message, step.name, (yield from _read(step.codec, cursor)))
            else:
                step(cursor, message)
        yield _ITEM_COST + len(layout.read_steps)
        return message
    count = layout.read_count(cursor)
    return None if count < 0 else (yield from _read_items(layout.item, cursor, count))


def _read_items(item: Codec, cursor: Cursor, count: int) -> Steps[list[Any]]:
    """Read the `count` items of an array: several in each step, unless one item can itself take several steps."""
    values: list[Any] = []
    may_take_several_steps = item.layout is not None
    if may_take_several_steps:
        for _ in range(count):
            values.append((yield from _read(item, cursor)))
        return values
    for done in range(0, count, _ITEMS_PER_STEP):
        in_step = min(_ITEMS_PER_STEP, count - done)
        if item.read_many:
            values += item.read_many(cursor, in_step)
            yield in_step
        else:
            values += map(item.read, repeat(cursor, in_step))
            yield in_step * _ITEM_COST
    return values


def _write(codec: Codec, sink: Sink, value: Any) -> Steps[None]:
    layout = codec.layout
    if layout is None or not value:
        codec.write(sink, value)
    elif isinstance(layout, StructLayout):
        if layout.is_nullable:
            sink.head.append(1)
        for step in layout.write_steps:
            if isinstance(step, tuple):
                yield from _write(step.codec, sink, getattr(value, step.name))
            else:
                step(sink, value)
        yield _ITEM_COST
    else:
        layout.write_count(sink.head, len(value))
        yield from _write_items(layout, sink, value)


def _write_items(layout: ArrayLayout, sink: Sink, values: list[Any]) -> Steps[None]:
    for first in range(0, len(values), _ITEMS_PER_STEP):
        some = values[first : first + _ITEMS_PER_STEP]
        if type(values) is EncodedRows:
            joined = b"".join(some)
            sink.head += joined
            yield 1 + len(joined) // _COPIED_BYTES_PER_COST
        elif layout.item.layout is None:
            layout.write_items(sink, some)
            yield len(some) * _ITEM_COST
        else:
            for value in some:
                yield from _write(layout.item, sink, value)
