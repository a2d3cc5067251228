"""Reads and writes the JSON text of Avro and JSON schemas."""

import json
import re
from collections.abc import Callable
from decimal import MAX_PREC, Context, Decimal
from typing import Any, Final

from automq_broker.schema_registry.formats.model import DEPTH_MAX, InvalidSchema, LimitExceeded, digest

_STRING_OR_COMMENT: Final = re.compile(r'("(?:[^"\\]++|\\.)*+"?)|//[^\n]*+|/\*.*?(?:\*/|\Z)', re.DOTALL)
_EXACT: Final = Context(prec=MAX_PREC)
_encode: Final = json.JSONEncoder(ensure_ascii=False).encode


class _Number(float):
    """A number with a fraction or an exponent. It keeps its text, because a float would round a long decimal."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.exact = Decimal(text).normalize(_EXACT)


def load(text: str, what: str = "the schema") -> Any:
    """Parse JSON text. Like Avro's Java parser, it allows comments. It also skips a byte order mark."""
    too_deep = LimitExceeded(f"{what} is nested more than {DEPTH_MAX} levels deep")
    text = _STRING_OR_COMMENT.sub(lambda found: found[1] or re.sub(".", " ", found[0]), text.removeprefix("\ufeff"))
    try:
        document = json.loads(text, parse_float=_Number, parse_constant=_refuse_constant)
    except RecursionError:
        raise too_deep from None
    except ValueError as error:
        raise InvalidSchema(f"{what} is not valid JSON: {error}") from None
    except ArithmeticError:
        raise InvalidSchema(f"{what} has a number that is out of range") from None
    level = [document]
    for _ in range(DEPTH_MAX):
        level = [child for node in level for child in _children(node)]
        if not level:
            return document
    raise too_deep


def _refuse_constant(name: str) -> None:
    raise ValueError(f"{name} is not a number")


def _children(node: Any) -> Any:
    return node.values() if isinstance(node, dict) else node if isinstance(node, list) else ()


def dump(document: Any, *, sort_keys: bool = False) -> str:
    """Return compact JSON text. Unpaired surrogates are escaped, so that the text can be encoded as UTF-8."""
    return _text(document, sort_keys, lambda number: number.text).encode(errors="backslashreplace").decode()


def identity(document: Any, *, sort_keys: bool = True, rounds: bool = False) -> bytes:
    """Return a digest that ignores the spelling of numbers, and by default the order of keys.

    With `rounds`, it also ignores the digits of fractions that a double cannot hold.
    """
    return digest(_text(document, sort_keys, float.hex if rounds else lambda number: f"{number.exact:e}"))


def number(text: str) -> float:
    """Return a document's number for the text of a finite double."""
    return _Number(repr(float(text)))


def _text(node: Any, sort_keys: bool, spell: Callable[[_Number], str]) -> str:
    if isinstance(node, dict):
        keys = sorted(node) if sort_keys else node
        return "{" + ",".join([f"{_encode(key)}:{_text(node[key], sort_keys, spell)}" for key in keys]) + "}"
    if isinstance(node, list):
        return "[" + ",".join([_text(item, sort_keys, spell) for item in node]) + "]"
    return spell(node) if isinstance(node, _Number) else _encode(node)
