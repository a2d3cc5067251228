"""A keyspace: a small typed table in the cluster metadata, such as the ACLs. `keyspaces` declares all of them.

A keyspace is stored as the configs of a broker whose name is not a number. Every release preserves such configs without
understanding them, and no client can describe or alter them. So a new keyspace needs no new record type, and it survives
a rollback and a rebuild of the metadata.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache, partial
from itertools import chain
from typing import Final, Generic, NamedTuple, TypeVar, cast

from automq_broker.metadata import json_rows
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.records import ConfigsChanged, Record
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.state_tables import StateTables

K = TypeVar("K")
V = TypeVar("V")
T = TypeVar("T")

_BROKER: Final = int(ResourceType.BROKER)
_EMPTY: Final[Mapping[str, str]] = {}


class Codec(NamedTuple, Generic[T]):
    """Converts a key or a value to its stored text and back. Equal keys must have the same text."""

    encode: Callable[[T], str]
    decode: Callable[[str], T]


TEXT: Final = Codec[str](str, str)
INTEGER: Final = Codec[int](str, int)
WORDS: Final = Codec[tuple[str, ...]](",".join, lambda text: tuple(filter(None, text.split(","))))
NOTHING: Final = Codec[None](lambda _: "", lambda _: None)
"""The value of a keyspace that is a set of keys."""


def json_of(kind: type[T], *, cached: int) -> Codec[T]:
    """Return the codec of a frozen dataclass (see `json_rows`), which remembers the last `cached` decoded values."""
    return Codec(json_rows.encode, lru_cache(maxsize=cached)(partial(json_rows.decode, kind)))


def is_keyspace(broker_name: str) -> bool:
    """Whether the name of a broker resource is that of a keyspace, possibly of a later release."""
    return bool(broker_name) and not broker_name.isdecimal()


class Keyspace(Generic[K, V]):
    """Reads one keyspace from a state, and builds the commands and records that change it."""

    __slots__ = ("_is_text", "is_secret", "key", "name", "resource", "value")

    def __init__(self, name: str, *, key: Codec[K], value: Codec[V], is_secret: bool = False) -> None:
        self.name = name
        self.key = key
        self.value = value
        self.is_secret = is_secret
        """Whether the values must never be shown. The keys may be."""
        self.resource = _BROKER, name
        """The key in `StateTables.config_rows`."""
        self._is_text = key is cast("object", TEXT) and value is cast("object", TEXT)

    def as_text(self) -> "Keyspace[str, str]":
        """Return this keyspace with undecoded keys and values, for work in steps or on entries that may be unreadable."""
        return Keyspace(self.name, key=TEXT, value=TEXT, is_secret=self.is_secret)

    def read(self, state: StateTables) -> Mapping[K, V]:
        """Return the current entries, which later changes do not affect. COST: an entry is decoded when it is accessed.

        A keyspace of texts returns the same object until it changes.
        """
        stored = state.config_rows.get(self.resource, _EMPTY)
        return cast("Mapping[K, V]", stored) if self._is_text else _Decoded(stored, self.key, self.value)

    def get(self, state: StateTables, key: K) -> V | None:
        """Return the value of one key, or None."""
        text = state.config_rows.get(self.resource, _EMPTY).get(self.key.encode(key))
        return None if text is None else self.value.decode(text)

    def command(self, upserts: Mapping[K, V] | None = None, deletes: Iterable[K] = ()) -> SetConfigs:
        """Return the command that asks the controller to store and delete entries, in one commit."""
        upserts = upserts or {}
        texts = zip(map(self.key.encode, upserts), map(self.value.encode, upserts.values()), strict=True)
        return SetConfigs(
            resource_type=ResourceType.BROKER,
            resource_name=self.name,
            upserts=dict(texts),
            deletes=tuple(map(self.key.encode, deletes)),
        )

    def record(self, upserts: Mapping[K, V] | None = None, deletes: Iterable[K] = ()) -> ConfigsChanged:
        """Return the record that stores and deletes entries, for a decision of the controller."""
        change = self.command(upserts, deletes)
        flat = tuple(chain.from_iterable(change.upserts.items()))
        return ConfigsChanged(
            resource_type=ResourceType.BROKER, resource_name=self.name, upserts=flat, deletes=change.deletes
        )

    def is_changed_by(self, record: Record) -> bool:
        """Whether a record changes this keyspace."""
        return isinstance(record, ConfigsChanged) and (record.resource_type, record.resource_name) == self.resource


class PerOwner(Generic[K, V]):
    """A keyspace of which each owner, such as a link, has its own instance."""

    def __init__(self, declared: Keyspace[K, V]) -> None:
        self._declared = declared

    def of(self, owner: str) -> Keyspace[K, V]:
        """Return one owner's instance, which is stored as `name:owner`."""
        each = self._declared
        return Keyspace(f"{each.name}:{owner}", key=each.key, value=each.value, is_secret=each.is_secret)

    def has(self, resource_type: int, resource_name: str) -> bool:
        """Whether a config resource is the instance of any owner."""
        return resource_type == _BROKER and resource_name.partition(":")[0] == self._declared.name


class _Decoded(Mapping[K, V]):
    """A read-only view that decodes stored entries on access."""

    __slots__ = ("_key", "_stored", "_value")

    def __init__(self, stored: Mapping[str, str], key: Codec[K], value: Codec[V]) -> None:
        self._stored, self._key, self._value = stored, key, value

    def __getitem__(self, key: K) -> V:
        return self._value.decode(self._stored[self._key.encode(key)])

    def __contains__(self, key: object) -> bool:
        return self._key.encode(cast("K", key)) in self._stored

    def __iter__(self) -> Iterator[K]:
        return map(self._key.decode, self._stored)

    def __len__(self) -> int:
        return len(self._stored)
