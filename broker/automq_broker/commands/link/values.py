"""Parses the rates, durations and times in the options of `automq link`."""

import re
from typing import Final

import click

from automq_broker.commands.common.rates import bytes_per_s
from automq_broker.commands.common.times import past_ms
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
    """Return the epoch milliseconds of a time, or None for `earliest`."""
    return None if text == "earliest" else past_ms(text)
