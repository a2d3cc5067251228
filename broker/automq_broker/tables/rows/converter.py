"""Conversion of a list of records to Arrow tables, with a row for every record."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cache, partial
from itertools import repeat
from typing import Any, Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from automq_broker.contract.tables import TableConfig
from automq_broker.schema_registry.registry import Registry
from automq_broker.tables import TableVersion, losses
from automq_broker.tables.errors import HaltedError
from automq_broker.tables.rows.connect_json import ConnectReaders
from automq_broker.tables.rows.kafka_column import Headers, KafkaRecord, kafka_column, read_headers
from automq_broker.tables.rows.readers import Read, Reader, read_bytes, read_json_text, read_text
from automq_broker.tables.rows.registry_readers import RegistryReaders
from automq_broker.tables.rows.schema_readers import configured_reader

_WITHOUT_SCHEMA: Final = {"raw": Reader(read_bytes), "string": Reader(read_text), "json": Reader(read_json_text)}
_SCHEMA_ID_HEADER: Final = "__value_schema_id"
_REASON_MAX: Final = 500


class _Group(NamedTuple):
    """The records that have the same reader, or the same reason for having none, as indexes into the caller's list."""

    reader: Reader | str
    indexes: Sequence[int]
    payloads: Sequence[bytes]


class RowConverter:
    """Converts the records of one topic to Arrow tables, and caches their schemas.

    `value_type` is a value of the topic config `convert.value.type`. Without `keeps_bad_records`, a bad record raises
    HaltedError instead of becoming a row with `_error` and `_raw`.
    """

    def __init__(
        self,
        topic: str,
        value_type: str,
        *,
        keeps_bad_records: bool,
        registry: Registry | None,
        version: TableVersion = TableVersion.V2,
        config: TableConfig | None = None,
    ) -> None:
        config = config or TableConfig.of(topic, {})
        self._value_type = value_type
        self._keeps_bad_records = keeps_bad_records
        self._readers = RegistryReaders(topic, registry, version, config)
        self._connect_readers = ConnectReaders()
        self._configured_reader = cache(partial(configured_reader, config.json_schema, version))

    def convert(self, records: Sequence[KafkaRecord]) -> list[Any]:
        """Return a table for each schema, and one without value columns for tombstones and bad records.

        A row whose columns do not hold its value exactly has the value in `_raw`, and no `_error`.
        Raises UnavailableError while the schema registry cannot be used; the caller then repeats the call. MemoryError
        is not caught, because the record need not be its cause.
        """
        values: list[Any] = [each.value() for each in records]
        headers = read_headers(records)
        undecoded: dict[int, str | None] = {}
        if None in values or None in headers:
            undecoded = {at: None for at, each in enumerate(values) if each is None}
            undecoded |= {at: "a header key is not UTF-8 text" for at, each in enumerate(headers) if each is None}
        indexes = [at for at in range(len(records)) if at not in undecoded] if undecoded else range(len(records))
        tables = []
        inexact: set[int] = set()
        for reader, members, payloads in self._groups(indexes, _pick(values, indexes), _pick(headers, indexes)):
            if isinstance(reader, str):
                undecoded |= dict.fromkeys(members, reader)
            elif arrays := list(_read(reader.read, members, payloads, undecoded, inexact)):
                good = [at for at in members if at not in undecoded] if undecoded else members
                array = arrays[0] if len(arrays) == 1 else pa.concat_arrays(arrays)
                kafka = kafka_column(_pick(records, good), _pick(headers, good), reader.schema_id)
                raw = pa.nulls(len(good), pa.binary())
                if inexact:
                    raw = pa.array([values[at] if at in inexact else None for at in good], pa.binary())
                tables.append(_table(array, kafka, pa.nulls(len(good), pa.string()), raw))
        if undecoded:
            rest = sorted(undecoded)
            tables.append(self._without_values(_pick(records, rest), [undecoded[at] for at in rest]))
        return tables

    def reject(self, record: KafkaRecord, reason: str) -> Any:
        """Return the row of a bad record without decoding it, for a value that has exhausted or crashed its decoder."""
        return self._without_values([record], [reason])

    def reject_rows(self, rows: Any, records: Sequence[KafkaRecord], reason: str) -> Any:
        """Return bad rows in place of `rows`, which is one of the tables that `convert` made of `records`."""
        places = set(
            zip(*(pc.struct_field(rows["_kafka"], name).to_pylist() for name in ("partition", "offset")), strict=True)
        )
        rejected = [each for each in records if (each.partition(), each.offset()) in places]
        return self._without_values(rejected, [reason] * len(rejected))

    def _groups(self, indexes: Sequence[int], values: Sequence[bytes], headers: Sequence[Headers]) -> list[_Group]:
        if not values:
            return []
        if self._value_type == "by_latest_schema":
            return [_Group(self._readers.latest(), indexes, values)]
        if self._value_type == "json_schema":
            return [_Group(self._configured_reader(), indexes, values)]
        if self._value_type == "connect_json":
            return _grouped(indexes, map(self._connect_readers.select, values))
        if self._value_type != "by_schema_id":
            return [_Group(_WITHOUT_SCHEMA[self._value_type], indexes, values)]
        return self._groups_by_id(indexes, values, headers)

    def _groups_by_id(
        self, indexes: Sequence[int], values: Sequence[bytes], headers: Sequence[Headers]
    ) -> list[_Group]:
        self._readers.forget_missing()
        id_headers = [dict(each).get(_SCHEMA_ID_HEADER) if each else None for each in headers]
        # Usually all values have the same schema, and then the first one shows which bytes precede every payload.
        reader, payload = self._readers.by_id(values[0], id_headers[0])
        start = len(values[0]) - len(payload)
        is_uniform = not isinstance(reader, str) and start >= 0 and len(set(id_headers)) == 1
        if is_uniform and all(map(bytes.startswith, values, repeat(values[0][:start]))):
            return [_Group(reader, indexes, [each[start:] for each in values])]
        return _grouped(indexes, map(self._readers.by_id, values, id_headers))

    def _without_values(self, records: Sequence[KafkaRecord], reasons: list[str | None]) -> Any:
        """Return the rows of bad records, and of tombstones, whose reason is None."""
        texts = [each and each[:_REASON_MAX].encode(errors="backslashreplace").decode() for each in reasons]
        for record, text in zip(records, texts, strict=True):
            if text is not None and not self._keeps_bad_records:
                raise HaltedError(
                    f"the record at offset {record.offset()} of partition {record.partition()} is bad: {text}; "
                    "set automq.table.topic.errors.tolerance=invalid_data to store it as a row with _error and _raw"
                )
        raw = pa.array([each.value() for each in records], pa.binary())
        return _table(None, kafka_column(records, read_headers(records), None), pa.array(texts, pa.string()), raw)


def _grouped(indexes: Sequence[int], selections: Iterable[tuple[Reader | str, bytes]]) -> list[_Group]:
    groups: dict[Reader | str, dict[int, bytes]] = defaultdict(dict)
    for at, (reader, payload) in zip(indexes, selections, strict=True):
        groups[reader][at] = payload
    return [_Group(reader, list(members), list(members.values())) for reader, members in groups.items()]


def _pick(items: Sequence[Any], indexes: Sequence[int]) -> Sequence[Any]:
    """Return the items at the indexes, which are ascending."""
    return items if len(indexes) == len(items) else [items[at] for at in indexes]


def _read(
    read: Read, indexes: Sequence[int], payloads: Sequence[bytes], bad: dict[int, str | None], inexact: set[int]
) -> Iterator[Any]:
    """Yield arrays for the valid payloads, and add the others to `bad`. Those that lose something are added to `inexact`.

    A reader fails for a whole list, so the list is halved until the invalid payloads are found.
    """
    try:
        with losses.collected() as found:
            array = read(payloads)
    except ValueError as error:
        if len(payloads) == 1:
            bad[indexes[0]] = str(error)
            return
    else:
        inexact.update(indexes[at] for at in found)
        yield array
        return
    half = len(payloads) // 2
    yield from _read(read, indexes[:half], payloads[:half], bad, inexact)
    yield from _read(read, indexes[half:], payloads[half:], bad, inexact)


def _table(values: Any, kafka: Any, errors: Any, raw: Any) -> Any:
    """Return a table with the fields of the struct array `values`, which may be None, and the record's columns."""
    fields, arrays = ([], []) if values is None else (list(values.type), values.flatten())
    own = {"_kafka": kafka, "_error": errors, "_raw": raw}
    schema = pa.schema([*fields, *((name, each.type) for name, each in own.items())])
    return pa.Table.from_arrays([*arrays, *own.values()], schema=schema)
