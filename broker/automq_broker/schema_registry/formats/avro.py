"""Avro schemas: their forms, and compatibility by Avro's rules of schema resolution.

The `avro` library decides what is compatible. This module adds the field's path to its verdicts.
"""

import re
from collections.abc import Iterator
from typing import Any, Final, cast

from avro.compatibility import (
    CompatibleResult,
    ReaderWriterCompatibilityChecker,
    SchemaCompatibilityResult,
    SchemaCompatibilityType,
    schema_name_equals,
)
from avro.schema import (
    ArraySchema,
    EnumSchema,
    Field,
    FixedSchema,
    MapSchema,
    NamedSchema,
    RecordSchema,
    Schema,
    UnionSchema,
)

from automq_broker.schema_registry.formats import json_text, table_columns
from automq_broker.schema_registry.formats.avro_document import AvroDocument
from automq_broker.schema_registry.formats.model import (
    Columns,
    InvalidSchema,
    Parsed,
    SchemaType,
    Source,
    last_words,
    once_per_source,
)

_OTHER_FORMATS: Final = {
    SchemaType.PROTOBUF: re.compile(r"""\b(?:syntax|edition)\s*=\s*["']"""),
    SchemaType.JSON: re.compile(r'"\$schema"\s*:|"type"\s*:\s*"object"'),
}
"""Signs of another format in an invalid schema. Avro is the default, so a request without `schemaType` arrives here."""


def parse(source: Source) -> Parsed:
    """See model.Format. Invalid defaults and logical types are accepted, because Kafka Connect writes them."""
    try:
        document = AvroDocument(source)
    except InvalidSchema as error:
        for other, sign in _OTHER_FORMATS.items():
            if sign.search(source.text):
                raise type(error)(f'{error}. It was parsed as Avro; did you mean "schemaType": "{other}"?') from None
        raise
    if not source.is_stored:
        document.build()
    normal = AvroDocument(source, normalize=True).form
    return Parsed(
        json_text.dump(document.form),
        json_text.identity(document.form, rounds=True),
        json_text.dump(normal),
        json_text.identity(normal, rounds=True),
        last_words(each["name"] for each in (normal.get("fields", ()) if isinstance(normal, dict) else ())),
    )


def resolved(source: Source) -> str:
    """Return the schema with the types of its references written out."""
    return json_text.dump(AvroDocument(source).resolved())


def columns(source: Source) -> Columns:
    """See model.Format."""
    return table_columns.of_avro(AvroDocument(source))


def incompatibilities(reader: Source, writer: Source, _is_lenient: bool = False, /) -> list[str]:
    """See model.Format. An invalid default counts as none, because Java's reader fails on it."""
    reading, writing = _built(reader), _built(writer)
    resolution = _Resolution()
    if resolution.can_read(reading, writing):
        return []
    root = cast("str", reading.name) if isinstance(reading, NamedSchema) else "the schema"
    return list(resolution.explain(reading, writing, root)) or [f"{root}: the reader cannot read the writer's type"]


@once_per_source
def _built(source: Source) -> Schema:
    return AvroDocument(source).build()


class _Resolution(ReaderWriterCompatibilityChecker):
    """The library's checker, with messages that name the field."""

    def __init__(self) -> None:
        super().__init__()  # type: ignore[no-untyped-call]
        self._explained: set[tuple[int, int]] = set()

    def can_read(self, reader: Schema, writer: Schema) -> bool:
        return self.get_compatibility(reader, writer).compatibility is SchemaCompatibilityType.compatible

    def check_reader_writer_record_fields(
        self, reader: RecordSchema, writer: RecordSchema, location: list[str]
    ) -> SchemaCompatibilityResult:
        """Compare two records' fields. The library's method takes quadratic time."""
        for field, written in _field_pairs(reader, writer):
            if not (field.has_default if written is None else self.can_read(field.type, written.type)):
                return SchemaCompatibilityResult(SchemaCompatibilityType.incompatible)
        return CompatibleResult

    def explain(self, reader: Schema, writer: Schema, path: str) -> Iterator[str]:
        """Yield each incompatibility once, at the first path that leads to it."""
        if self.can_read(reader, writer) or (id(reader), id(writer)) in self._explained:
            return
        self._explained.add((id(reader), id(writer)))
        if isinstance(writer, UnionSchema):
            for branch in writer.schemas:
                yield from self.explain(reader, branch, path)
        elif isinstance(reader, UnionSchema):
            if (branch := next((each for each in reader.schemas if _is_same_type(each, writer)), None)) is None:
                yield f"{path}: the reader's union lacks the writer's type {_describe(writer)}"
            else:
                yield from self.explain(branch, writer, path)
        elif not _is_same_type(reader, writer):
            hint = ", and has no alias for it" if reader.type == writer.type else ""
            yield f"{path}: the reader's type {_describe(reader)} cannot read the writer's type {_describe(writer)}{hint}"
        else:
            yield from self._explain_contents(reader, writer, path)

    def _explain_contents(self, reader: Schema, writer: Any, path: str) -> Iterator[str]:
        if isinstance(reader, ArraySchema):
            yield from self.explain(reader.items, writer.items, f"{path}[]")
        elif isinstance(reader, MapSchema):
            yield from self.explain(reader.values, writer.values, f"{path}.*")
        elif isinstance(reader, FixedSchema):
            yield f"{path}: the reader's size is {reader.size}, but the writer's is {writer.size}"
        elif isinstance(reader, EnumSchema):
            missing = ", ".join(sorted(set(writer.symbols) - set(reader.symbols)))
            yield f"{path}: the reader's enum has no default, and lacks the writer's symbols {missing}"
        elif isinstance(reader, RecordSchema):
            for field, written in _field_pairs(reader, writer):
                if written is not None:
                    yield from self.explain(field.type, written.type, f"{path}.{field.name}")
                elif not field.has_default:
                    hint = " (a union's default must fit its first type)" if isinstance(field.type, UnionSchema) else ""
                    yield f"{path}.{field.name}: the reader's field has no valid default{hint}, and the writer lacks it"


def _field_pairs(reader: RecordSchema, writer: RecordSchema) -> Iterator[tuple[Field, Field | None]]:
    """Yield each of the reader's fields with the writer's field of that name or alias."""
    written = writer.fields_dict
    for field in reader.fields:
        names = (field.name, *field.props.get("aliases", ()))
        yield field, next((written[name] for name in names if name in written), None)


def _is_same_type(reader: Schema, writer: Schema) -> bool:
    if isinstance(reader, NamedSchema) and isinstance(writer, NamedSchema) and not schema_name_equals(reader, writer):
        return False
    return reader.type == writer.type


def _describe(schema: Schema) -> str:
    return f"{schema.type} {schema.fullname}" if isinstance(schema, NamedSchema) else schema.type
