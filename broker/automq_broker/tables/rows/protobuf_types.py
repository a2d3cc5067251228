"""The well-known types of Protobuf, Google's APIs and Confluent that become one column.

Each conversion takes the struct array of the message's fields.
"""

from functools import partial, reduce
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from automq_broker.schema_registry.proto_source import confluent_params
from automq_broker.tables import TableVersion, times
from automq_broker.tables.rows import columns
from automq_broker.tables.rows.columns import Build
from automq_broker.tables.rows.decimals import PRECISION_MAX, DecimalType, plain_text

DATE: Final = "google.type.Date"
_WRAPPED: Final = ("Double", "Float", "Int64", "UInt64", "Int32", "UInt32", "Bool", "String", "Bytes")
_SECONDS_MAX: Final = 2**42
"""Times beyond this are placeholders, and times within it do not overflow as microseconds."""


def conversion_of(field: Any, version: TableVersion) -> Build | None:
    """Return the conversion of a field whose type is a message, or None if the message stays a struct."""
    message = field.message_type
    if version is TableVersion.V1:
        return _VERSION_1.get(message.full_name)
    if message.full_name == "confluent.type.Decimal":
        params = confluent_params(field.GetOptions())
        scale = int(params["scale"]) if "scale" in params else None
        return partial(_decimals, DecimalType(int(params.get("precision", 0)) or PRECISION_MAX, scale))
    if message.name == "VariableScaleDecimal" and set(message.fields_by_name) == {"scale", "value"}:  # Debezium's
        return partial(_decimals, DecimalType(PRECISION_MAX, None))
    if message.full_name == DATE:
        return _whole_dates if field.is_repeated or field.containing_type.GetOptions().map_entry else _dates
    return _VERSION_2.get(message.full_name)


def fields_of(array: Any, *names: str) -> list[Any]:
    """Return fields of a struct array. They are null where the struct is null."""
    return [pc.struct_field(array, [name]) for name in names]


def partial_dates(array: Any) -> Any:
    """Return text such as `2027-03-00` for the dates that leave out one or two of their parts, and null for the others."""
    texts, zeros = _date_texts(array)
    return pc.if_else(pc.is_in(zeros, pa.array([1, 2], zeros.type)), texts, None)


def _dates(array: Any) -> Any:
    texts, zeros = _date_texts(array)
    times.note_losses(pc.equal(zeros, 3))
    return times.parse_dates(pc.if_else(pc.equal(zeros, 0), texts, None))


def _whole_dates(array: Any) -> Any:
    """Return the dates of a list or a map, which have no second column for partial ones."""
    if len(found := partial_dates(array).drop_null()):
        raise ValueError(f"{found[0]} is not a whole date")
    return _dates(array)


def _date_texts(array: Any) -> tuple[Any, Any]:
    """Return each date as text, and the number of its parts that are 0."""
    parts = fields_of(array, "year", "month", "day")
    padded = (pc.utf8_lpad(each.cast(pa.string()), width, "0") for each, width in zip(parts, (4, 2, 2), strict=True))
    zeros = reduce(pc.add, (pc.equal(each, 0).cast(pa.int8()) for each in parts))
    return pc.binary_join_element_wise(*padded, "-"), zeros


def _times_of_day(array: Any) -> Any:
    total, *parts = (each.cast(pa.int64()) for each in fields_of(array, "hours", "minutes", "seconds", "nanos"))
    for factor, part in zip((60, 60, times.NANOS), parts, strict=True):
        total = pc.add_checked(pc.multiply_checked(total, factor), part)
    return times.times_of_day(total, times.NANOS)


def _timestamps(array: Any) -> Any:
    seconds, nanos = fields_of(array, "seconds", "nanos")
    seconds = pc.min_element_wise(seconds, _SECONDS_MAX, skip_nulls=False)
    seconds = pc.max_element_wise(seconds, -_SECONDS_MAX, skip_nulls=False)
    return times.timestamps(_micros(seconds, nanos), times.MICROS, times.ZONED)


def _timestamps_of_version_1(array: Any) -> Any:
    seconds, nanos = fields_of(array, "seconds", "nanos")
    columns.check_range(seconds, columns.SECONDS, "in the years 1 to 9999")
    return _micros(seconds, nanos).view(times.ZONED)


def _micros(seconds: Any, nanos: Any) -> Any:
    """Return microseconds, the finest unit of Iceberg's format 2. Remaining nanoseconds are noted as a loss."""
    columns.check_range(nanos, range(times.NANOS), "a number of nanoseconds within a second")
    micros = pc.divide(nanos, 1000)
    times.note_losses(pc.not_equal(pc.multiply(micros, 1000), nanos))
    return pc.add(pc.multiply(seconds, times.MICROS), micros)


def _decimals(column: DecimalType, array: Any) -> Any:
    """Return the column for decimals that each have a scale, which need not be the column's."""
    values, scales = (each.to_pylist() for each in fields_of(array, "value", "scale"))
    if set(scales) <= {column.scale, None}:
        return column.from_bytes(values)
    texts = [None if value is None else plain_text(value, scale) for value, scale in zip(values, scales, strict=True)]
    return pa.array(texts, pa.string()) if column.is_text else column.from_texts(texts)


def _decimals_of_version_1(array: Any) -> Any:
    texts = [each and columns.decimal_text(each["value"], each["scale"]) for each in array.to_pylist()]
    return pa.array(texts, pa.string())


def _unwrapped(array: Any) -> Any:
    return fields_of(array, "value")[0]


_WRAPPERS: Final[dict[str, Build]] = {f"google.protobuf.{name}Value": _unwrapped for name in _WRAPPED}
_VERSION_1: Final[dict[str, Build]] = {
    "google.protobuf.Timestamp": _timestamps_of_version_1,
    "confluent.type.Decimal": _decimals_of_version_1,
    **_WRAPPERS,
}
_VERSION_2: Final[dict[str, Build]] = {
    "google.protobuf.Timestamp": _timestamps,
    "google.type.TimeOfDay": _times_of_day,
    "google.type.Decimal": _unwrapped,
    **_WRAPPERS,
}
