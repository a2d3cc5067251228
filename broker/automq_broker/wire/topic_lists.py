"""Decodes arrays of a topic name with partition indexes in one loop, at half the cost of the generic codec.

Many APIs have such an array, and a lag exporter sends one with all partitions of the cluster for every group.
"""

from collections.abc import Callable
from functools import lru_cache
from struct import Struct
from typing import Final

from automq_broker.wire.primitives import Cursor, Reader
from automq_broker.wire.schema import Array, Message

ReadMany = Callable[[Cursor, int], list[Message]]

_SHORT: Final = 127
"""A smaller length or count takes one byte in the flexible versions."""
_read_int16: Final = Struct(">h").unpack_from
_read_int32: Final = Struct(">i").unpack_from


def topic_list_reader(item_class: type[Message], is_flexible: bool, read_generic: Reader) -> ReadMany | None:
    """Return a reader of several such structs, or None for a class of another shape. Unusual items go to `read_generic`."""
    fields = item_class.SCHEMA.fields
    if [field.type for field in fields] != ["string", Array("int32")]:
        return None
    name_field, indexes_field, new = fields[0].name, fields[1].name, item_class.__new__

    def read_many(cursor: Cursor, items: int) -> list[Message]:
        view, found = cursor.view, []
        for _ in range(items):
            position = cursor.position
            if is_flexible:
                length = view[position] - 1
                count = view[position + 1 + length] - 1 if 0 <= length < _SHORT else -1
                is_usual = 0 <= count < _SHORT and not view[position + 2 + length + 4 * count]  # no tagged field
            else:
                (length,) = _read_int16(view, position)
                (count,) = _read_int32(view, position + 2 + length) if length >= 0 else (-1,)
                is_usual = 0 <= count < _SHORT
            if not is_usual or count > cursor.items_left:
                found.append(read_generic(cursor))
                continue
            layout, item = _layout(length, count, is_flexible), new(item_class)
            name, *indexes = layout.unpack_from(view, position)
            setattr(item, name_field, name.decode("utf-8", "replace"))
            setattr(item, indexes_field, indexes)
            found.append(item)
            cursor.position = position + layout.size
            cursor.items_left -= count
        return found

    return read_many


@lru_cache(maxsize=2048)
def _layout(length: int, count: int, is_flexible: bool) -> Struct:
    return Struct(f">x{length}sx{count}ix" if is_flexible else f">2x{length}s4x{count}i")
