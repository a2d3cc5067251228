"""Parses the rates, durations and times in the options of `automq link`."""

import re
from datetime import UTC, datetime
from typing import Final

import click

from automq_broker.commands.common.rates import bytes_per_s
from automq_broker.contract.admin import STOP_SECONDS_MAX

_DURATION: Final = re.compile(r"([0-9]{1,9}) ?(s|m|min|h)?")


def rate(_context: click.Context, _parameter: click.Parameter, text: str | None) -> int:
    """Return bytes per second. No value means 0, which is no limit."""
    return 0 if text is None else bytes_per_s(text)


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
