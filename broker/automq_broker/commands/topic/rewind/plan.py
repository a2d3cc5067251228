"""Decides what a rewind appends for each key. A partition's *cut* is the first offset that is undone.

Each key with a committed record from the cut on gets its last value below the cut, if that is proven:

- **A surviving value is the right one.** The log cleaner removes a key's values oldest first, so if it had removed a later
  one below the cut, this one would be gone too. That holds for one version of the log, so `run` reads a partition again if
  the cleaner changed it meanwhile.
- **A key without one is new only if no offset below the cut lacks its record.** Otherwise the first bad record may have
  superseded its value. Configs prove nothing, because they may have changed, and neither does the cleaner's position,
  because an interrupted pass does not store it.
- **The history gives the right value only if it reaches the cut**, or the topic still has every record between the two.

A key *vanishes* when its last record from the cut on is removed, such as an expired tombstone. Only the history can name it,
and it counts as deleted. A rewind is complete only if no key can have vanished, or the history has every key.

The keys are kept in a temporary database, so memory does not grow with the topic.
"""

import hashlib
import marshal
import sqlite3
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field
from enum import IntEnum, StrEnum
from typing import Any, Final, NamedTuple

from automq_broker.kernel.message_headers import headers_of

_FILTER_BYTES: Final = 1 << 24
_UNREADABLE: Final = b""
"""The digest of a record with a header name that is not UTF-8, which the client library can neither return nor send."""

_SCHEMA: Final = """
PRAGMA journal_mode = OFF;
PRAGMA temp_store = FILE;
PRAGMA cache_size = -32768;
CREATE TABLE keys (
    part INT, key BLOB, latest BLOB, was_deleted INT, source INT DEFAULT 0, earlier BLOB, verdict TEXT,
    headers BLOB, value BLOB, PRIMARY KEY (part, key)
);
CREATE TABLE history_keys (part INT, key BLOB, has_value INT, PRIMARY KEY (part, key)) WITHOUT ROWID;
"""
"""`latest` and `earlier` are digests of a record's value and headers, or NULL if the key had no value."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """The arguments and options of the command."""

    name: str
    to_ms: int | None
    to_offsets: dict[int, int] | None
    history: str | None
    allow_stale: bool
    delete_unknown: bool
    revive_deleted: bool
    release: bool
    dry_run: bool
    yes: bool
    as_json: bool


class Source(IntEnum):
    """Where a key's earlier record was found."""

    NOWHERE = 0
    TOPIC = 1
    HISTORY = 2


class Verdict(StrEnum):
    """What happens to a key. Those in LEFT keep their present value."""

    RESTORE = "restore"
    DELETE = "delete"
    UNCHANGED = "unchanged"
    UNKNOWN = "unknown"
    STALE = "stale"
    DELETED = "deleted"
    REJECTED = "rejected"


LEFT: Final = (Verdict.UNKNOWN, Verdict.STALE, Verdict.DELETED, Verdict.REJECTED)


@dataclass(slots=True)
class Proofs:
    """The partitions in which a finding is certain."""

    absence: set[int] = field(default_factory=set)
    """A key without an earlier record had no value at the cut."""
    history: set[int] = field(default_factory=set)
    """A value from the history was still the key's value at the cut."""


class Correction(NamedTuple):
    """A record to append."""

    partition: int
    key: bytes
    value: bytes | None
    headers: list[tuple[str, bytes | None]]


class Plan:
    """The keys that were written from the cut on, each with its earlier record and its verdict."""

    def __init__(self) -> None:
        self._db = sqlite3.connect("")  # a file that only this process can open, and that ends with it
        self._db.executescript(_SCHEMA)
        self._may_have = bytearray(_FILTER_BYTES)
        """COST: indexed by a key's hash, it saves a query for most of the keys that have not changed."""

    def close(self) -> None:
        """Delete the database."""
        self._db.close()

    def add_undone(self, messages: Iterable[Any]) -> None:
        """Add the records from the cut on, each partition's in order. Those without a key are no part of the state."""

        def rows() -> Iterator[tuple[object, ...]]:
            for message in messages:
                if (key := message.key()) is not None:
                    self._may_have[hash(key) % _FILTER_BYTES] = 1
                    digest = _content(message)[0]
                    yield message.partition(), key, digest, digest is None

        self._db.executemany(
            "INSERT INTO keys (part, key, latest, was_deleted) VALUES (?, ?, ?, ?) ON CONFLICT (part, key) "
            "DO UPDATE SET latest = excluded.latest, was_deleted = was_deleted OR excluded.was_deleted",
            rows(),
        )

    def add_vanished(self, in_history: Iterable[Any], in_topic: Iterable[Any]) -> None:
        """Add the keys that have a value in the history and no record in the topic. Both give the records below the cut."""
        self._db.executemany(
            "INSERT OR REPLACE INTO history_keys VALUES (?, ?, ?)",
            ((each.partition(), each.key(), each.value() is not None) for each in in_history if each.key() is not None),
        )
        self._db.executemany(
            "DELETE FROM history_keys WHERE part = ? AND key = ?", ((each.partition(), each.key()) for each in in_topic)
        )
        self._db.execute(
            "INSERT OR IGNORE INTO keys (part, key, was_deleted) SELECT part, key, 1 FROM history_keys WHERE has_value"
        )
        for (key,) in self._db.execute("SELECT key FROM history_keys WHERE has_value"):
            self._may_have[hash(key) % _FILTER_BYTES] = 1

    def set_earlier(self, source: Source, partitions: Collection[int], messages: Iterable[Any]) -> None:
        """Replace what a source has for these partitions by its records below the cut. The topic's own come first."""
        self._db.executemany(
            "UPDATE keys SET source = 0, earlier = NULL, headers = NULL, value = NULL WHERE part = ? AND source = ?",
            ((partition, source) for partition in partitions),
        )
        may_have, number = self._may_have, int(source)
        self._db.executemany(
            f"UPDATE keys SET source = {number}, earlier = ?, headers = ?, value = ? "
            f"WHERE part = ? AND key = ? AND source IN (0, {number})",
            (
                (*_content(message), message.partition(), key)
                for message in messages
                if (key := message.key()) is not None and may_have[hash(key) % _FILTER_BYTES]
            ),
        )

    def partitions_without_earlier(self) -> set[int]:
        """Return the partitions that have a key for which no earlier record was found yet."""
        return {partition for (partition,) in self._db.execute("SELECT DISTINCT part FROM keys WHERE source = 0")}

    def decide(self, proofs: Proofs, request: Request) -> None:
        """Give each key its verdict."""

        def verdict(partition: int, source: int, is_same: bool, had_value: bool, was_deleted: bool) -> Verdict:
            if source == Source.NOWHERE and partition not in proofs.absence and not request.delete_unknown:
                return Verdict.UNKNOWN
            if source == Source.HISTORY and partition not in proofs.history and not request.allow_stale:
                return Verdict.STALE
            if is_same:
                return Verdict.UNCHANGED
            if not had_value:
                return Verdict.DELETE
            return Verdict.DELETED if was_deleted and not request.revive_deleted else Verdict.RESTORE

        self._db.create_function("judge", 5, verdict)
        self._db.execute(
            "UPDATE keys SET verdict = judge(part, source, latest IS earlier, earlier NOTNULL, was_deleted)"
        )
        self._db.execute("UPDATE keys SET verdict = ? WHERE earlier = ?", (Verdict.REJECTED, _UNREADABLE))

    def counts(self) -> dict[Verdict, int]:
        """Return the number of keys with each verdict."""
        found = dict(self._db.execute("SELECT verdict, count(*) FROM keys GROUP BY verdict"))
        return {verdict: found.get(verdict, 0) for verdict in Verdict}

    def corrections(self) -> Iterator[Correction]:
        """Yield the records to append, one partition after the other."""
        query = "SELECT part, key, value, headers FROM keys WHERE verdict IN (?, ?) ORDER BY part, key"
        for partition, key, value, headers in self._db.execute(query, (Verdict.RESTORE, Verdict.DELETE)):
            yield Correction(partition, key, value, marshal.loads(headers) if headers else [])

    def reject(self, correction: Correction) -> None:
        """Note that the broker does not accept a record."""
        query = "UPDATE keys SET verdict = ? WHERE part = ? AND key = ?"
        self._db.execute(query, (Verdict.REJECTED, correction.partition, correction.key))

    def left(self) -> Iterator[tuple[int, bytes, str]]:
        """Yield the partition, key and verdict of each key that is not put back."""
        query = "SELECT part, key, verdict FROM keys WHERE verdict IN (?, ?, ?, ?) ORDER BY part, key"
        return self._db.execute(query, LEFT)


def _content(message: Any) -> tuple[bytes | None, bytes | None, bytes | None]:
    """Return a record's digest, headers and value."""
    if (value := message.value()) is None:
        return None, None, None
    if (headers := headers_of(message)) is None:
        return _UNREADABLE, None, None
    digest = hashlib.sha256(repr(headers).encode())
    digest.update(value)
    return digest.digest(), marshal.dumps(headers) if headers else None, value
