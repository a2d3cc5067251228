"""Parses Java's properties format with line numbers, so that server.properties is read as Kafka reads it."""

import re
from dataclasses import dataclass

import javaproperties

from automq_broker.kernel.errors import Refused

_LOGICAL_LINE = re.compile(r"[ \t\f]*[#!][^\n]*\n?|(?:[^\\\n]|\\.?)*\n?", re.DOTALL)
"""A comment, or the text up to the first line break that is not escaped."""
_CONTINUATION = re.compile(r"(\\\\)|\\\n[ \t\f]*")
"""An escaped line break with the next line's indentation. The group skips escaped backslashes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Property:
    """A key and value from a properties file, with the line on which it starts (counted from 1)."""

    key: str
    value: str
    line: int


def parse_properties(source: str) -> list[Property]:
    """Return all properties in file order, including duplicates. Raises Refused for an invalid escape."""
    found: list[Property] = []
    line = 1
    for text in _LOGICAL_LINE.findall(re.sub(r"\r\n?", "\n", source)):
        try:
            # COST: the library joins continued lines in quadratic time, which is 20 s for a bundle of public CAs.
            pairs = javaproperties.loads(_CONTINUATION.sub(r"\1", text))
        except javaproperties.InvalidUEscapeError:  # its message may quote a part of a password
            raise Refused(f"line {line}: \\u must be followed by four hexadecimal digits") from None
        found += (Property(key=key, value=value, line=line) for key, value in pairs.items())
        line += text.count("\n")
    return found


def check_pem_is_whole(found: Property) -> None:
    """Raise Refused if a PEM value is cut off.

    SAFETY: the remaining lines of a private key would be read as unknown keys and printed in the error.
    """
    text = f"{found.key} {found.value}"
    if text.count("-----BEGIN") > text.count("-----END"):
        raise Refused(
            f"line {found.line}: the PEM text that begins here is cut off; end each of its lines but the last with a "
            "backslash, and put no blank after it"
        )
