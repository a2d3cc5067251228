"""The text and JSON formats of `automq consume`.

A terminal gets control characters escaped, and any other output gets the records' exact bytes. COST: each function
takes many records, so that most of the work for one record is done in C.
"""

import base64
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from json.encoder import encode_basestring
from typing import Any, Final

from automq_broker.commands.common.output import printable_json, time_text
from automq_broker.contract.terminal import printable
from automq_broker.kernel.message_headers import headers_of

Format = Callable[[Sequence[Any]], bytes]
"""Returns one line for each of one or more records."""


@lru_cache(maxsize=64)
def _time_cell(timestamp_ms: int) -> bytes:
    return time_text(timestamp_ms).encode()


_CELLS: Final[dict[str, Callable[[Sequence[Any]], Iterable[bytes]]]] = {
    "partition": lambda records: [b"%d" % each.partition() for each in records],
    "offset": lambda records: [b"%d" % each.offset() for each in records],
    "timestamp": lambda records: [_time_cell(each.timestamp()[1]) for each in records],
    "key": lambda records: [each.key() or b"" for each in records],
    "headers": lambda records: map(_headers_cell, map(headers_of, records)),
}
COLUMNS: Final = tuple(_CELLS)
_TIMESTAMP_TYPES: Final = {1: '"CreateTime"', 2: '"LogAppendTime"'}


def text_lines(records: Sequence[Any], columns: Sequence[str], is_terminal: bool) -> bytes:
    """Return the columns and the value of each record, separated by tabs."""
    cells = [*(_CELLS[name](records) for name in columns), [each.value() or b"" for each in records]]
    if is_terminal:
        cells = [map(_for_terminal, column) for column in cells]
    lines = map(b"\t".join, zip(*cells, strict=True)) if columns else cells[0]
    return b"\n".join([*lines, b""])


def json_lines(records: Sequence[Any], is_terminal: bool) -> bytes:
    """Return a JSON object for each record. The records are of one topic."""
    topic = encode_basestring(records[0].topic())
    lines = []
    for each in records:
        kind, timestamp_ms = each.timestamp()
        headers = headers_of(each)
        lines.append(
            f'{{"topic": {topic}, "partition": {each.partition()}, "offset": {each.offset()}, '
            f'"timestamp": {timestamp_ms}, "timestamp_type": {_TIMESTAMP_TYPES.get(kind, "null")}, '
            f"{_json_field('key', each.key())}, {_json_field('value', each.value())}, "
            f'"headers": {"[]" if headers == [] else _json_headers(headers)}}}\n'
        )
    return "".join(map(printable_json, lines) if is_terminal else lines).encode()


def _json_headers(headers: Iterable[tuple[str, bytes | None]] | None) -> str:
    if headers is None:
        return "null"
    objects = [f'{{"name": {encode_basestring(name)}, {_json_field("value", data)}}}' for name, data in headers]
    return f"[{', '.join(objects)}]"


def _json_field(name: str, data: bytes | None) -> str:
    """Return a JSON field with the data as text if it is UTF-8, or else as base64 under `NAME_base64`."""
    if data is None:
        return f'"{name}": null'
    try:
        return f'"{name}": {encode_basestring(data.decode())}'
    except UnicodeDecodeError:
        return f'"{name}_base64": "{base64.b64encode(data).decode()}"'


def _headers_cell(headers: Iterable[tuple[str, bytes | None]] | None) -> bytes:
    if headers is None:
        return b"(a header name is not UTF-8)"
    return b",".join([name.encode() + b"=" + (value or b"") for name, value in headers])


def _for_terminal(data: bytes) -> bytes:
    return printable(data.decode("utf-8", "backslashreplace")).encode()
