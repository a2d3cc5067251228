"""Prints a FileDescriptorProto as a .proto file, which Java can parse, and which compiles to the same descriptor."""

import copy
import itertools
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
from typing import Any, Final

from google.protobuf import message_factory, text_encoding, text_format
from google.protobuf.descriptor_pb2 import Edition, FieldOptions
from google.protobuf.descriptor_pb2 import FieldDescriptorProto as Field
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError

from automq_broker.schema_registry.formats.model import InvalidSchema
from automq_broker.schema_registry.formats.protobuf.dialect import camel_case, for_java
from automq_broker.schema_registry.formats.protobuf.ordering import oneof_of
from automq_broker.schema_registry.proto_names import unescaped

_FIELD_NUMBER_MAX: Final = 2**29 - 1
_ENUM_NUMBER_MAX: Final = 2**31 - 1
_VISIBILITY: Final = {1: "/* local */ ", 2: "/* export */ "}


def print_file(
    file: Any, pool: DescriptorPool, *, source_options: bool = True, counts_map_entries: bool = False
) -> str:
    """Return the text of a file that `pool` contains. An option that none of the pool's files defines is left out.

    Without `source_options`, so is what Java's generated code lacks: options with source retention, and the edition. With
    `counts_map_entries`, an entry type that precedes another message is printed as a message, as Confluent's registry does.
    """
    return "\n".join(_Printer(file, pool, source_options, counts_map_entries).lines()) + "\n"


def type_name(field: Any) -> str:
    """Return a field's type as a .proto file spells it."""
    return str(field.type_name or Field.Type.Name(field.type).removeprefix("TYPE_").lower())


class _Scope:
    """The messages of a file or of a message, which must be printed so that each keeps its index.

    Map fields and groups declare a message implicitly. Before each of them, `take_slot` yields the explicit messages that
    precede the next implicit one.
    """

    def __init__(
        self, name: str, messages: Any, fields: Iterable[Any], has_groups: bool, counts_map_entries: bool
    ) -> None:
        self.name = name
        by_name = {each.name: each for each in messages}
        candidates = (
            itertools.takewhile(lambda each: each.options.map_entry, messages[::-1]) if counts_map_entries else messages
        )
        maps = {each.name for each in candidates}
        self._implicit: dict[str, Any] = {}
        for field in fields:
            message = by_name.get(field.type_name.removeprefix(f"{name}."))
            if message is None:
                continue
            if (message.name in maps and _is_map(field, message)) or (has_groups and field.type == Field.TYPE_GROUP):
                self._implicit[field.name] = message
        self._implicit_names = {each.name for each in self._implicit.values()}
        self._pending = deque(messages)

    def declared_by(self, field: Any) -> Any:
        """Return the message that a map field or a group declares, or None."""
        return self._implicit.get(field.name)

    def take_slot(self) -> Iterator[Any]:
        while self._pending and (message := self._pending.popleft()).name not in self._implicit_names:
            yield message

    def take_rest(self) -> list[Any]:
        return [each for each in self._pending if each.name not in self._implicit_names]


class _Printer:
    def __init__(self, file: Any, pool: DescriptorPool, source_options: bool, counts_map_entries: bool) -> None:
        self._file = file
        self._pool = pool
        self._source_options = source_options
        self._counts_map_entries = counts_map_entries
        self._syntax = file.syntax or "proto2"

    def lines(self) -> Iterator[str]:
        file = self._file
        if self._syntax != "editions":
            yield f"syntax = {_quoted(self._syntax)};"
        elif self._source_options:
            yield f'/* edition = "{Edition.Name(file.edition).removeprefix("EDITION_")}"; */'
        else:
            yield 'syntax = "proto2";'
        if file.package:
            yield f"package {file.package};"
        kinds = dict.fromkeys(file.weak_dependency, "weak ") | dict.fromkeys(file.public_dependency, "public ")
        imports = [f'import {kinds.get(index, "")}"{path}";' for index, path in enumerate(file.dependency)]
        imports += [f'import /* option */ "{path}";' for path in getattr(file, "option_dependency", ())]
        scope = self._scope(f".{file.package}" if file.package else "", file.message_type, file.extension)
        for section in (
            imports,
            self._option_statements(file),
            list(self._declarations(file, scope)),
            *(list(self._service(each)) for each in file.service),
        ):
            if section:
                yield ""
                yield from section

    def _scope(self, name: str, messages: Any, fields: Iterable[Any]) -> _Scope:
        return _Scope(
            name, messages, fields, has_groups=self._syntax == "proto2", counts_map_entries=self._counts_map_entries
        )

    def _declarations(self, parent: Any, scope: _Scope) -> Iterator[str]:
        """Print the extensions, messages and enums of a file or a message."""
        for extendee, fields in itertools.groupby(parent.extension, lambda field: field.extendee):
            yield from self._fields(list(fields), scope, f"extend {extendee}")
        for message in scope.take_rest():
            yield from self._message(message, scope)
        for enum in parent.enum_type:
            yield from _block(f"{self._visibility(enum)}enum {enum.name}", self._enum_body(enum))

    def _message(self, message: Any, parent: _Scope) -> Iterator[str]:
        return _block(f"{self._visibility(message)}message {message.name}", self._message_body(message, parent))

    def _message_body(self, message: Any, parent: _Scope) -> Iterator[str]:
        scope = self._scope(f"{parent.name}.{message.name}", message.nested_type, [*message.field, *message.extension])
        yield from self._option_statements(message)
        yield from self._reserved(message, 1, _FIELD_NUMBER_MAX)
        for each in message.extension_range:
            yield f"extensions {_range(each.start, each.end - 1, _FIELD_NUMBER_MAX)}{_brackets(self._options(each))};"
        oneofs = defaultdict(list)
        for field in message.field:
            oneofs[oneof_of(field)].append(field)
        for field in message.field:
            if (index := oneof_of(field)) is None:
                yield from self._fields([field], scope)
            elif index in oneofs:
                oneof = message.oneof_decl[index]
                yield from self._fields(oneofs.pop(index), scope, f"oneof {oneof.name}", self._option_statements(oneof))
        yield from self._declarations(message, scope)

    def _fields(self, fields: list[Any], scope: _Scope, header: str = "", options: Iterable[str] = ()) -> Iterator[str]:
        """Print fields, in a block if there is a header, after the messages that must precede them."""
        for field in fields:
            for message in () if scope.declared_by(field) is None else scope.take_slot():
                yield from self._message(message, scope)
        lines = itertools.chain(options, *(self._field(field, scope) for field in fields))
        yield from _block(header, lines) if header else lines

    def _field(self, field: Any, scope: _Scope) -> Iterator[str]:
        options = []
        if field.HasField("default_value"):
            options.append(f"default = {for_java(_default(field))}")
        if field.HasField("json_name") and field.json_name != camel_case(field.name):
            options.append(f"json_name = {_quoted(field.json_name)}")
        tail = f"= {field.number}{_brackets(options + self._options(field))}"
        declared = scope.declared_by(field)
        if declared is None:
            yield f"{self._label(field)}{type_name(field)} {field.name} {tail};"
        elif field.type == Field.TYPE_GROUP:
            yield from _block(f"{self._label(field)}group {declared.name} {tail}", self._message_body(declared, scope))
        else:
            yield f"map<{', '.join(map(type_name, declared.field))}> {field.name} {tail};"

    def _label(self, field: Any) -> str:
        if field.label == Field.LABEL_REPEATED:
            return "repeated "
        if field.label == Field.LABEL_REQUIRED:
            return "required "
        return "optional " if field.proto3_optional or (self._syntax != "proto3" and oneof_of(field) is None) else ""

    def _visibility(self, declaration: Any) -> str:
        number = getattr(declaration, "visibility", 0)  # libraries before edition 2024 lack the field
        return _VISIBILITY.get(number, "") if self._source_options else ""

    def _enum_body(self, enum: Any) -> Iterator[str]:
        yield from self._option_statements(enum)
        yield from self._reserved(enum, 0, _ENUM_NUMBER_MAX)
        for value in enum.value:
            yield f"{value.name} = {value.number}{_brackets(self._options(value))};"

    def _reserved(self, declaration: Any, end_offset: int, number_max: int) -> Iterator[str]:
        """Print reservations. The end of a range is exclusive in messages (`end_offset` 1), and inclusive in enums."""
        if ranges := [_range(each.start, each.end - end_offset, number_max) for each in declaration.reserved_range]:
            yield f"reserved {', '.join(ranges)};"
        if names := declaration.reserved_name:
            yield f"reserved {', '.join(map(_quoted, names))};"

    def _service(self, service: Any) -> Iterator[str]:
        lines = self._option_statements(service)
        for method in service.method:
            request = f"{'stream ' if method.client_streaming else ''}{method.input_type}"
            response = f"{'stream ' if method.server_streaming else ''}{method.output_type}"
            header = f"rpc {method.name}({request}) returns ({response})"
            options = self._option_statements(method)
            lines += _block(header, options) if options else [f"{header};"]
        return _block(f"service {service.name}", lines)

    def _option_statements(self, declaration: Any) -> list[str]:
        return [f"option {each};" for each in self._options(declaration)]

    def _options(self, declaration: Any) -> list[str]:
        """Return `name = value` for each option, in the order of their field numbers."""
        if not declaration.HasField("options"):
            return []
        result = []
        for option, value in self._with_extensions(declaration.options).ListFields():
            if self._source_options or option.GetOptions().retention != FieldOptions.RETENTION_SOURCE:
                name = f"({self._option_name(option)})" if option.is_extension else option.name
                is_single = isinstance(value, str | bytes | int | float) or hasattr(value, "ListFields")
                texts = (self._option_value(option, each) for each in ([value] if is_single else value))
                result += [f"{name} = {for_java(each)}" for each in texts if each]
        return result

    def _option_name(self, option: Any) -> str:
        """Return an extension's name. It gets a leading dot if a part of the file's package would hide its first part."""
        name = unescaped(option.full_name)
        return f".{name}" if name.partition(".")[0] in self._file.package.split(".")[1:] else name

    def _with_extensions(self, options: Any) -> Any:
        try:
            descriptor = self._pool.FindMessageTypeByName(options.DESCRIPTOR.full_name)
        except KeyError:  # no file imports descriptor.proto, so none defines an option
            return options
        try:
            return message_factory.GetMessageClass(descriptor).FromString(options.SerializeToString())
        except DecodeError as error:
            raise InvalidSchema(f"an option is invalid or nested too deeply: {error}") from error

    def _option_value(self, option: Any, value: Any) -> str:
        """Return the text of a value, or "" to leave the option out."""
        if option.name == "features" and not option.is_extension and not self._source_options:
            for feature, _ in value.ListFields():
                if feature.GetOptions().retention == FieldOptions.RETENTION_SOURCE:
                    value = copy.copy(value)
                    value.ClearField(feature.name)
            if not value.ListFields():
                return ""
        if option.message_type is not None:
            fields = text_format.MessageToString(value, as_one_line=True, as_utf8=True, descriptor_pool=self._pool)
            return f"{{ {fields} }}" if fields else "{}"
        if option.enum_type is not None and value in option.enum_type.values_by_number:
            return str(option.enum_type.values_by_number[value].name)
        return _quoted(value) if isinstance(value, str | bytes) else str(value).lower()


def _is_map(field: Any, message: Any) -> bool:
    """Return whether `map<K, V>` in place of the field would declare this message."""
    name = camel_case(f"_{field.name}")
    return bool(
        message.options.map_entry
        and message.name == f"{name}Entry"
        and field.label == Field.LABEL_REPEATED
        and [(each.name, each.number) for each in message.field] == [("key", 1), ("value", 2)]
    )


def _default(field: Any) -> str:
    if field.type == Field.TYPE_STRING:
        return _quoted(field.default_value)
    return f'"{field.default_value}"' if field.type == Field.TYPE_BYTES else str(field.default_value)  # already escaped


def _quoted(value: str | bytes) -> str:
    return f'"{text_encoding.CEscape(value, as_utf8=isinstance(value, str))}"'


def _range(first: int, last: int, number_max: int) -> str:
    return str(first) if first == last else f"{first} to {'max' if last == number_max else last}"


def _brackets(options: list[str]) -> str:
    return f" [{', '.join(options)}]" if options else ""


def _block(header: str, lines: Iterable[str]) -> Iterator[str]:
    yield f"{header} {{"
    yield from (f"  {line}" for line in lines)
    yield "}"
