"""Loading of a Protobuf schema with its imports, and selection of a record's message type."""

import contextlib
import importlib
import re
from base64 import b64decode
from io import BytesIO
from typing import Any, Final

import fastavro
from google.protobuf import json_format, message_factory
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError

from automq_broker.schema_registry.proto_names import loadable, unescaped, with_valid_parts
from automq_broker.schema_registry.proto_source import complete, parse_proto
from automq_broker.schema_registry.registry import Schema

_WELL_KNOWN: Final = re.compile(r"google/(protobuf|type)/([a-z_]+)\.proto")
_CONFLUENT_TYPES: Final = {
    "confluent/type/decimal.proto": "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
    "confluent/type/variant.proto": "message Variant { bytes metadata = 1; bytes value = 2; }",
}


class ProtobufFile:
    """A .proto file from the schema registry, with the files that it imports."""

    def __init__(self, schema: Schema) -> None:
        self._references = schema.references
        self._pool = DescriptorPool()
        self._added: dict[str, Any] = {}
        file = _parsed(schema.text)
        if schema.source and not file.name:  # Karapace's descriptors have no name, and lack the options of fields
            file = _parsed(schema.source)
        self._add("schema", file)
        for _ in self._added:  # the messages of a file that only exports another are the other's
            if not file.message_type and len(file.public_dependency) == 1:
                file = self._added[file.dependency[file.public_dependency[0]]]
        self._file = file

    @property
    def message_names(self) -> list[str]:
        """The full names of the file's top-level messages, in their order."""
        return [unescaped(f"{self._file.package}.{each.name}").removeprefix(".") for each in self._file.message_type]

    def named(self, full_name: str) -> Any:
        """Return the descriptor of a message in the file or its imports. Raises KeyError if there is none."""
        return self._pool.FindMessageTypeByName(with_valid_parts(full_name))

    def select(self, payload: bytes) -> tuple[Any, bytes]:
        """Return the descriptor that the indexes at the start of the payload select, and the message after them."""
        stream = BytesIO(payload)
        return self.named(self._type_name(stream)), stream.read()

    def fields_of(self, descriptor: Any, message: bytes) -> Any:
        """Decode a message to its JSON mapping, with the field names of the .proto file and with default values."""
        try:
            return json_format.MessageToDict(
                message_factory.GetMessageClass(descriptor).FromString(message),
                always_print_fields_with_no_presence=True,
                preserving_proto_field_name=True,
                descriptor_pool=self._pool,
            )
        except (DecodeError, json_format.Error) as error:
            raise ValueError(str(error)) from error

    def _type_name(self, stream: BytesIO) -> str:
        """Read the message type: a count, then an index for each nesting level.

        A count of 0 means the file's first message. Confluent's Python client counts the entry types of maps, and its Node
        client does not. No record has an entry type, so an index that selects one is of the second kind.
        """
        names, messages = [self._file.package], self._file.message_type
        count = _zigzag(stream)
        for index in (_zigzag(stream) for _ in range(count)) if count else (0,):
            if 0 <= index < len(messages) and messages[index].options.map_entry:
                messages = [each for each in messages if not each.options.map_entry]
            if not 0 <= index < len(messages):
                raise ValueError(f"the schema has no message at index {index}")
            names.append(messages[index].name)
            messages = messages[index].nested_type
        return ".".join(filter(None, names))

    def _add(self, name: str, file: Any) -> None:
        """Add a file and its imports to the pool, under the name by which it is imported.

        Registries do not keep a file's own name.
        """
        self._added[name] = file
        for each in file.dependency:
            if each not in self._added:
                self._add(each, _parsed(self._references[each]) if each in self._references else _built_in(each))
        file.name = name
        self._pool.AddSerializedFile(file.SerializeToString())


def _zigzag(stream: BytesIO) -> int:
    return int(fastavro.schemaless_reader(stream, "int", None))


def _parsed(text: str) -> Any:
    """Return the descriptor of a file that is given as a base64-encoded descriptor, or as the text of a .proto file."""
    try:
        file = FileDescriptorProto.FromString(b64decode(text, validate=True))
    except (ValueError, DecodeError):
        return loadable(parse_proto(text))
    complete(file)
    return loadable(file)


def _built_in(name: str) -> Any:
    """Return a file that schemas import without a reference.

    An empty file is enough for those that only define options, such as confluent/meta.proto.
    """
    if match := _WELL_KNOWN.fullmatch(name):
        with contextlib.suppress(ModuleNotFoundError):
            module = importlib.import_module(f"google.{match[1]}.{match[2]}_pb2")
            return FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
    if name in _CONFLUENT_TYPES:
        return parse_proto(f'syntax = "proto3"; package confluent.type; {_CONFLUENT_TYPES[name]}')
    return FileDescriptorProto()
