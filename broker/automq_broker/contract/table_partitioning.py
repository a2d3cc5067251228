"""The syntax of the topic config `automq.table.topic.partition.by`, such as `[bucket(id, 16), month(ts), region]`."""

import re
from dataclasses import dataclass

DEFAULT_PARTITION_BY = "[day(_kafka.timestamp)]"
TIME_TRANSFORMS = ("year", "month", "day", "hour")
MAX_TERMS = 16

_SEPARATOR = re.compile(r",(?![^()]*\))")
_CALL = re.compile(r"(\w+)\s*\(([^()]*)\)")
_COLUMN = re.compile(r"[^\s.,()\[\]\"'`]+(\.[^\s.,()\[\]\"'`]+)*")
_MAX_LENGTH = 2000


@dataclass(frozen=True, slots=True)
class PartitionTerm:
    """One Iceberg partition field. `column` names a nested field with dots; `argument` belongs to bucket and truncate."""

    column: str
    transform: str = "identity"
    argument: int | None = None

    def __str__(self) -> str:
        if self.transform == "identity":
            return self.column
        return f"{self.transform}({self.column}{'' if self.argument is None else f', {self.argument}'})"


def parse_partition_by(text: str) -> tuple[PartitionTerm, ...]:
    """Parse the config's value. The brackets are optional, and `[]` or an empty value means no partitioning.

    Raises ValueError with the reason.
    """
    if len(text) > _MAX_LENGTH:
        raise ValueError(f"the value is longer than {_MAX_LENGTH} characters")
    body = text.strip()
    if body.startswith("[") and body.endswith("]"):
        body = body[1:-1].strip()
    terms = tuple(_parse_term(part.strip()) for part in _SEPARATOR.split(body)) if body else ()
    if len(terms) > MAX_TERMS:
        raise ValueError(f"a table can have at most {MAX_TERMS} partition fields")
    seen: dict[tuple[str, str], PartitionTerm] = {}
    for term in terms:
        key = (term.column, "time" if term.transform in TIME_TRANSFORMS else term.transform)
        if key in seen:
            raise ValueError(f"{seen[key]} and {term} are redundant: keep one of them")
        seen[key] = term
    return terms


def _parse_term(text: str) -> PartitionTerm:
    call = _CALL.fullmatch(text)
    if call is None:
        return PartitionTerm(_column(text))
    transform = call[1].lower()
    if transform.removesuffix("s") in TIME_TRANSFORMS:  # Spark's spelling: days(ts)
        transform = transform.removesuffix("s")
    column, *arguments = (part.strip() for part in call[2].split(","))
    if transform in ("identity", *TIME_TRANSFORMS):
        if arguments:
            raise ValueError(f"{text!r} must have the form {transform}(column)")
        return PartitionTerm(_column(column), transform)
    if transform not in ("bucket", "truncate"):
        raise ValueError(f"{call[1]!r} is not a transform: use year, month, day, hour, bucket or truncate")
    if len(arguments) != 1 or not re.fullmatch(r"[1-9][0-9]{0,8}", arguments[0]):
        raise ValueError(f"{text!r} must have the form {transform}(column, N), where N is a positive number")
    return PartitionTerm(_column(column), transform, int(arguments[0]))


def _column(text: str) -> str:
    if not _COLUMN.fullmatch(text):
        raise ValueError(
            f"{text!r} is not a column or a transform: write a list such as [bucket(id, 16), day(ts), region]"
        )
    return text
