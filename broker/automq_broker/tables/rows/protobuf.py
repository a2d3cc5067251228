"""The columns of a Protobuf message type.

ptars decodes the messages to Arrow. It gets a simplified copy of the type, with only numbers, strings, bytes, lists and
messages that are not recursive. Enums, maps, defaults and well-known types are converted here, one column at a time,
so that their values can be checked.

SAFETY: ptars orders the fields of a struct by number, not as they are declared. Select them only by name.
"""

from collections.abc import Callable, Sequence
from functools import partial, reduce
from typing import Any, Final

import ptars
import pyarrow as pa
import pyarrow.compute as pc
from google.protobuf import message_factory
from google.protobuf.descriptor import FieldDescriptor as Field
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError

from automq_broker.schema_registry.protobuf import ProtobufFile
from automq_broker.tables import TableVersion, losses
from automq_broker.tables.rows import columns
from automq_broker.tables.rows.columns import Build, ColumnName, Location
from automq_broker.tables.rows.protobuf_types import DATE, conversion_of, fields_of, partial_dates
from automq_broker.tables.rows.readers import Read

_UNCHECKED_BYTES_MAX: Final = 8192
"""ptars skips unknown groups recursively, and overflows the stack on a long message that only opens groups.

So protobuf, which limits the depth, parses each longer message first.
"""
_PARSED_TOGETHER: Final = 64
_UNSIGNED: Final = {
    Field.TYPE_UINT32: pa.int64(),
    Field.TYPE_FIXED32: pa.int64(),
    Field.TYPE_UINT64: pa.decimal128(20, 0),
    Field.TYPE_FIXED64: pa.decimal128(20, 0),
}
_JSON_TYPES: Final = frozenset(f"google.protobuf.{name}" for name in ("Struct", "Value", "ListValue"))


def protobuf_reader(file: ProtobufFile, descriptor: Any, version: TableVersion) -> Read:
    """Return the reader of a message type. Its fields become columns."""
    simplifier = _Simplifier(file, version)
    name, build = simplifier.message(descriptor, Location())
    simplified = DescriptorPool().AddSerializedFile(simplifier.simplified.SerializeToString())
    handler = ptars.HandlerPool([simplified]).get_for_message(simplified.message_types_by_name[name])
    parse = message_factory.GetMessageClass(simplified.message_types_by_name[name]).FromString

    def decode(payloads: Sequence[bytes]) -> Any:
        try:
            for payload in payloads:
                if len(payload) > _UNCHECKED_BYTES_MAX:
                    parse(payload)  # a full parse, which refuses what would overflow ptars' stack
            batch = handler.list_to_record_batch(payloads)
        except BaseException as error:
            # ptars panics on a length near 2**64. The class of that exception cannot be imported.
            is_panic = type(error).__name__ == "PanicException"
            if is_panic or isinstance(error, ValueError | DecodeError):
                raise ValueError(f"the value does not match its Protobuf schema: {error}") from None
            raise
        _note_undeclared_fields(parse, payloads)
        return build(batch.to_struct_array())

    def read(payloads: Sequence[bytes]) -> Any:
        try:
            return decode(payloads)
        except _SeveralMembersError:
            if len(payloads) > 1:
                raise  # the caller splits the list
        # Only protobuf's own parser knows which member came last.
        try:
            message = message_factory.GetMessageClass(descriptor).FromString(payloads[0])
        except DecodeError as error:
            raise ValueError(f"the value does not match its Protobuf schema: {error}") from None
        return decode([message.SerializePartialToString()])

    return read


def _note_undeclared_fields(parse: Callable[[bytes], Any], payloads: Sequence[bytes]) -> None:
    """Note the payloads that have a field which ptars skips.

    COST: joined payloads are one message, so many are parsed in one call. The simplified type has no maps and
    no oneofs, so it keeps the undeclared fields of all payloads.
    """
    for first in range(0, len(payloads), _PARSED_TOGETHER):
        part = payloads[first : first + _PARSED_TOGETHER]
        if _has_undeclared_fields(parse, b"".join(part)):
            losses.note(at for at, each in enumerate(part, first) if _has_undeclared_fields(parse, each))


def _has_undeclared_fields(parse: Callable[[bytes], Any], payload: bytes) -> bool:
    try:
        message = parse(payload)
    except DecodeError:  # ptars has skipped what protobuf refuses
        return True
    size = message.ByteSize()
    message.DiscardUnknownFields()
    return bool(message.ByteSize() != size)


class _SeveralMembersError(ValueError):
    """A message has several members of a oneof, as concatenated messages can. Only the last one is its value."""


class _Simplifier:
    """Derives the simplified file for ptars, and the builders that convert its arrays to the columns.

    The file has proto2 syntax, so ptars returns null for every absent field.
    """

    def __init__(self, file: ProtobufFile, version: TableVersion) -> None:
        self._version = version
        self._file = file
        self.simplified = FileDescriptorProto(name="simplified.proto", syntax="proto2")

    def message(self, descriptor: Any, at: Location) -> tuple[str, Build]:
        """Add a copy of a message type. Return the copy's name and the builder of the struct."""
        copy = self.simplified.message_type.add(name=f"M{len(self.simplified.message_type)}")
        at, builds = at.inside(descriptor.full_name), []
        is_map_entry = descriptor.GetOptions().map_entry
        for field in descriptor.fields:
            field_copy = copy.field.add(name=f"f{field.number}", number=field.number, label=Field.LABEL_OPTIONAL)
            build = self._field(field, field_copy, at.child(field.name), is_map_entry=is_map_entry)
            builds.append((field_copy.name, build))
        oneofs = [[f"f{each.number}" for each in oneof.fields] for oneof in descriptor.oneofs if len(oneof.fields) > 1]
        dates = [each for each in descriptor.fields if not is_map_entry and self._has_partial_dates(each)]
        builds += ((f"f{each.number}", _partial_dates) for each in dates)
        declared = [each.name for each in descriptor.fields]
        names = at.column_names(
            [*declared, *(f"{each.name}_partial" for each in dates)],
            full_names=[*declared, *(f"{each.name} as a partial date" for each in dates)],
        )
        return copy.name, partial(_structs, builds, names, oneofs, at)

    def _has_partial_dates(self, field: Any) -> bool:
        """Whether the field gets a second column, for dates without a year or a day."""
        is_date = field.message_type is not None and field.message_type.full_name == DATE
        return is_date and not field.is_repeated and self._version is not TableVersion.V1

    def _field(self, field: Any, field_copy: Any, at: Location, *, is_map_entry: bool) -> Build:
        """Complete `field_copy`, the field in the simplified file, and return the builder of the field's column."""
        is_message = field.message_type is not None
        if field.is_repeated:
            field_copy.label = Field.LABEL_REPEATED
            is_map = is_message and field.message_type.GetOptions().map_entry
            if is_map:
                return partial(_maps, self._value(field, field_copy, at), at)
            return partial(_lists, self._value(field, field_copy, at.child("element")))
        build = self._value(field, field_copy, at)
        is_null_if_absent = is_message or (field.has_presence and not is_map_entry)
        if is_null_if_absent:
            return build
        default = field.default_value
        return lambda array: build(array.fill_null(pa.scalar(default, array.type)) if array.null_count else array)

    def _value(self, field: Any, field_copy: Any, at: Location) -> Build:
        """Set the type as which ptars decodes `field_copy`, and return the builder for single values of the field."""
        field_copy.type = field.type
        match field.type:
            case Field.TYPE_GROUP:
                raise ValueError(f"its field {field.name} is a group")
            case Field.TYPE_MESSAGE:
                return self._message_value(field, field_copy, at)
            case Field.TYPE_ENUM:
                field_copy.type = Field.TYPE_INT32
                values = field.enum_type.values
                numbers, names = [each.number for each in values], [each.name for each in values]
                return partial(_enums, pa.array(numbers, pa.int32()), pa.array(names, pa.string()))
            case unsigned if unsigned in _UNSIGNED:
                return partial(pc.cast, target_type=_UNSIGNED[unsigned])
            case _:
                return lambda array: array

    def _message_value(self, field: Any, field_copy: Any, at: Location) -> Build:
        """Like `_value`, for a message. It becomes JSON text, a struct, or the column of a well-known type."""
        descriptor = field.message_type
        is_recursive = descriptor.full_name in at.enclosing
        if is_recursive or descriptor.full_name in _JSON_TYPES:
            # ptars returns the encoded bytes. Even a single message can occur several times, in parts to be merged.
            field_copy.type, field_copy.label = Field.TYPE_BYTES, Field.LABEL_REPEATED
            texts = partial(_json_texts, self._file, descriptor)
            return columns.checked(texts if field.is_repeated else lambda array: texts(_merged(array)), at)
        name, build_struct = self.message(descriptor, at)
        field_copy.type_name = f".{name}"
        if (conversion := conversion_of(field, self._version)) is None:
            return build_struct
        convert = columns.checked(conversion, at)
        return lambda array: convert(build_struct(array))


def _structs(
    builds: list[tuple[str, Build]], names: list[ColumnName], oneofs: list[list[str]], at: Location, array: Any
) -> Any:
    for members in oneofs:
        if pc.max(reduce(pc.add, map(_presence, fields_of(array, *members)))).as_py() not in (None, 0, 1):
            raise _SeveralMembersError(*at.error("a oneof has several members").args)
    arrays = [build(array.field(name)) for name, build in builds]
    return columns.struct_array(arrays, names, len(array), array.is_null() if array.null_count else None, at)


def _partial_dates(array: Any) -> Any:
    """Return the second column of a `google.type.Date` from the array that ptars gives for it."""
    parts = [each.fill_null(0) for each in fields_of(array, "f1", "f2", "f3")]
    return partial_dates(pa.StructArray.from_arrays(parts, ["year", "month", "day"]))


def _presence(member: Any) -> Any:
    """Return 1 where a member of a oneof is set, and 0 elsewhere. A message that becomes JSON text is a list here."""
    is_set = pc.greater(member.value_lengths(), 0) if pa.types.is_list(member.type) else member.is_valid()
    return is_set.cast(pa.int32())


def _lists(element: Build, array: Any) -> Any:
    with losses.of_elements(array.offsets.to_pylist):
        return pa.ListArray.from_arrays(array.offsets, element(array.values))


def _maps(entry: Build, at: Location, array: Any) -> Any:
    with losses.of_elements(array.offsets.to_pylist):
        keys, values = fields_of(entry(array.values), "key", "value")
    pairs = pa.table({"row": array.value_parent_indices(), "key": keys})
    if len(pairs.group_by(["row", "key"], use_threads=False).aggregate([])) < len(keys):
        raise at.error("the map has the same key twice")  # DuckDB refuses to read such a file
    return pa.MapArray.from_arrays(array.offsets, keys, values)


def _enums(numbers: Any, names: Any, array: Any) -> Any:
    """Return the names of the values. A number that has no name is returned as text."""
    texts = names.take(pc.index_in(array, numbers))
    return texts if texts.null_count == array.null_count else pc.coalesce(texts, array.cast(pa.string()))


def _json_texts(file: ProtobufFile, descriptor: Any, array: Any) -> Any:
    messages, parse = array.to_pylist(), message_factory.GetMessageClass(descriptor).FromString
    losses.note(at for at, each in enumerate(messages) if each and _has_undeclared_fields(parse, each))
    return columns.json_array(None if each is None else file.fields_of(descriptor, each) for each in messages)


def _merged(array: Any) -> Any:
    """Join the occurrences of a message field that is not repeated. Protobuf merges them."""
    return pa.array([b"".join(each) if each else None for each in array.to_pylist()], pa.binary())
