"""Formats a client certificate's subject as Kafka does: an RFC 2253 distinguished name, most specific part first.

Java uses names for the nine attributes that the RFC lists. It writes all others, including an e-mail address, as an OID
with the value in hex, and existing ACLs and mapping rules rely on that. Python's parsed certificate lacks those bytes,
so the subject is read from the DER certificate, which OpenSSL has already verified.
"""

import re
from collections.abc import Iterator
from typing import Final

_KEYWORDS: Final = {
    "2.5.4.3": "CN",
    "2.5.4.6": "C",
    "2.5.4.7": "L",
    "2.5.4.8": "ST",
    "2.5.4.9": "STREET",
    "2.5.4.10": "O",
    "2.5.4.11": "OU",
    "0.9.2342.19200300.100.1.25": "DC",
    "0.9.2342.19200300.100.1.1": "UID",
}
_ENCODINGS: Final = {0x0C: "utf-8", 0x13: "ascii", 0x14: "latin-1", 0x16: "ascii", 0x1C: "utf-32-be", 0x1E: "utf-16-be"}
"""The text encoding of each ASN.1 string type, by tag."""

_VERSION_TAG: Final = 0xA0
_BEFORE_SUBJECT: Final = 4
"""The number of fields before the subject: serial number, algorithm, issuer and validity."""

Element = tuple[int, bytes, bytes]
"""A DER element: its tag, its content, and its complete bytes."""


def subject_of(certificate: bytes) -> str:
    """Return the subject's distinguished name from a DER certificate."""
    _, body, _ = next(der_elements(certificate))
    _, signed, _ = next(der_elements(body))
    parts = [each for each in der_elements(signed) if each[0] != _VERSION_TAG]
    return name_of(parts[_BEFORE_SUBJECT][1])


def name_of(sequence: bytes) -> str:
    """Format a distinguished name, given the content of its SEQUENCE."""
    groups = [group for _, group, _ in der_elements(sequence)]
    return ",".join("+".join(_attribute(pair) for _, pair, _ in der_elements(group)) for group in reversed(groups))


def _attribute(pair: bytes) -> str:
    (_, number, _), (tag, text, whole) = der_elements(pair)
    identifier = _dotted(number)
    keyword = _KEYWORDS.get(identifier)
    if keyword is None or tag not in _ENCODINGS:
        return f"{keyword or identifier}=#{whole.hex()}"
    return f"{keyword}={_escaped(text.decode(_ENCODINGS[tag], 'replace'))}"


def der_elements(data: bytes) -> Iterator[Element]:
    """Yield the consecutive DER elements of `data` (X.690)."""
    position = 0
    while position < len(data):
        start, length = position + 2, data[position + 1]
        if length & 0x80:
            size = length & 0x7F
            length = int.from_bytes(data[start : start + size], "big")
            start += size
        yield data[position], data[start : start + length], data[position : start + length]
        position = start + length


def _dotted(number: bytes) -> str:
    parts, value = [], 0
    for byte in number:
        value = value << 7 | byte & 0x7F
        if not byte & 0x80:
            parts.append(value)
            value = 0
    first = min(parts[0] // 40, 2)
    return ".".join(map(str, (first, parts[0] - 40 * first, *parts[1:])))


def _escaped(value: str) -> str:
    """Escape an attribute value as Java does, which escapes more than the RFC requires."""
    inner = value.strip(" \r")
    lead = len(value) - len(value.lstrip(" \r"))
    before, after = value[:lead], value[lead + len(inner) :]
    return _blanks(before) + re.sub(r'([,=+<>#;"\\])', r"\\\1", inner) + _blanks(after)


def _blanks(text: str) -> str:
    return "".join("\\" + each for each in text)
