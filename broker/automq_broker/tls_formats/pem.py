"""Normalises PEM text from any layout that Java reads to the layout that OpenSSL requires, and detects binary stores."""

import contextlib
import os
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from automq_broker.tls_formats import jks

_BLOCK: Final = re.compile(r"-----BEGIN\s*([A-Z0-9 ]+?)\s*-----((?:[A-Za-z0-9+/=\s]|\\[nr])*+)-----END\s*\1\s*-----")
"""A PEM block. A block with headers (a key in OpenSSL's legacy encryption) does not match, and so stays unchanged."""
_SPACING: Final = re.compile(r"\s|\\[nr]")
_JCEKS: Final = b"\xce\xce\xce\xce"
_PKCS12: Final = re.compile(rb"\x30[\x80-\x84].{0,4}\x02\x01\x03", re.DOTALL)
"""The start of a PKCS12 file: a SEQUENCE, its length, and version 3."""
_OPEN_FILES: Final = "/proc/self/fd"


def normalised(text: str) -> str:
    """Return the text with each PEM block wrapped into lines of 64 characters.

    Java ignores white space in a block. Continued lines of a properties file arrive as one line, YAML indents them, and
    environment variables often hold a literal backslash and n for each line break.
    """

    def rewrap(block: re.Match[str]) -> str:
        lines = re.findall(".{1,64}", _SPACING.sub("", block[2]))
        return "\n".join(("", f"-----BEGIN {block[1]}-----", *lines, f"-----END {block[1]}-----", ""))

    return _BLOCK.sub(rewrap, text).lstrip("\n")


def is_normalised(text: str) -> bool:
    """Whether each block already has the layout that `normalised` gives it."""
    lines = "\n" + text.replace("\r\n", "\n") + "\n"
    return all(f"\n{normalised(block[0])}" in lines for block in _BLOCK.finditer(text))


def blocks(text: str, label: str) -> str:
    """Return the normalised blocks whose label ends with `label`, without the text around them."""
    return "".join(normalised(block[0]) for block in _BLOCK.finditer(text) if block[1].endswith(label))


def is_store(data: bytes) -> bool:
    """Whether a file is PKCS12 or JKS; file names and ssl.*.type often confuse the two. Raises ValueError for JCEKS."""
    if data.startswith(_JCEKS):
        raise ValueError("JCEKS is not supported: convert it with keytool -importkeystore -deststoretype PKCS12")
    return data.startswith(jks.MAGIC) or _PKCS12.match(data) is not None


def text_of(data: bytes) -> str:
    """Decode a PEM file. Comments outside the blocks may be in any encoding."""
    return data.decode("ascii", "replace")


@contextlib.contextmanager
def as_file(text: str) -> Iterator[str]:
    """Yield the path of a temporary file with the normalised text, because OpenSSL loads keys only from files.

    On Linux the file is in memory.
    """
    with contextlib.ExitStack() as stack:
        if hasattr(os, "memfd_create") and os.path.isdir(_OPEN_FILES):
            path = f"{_OPEN_FILES}/{stack.enter_context(open(os.memfd_create('tls'), 'rb')).fileno()}"
        else:
            path = stack.enter_context(tempfile.NamedTemporaryFile(suffix=".pem")).name
        Path(path).write_text(normalised(text), encoding="ascii", errors="replace")
        yield path
