"""Parses the points in time that options such as --since take."""

import re
import time
from datetime import UTC, datetime
from typing import Final

import click

TIME_HELP: Final = "such as 2026-05-01T12:00:00Z, or 30m, 2h or 1d ago"

_AGO: Final = re.compile(r"([0-9]{1,6}) ?([smhd])(?: ago)?")
_UNIT_S: Final = {"s": 1, "m": 60, "h": 3600, "d": 86_400}


def past_ms(text: str) -> int:
    """Return the epoch milliseconds of an age, or of an ISO 8601 time with a zone."""
    if match := _AGO.fullmatch(text.strip()):
        return max(0, round((time.time() - int(match[1]) * _UNIT_S[match[2]]) * 1000))
    try:
        moment = datetime.fromisoformat(text.strip())
    except ValueError:
        raise click.BadParameter(f"{text!r} is not a time {TIME_HELP}") from None
    if moment.tzinfo is None:  # a guess would delete or undo hours too much
        raise click.BadParameter(f"{text!r} has no time zone; write {moment.isoformat()}Z for UTC, or add an offset")
    if moment > datetime.now(UTC):
        raise click.BadParameter(f"{text!r} is in the future")
    return max(0, round(moment.timestamp() * 1000))
