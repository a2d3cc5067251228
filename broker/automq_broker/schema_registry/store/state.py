"""The registry's state in memory, which is built from the records of `_schemas`."""

from collections.abc import Iterator
from operator import attrgetter
from typing import Final

from automq_broker.schema_registry.store import records
from automq_broker.schema_registry.store.errors import Code, RegistryError
from automq_broker.schema_registry.store.model import LATEST, Config, Level, Mode, Schema, Show, Version
from automq_broker.schema_registry.store.records import Floor, Key, Kind, Record, Row, Stored

NUMBER_MAX: Final = 2**31 - 1
"""The highest id and version. Clients hold them in 32 bits."""


class State:
    """The subjects, ids, configs and modes of the registry. Only `apply` changes them."""

    def __init__(self) -> None:
        self.subjects: dict[str, dict[int, Stored]] = {}
        self.version_count = 0
        self.configs: dict[str | None, Config] = {}
        self.modes: dict[str | None, Mode] = {}
        self.floor: Floor | None = None
        self.highest_id = 0
        """The highest id of any record, including the floor. It never decreases."""
        self.context_records = 0
        """The number of records that were ignored because their subject is in a context."""
        self.identities: dict[tuple[Schema, bool], tuple[bytes, bytes, str] | None] = {}
        """The identities and the syntax of each stored schema that was parsed so far, or None if it is invalid.

        The key's flag says whether its references were written out.
        """
        self._by_id: dict[int, list[Version]] = {}
        self._id_by_schema: dict[Schema, int] = {}
        self._id_by_guid: dict[str, int] = {}
        self._id_by_alias: dict[str, int] = {}
        self._referrers: dict[tuple[str, int], set[tuple[str, int]]] = {}
        self._deleted_subjects: set[str] = set()
        self._spellings: dict[Key, set[bytes]] = {}
        """The spellings that have a value in the log, for each key that another registry has spelled differently."""

    # --- changes ---

    def apply(self, record: Record) -> None:
        """Apply the next record of the log."""
        key, _, value = record
        if records.is_in_context(key.subject):
            self.context_records += 1
            return
        self._note_spelling(record)
        if isinstance(value, Stored):
            self._put(value)
        elif isinstance(value, Config):
            self.configs[key.subject] = value
        elif isinstance(value, Mode):
            self.modes[key.subject] = value
        elif isinstance(value, Floor):
            self.floor, self.highest_id = value, max(self.highest_id, value.highest_id)
        elif value is None:
            self._delete(key)
        else:
            self._soft_delete(key.subject or "", value)

    def _note_spelling(self, record: Record) -> None:
        usual = records.encode_key(record.key)
        if record.spelling == usual and record.key not in self._spellings:
            return
        spellings = self._spellings.setdefault(record.key, {usual} if self._has(record.key) else set())
        if record.value is not None:
            spellings.add(record.spelling)
        else:
            spellings.discard(record.spelling)
        if not spellings:
            del self._spellings[record.key]

    def _has(self, key: Key) -> bool:
        match key.kind:
            case Kind.SCHEMA:
                return key.version in self.subjects.get(key.subject or "", ())
            case Kind.CONFIG:
                return key.subject in self.configs
            case Kind.MODE:
                return key.subject in self.modes
            case Kind.DELETE_SUBJECT:
                return key.subject in self._deleted_subjects
            case Kind.NOOP:
                return self.floor is not None

    def _delete(self, key: Key) -> None:
        if key.kind is Kind.SCHEMA:
            self._remove(key.subject or "", key.version)
        elif key.kind is Kind.CONFIG:
            self.configs.pop(key.subject, None)
        elif key.kind is Kind.MODE:
            self.modes.pop(key.subject, None)
        elif key.kind is Kind.DELETE_SUBJECT:
            self._deleted_subjects.discard(key.subject)

    def _soft_delete(self, subject: str, highest: int) -> None:
        self._deleted_subjects.add(subject)
        stored = self.subjects.get(subject, {})
        for number, (version, others) in stored.items():  # COST: no index changes, so this is short for VERSIONS_MAX
            if number <= highest and not version.is_deleted:
                sharing, deleted = self._by_id[version.id], version._replace(is_deleted=True)
                sharing[sharing.index(version)], stored[number] = deleted, Stored(deleted, others)

    def _put(self, stored: Stored) -> None:
        version = stored.version
        self._remove(version.subject, version.version)
        sharing = self._by_id.setdefault(version.id, [])
        if sharing and sharing[0].schema == version.schema:  # COST: one copy of the text for all subjects
            version = version._replace(schema=sharing[0].schema)
        sharing.append(version)
        self.subjects.setdefault(version.subject, {})[version.version] = Stored(version, stored.others)
        self.version_count += 1
        self.highest_id = max(self.highest_id, version.id)
        self._id_by_schema.setdefault(version.schema, version.id)
        self._id_by_guid.setdefault(version.guid, version.id)
        for alias in records.guids_of(version) if version.schema.extras else ():
            self._id_by_alias.setdefault(alias, version.id)
        for each in version.schema.references:
            self._referrers.setdefault((each.subject, each.version), set()).add((version.subject, version.version))

    def _remove(self, subject: str, number: int) -> None:
        stored = self.subjects.get(subject, {}).pop(number, None)
        if stored is None:
            return
        version = stored.version
        self.version_count -= 1
        if not self.subjects[subject]:
            del self.subjects[subject]
        for target in {(each.subject, each.version) for each in version.schema.references}:
            self._referrers[target].discard((subject, number))
            if not self._referrers[target]:
                del self._referrers[target]
        sharing = self._by_id[version.id]
        sharing.remove(version)
        if not sharing:
            del self._by_id[version.id]
        if all(each.schema != version.schema for each in sharing):
            for is_resolved in (False, True):
                self.identities.pop((version.schema, is_resolved), None)
            if self._id_by_schema.get(version.schema) == version.id:
                del self._id_by_schema[version.schema]
            for guid in records.guids_of(version):
                for index in (self._id_by_guid, self._id_by_alias):
                    if index.get(guid) == version.id:
                        del index[guid]

    def tombstones(self, key: Key) -> list[Row]:
        """Return a tombstone for each spelling of a key that has a value. Any other would return after compaction."""
        spellings = self._spellings.get(key) or ({records.encode_key(key)} if self._has(key) else set())
        return [(each, None) for each in sorted(spellings)]

    def missing_tombstones(self) -> list[Row]:
        """Return the tombstones that another registry left out when it deleted a key under only one of its spellings."""
        return [row for key in self._spellings if not self._has(key) for row in self.tombstones(key)]

    # --- queries ---

    def versions(self, subject: str, show: Show = Show.LIVE) -> list[Version]:
        """Return a subject's versions in ascending order."""
        stored = self.subjects.get(subject, {})
        found = (stored[number].version for number in sorted(stored))
        return [each for each in found if _is_shown(each, show)]

    def latest(self, subject: str, show: Show = Show.LIVE) -> Version | None:
        """Return the last of `versions`, or None. COST: sorting numbers that are nearly in order runs no Python code."""
        stored = self.subjects.get(subject, {})
        found = (stored[number].version for number in sorted(stored, reverse=True))
        return next((each for each in found if _is_shown(each, show)), None)

    def existing_versions(self, subject: str, show: Show = Show.LIVE) -> list[Version]:
        """Like `versions`, but raises SUBJECT_NOT_FOUND if there is none."""
        if found := self.versions(subject, show):
            return found
        raise RegistryError(Code.SUBJECT_NOT_FOUND, f"Subject '{subject}' not found.")

    def version(self, subject: str, number: int, show: Show = Show.LIVE) -> Version:
        """Return one version, or for LATEST the highest, which is a live one if possible. Raises RegistryError."""
        if number != LATEST and not 1 <= number <= NUMBER_MAX:
            text = f"The specified version '{number}' is not a valid version id. Use 1 to {NUMBER_MAX}, or 'latest'."
            raise RegistryError(Code.INVALID_VERSION, text)
        if number == LATEST:
            found = (self.latest(subject) if show is Show.ALL else None) or self.latest(subject, show)
        else:
            found = self.find(subject, number)
        if found is not None and _is_shown(found, show):
            return found
        self.existing_versions(subject, show)
        raise RegistryError(Code.VERSION_NOT_FOUND, f"Version {number} not found.")

    def find(self, subject: str, number: int) -> Version | None:
        """Return a version, even if it is soft-deleted."""
        stored = self.subjects.get(subject, {}).get(number)
        return None if stored is None else stored.version

    def by_id(self, schema_id: int | None) -> list[Version]:
        """Return the versions with this id, the live ones first."""
        return sorted(self._by_id.get(schema_id or 0, ()), key=attrgetter("is_deleted"))

    def by_guid(self, guid: str) -> list[Version]:
        """Return the versions whose schema has this GUID, the live ones first."""
        return self.by_id(self._id_by_guid.get(guid) or self._id_by_alias.get(guid))

    def by_schema(self, schema: Schema) -> Version | None:
        """Return a version of any subject that has exactly this schema."""
        found = self.by_id(self._id_by_schema.get(schema))
        return found[0] if found and found[0].schema == schema else None

    def referrers(self, version: Version) -> Iterator[Version]:
        """Yield the versions that reference this one, including soft-deleted ones."""
        for subject, number in sorted(self._referrers.get((version.subject, version.version), ())):
            yield self.subjects[subject][number].version

    def config(self, subject: str | None) -> Config:
        """Return the settings that apply to a subject. The level is always set."""
        own, shared = self.configs.get(subject, Config()), self.configs.get(None, Config())
        normalize = shared.normalize if own.normalize is None else own.normalize
        return Config(own.level or shared.level or Level.BACKWARD, normalize, {**shared.others, **own.others})

    def mode(self, subject: str | None) -> Mode:
        """Return the mode that applies to a subject."""
        shared = self.modes.get(None, Mode.READWRITE)
        return shared if shared is Mode.READONLY_OVERRIDE else self.modes.get(subject, shared)


def _is_shown(version: Version, show: Show) -> bool:
    return show is Show.ALL or version.is_deleted == (show is Show.DELETED)
