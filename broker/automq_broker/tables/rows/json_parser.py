"""A parser of JSON as programs write it. It imports no Arrow, because `automq tables infer` uses it too.

Beyond RFC 8259, it accepts `NaN` and `Infinity`, a byte order mark, UTF-16 after such a mark, a trailing NUL, and half
a surrogate pair, which JavaScript writes for a string that was cut inside an emoji.
"""

import codecs
import json
import re
from bisect import bisect_right
from collections.abc import Sequence
from decimal import Decimal, InvalidOperation
from itertools import accumulate
from types import NoneType
from typing import Any, Final

from pydantic_core import from_json, to_json

from automq_broker.tables import losses

_ESCAPE: Final = re.compile(rb"\\(?:ud[89ab]..\\ud[c-f]..|(ud[89a-f][0-9a-f]{2})|.)", re.IGNORECASE)
"""Matches an escape sequence. The group matches a surrogate without its partner."""

_MEMBERS: Final = {"0": "0123456789.", "e": "eE", "-": "+-", ",": ",:[]} \t\r\n"}
_CLASSES: Final = "".join(
    next((name for name, members in _MEMBERS.items() if chr(byte) in members), "x") for byte in range(256)
).encode()
"""Translates each byte of JSON to its class, so that patterns for numbers begin with literal text, which is found fast."""
_MANY_DIGITS: Final = re.compile(
    b"0" * 16 + rb"0*(?:e-?0+)?"
)  # a lookahead would take quadratic time on a long string of digits
_LARGE_EXPONENT: Final = re.compile(rb"0e-?000+(?=,)")
"""A double keeps every number that has at most 15 digits, and at most two in its exponent."""
_SEPARATOR: Final = ord(",")
_SCANNED_TOGETHER: Final = 64


class Number(float):
    """A number with a fraction or an exponent, which remembers how it was written."""

    __slots__ = ("is_stored", "text")

    def __init__(self, text: str) -> None:
        self.text = text
        self.is_stored = False
        """Whether a column has taken the text instead of the double."""

    @property
    def is_rounded(self) -> bool:
        """Whether the double prints as another number."""
        try:
            return (shortest := repr(self)) != self.text and Decimal(shortest) != Decimal(self.text)
        except InvalidOperation:  # the exponent is beyond Decimal's range too
            return True


TYPE_NAMES: Final = {
    str: "string",
    bool: "boolean",
    int: "integer",
    float: "number",
    Number: "number",
    list: "array",
    dict: "object",
    NoneType: "null",
}


def parse_json(payloads: Sequence[bytes]) -> tuple[list[Any], Sequence[bytes]]:
    """Return the documents, and their text in UTF-8 without what other parsers refuse. Raises ValueError.

    Each payload is parsed separately. A parser of joined payloads would lose the boundaries between records.
    """
    try:
        return [from_json(each, cache_strings="keys") for each in payloads], payloads
    except ValueError:
        pass
    try:
        texts = _all_repaired(payloads)
        return [from_json(each, cache_strings="keys") for each in texts], texts
    except ValueError as error:
        raise ValueError(f"the value is not JSON: {error}") from None


def parse_with_numbers(payloads: Sequence[bytes], *, all_exact: bool) -> tuple[list[Any], dict[int, list[Number]]]:
    """Return the documents, and by their index the numbers in them that a double rounds. Raises ValueError.

    Such a document has a `Number` in place of each float. With `all_exact` every document has, which is slower.
    """
    numbers: list[Number] = []

    def number(text: str) -> Number:
        numbers.append(made := Number(text))
        return made

    decode, rounded = json.JSONDecoder(parse_float=number).decode, {}
    documents, texts = ([None] * len(payloads), None) if all_exact else parse_json(payloads)
    try:
        texts = _all_repaired(payloads) if texts is None else texts
        suspects = _may_be_rounded(texts)
        for at in range(len(texts)) if all_exact else suspects:
            documents[at] = decode(texts[at].decode())
            if at in suspects:
                rounded[at] = [each for each in numbers if each.is_rounded]
            numbers.clear()
    except (ValueError, RecursionError) as error:
        raise ValueError(f"the value is not JSON: {error}") from None
    return documents, rounded


def _may_be_rounded(texts: Sequence[bytes]) -> set[int]:
    """Return the indexes of at least those texts that have a number which a double rounds.

    COST: this runs for every batch, so it checks the long numbers of many texts in one call.
    """
    found: set[int] = set()
    for first in range(0, len(texts), _SCANNED_TOGETHER):
        part = texts[first : first + _SCANNED_TOGETHER]
        if positions := _unusual_numbers(b",".join((*part, b""))):
            ends = list(accumulate(len(each) + 1 for each in part))
            found.update(first + bisect_right(ends, each) for each in positions)
    return found


def _unusual_numbers(text: bytes) -> list[int]:
    """Return the positions of the long numbers that are not written as a double prints. Some may be inside strings."""
    classes = text.translate(_CLASSES)
    spans = [each.span() for each in _MANY_DIGITS.finditer(classes) if classes[each.end()] == _SEPARATOR]
    spans += ((classes.rfind(b",", 0, each.start()) + 1, each.end()) for each in _LARGE_EXPONENT.finditer(classes))
    numbers = [text[start:end] for start, end in spans]
    written = b"[%b]" % b",".join(numbers)
    try:
        printed = to_json(from_json(written))
    except ValueError:  # one of them is not a number
        return [start for start, _ in spans]
    if printed == written:
        return []
    others = printed[1:-1].split(b",")
    return [start for (start, _), number, other in zip(spans, numbers, others, strict=True) if number != other]


def _all_repaired(payloads: Sequence[bytes]) -> list[bytes]:
    """Return the payloads as RFC 8259 requires them. Replacing half a surrogate pair is noted as a loss."""
    plain = list(map(_plain_utf8, payloads))
    texts = [_ESCAPE.sub(_without_half_pair, each) if b"\\" in each else each for each in plain]
    losses.note(at for at, each in enumerate(texts) if each != plain[at])
    return texts


def _plain_utf8(payload: bytes) -> bytes:
    if payload.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        payload = payload.decode("utf-16").encode()
    return payload.removeprefix(codecs.BOM_UTF8).rstrip(b"\0")


def _without_half_pair(escape: re.Match[bytes]) -> bytes:
    return b"\\ufffd" if escape[1] else escape[0]
