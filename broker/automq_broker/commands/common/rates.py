"""Parses the byte rates that options take."""

import re
from typing import Final

import click

_RATE: Final = re.compile(r"([0-9]{1,19}(?:\.[0-9]+)?) ?(?:([kmg])(i?))?b?(?:/s)?", re.IGNORECASE)


def bytes_per_s(text: str) -> int:
    """Return the bytes per second of `100MB`, `64MiB/s` or a plain number."""
    if (match := _RATE.fullmatch(text.strip())) is None:
        raise click.BadParameter(f"{text!r} is not a rate such as 100MB or 64MiB")
    number, prefix, binary = match.groups()
    return round(float(number) * int((1024 if binary else 1000) ** " kmg".index((prefix or " ").lower())))
