"""Decides whether one Protobuf schema can read the data of another.

The rules are those of the Protobuf language guide for updating a message, with Confluent's additions: the file's package and
the names of message types must stay, and no message or member of a oneof may be removed. Fields are matched by number.
"""

from collections import defaultdict, deque
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from google.protobuf.descriptor_pb2 import FeatureSet
from google.protobuf.descriptor_pb2 import FieldDescriptorProto as Field

from automq_broker.schema_registry.formats.protobuf.compiler import Compiled
from automq_broker.schema_registry.formats.protobuf.ordering import oneof_of
from automq_broker.schema_registry.formats.protobuf.printer import type_name

_INTERCHANGEABLE: Final = (
    {Field.TYPE_INT32, Field.TYPE_UINT32, Field.TYPE_INT64, Field.TYPE_UINT64, Field.TYPE_BOOL, Field.TYPE_ENUM},
    {Field.TYPE_SINT32, Field.TYPE_SINT64},
    {Field.TYPE_STRING, Field.TYPE_BYTES},
    {Field.TYPE_FIXED32, Field.TYPE_SFIXED32},
    {Field.TYPE_FIXED64, Field.TYPE_SFIXED64},
)
_MESSAGES: Final = {Field.TYPE_MESSAGE, Field.TYPE_GROUP}
_NEVER_PACKED: Final = {Field.TYPE_STRING, Field.TYPE_BYTES, *_MESSAGES}


class _Field(NamedTuple):
    """A field or an extension, with the features of editions applied."""

    name: str
    type: int
    type_name: str
    is_repeated: bool
    is_required: bool
    oneof: str | None


_Fields = dict[int, _Field]


def _nested(scope: str, messages: Any) -> Iterator[tuple[str, Any]]:
    """Yield these messages and all that are declared inside them, with their full names."""
    for message in messages:
        name = f"{scope}.{message.name}"
        yield name, message
        yield from _nested(name, message.nested_type)


class _Types:
    """The messages of a schema and of its imports, by their full names with a leading dot."""

    def __init__(self, compiled: Compiled) -> None:
        self.messages: dict[str, _Fields] = {}
        self.map_entries: set[str] = set()
        self.local_names: dict[str, str] = {}
        """The name of each message without its package, which may change."""
        self.own: list[str] = []
        """The messages that a record can select: the file's own, or else those of the files that it exports."""
        main = compiled.file
        exported = () if main.message_type else {main.dependency[index] for index in main.public_dependency}
        extensions: list[tuple[Any, Any]] = []
        for file in (*compiled.imports, main):
            package = f".{file.package}" if file.package else ""
            declared = dict(_nested(package, file.message_type))
            self.local_names |= {name: name.removeprefix(package) for name in declared}
            # ORDER: `_field` looks up the map entries, and an extension needs the message that it extends.
            self.map_entries.update(name for name, message in declared.items() if message.options.map_entry)
            for name, message in declared.items():
                self.messages[name] = {each.number: self._field(file, message, each) for each in message.field}
            if file is main or file.name in exported:
                self.own += [name for name in declared if name not in self.map_entries]
            extensions += [(file, each) for scope in (file, *declared.values()) for each in scope.extension]
        for file, each in extensions:
            self.messages[each.extendee][each.number] = self._field(file, None, each)

    def _field(self, file: Any, message: Any, field: Any) -> _Field:
        features, oneof = field.options.features, oneof_of(field)
        encoding = features.message_encoding or file.options.features.message_encoding
        is_in_map = field.type_name in self.map_entries or (message is not None and message.options.map_entry)
        is_delimited = field.type == Field.TYPE_MESSAGE and encoding == FeatureSet.DELIMITED and not is_in_map
        return _Field(
            name=field.name,
            type=Field.TYPE_GROUP if is_delimited else field.type,
            type_name=type_name(field),
            is_repeated=field.label == Field.LABEL_REPEATED,
            is_required=field.label == Field.LABEL_REQUIRED or features.field_presence == FeatureSet.LEGACY_REQUIRED,
            oneof=None if oneof is None else message.oneof_decl[oneof].name,
        )

    def describe(self, field: _Field) -> str:
        """Return a field's type for a message to the user."""
        if field.type_name in self.map_entries:
            return f"map<{', '.join(map(self.describe, self.messages[field.type_name].values()))}>"
        return f"{'group ' if field.type == Field.TYPE_GROUP else ''}{field.type_name.removeprefix('.')}"


def incompatibilities(reader: Compiled, writer: Compiled) -> list[str]:
    """Return why `reader` cannot read data written with `writer`."""
    if reader.file.package != writer.file.package:
        return [f"the reader's package is '{reader.file.package}', but the writer's is '{writer.file.package}'"]
    return list(_Comparison(_Types(reader), _Types(writer)).problems())


class _Comparison:
    def __init__(self, reader: _Types, writer: _Types) -> None:
        self._reader = reader
        self._writer = writer
        self._pending: deque[tuple[str, str]] = deque()
        """The names of messages to compare: the reader's, and the writer's."""

    def problems(self) -> Iterator[str]:
        """Compare the writer's own messages, and the imported ones that their fields reach."""
        selectable, compared = set(self._reader.own), set()
        for name in self._writer.own:
            if name in selectable:
                self._pending.append((name, name))
            else:
                yield f"message {name[1:]}: the writer declares it, but the reader does not"
        while self._pending:
            if (pair := self._pending.popleft()) not in compared:
                compared.add(pair)
                name, read, written = pair[0], self._reader.messages[pair[0]], self._writer.messages[pair[1]]
                yield from self._field_problems(name[1:], read, written)
                yield from _oneof_problems(name[1:], read, written)

    def _field_problems(self, message: str, read: _Fields, written: _Fields) -> Iterator[str]:
        for number, field in (written | read).items():
            if reason := self._reason(read.get(number), written.get(number)):
                yield f"field {message}.{field.name} (number {number}): {reason}"

    def _reason(self, read: _Field | None, written: _Field | None) -> str | None:
        if read is not None and read.is_required and (written is None or not written.is_required):
            return "the reader requires it, but the writer may leave it out"
        if read is None and written is not None and written.is_required:
            return "the writer requires it, but the reader does not have it"
        if read is None or written is None:
            return None
        if not self._can_read(read, written):
            return f"the reader's type is {self._reader.describe(read)}, but the writer's is {self._writer.describe(written)}"
        if written.is_repeated and not read.is_repeated and read.type not in _NEVER_PACKED:
            return "it is repeated only in the writer, and repeated numbers may be packed"
        return None

    def _can_read(self, read: _Field, written: _Field) -> bool:
        if read.type != written.type:
            return any(read.type in types and written.type in types for types in _INTERCHANGEABLE)
        if read.type not in _MESSAGES:
            return True
        is_map = read.type_name in self._reader.map_entries, written.type_name in self._writer.map_entries
        if not any(is_map):
            is_same = self._reader.local_names[read.type_name] == self._writer.local_names[written.type_name]
            if is_same:
                self._pending.append((read.type_name, written.type_name))
            return is_same
        # An entry type is named after its field, which may be renamed. A map also equals a repeated message of that shape.
        ours, theirs = self._reader.messages[read.type_name], self._writer.messages[written.type_name]
        return ours.keys() == theirs.keys() and not any(self._reason(ours[each], theirs[each]) for each in ours)


def _oneof_problems(message: str, read: _Fields, written: _Fields) -> Iterator[str]:
    written_oneofs = _oneofs(written)
    for name, numbers in _oneofs(read).items():
        # The writer can set one field of each of its oneofs, and each field that is in none.
        independent = {written[each].oneof or each: written[each].name for each in numbers if each in written}
        if len(independent) > 1:
            fields = " and ".join(independent.values())
            yield f"oneof {message}.{name}: the writer may set {fields} together, but the reader keeps only one"
        for counterpart in [name] if name in written_oneofs else independent:
            for number in written_oneofs.get(str(counterpart), ()):
                if number not in read:
                    field = f"field {message}.{written[number].name} (number {number})"
                    yield f"{field}: it is in the writer's oneof {counterpart}, but the reader does not have it"


def _oneofs(fields: _Fields) -> dict[str, list[int]]:
    result = defaultdict(list)
    for number, field in fields.items():
        if field.oneof is not None:
            result[field.oneof].append(number)
    return result
