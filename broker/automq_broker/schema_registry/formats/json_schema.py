"""JSON schemas: their forms, and their compatibility."""

import json
from collections.abc import Iterator
from contextlib import contextmanager

from automq_broker.schema_registry.formats import json_text, table_columns
from automq_broker.schema_registry.formats.json_document import Node, root_of, validate
from automq_broker.schema_registry.formats.json_rules import Comparison
from automq_broker.schema_registry.formats.model import (
    Columns,
    InvalidSchema,
    Parsed,
    Source,
    last_words,
    once_per_source,
)


def parse(source: Source) -> Parsed:
    """See model.Format. As in Confluent's registry, the order of keys matters unless the schema is normalized."""
    document = json_text.load(source.text)
    if not source.is_stored:
        with _reporting_malformed():
            validate(document, source)
    text, normal_text = json_text.dump(document), json_text.dump(document, sort_keys=True)
    names = document.get("properties") if isinstance(document, dict) else None
    words = last_words(names if isinstance(names, dict) else ())
    return Parsed(text, json_text.identity(document, sort_keys=False), normal_text, json_text.identity(document), words)


def columns(source: Source) -> Columns:
    """See model.Format."""
    with _reporting_malformed():
        references = {name: json.loads(text) for name, text in source.references.items()}
        return table_columns.of_json(json.loads(source.text), references)


def incompatibilities(reader: Source, writer: Source, is_lenient: bool = False, /) -> list[str]:
    """See model.Format."""
    if _identity(reader) == _identity(writer) and reader.references == writer.references:
        return []
    try:
        with _reporting_malformed():
            problems = Comparison(is_lenient=is_lenient).check(_root(reader), [_root(writer)])
    except InvalidSchema as error:
        return [f"$: compatibility cannot be decided, because {error}"]
    return [f"${path}: {reason}" for path, reason in problems]


@once_per_source
def _document(source: Source) -> object:
    return json_text.load(source.text)


@once_per_source
def _identity(source: Source) -> bytes:
    return json_text.identity(_document(source))


@once_per_source
def _root(source: Source) -> Node:
    return root_of(_document(source), source)


@contextmanager
def _reporting_malformed() -> Iterator[None]:
    """Report a keyword whose value has the wrong type. Stored schemas and unknown keywords are not validated."""
    try:
        yield
    except (TypeError, AttributeError, ValueError, ArithmeticError) as error:
        raise InvalidSchema(f"a keyword has an invalid value ({error})") from error
