"""Decodes the text files and Secrets that users supply. They are UTF-8, and may start with a byte order mark."""

import codecs
import errno
import re
from pathlib import Path

_NOT_TEXT = re.compile(rb"[\x00-\x08]")
"""UTF-16 without a byte order mark is often valid UTF-8, but has one of these bytes in each character below U+0900."""


class NotUtf8Error(OSError):
    """Raised for data in another encoding. Callers report it like any other file that cannot be read."""


def read_text(path: Path, *, bytes_max: int = -1, or_latin1: bool = False) -> str:
    """Read a file and decode it as `decode_text` does. Raises OSError."""
    with path.open("rb") as file:
        return decode_text(file.read(bytes_max), str(path), or_latin1=or_latin1)


def decode_text(data: bytes, name: str, *, or_latin1: bool = False) -> str:
    """Decode UTF-8. Raises NotUtf8Error with `name` as its file name, and with no part of the data.

    `or_latin1` is for Java's properties files, which Java reads as Latin-1, and for the comments in PEM files.
    """
    if is_utf16(data) or _NOT_TEXT.search(data):
        raise NotUtf8Error(errno.EILSEQ, "it is UTF-16 or binary data; save it as UTF-8", name)
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError:
        if or_latin1:
            return data.removeprefix(codecs.BOM_UTF8).decode("latin-1")
        raise NotUtf8Error(errno.EILSEQ, "it is not valid UTF-8; save it as UTF-8", name) from None


def is_utf16(data: bytes) -> bool:
    """Whether a text that starts with a byte order mark or an ASCII character is UTF-16."""
    return data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) or b"\0" in data[:2]
