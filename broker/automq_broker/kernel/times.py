"""The one parser of the points in time that users give to the commands and the console, and their format."""

import re
from datetime import UTC, datetime
from typing import Final

EXAMPLES: Final = "such as 2026-05-01T12:00:00Z, or 30m, 2h or 1d ago"

_AGE: Final = re.compile(r"([0-9]{1,6}) ?([smhd])(?: ago)?")
_ISO_AGE: Final = re.compile(
    r"P(?=.*[0-9])(?:(?P<d>[0-9]{1,6})D)?(?:T(?:(?P<h>[0-9]{1,6})H)?(?:(?P<m>[0-9]{1,6})M)?(?:(?P<s>[0-9]{1,6})S)?)?"
)
"""An ISO 8601 duration, as the option --by-duration of Kafka's tools takes it."""
_NUMBER: Final = re.compile(r"@?([0-9]{10,18})")
_UNIT_MS: Final = {"s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
_EPOCH_MS_MIN: Final = 10**12
"""September 2001. A smaller number is not taken for a time."""


def parse(text: str, now_ms: int) -> int:
    """Return the epoch milliseconds of an age, or of a past ISO 8601 time with a zone. Raises ValueError.

    SAFETY: a guess at a zone or at a number's unit would delete, skip or undo hours too much.
    """
    text = text.strip()
    if age := _AGE.fullmatch(text):
        return max(0, now_ms - int(age[1]) * _UNIT_MS[age[2]])
    if age := _ISO_AGE.fullmatch(text):
        age_ms = sum(int(count) * _UNIT_MS[unit] for unit, count in age.groupdict("0").items())
        return max(0, now_ms - age_ms)
    if number := _NUMBER.fullmatch(text):
        raise ValueError(f"{text!r} is not a time {EXAMPLES}{epoch_hint(int(number[1]), now_ms)}")
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        raise ValueError(f"{text!r} is not a time {EXAMPLES}") from None
    if moment.tzinfo is None:
        raise ValueError(f"{text!r} has no time zone; write {moment.isoformat()}Z for UTC, or add an offset")
    time_ms = round(moment.timestamp() * 1000)
    if time_ms > now_ms:
        raise ValueError(f"{text!r} is in the future")
    return max(0, time_ms)  # negative timestamps have special meanings in ListOffsets


def as_epoch_ms(number: int, now_ms: int) -> int | None:
    """Return the time that a number would be in seconds or milliseconds since the epoch, or None if neither is likely."""
    for time_ms in (number, number * 1000):
        if _EPOCH_MS_MIN <= time_ms <= now_ms + _UNIT_MS["d"]:
            return time_ms
    return None


def epoch_hint(number: int, now_ms: int) -> str:
    """Return a sentence to append to the refusal of a number, or "" if the number does not look like a time."""
    time_ms = as_epoch_ms(number, now_ms)
    return "" if time_ms is None else f". If it is a time since the epoch, give the time {utc_text(time_ms)}"


def utc_text(time_ms: int) -> str:
    """Format epoch milliseconds as `parse` reads them. Raises OverflowError, ValueError or OSError if out of range."""
    return datetime.fromtimestamp(time_ms / 1000, UTC).strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3] + "Z"
