"""The Protobuf format.

A schema is the text of a .proto file, or its FileDescriptorProto in base64. `compiler` turns both into the descriptor that
protoc produces, and `printer` prints that descriptor, so that both get the same text and identity. `built_in` has the files
that need no reference, `dialect` translates Java's texts, `ordering` normalizes, and `rules` decides compatibility.

A record selects a nested message by its index, and clients count only the messages that the registered schema spells out.
A descriptor spells out the entry types of maps, but `map<K, V>` does not. The served text and descriptor keep that count,
and two schemas that count differently have different identities.
"""

from base64 import b64encode
from typing import Any

from google.protobuf.descriptor_pb2 import FieldDescriptorProto

from automq_broker.schema_registry.formats.model import (
    SCHEMA_BYTES_MAX,
    Columns,
    InvalidSchema,
    LimitExceeded,
    Parsed,
    Source,
    digest,
    last_words,
    once_per_source,
)
from automq_broker.schema_registry.formats.protobuf import dialect, ordering, rules, table_columns
from automq_broker.schema_registry.formats.protobuf.compiler import (
    Compiled,
    compile_leniently,
    compile_schema,
    has_map_entries,
    is_descriptor,
)
from automq_broker.schema_registry.formats.protobuf.printer import print_file
from automq_broker.schema_registry.proto_names import messages_in

_FILE_NAME = "default"
"""The name of every serialized descriptor. A file's name is no part of its schema."""


def parse(source: Source) -> Parsed:
    """Validate a schema, and return its forms."""
    try:
        compiled = compile_schema(source)
    except InvalidSchema:
        if not source.is_stored:
            raise
        identity = digest(source.text)  # the lenient compilation drops options, so it could make two schemas equal
        return Parsed(source.text, identity, source.text, identity, ())
    file, pool = compiled.file, compiled.pool
    normal, counts = ordering.normalized(file), has_map_entries(source.text)

    def identity_of(form: Any, *, counts_map_entries: bool) -> bytes:
        form = form if counts_map_entries else ordering.with_map_entries_last(form)
        return digest(print_file(form, pool, source_options=False, counts_map_entries=counts_map_entries))

    # SAFETY: Java's serializers, which send texts, do not count entry types if they normalize. The others always do.
    normal_counts = counts and (source.is_stored or is_descriptor(source.text))
    fields = [
        field for message in messages_in(file.message_type) if not message.options.map_entry for field in message.field
    ]
    parsed = Parsed(
        text=print_file(file, pool, counts_map_entries=counts),
        identity=identity_of(ordering.with_oneofs_last(file), counts_map_entries=counts),
        normal_text=print_file(normal, pool, counts_map_entries=normal_counts),
        normal_identity=identity_of(normal, counts_map_entries=normal_counts),
        words=last_words(each.name for each in fields if each.type != FieldDescriptorProto.TYPE_GROUP),
        syntax=(file.syntax or "proto2") if is_descriptor(source.text) or dialect.has_syntax(source.text) else "",
    )
    size = max(len(parsed.text.encode()), len(parsed.normal_text.encode()))
    if size > SCHEMA_BYTES_MAX and not source.is_stored:
        raise LimitExceeded(f"the schema has {size} bytes once it is formatted, and the limit is {SCHEMA_BYTES_MAX}")
    return parsed


def incompatibilities(reader: Source, writer: Source, _is_lenient: bool = False, /) -> list[str]:
    """Return why `reader` cannot read data written with `writer`."""
    return rules.incompatibilities(_compared(reader), _compared(writer))


def serialized(source: Source) -> str:
    """Return the schema's FileDescriptorProto in base64."""
    file = _compiled(source).file
    if not has_map_entries(source.text):
        file = ordering.with_map_entries_last(file)
    file.name = _FILE_NAME
    return b64encode(file.SerializeToString()).decode()


def columns(source: Source) -> Columns:
    """See model.Format."""
    return table_columns.of_protobuf(_compiled(source))


def _compiled(source: Source) -> Compiled:
    return compile_leniently(source) if source.is_stored else compile_schema(source)


_compared = once_per_source(_compiled)
"""Like `_compiled`, for callers that do not change the result."""
