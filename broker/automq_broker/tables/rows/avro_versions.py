"""Guards the reading of Avro values that do not name their schema.

Avro's encoding has no names or tags. A value that an earlier version of the subject wrote can therefore fit the latest one
with another meaning, for example if two strings have changed places. Registries accept such changes as compatible.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from automq_broker.schema_registry.avro import AvroSchema
from automq_broker.tables.rows.avro_decoder import compile_decoder, resolve
from automq_broker.tables.rows.readers import Read

_SAME_ENCODING: Final = {"int": "long", "string": "bytes"}
_MEANING: Final = ("logicalType", "scale", "size", "connect.name")


def guarded(read: Read, latest: AvroSchema, earlier: Mapping[int, AvroSchema], refuse: Callable[[int], str]) -> Read:
    """Return `read`, which now refuses a value that may mean something else in one of the `earlier` versions.

    `refuse` gets that version's number, and returns the reason of the bad record or raises HaltedError.
    """
    rivals = {
        number: _fits(schema) for number, schema in earlier.items() if not _Comparison(schema, latest).always_agree()
    }

    def read_unless_ambiguous(payloads: Sequence[bytes]) -> Any:
        array = read(payloads)
        for number, fits in rivals.items():
            if any(map(fits, payloads)):
                raise ValueError(refuse(number))
        return array

    return read_unless_ambiguous if rivals else read


def _fits(schema: AvroSchema) -> Callable[[bytes], bool]:
    decode = bytes if schema.is_bytes else compile_decoder(schema)

    def fits(payload: bytes) -> bool:
        try:
            decode(payload)
        except ValueError:
            return False
        return True

    return fits


class _Comparison:
    """Compares two schemas. Their types agree if all bytes that both can decode have the same meaning in both."""

    def __init__(self, old: AvroSchema, new: AvroSchema) -> None:
        self._old, self._new = old, new
        self._seen: set[tuple[str, str]] = set()

    def always_agree(self) -> bool:
        """Whether the whole schemas agree. One may have more fields at its end, because no value then fits both."""
        old, new = resolve(self._old, self._old.type), resolve(self._new, self._new.type)
        if old["type"] == new["type"] == "record":
            return self._common_fields_agree(old, new)
        return self._old.is_bytes == self._new.is_bytes and self._agree(old, new)

    def _agree(self, old_type: Any, new_type: Any) -> bool:
        old, new = resolve(self._old, old_type), resolve(self._new, new_type)
        if _meaning(old) != _meaning(new):
            return False
        match old["type"]:
            case "record" if (names := (old["name"], new["name"])) not in self._seen:
                self._seen.add(names)  # once is enough, because any disagreement ends the comparison
                return len(old["fields"]) == len(new["fields"]) and self._common_fields_agree(old, new)
            case "union":
                pairs = zip(old["branches"], new["branches"], strict=False)
                return all(_is_same_member(*each) and self._agree(*each) for each in pairs)
            case "enum":
                return all(one == other for one, other in zip(old["symbols"], new["symbols"], strict=False))
            case "array" | "map":
                inner = "items" if old["type"] == "array" else "values"
                return self._agree(old[inner], new[inner])
            case _:
                return True

    def _common_fields_agree(self, old: dict[str, Any], new: dict[str, Any]) -> bool:
        return all(
            one["name"] in (other["name"], *other.get("aliases", ())) and self._agree(one["type"], other["type"])
            for one, other in zip(old["fields"], new["fields"], strict=False)
        )


def _meaning(definition: dict[str, Any]) -> list[Any]:
    return [_SAME_ENCODING.get(definition["type"], definition["type"]), *map(definition.get, _MEANING)]


def _is_same_member(old: dict[str, Any], new: dict[str, Any]) -> bool:
    """Whether two members of a union have the same name, which selects their column."""
    old_name, *new_names = (
        each.rpartition(".")[2] for each in (old.get("name", ""), new.get("name", ""), *new.get("aliases", ()))
    )
    return old_name in new_names
