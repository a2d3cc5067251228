"""The type of every option that takes a point in time, such as --since. `kernel.times` has the rules."""

import math
import time
from typing import Final

import click

from automq_broker.kernel import times

TIME_HELP: Final = times.EXAMPLES


def now_ms() -> int:
    """Return the epoch milliseconds of this machine's clock."""
    return math.ceil(time.time() * 1000)


def past_ms(text: str) -> int:
    """Return the epoch milliseconds of an option's value. Unless that is written in UTC, print it so on stderr."""
    try:
        time_ms = times.parse(text, now_ms())
    except ValueError as error:
        raise click.BadParameter(str(error)) from None
    if not text.endswith("Z"):
        click.echo(f"The time {text!r} is {times.utc_text(time_ms)}.", err=True)
    return time_ms
