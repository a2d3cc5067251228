"""Parses the rates, durations and times in the options of `automq link`."""

import re
from datetime import UTC, datetime
from typing import Final

import click

from automq_broker.contract.admin import STOP_SECONDS_MAX

_RATE: Final = re.compile(r"([0-9]{1,12}(?:\.[0-9]+)?) ?(?:([kmg])(i?))?b?(?:/s)?", re.IGNORECASE)
_DURATION: Final = re.compile(r"([0-9]{1,9}) ?(s|m|min|h)?")


def rate(_context: click.Context, _parameter: click.Parameter, text: str | None) -> int:
    """Return the bytes per second of `100MB`, `64MiB/s` or a plain number. No value means 0, which is no limit."""
    if text is None:
        return 0
    if (match := _RATE.fullmatch(text.strip())) is None:
        raise click.BadParameter(f"{text!r} is not a rate such as 100MB or 64MiB")
    number, prefix, binary = match.groups()
    return round(float(number) * int((1024 if binary else 1000) ** " kmg".index((prefix or " ").lower())))


def seconds(_context: click.Context, _parameter: click.Parameter, text: str) -> int:
    """Return the seconds of `60s`, `5m` or a plain number."""
    if match := _DURATION.fullmatch(text.strip()):
        value = int(match[1]) * {"m": 60, "h": 3600}.get((match[2] or "s")[0], 1)
        if 1 <= value <= STOP_SECONDS_MAX:
            return value
    raise click.BadParameter(f"{text!r} is not a duration from 1s to 1h, such as 60s or 5m")


def start_time(_context: click.Context, _parameter: click.Parameter, text: str) -> int | None:
    """Return the epoch milliseconds of an ISO 8601 time (UTC unless it says otherwise), or None for `earliest`."""
    if text == "earliest":
        return None
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        raise click.BadParameter(f"{text!r} is neither earliest nor a time such as 2026-05-01T12:00:00Z") from None
    return max(0, round(moment.replace(tzinfo=moment.tzinfo or UTC).timestamp() * 1000))
