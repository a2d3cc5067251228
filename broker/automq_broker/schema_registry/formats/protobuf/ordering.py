"""Reorders the declarations of a FileDescriptorProto. Messages keep their order, because records select them by index."""

from typing import Any

from google.protobuf.descriptor_pb2 import FileDescriptorProto

from automq_broker.schema_registry.proto_names import messages_in


def oneof_of(field: Any) -> int | None:
    """Return the index of a field's declared oneof. The oneof that protoc adds for an `optional` field does not count."""
    return field.oneof_index if field.HasField("oneof_index") and not field.proto3_optional else None


def with_oneofs_last(file: Any) -> Any:
    """Return a copy in which the oneofs follow the other fields, as in the texts that Confluent's registry stores."""
    result = _copy(file)
    for message in messages_in(result.message_type):
        message.field.sort(key=lambda field: oneof_of(field) is not None)
    return result


def with_map_entries_last(file: Any) -> Any:
    """Return a copy in which the entry types of maps follow the other messages."""
    result = _copy(file)
    for message in messages_in(result.message_type):
        message.nested_type.sort(key=lambda nested: nested.options.map_entry)
    return result


def normalized(file: Any) -> Any:
    """Return a copy with sorted imports, fields, enums, enum values, extensions, reservations and services."""
    result = _copy(file)
    paths = sorted(file.dependency)
    result.dependency[:] = paths
    result.public_dependency[:] = [paths.index(file.dependency[index]) for index in file.public_dependency]
    result.weak_dependency[:] = [paths.index(file.dependency[index]) for index in file.weak_dependency]
    result.service.sort(key=lambda service: service.name)
    _sort_scope(result)
    for message in messages_in(result.message_type):
        message.field.sort(key=lambda field: field.number)
        message.extension_range.sort(key=lambda numbers: numbers.start)
        _sort_reserved(message)
        _sort_scope(message)
    return result


def _sort_scope(scope: Any) -> None:
    scope.extension.sort(key=lambda field: (field.extendee, field.number))
    scope.enum_type.sort(key=lambda enum: enum.name)
    for enum in scope.enum_type:
        _sort_values(enum.value)
        _sort_reserved(enum)


def _sort_values(values: Any) -> None:
    default = values[0].number  # the first value is the default, so it stays first
    values.sort(key=lambda value: (value.number != default, value.number))


def _sort_reserved(declaration: Any) -> None:
    declaration.reserved_range.sort(key=lambda numbers: numbers.start)
    declaration.reserved_name.sort()


def _copy(file: Any) -> Any:
    result = FileDescriptorProto()
    result.CopyFrom(file)
    return result
