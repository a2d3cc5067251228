"""The columns of single JSON values. Arrow would convert a value of another type silently, for example 1.5 to 1."""

import json
import math
from base64 import b64decode
from collections.abc import Callable, Sequence
from decimal import Decimal
from functools import partial
from types import NoneType
from typing import Any, Final, NamedTuple

import pyarrow as pa

from automq_broker.tables import losses
from automq_broker.tables.rows import columns
from automq_broker.tables.rows.columns import Build
from automq_broker.tables.rows.decimals import DecimalType
from automq_broker.tables.rows.json_parser import TYPE_NAMES, Number

INT64: Final = range(-(2**63), 2**63)
_EXACT_MAX: Final = 2**53
"""A double can hold every integer up to this one."""
_DOUBLE_DIGITS: Final = 15
_NOT_FINITE: Final = frozenset({"NaN", "Infinity", "-Infinity"})
"""Java's and Protobuf's JSON writers put these numbers in quotes."""


class NeedsDigitsError(Exception):
    """Raised for a float whose digits matter. The reader then parses all payloads again, keeping the digits."""


class Column(NamedTuple):
    """The builder of a column.

    A schema can allow values that the column cannot hold, such as an integer of 70 bits. For such a value, `substitute`
    returns what the column gets while `_extra` keeps the original. It returns every other value itself.
    """

    build: Build
    substitute: Callable[[Any], Any] | None = None


def check_types(values: Sequence[Any], expected: type, *also: type) -> set[type]:
    """Return the types of the values. Raises ValueError if one is neither None nor of the given types."""
    found = set(map(type, values))
    if wrong := found.difference((expected, NoneType), also):
        raise ValueError(f"expected {TYPE_NAMES[expected]}, found {TYPE_NAMES[wrong.pop()]}")
    return found


def strings(values: Sequence[Any]) -> Any:
    """Return a string array."""
    check_types(values, str)
    return pa.array(values, pa.string())


def texts(values: Sequence[Any]) -> Any:
    """Return strings as they are, and other values as JSON."""
    note_lookalikes(values)
    encode = columns.encode_json
    return pa.array([each if each is None or type(each) is str else encode(each) for each in values], pa.string())


def note_lookalikes(values: Sequence[Any]) -> None:
    """Note the strings that are also the text of another value, as "1" is."""
    losses.note_ambiguous(at for at, each in enumerate(values) if type(each) is str and _is_json(each))


def _is_json(text: str) -> bool:
    try:
        json.loads(text)
    except (ValueError, RecursionError):
        return False
    return True


def exact_text(number: float) -> str:
    """Return a number as it was written, for a column that keeps its digits. Raises NeedsDigitsError if that is unknown."""
    if type(number) is float and math.isfinite(number):
        raise NeedsDigitsError
    if not isinstance(number, Number):
        return str(number)
    number.is_stored = True
    return number.text


def short_unscaled(numbers: Sequence[float | None], scale: int) -> list[int | None] | None:
    """Return the unscaled values if all numbers have this scale and at most 15 digits, which a double keeps."""
    if not 0 <= scale <= _DOUBLE_DIGITS:
        return None
    factor, limit = 10**scale, 10 ** (_DOUBLE_DIGITS - scale)
    unscaled = [round(each * factor) if each is not None and -limit < each < limit else None for each in numbers]
    return unscaled if [each and each / factor for each in unscaled] == list(numbers) else None


def decimals(of: DecimalType, *, is_base64: bool) -> Column:
    """Return the column of decimals that are numbers or strings.

    Kafka Connect writes a number or base64, whichever type its schema declares.
    """

    def text(value: Any) -> str:
        if type(value) is not str:
            return exact_text(value)
        return columns.decimal_text(b64decode(value, validate=True), of.scale or 0) if is_base64 else value

    def build(values: Sequence[Any]) -> Any:
        found = check_types(values, float, Number, int, str) - {NoneType}
        if found <= {str} and is_base64:
            return of.from_bytes(_decoded(values))
        if found <= {float, int} and not of.is_text and (unscaled := short_unscaled(values, of.scale or 0)):
            return of.from_unscaled(unscaled)
        return of.from_texts([None if each is None else text(each) for each in values])

    return Column(build)


def substitute_for_text(convert: Callable[[Any], Any], value: Any) -> Any:
    """Return None for a string that `convert` refuses. JSON Schema does not require a string to have its format."""
    if type(value) is str:
        try:
            convert(value)
        except ValueError:
            return None
    return _without_nan(value)


def _without_nan(value: Any) -> Any:
    """Return None for NaN, which is how pandas marks a missing value of any type."""
    return None if type(value) is float and math.isnan(value) else value


def _booleans(values: Sequence[Any]) -> Any:
    check_types(values, bool)
    return pa.array(values, pa.bool_())


def _integers(arrow_type: Any, values: Sequence[Any]) -> Any:
    if check_types(values, int, float, Number) - {int, NoneType}:
        values = [_whole(each) if isinstance(each, float) else each for each in values]
    try:
        return pa.array(values, arrow_type)
    except (OverflowError, pa.ArrowInvalid):
        raise ValueError(f"the integer does not fit in {arrow_type.bit_width} bits") from None


def _whole(number: float) -> int:
    """Return the integer that is written as `1.0` or `1e18`."""
    if number.is_integer():
        exact = Decimal(number if abs(number) < _EXACT_MAX else exact_text(number))
        if exact == int(exact):
            return int(exact)
    raise ValueError("expected integer, found number")


def _substitute_for_integer(value: Any) -> Any:
    """Return None for a large integer, and for NaN."""
    is_number = type(value) in (int, float, Number)
    return None if is_number and not INT64.start <= value < INT64.stop else value


def _numbers(arrow_type: Any, values: Sequence[Any]) -> Any:
    if check_types(values, float, Number, int, str) & {int, str}:
        values = [each if each is None or isinstance(each, float) else _double(each) for each in values]
    return pa.array(values, arrow_type)


def _double(value: int | str) -> float:
    if isinstance(value, str):
        if value not in _NOT_FINITE:
            raise ValueError("expected number, found string")
    elif not _is_double(value):
        raise ValueError("a double cannot hold the integer exactly")
    return float(value)


def _is_double(integer: int) -> bool:
    """Whether the integer is a double, or how JavaScript and Go print one: its shortest digits, followed by zeros."""
    return abs(integer) <= _EXACT_MAX or integer in (near := float(Decimal(integer)), Decimal(repr(near)))


def _substitute_for_number(value: Any) -> Any:
    return float(Decimal(value)) if type(value) is int and not _is_double(value) else value


def _nulls(values: Sequence[Any]) -> Any:
    check_types(values, NoneType)
    return pa.nulls(len(values))


def _bytes(values: Sequence[Any]) -> Any:
    check_types(values, str)
    return pa.array(_decoded(values), pa.binary())


def _decoded(values: Sequence[str | None]) -> list[bytes | None]:
    return [None if each is None else b64decode(each, validate=True) for each in values]


PLAIN: Final = {
    "string": Column(strings, _without_nan),
    "boolean": Column(_booleans, _without_nan),
    "integer": Column(partial(_integers, pa.int64()), _substitute_for_integer),
    "number": Column(partial(_numbers, pa.float64()), _substitute_for_number),
    "null": Column(_nulls, lambda _: None),
}
"""By JSON Schema's `type`."""

CONNECT: Final = {
    **{("integer", f"int{bits}"): Column(partial(_integers, pa.int32())) for bits in (8, 16, 32)},
    ("number", "float32"): Column(partial(_numbers, pa.float32())),
    ("string", "bytes"): Column(_bytes),
}
"""By `type` and `connect.type`."""
