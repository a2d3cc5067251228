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

from automq_broker.schemas.registry import RegistryError, Schema

_WELL_KNOWN: Final = re.compile(r"google/(protobuf|type)/([a-z_]+)\.proto")
_DECIMAL_FIELDS: Final = (("value", 1, "TYPE_BYTES"), ("precision", 2, "TYPE_UINT32"), ("scale", 3, "TYPE_INT32"))


class ProtobufFile:
    """A .proto file from the schema registry, with the files that it imports."""

    def __init__(self, schema: Schema) -> None:
        self._references = schema.references
        self._pool = DescriptorPool()
        self._added: set[str] = set()
        self._file = _parsed(schema.text)
        self._add("schema", self._file)

    def select(self, payload: bytes) -> tuple[Any, bytes]:
        """Return the descriptor that the indexes at the start of the payload select, and the message after them."""
        stream = BytesIO(payload)
        return self._pool.FindMessageTypeByName(self._type_name(stream)), stream.read()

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

        A count of 0 means the file's first message.
        """
        names, messages = [self._file.package], self._file.message_type
        count = _zigzag(stream)
        for index in (_zigzag(stream) for _ in range(count)) if count else (0,):
            if not 0 <= index < len(messages):
                raise ValueError(f"the schema has no message at index {index}")
            names.append(messages[index].name)
            messages = messages[index].nested_type
        return ".".join(filter(None, names))

    def _add(self, name: str, file: Any) -> None:
        """Add a file and its imports to the pool, under the name by which it is imported.

        Registries do not keep a file's own name.
        """
        self._added.add(name)
        for each in file.dependency:
            if each not in self._added:
                self._add(each, _parsed(self._references[each]) if each in self._references else _built_in(each))
        file.name = name
        self._pool.AddSerializedFile(file.SerializeToString())


def _zigzag(stream: BytesIO) -> int:
    return int(fastavro.schemaless_reader(stream, "int", None))


def _parsed(text: str) -> Any:
    try:
        return FileDescriptorProto.FromString(b64decode(text, validate=True))
    except (ValueError, DecodeError):
        raise RegistryError("the schema registry does not serve Protobuf with format=serialized") from None


def _built_in(name: str) -> Any:
    """Return a file that schemas import without a reference.

    An empty file is enough for those that only define options, such as confluent/meta.proto.
    """
    if match := _WELL_KNOWN.fullmatch(name):
        with contextlib.suppress(ModuleNotFoundError):
            module = importlib.import_module(f"google.{match[1]}.{match[2]}_pb2")
            return FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
    if name == "confluent/type/decimal.proto":
        fields = [{"name": n, "number": at, "type": t, "label": "LABEL_OPTIONAL"} for n, at, t in _DECIMAL_FIELDS]
        messages = [{"name": "Decimal", "field": fields}]
        return FileDescriptorProto(package="confluent.type", syntax="proto3", message_type=messages)
    return FileDescriptorProto()
