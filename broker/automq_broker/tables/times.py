"""Conversion of numbers and text to Arrow's dates and timestamps, and of times of day to text.

A placeholder is no error. "Infinity" becomes the last instant of the year 9999 or the first of the year 1, which keeps
comparisons right and is within the range of every reader. A zero date such as `0000-00-00` becomes null.
Each value that is changed in this way, or that loses digits below a microsecond, is noted in `losses`.
"""

import re
from collections.abc import Callable, Sequence
from datetime import date
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from automq_broker.tables import losses

ZONED: Final = pa.timestamp("us", "UTC")
LOCAL: Final = pa.timestamp("us")
MILLIS, MICROS, NANOS = 10**3, 10**6, 10**9

_DAY_S: Final = 86_400
_DAY_US: Final = _DAY_S * MICROS
_DAYS: Final = range(-719_162, 2_932_897)
"""The years 1 to 9999, in days since 1970."""
_EXACT_DAYS: Final = range(-8_024_378, 6_585_688)
"""The years -20000 to 20000. Partition transforms give wrong results for much larger ones."""
_ERA_DAYS: Final = 146_097
"""The calendar repeats after 400 years."""
_DEBEZIUM_INFINITY_DAYS: Final = -2_147_472_692
"""What some versions of Debezium send for PostgreSQL's date `infinity`. The number has overflowed."""

_PLACEHOLDERS: Final = {
    "": None,
    "__debezium_unavailable_value": None,
    "infinity": 2**63 - 1,
    "+infinity": 2**63 - 1,
    "-infinity": -(2**63),
}
_DATE_TIME: Final = re.compile(
    r"([+-]?\d{4,9})-(\d\d)-(\d\d)"
    r"(?:[t ]([01]\d|2[0-4]):([0-5]\d)(?::([0-5]\d|60)(?:[.,](\d+))?)?)?"
    r" ?(?:z|utc|([+-])([01]\d|2[0-3])(?::?([0-5]\d)(?::([0-5]\d))?)?)?(?:\[[^]]*])?",
    re.ASCII,
)
"""RFC 3339 in lower case, with what Java, PostgreSQL and MySQL add to it or leave out."""
_USUAL: Final = r"^(19|20|21)\d\d-(0[1-9]|1)"
"""Matches the start of a date that is no placeholder."""
_INEXACT: Final = r"[.,]\d{6}0*[1-9]|:\d\d:60"
"""Matches digits below a microsecond, and a leap second."""
_PROBED: Final = 16


def timestamps(numbers: Any, per_second: int, arrow_type: Any) -> Any:
    """Return the timestamps of an int64 array that counts since 1970.

    Nanoseconds are rounded without a note, because the caller keeps the numbers in a second column.
    """
    if per_second == NANOS:
        micros = pc.divide(numbers, 1000)  # rounds towards 1970
        micros = pc.subtract(micros, pc.greater(pc.multiply(micros, 1000), numbers).cast(pa.int64()))
        is_infinite = pc.is_in(numbers, pa.array([2**63 - 1, -(2**63)]))
        with losses.collected():
            return timestamps(pc.if_else(is_infinite, numbers, micros), MICROS, arrow_type)
    factor = MICROS // per_second
    if _is_within(numbers, _DAYS, _DAY_S * per_second):
        return pc.multiply(numbers, factor).view(arrow_type)
    return pa.array(_all_bounded([each and each * factor for each in numbers.to_pylist()], _DAY_US), arrow_type)


def dates(days: Any) -> Any:
    """Return the dates of an integer array that counts days since 1970."""
    if _is_within(days, _DAYS, 1):
        return days.cast(pa.int32()).view(pa.date32())
    given = [-each if each == _DEBEZIUM_INFINITY_DAYS else each for each in days.to_pylist()]
    return pa.array(_all_bounded(given, 1), pa.date32())


def times_of_day(numbers: Any, per_second: int) -> Any:
    """Return text such as `08:30:00.25` for an int64 array that counts since midnight.

    Spark and Athena cannot read Iceberg's type `time`. Text also holds `24:00:00`, and MySQL's `-838:59:59`.
    """
    if _is_within(numbers, range(1), _DAY_S * per_second):
        texts = pc.multiply(numbers, NANOS // per_second).view(pa.time64("ns")).cast(pa.string())
        return pc.ascii_rtrim(pc.ascii_rtrim(texts, "0"), ".")
    given = numbers.to_pylist()
    return pa.array([None if each is None else _time_text(each * NANOS // per_second) for each in given], pa.string())


def parse_timestamps(texts: Any, arrow_type: Any) -> Any:
    """Return the timestamps of a string array. Text without an offset is in UTC. Raises ValueError."""
    exact = (lambda each: each.cast(ZONED), lambda each: each.cast(LOCAL))
    if (micros := _first_cast(texts, exact)) is None:
        note_losses(pc.match_substring_regex(texts, _INEXACT))
        micros = _first_cast(texts, [_cast_nanoseconds])
    if micros is None:
        micros = _parse_array(texts, (*exact, _cast_nanoseconds), parse_micros)
    return timestamps(micros, MICROS, arrow_type)


def parse_dates(texts: Any) -> Any:
    """Return the dates of a string array. Raises ValueError."""
    casts = (lambda each: each.cast(pa.date32()).view(pa.int32()),)
    days = _first_cast(texts, casts)
    return dates(_parse_array(texts, casts, parse_days) if days is None else days)


def note_losses(is_inexact: Any) -> None:
    """Note the values for which a boolean array is true."""
    if is_inexact.true_count:
        losses.note(pc.indices_nonzero(is_inexact).to_pylist())


def parse_micros(text: str) -> int | None:
    """Return the microseconds since 1970, limited to 64 bits, or None for a zero date. Raises ValueError."""
    days, micros, offset_s = _parse(text)
    return None if days is None else max(-(2**63), min(days * _DAY_US + micros - offset_s * MICROS, 2**63 - 1))


def parse_days(text: str) -> int | None:
    """Return the days since 1970, or None for a zero date. Raises ValueError, also for a time other than midnight."""
    days, micros, _ = _parse(text)
    if micros:
        raise ValueError(f"{text[:50]!r} is not a date")
    return days


def _parse(text: str) -> tuple[int | None, int, int]:
    """Return the days since 1970, the microseconds since midnight, and the zone's offset in seconds."""
    if (plain := text.strip().lower()) in _PLACEHOLDERS:
        return _PLACEHOLDERS[plain], 0, 0
    if (found := _DATE_TIME.fullmatch(plain)) is None:
        raise ValueError(f"{text[:50]!r} is not a date or timestamp in the format of RFC 3339")
    year, month, day, hour, minute, second, fraction, sign, *offset = found.groups("0")
    if "00" in (month, day):
        return None, 0, 0
    eras, year_of_era = divmod(int(year) - 1, 400)
    days = date(year_of_era + 1, int(month), int(day)).toordinal() - 1 + _DAYS.start + eras * _ERA_DAYS
    micros = _seconds(hour, minute, second) * MICROS + int(fraction[:6].ljust(6, "0"))
    return days, micros, -_seconds(*offset) if sign == "-" else _seconds(*offset)


def _seconds(hours: str, minutes: str, seconds: str) -> int:
    return int(hours) * 3600 + int(minutes) * 60 + int(seconds)


def _parse_array(texts: Any, casts: Sequence[Callable[[Any], Any]], parse: Callable[[str], int | None]) -> Any:
    """Return an int64 array. Arrow's casts are much faster than `parse`, which gets only the texts that they refuse."""
    is_left = pc.invert(pc.match_substring_regex(texts, _USUAL)).fill_null(False)
    if (numbers := _first_cast(pc.if_else(is_left, None, texts), casts)) is None:
        numbers, is_left = pa.nulls(len(texts), pa.int64()), texts.is_valid()
    parsed = pa.array(map(parse, texts.filter(is_left).to_pylist()), pa.int64())
    numbers = pc.replace_with_mask(numbers, is_left, parsed)
    note_losses(pc.and_(is_left, numbers.is_null()))
    return numbers


def _first_cast(texts: Any, casts: Sequence[Callable[[Any], Any]]) -> Any:
    """Return the result of the first cast that succeeds, or None. A failing cast is slow, so a few values go first."""
    probe = (texts.drop_null() if texts.null_count else texts)[:_PROBED]
    for cast in casts:
        try:
            cast(probe)
            return cast(texts).cast(pa.int64())
        except pa.ArrowInvalid:
            continue
    return None


def _cast_nanoseconds(texts: Any) -> Any:
    return timestamps(texts.cast(pa.timestamp("ns", "UTC")).view(pa.int64()), NANOS, ZONED)


def _is_within(numbers: Any, days: range, per_day: int) -> bool:
    extremes = pc.min_max(numbers).as_py().values()
    return all(each is None or each // per_day in days for each in extremes)


def _all_bounded(numbers: list[int | None], per_day: int) -> list[int | None]:
    bounded = [each and _bounded(each, per_day) for each in numbers]
    losses.note(at for at, each in enumerate(numbers) if each != bounded[at])
    return bounded


def _bounded(number: int, per_day: int) -> int:
    """Return a time that a table can hold. The days next to the years 1 to 9999 are placeholders in another zone."""
    day = number // per_day
    if day >= _EXACT_DAYS.stop or day == _DAYS.stop:
        return _DAYS.stop * per_day - 1
    if day < _EXACT_DAYS.start or day == _DAYS.start - 1:
        return _DAYS.start * per_day
    return number


def _time_text(nanos: int) -> str:
    seconds, fraction = divmod(abs(nanos), NANOS)
    text = f"{'-' * (nanos < 0)}{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}.{fraction:09}"
    return text.rstrip("0").rstrip(".")
