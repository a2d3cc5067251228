"""Decodes arrays of a topic name with partition indexes in one loop, at a fraction of the cost of the generic codec.

Many APIs have such an array, and a lag exporter sends one with all partitions of the cluster for every group.

An item has these fields, with their sizes in bytes:

    flexible versions   name length + 1 (1) | name | count + 1 (1) | indexes (4 each) | number of tagged fields (1)
    older versions      name length (2)     | name | count (4)     | indexes (4 each)

An item is simple if nothing in it is null, its lengths take one byte where they are varints, it has fewer than 127 indexes
and it has no tagged field. One `Struct` then decodes all of it.
"""

from collections.abc import Callable
from functools import partial
from struct import Struct
from typing import Any, Final, NamedTuple

from automq_broker.kernel.native import Layout
from automq_broker.wire.primitives import Cursor, Reader
from automq_broker.wire.schema import Array, Message

ReadMany = Callable[[Cursor, int], list[Message]]

_SHORT: Final = 127
"""A smaller length or count takes one byte in the flexible versions."""
_VARINT_BYTES: Final = 1
_INT16_BYTES: Final = 2
_INT32_BYTES: Final = 4
_INDEX_BYTES: Final = 4
_NO_TAGGED_FIELDS: Final = 0
_UNKNOWN: Final = -1
_INT16: Final = Layout(">h")
_INT32: Final = Layout(">i")

_UNPACKERS_MAX: Final = 2048
_unpackers: Final[dict[int, Callable[[memoryview, int], tuple[Any, ...]]]] = {}
"""For each shape of a simple item, a function that unpacks its name and its indexes."""


class _Format(NamedTuple):
    item_class: type[Message]
    name_field: str
    indexes_field: str
    is_flexible: bool
    read_generic: Reader


def topic_list_reader(item_class: type[Message], is_flexible: bool, read_generic: Reader) -> ReadMany | None:
    """Return a reader of several items, or None if the class has other fields.

    `read_generic` reads the items that are not simple.
    """
    fields = item_class.SCHEMA.fields
    if [field.type for field in fields] != ["string", Array("int32")]:
        return None
    return partial(_read_many, _Format(item_class, fields[0].name, fields[1].name, is_flexible, read_generic))


def _read_many(item_format: _Format, cursor: Cursor, items: int) -> list[Message]:
    """Read `items` items. COST: the cursor's fields are kept in local variables between them."""
    item_class, name_field, indexes_field, is_flexible, read_generic = item_format
    new = item_class.__new__
    view = cursor.view
    start = cursor.position
    items_left = cursor.items_left
    found: list[Message] = []
    for _ in range(items):
        # Find the item's lengths and its end. `count` stays unknown if the name is null or long.
        count = _UNKNOWN
        if is_flexible:
            name_bytes = view[start] - 1
            count_at = start + _VARINT_BYTES + name_bytes
            if 0 <= name_bytes < _SHORT:
                count = view[count_at] - 1
            tags_at = count_at + _VARINT_BYTES + _INDEX_BYTES * count
            end = tags_at + _VARINT_BYTES
            is_simple = 0 <= count < _SHORT and view[tags_at] == _NO_TAGGED_FIELDS
        else:
            (name_bytes,) = _INT16.read1(view, start)
            count_at = start + _INT16_BYTES + name_bytes
            if name_bytes >= 0:
                (count,) = _INT32.read1(view, count_at)
            end = count_at + _INT32_BYTES + _INDEX_BYTES * count
            is_simple = 0 <= count < _SHORT

        if is_simple and count <= items_left:
            indexes = list(_unpacker(name_bytes, count, is_flexible)(view, start))
            name = indexes.pop(0)
            item = new(item_class)
            setattr(item, name_field, name.decode("utf-8", "replace"))
            setattr(item, indexes_field, indexes)
            found.append(item)
            start = end
            items_left -= count
        else:  # the generic reader also refuses too many items
            cursor.position = start
            cursor.items_left = items_left
            found.append(read_generic(cursor))
            start = cursor.position
            items_left = cursor.items_left
    cursor.position = start
    cursor.items_left = items_left
    return found


def _unpacker(name_bytes: int, count: int, is_flexible: bool) -> Callable[[memoryview, int], tuple[Any, ...]]:
    shape = 2 * (name_bytes * _SHORT + count) + is_flexible
    unpack = _unpackers.get(shape)
    if unpack is None:
        if len(_unpackers) >= _UNPACKERS_MAX:
            _unpackers.clear()
        fields = f">x{name_bytes}sx{count}ix" if is_flexible else f">2x{name_bytes}s4x{count}i"
        unpack = _unpackers[shape] = Struct(fields).unpack_from
    return unpack
