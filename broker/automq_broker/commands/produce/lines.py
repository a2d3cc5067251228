"""Reads the input of `automq produce`, many lines at a time."""

import codecs
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from io import BufferedReader
from pathlib import Path
from typing import Final, cast

from automq_broker.kernel.errors import Refused

_READ_BYTES: Final = 64 << 10


def lines_of(stream: BufferedReader, advance: Callable[[int], None]) -> Iterator[list[bytes]]:
    """Yield the lines that have arrived, without their ends and without waiting for more. `advance` gets their size."""
    for number, block in enumerate(_whole_lines(stream)):
        text = block if number else _without_bom(block)
        lines = (text.replace(b"\r\n", b"\n") if b"\r" in text else text).split(b"\n")
        lines.pop()
        yield lines
        advance(len(block))


def _whole_lines(stream: BufferedReader) -> Iterator[bytes]:
    """Yield the input in blocks that end with a line feed. One is added to a last line that has none."""
    pieces: list[bytes] = []
    while data := stream.read1(_READ_BYTES):
        if end := data.rfind(b"\n") + 1:
            yield b"".join([*pieces, data[:end]])
            pieces.clear()
        pieces.append(data[end:])
    if any(pieces):
        yield b"".join([*pieces, b"\n"])


def _without_bom(text: bytes) -> bytes:
    """Remove the UTF-8 byte order mark that Windows tools write. It would become part of the first key or value."""
    if text.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        raise Refused("the input is UTF-16, as PowerShell's > writes it; `iconv -f UTF-16 -t UTF-8` converts it")
    return text.removeprefix(codecs.BOM_UTF8)


@contextmanager
def opened(path: Path | None) -> Iterator[tuple[BufferedReader, int | None]]:
    """Yield the input stream, and its size in bytes if that is known."""
    if path is None:
        yield cast(BufferedReader, sys.stdin.buffer), None
        return
    try:
        file = path.open("rb")
    except OSError as error:
        raise Refused(f"{path}: {error.strerror}") from error
    with file:
        yield file, path.stat().st_size
