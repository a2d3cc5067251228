"""The operations of the schema registry, with the semantics of Confluent's REST API."""

import re
from collections.abc import Callable, Container, Sequence
from functools import partial
from itertools import chain
from typing import Final

from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.contract.schema_registry import WITH_RECORD_NAMES, is_record_subject
from automq_broker.coordinators.groups import GroupCoordinators
from automq_broker.engine.engine import Engine
from automq_broker.kernel.steps import Steps, mapped
from automq_broker.schema_registry.formats.checker import Checker
from automq_broker.schema_registry.store import extras, records
from automq_broker.schema_registry.store.errors import Code, RegistryError, Unavailable
from automq_broker.schema_registry.store.leader import Leader, Writer
from automq_broker.schema_registry.store.model import (
    LATEST,
    VERSIONS_MAX,
    Config,
    Format,
    Level,
    Mode,
    Schema,
    Show,
    Version,
)
from automq_broker.schema_registry.store.records import Key, Kind, Row, Stored
from automq_broker.schema_registry.store.rules import Candidate, Rules, exactly, needed_format
from automq_broker.schema_registry.store.state import NUMBER_MAX, State
from automq_broker.schema_registry.store.tables import halts_for_unfit_records

_CONTROL_CHARACTER: Final = re.compile(r"[\x00-\x1f\x7f-\x9f]")


class Registry:
    """The operations of the schema registry. Each raises RegistryError, and NotLeader unless this broker is the leader.

    A `subject` of None stands for the global config or mode. A change returns when it is durable.
    """

    def __init__(
        self, engine: Engine, checker: Checker, groups: GroupCoordinators, after_load: Callable[[], None] = lambda: None
    ) -> None:
        """Create it before the engine announces its partitions."""
        self._leader = Leader(engine, groups, after_load)
        self._checker = checker
        self._metadata = engine.metadata
        self._clock = engine.outside.clock
        self.samples = self._leader.samples
        self.accept_loss = self._leader.accept_loss
        self.close = self._leader.close

    @property
    def leader(self) -> int | None:
        """The id of the broker that leads `_schemas`, or None."""
        return self._leader.node_id

    @property
    def cluster_id(self) -> str:
        """The id of the Kafka cluster."""
        return self._metadata.state.cluster_id

    # --- queries ---

    async def subjects(self, prefix: str = "", show: Show = Show.LIVE) -> list[str]:
        """Return the subjects in order. With DELETED, only those without a live version."""
        state = await self._leader.current()
        found = await run_sliced(_search(state, prefix, Show.LIVE if show is Show.LIVE else Show.ALL, latest_only=True))
        if show is Show.DELETED:
            live = {each.subject for each in await run_sliced(_search(state, prefix, Show.LIVE, latest_only=True))}
            return [each.subject for each in found if each.subject not in live]
        return [each.subject for each in found]

    async def search(self, prefix: str = "", show: Show = Show.LIVE, *, latest_only: bool = False) -> list[Version]:
        """Return the versions of the subjects with this prefix, in order."""
        return await run_sliced(_search(await self._leader.current(), prefix, show, latest_only=latest_only))

    async def versions_of(self, subject: str, show: Show = Show.LIVE) -> list[Version]:
        """Return a subject's versions in order, or none if it does not exist."""
        return (await self._leader.current()).versions(subject, show)

    async def versions(self, subject: str, show: Show = Show.LIVE) -> list[int]:
        """Return a subject's version numbers."""
        return [each.version for each in (await self._leader.current()).existing_versions(subject, show)]

    async def signed_versions(self, subject: str) -> list[int]:
        """Return all of a subject's version numbers, the soft-deleted ones as negative numbers."""
        versions = (await self._leader.current()).existing_versions(subject, Show.ALL)
        return [-each.version if each.is_deleted else each.version for each in versions]

    async def latest_schema(self, subject: str) -> Schema | None:
        """Return the schema of a subject's highest live version, if it has one."""
        latest = (await self._leader.current()).latest(subject)
        return latest.schema if latest else None

    async def version(self, subject: str, number: int, show: Show = Show.LIVE) -> Version:
        """Return one version, or the highest for LATEST."""
        return (await self._leader.current()).version(subject, number, show)

    async def by_id(self, schema_id: int) -> list[Version]:
        """Return the versions with this id, the live ones first. There is at least one."""
        if (state := self._leader.cached()) is None or not state.by_id(schema_id):
            state = await self._leader.current()
        return self._found(state.by_id(schema_id), schema_id, may_follow=schema_id > state.highest_id)

    async def by_guid(self, guid: str) -> list[Version]:
        """Like `by_id`, for a GUID."""
        if (state := self._leader.cached()) is None or not state.by_guid(guid):
            state = await self._leader.current()
        return self._found(state.by_guid(guid), guid, may_follow=True)

    def _found(self, versions: list[Version], name: object, *, may_follow: bool) -> list[Version]:
        if versions:
            return versions
        if may_follow and (link := self._leader.link) is not None:  # a link may copy a record before its schema
            raise Unavailable(f"Schema {name} is unknown here, but link '{link}' may still copy it.")
        raise RegistryError(Code.SCHEMA_NOT_FOUND, f"Schema {name} not found")

    async def referenced_by(self, subject: str, number: int) -> list[int]:
        """Return the ids of the live versions that reference a version."""
        state = await self._leader.current()
        return sorted(
            {each.id for each in state.referrers(state.version(subject, number, Show.ALL)) if not each.is_deleted}
        )

    async def ids_of(self, subject: str) -> list[tuple[int, str]]:
        """Return each id and GUID of a subject's versions, including the soft-deleted ones. See WITH_RECORD_NAMES.

        No id has two GUIDs in the list, so further ones have negative ids, which no record can carry.
        """
        return await run_sliced(_ids(await self._leader.current(), subject))

    async def formatted(self, schema: Schema, form: Format, authorize: Callable[[str], None]) -> Schema:
        """Return a stored schema in a format. One that its type does not have is ignored.

        `authorize` gets each other subject whose schema the result contains.
        """
        if (needed := needed_format(schema, form)) is None:
            return schema
        rules = Rules(self._leader.cached() or await self._leader.current(), self._checker)
        for subject in rules.referenced_subjects(schema) if needed is Format.RESOLVED else ():
            authorize(subject)
        return schema.with_text(await rules.formatted(schema, needed))

    async def lookup(self, subject: str, schema: Schema, *, normalize: bool = False, show: Show = Show.LIVE) -> Version:
        """Return the subject's highest version that has this schema. See Rules.equal."""
        state = await self._leader.current()
        versions, rules = state.existing_versions(subject, show), Rules(state, self._checker)
        if found := exactly(schema, versions, inherits=True):
            return found
        candidate = await rules.candidate(subject, schema, normalize=normalize)
        if (found := await rules.equal(candidate, versions, inherits=True)) is None:
            candidate.check_valid()
            raise RegistryError(
                Code.SCHEMA_NOT_FOUND, "Schema not found" + await _hint(rules, subject, schema, versions)
            )
        return found

    async def incompatibilities(
        self, subject: str, schema: Schema, number: int | None = None, *, normalize: bool = False
    ) -> list[str]:
        """Return why a schema conflicts with one version, or without `number`, why it could not be registered."""
        state = await self._leader.current()
        if number not in (None, LATEST) and not state.latest(subject):
            raise RegistryError(Code.VERSION_NOT_FOUND, f"Version {number} not found.")
        only = state.version(subject, number) if number is not None and state.latest(subject) else None
        rules = Rules(state, self._checker)
        candidate = await rules.candidate(subject, schema, normalize=normalize)
        candidate.check_valid()
        reasons = await rules.incompatibilities(subject, candidate.schema, only)
        if reasons or number not in (None, LATEST):
            return reasons
        return await self._table_conflicts(rules, state, subject, candidate.schema)

    async def _table_conflicts(self, rules: Rules, state: State, subject: str, schema: Schema) -> list[str]:
        if state.config(subject).level is Level.NONE or state.mode(subject) is Mode.IMPORT:
            return []
        has_table = await run_sliced(halts_for_unfit_records(self._metadata.state, subject))
        return await rules.table_conflicts(subject, schema) if has_table else []

    # --- registration ---

    async def register(
        self,
        subject: str,
        schema: Schema,
        *,
        normalize: bool = False,
        schema_id: int | None = None,
        number: int | None = None,
        guid: str | None = None,
        only_latest: bool = False,
    ) -> Version:
        """Add a version, unless the subject has a live one with this schema. `schema_id` needs the mode IMPORT.

        Producers register their schema at every start, so finding it succeeds in every mode, and during a link. With
        `only_latest` or the number LATEST, only the highest version counts. An import keeps its `guid`.
        """
        _check_subject(subject)
        state, inherits = await self._leader.current(), schema_id is None
        matching = partial(
            _matching, subject=subject, schema_id=schema_id, number=number or (LATEST if only_latest else None)
        )
        if found := exactly(schema, matching(state), inherits=inherits):
            return found
        rules = Rules(state, self._checker)
        candidate = await rules.candidate(subject, schema, normalize=normalize)
        if found := await rules.equal(candidate, matching(state), inherits=inherits):
            return found
        async with self._leader.writer() as writer:
            state, rules = writer.state, Rules(writer.state, self._checker)
            if found := await rules.equal(candidate, matching(state), inherits=inherits):
                return found
            needed = Mode.READWRITE if schema_id is None else Mode.IMPORT
            if (mode := state.mode(subject)) is not needed:
                raise _not_permitted(f"Subject {subject} is in {mode} mode, and this registration needs {needed}.")
            free = _free_number(state, subject, None if number == LATEST else number, is_import=schema_id is not None)
            if schema_id is None:
                inherited = latest.schema.extras if (latest := state.latest(subject)) else ""
                own = extras.of_new_version(schema.extras, inherited, free, adds_number=number == LATEST)
                candidate = candidate._replace(schema=candidate.schema.with_extras(own))
                same = await self._check_new(rules, state, subject, candidate)
            else:
                same = await _check_import(rules, state, schema_id, candidate)
            if same is None:
                # The source derived an import's GUID from the text as it was sent, and not as it is stored here.
                guid = records.guid_of(candidate.schema) if schema_id is None else guid or records.guid_of(schema)
                if any(each.schema != candidate.schema for each in state.by_guid(guid)[:1]):  # one text in two formats
                    guid = records.guid_of(candidate.schema, salt=str(writer.log.position))
                same = Version(subject, free, await writer.ids.take(schema_id), candidate.schema, guid=guid)
            version = same._replace(subject=subject, version=free, is_deleted=False, timestamp_ms=self._clock.now_ms())
            await writer.write([records.encode(_key_of(version), Stored(version))])
            return version

    async def _check_new(self, rules: Rules, state: State, subject: str, candidate: Candidate) -> Version | None:
        """Check a new version. Return a version whose id it shares, if there is one."""
        candidate.check_valid()
        schema = candidate.schema
        rules.check_references(schema)
        reasons = await rules.incompatibilities(subject, schema) or await self._table_conflicts(
            rules, state, subject, schema
        )
        if reasons:
            text = f'Schema being registered is incompatible with an earlier schema for subject "{subject}", details: '
            raise RegistryError(Code.INCOMPATIBLE_SCHEMA, text + "; ".join(reasons))
        deleted = [
            each for each in state.versions(subject, Show.DELETED) if schema.references or not each.schema.references
        ]
        return await rules.equal(candidate, deleted, inherits=False) or state.by_schema(schema)

    # --- deletion ---

    async def delete_version(self, subject: str, number: int, *, permanent: bool = False) -> int:
        """Soft-delete a version, or permanently delete a soft-deleted one. Return its number."""
        show = Show.LIVE if number == LATEST and not permanent else Show.ALL
        (await self._leader.current()).version(subject, number, show)
        async with self._leader.writer() as writer:
            state = writer.state
            version = state.version(subject, number, show)
            name = f"Subject '{subject}' Version {version.version}"
            if version.is_deleted and not permanent:
                raise RegistryError(
                    Code.VERSION_SOFT_DELETED, f"{name} was soft deleted. Set permanent=true to delete it."
                )
            if permanent and not version.is_deleted:
                raise RegistryError(Code.VERSION_NOT_SOFT_DELETED, f"{name} must be soft deleted first.")
            await _check_deletable(state, subject, [version], permanent=permanent)
            if permanent:
                await writer.write(await _erasure(writer, [version]))
            else:
                deleted = Stored(version._replace(is_deleted=True), state.subjects[subject][version.version].others)
                await writer.write([records.encode(_key_of(version), deleted)])
            return version.version

    async def delete_subject(self, subject: str, *, permanent: bool = False) -> list[int]:
        """Like `delete_version`, for all versions. A permanent deletion includes the subject's config and mode."""
        (await self._leader.current()).existing_versions(subject, Show.ALL)
        async with self._leader.writer() as writer:
            state = writer.state
            versions, live = state.existing_versions(subject, Show.ALL), state.versions(subject)
            name = f"Subject '{subject}'"
            if not live and not permanent:
                raise RegistryError(
                    Code.SUBJECT_SOFT_DELETED, f"{name} was soft deleted. Set permanent=true to delete it."
                )
            if permanent and live:
                raise RegistryError(Code.SUBJECT_NOT_SOFT_DELETED, f"{name} must be soft deleted first.")
            await _check_deletable(state, subject, live or versions, permanent=permanent)
            marker = Key(Kind.DELETE_SUBJECT, subject)
            if permanent:
                keys = (marker, Key(Kind.CONFIG, subject), Key(Kind.MODE, subject))
                await writer.write([*await _erasure(writer, versions), *chain(*map(state.tombstones, keys))])
            else:
                await writer.write([records.encode(marker, versions[-1].version)])
            return [each.version for each in live or versions]

    # --- configs and modes ---

    async def config(self, subject: str | None, *, or_global: bool = False) -> Config:
        """Return a subject's own config, or with `or_global` the config that applies to it."""
        return _config(await self._leader.current(), subject, or_global=or_global)

    async def set_config(self, subject: str | None, change: Config) -> None:
        """Change the settings that are set in `change`."""
        _check_subject(subject)
        await self._leader.current()
        async with self._leader.writer() as writer:
            _check_writable(writer.state, subject)
            old = writer.state.configs.get(subject, Config())
            normalize = old.normalize if change.normalize is None else change.normalize
            new = Config(change.level or old.level, normalize, {**old.others, **change.others})
            await writer.write([records.encode(Key(Kind.CONFIG, subject), new)])

    async def delete_config(self, subject: str | None) -> Config:
        """Delete a config, and return it."""
        _check_has_setting((await self._leader.current()).configs, subject)
        async with self._leader.writer() as writer:
            _check_writable(writer.state, subject)
            previous = _config(writer.state, subject, or_global=False)
            await writer.write(writer.state.tombstones(Key(Kind.CONFIG, subject)))
            return previous

    async def mode(self, subject: str | None, *, or_global: bool = False) -> Mode:
        """Return a subject's own mode, or with `or_global` the mode that applies to it."""
        return _mode(await self._leader.current(), subject, or_global=or_global)

    async def set_mode(self, subject: str | None, mode: Mode, *, force: bool = False) -> None:
        """Set a mode. IMPORT needs `force` if live versions exist in its scope."""
        _check_subject(subject)
        await self._leader.current()
        async with self._leader.writer() as writer:
            state = writer.state
            needs_empty = mode is Mode.IMPORT and not force and state.mode(subject) is not Mode.IMPORT
            if needs_empty and (await self.subjects() if subject is None else state.versions(subject)):
                raise _not_permitted("Cannot import since found existing subjects. Set force=true to import anyway.")
            await writer.write([records.encode(Key(Kind.MODE, subject), mode)])

    async def delete_mode(self, subject: str | None) -> Mode:
        """Delete a mode, and return it."""
        _check_has_setting((await self._leader.current()).modes, subject)
        async with self._leader.writer() as writer:
            previous = _mode(writer.state, subject, or_global=False)
            await writer.write(writer.state.tombstones(Key(Kind.MODE, subject)))
            return previous


def _search(state: State, prefix: str, show: Show, *, latest_only: bool) -> Steps[list[Version]]:
    found: list[Version] = []
    for subject in sorted(state.subjects):
        versions = state.versions(subject, show) if subject.startswith(prefix) else []
        found += versions[-1:] if latest_only else versions
        yield 2 + len(versions)
    return found


async def _hint(rules: Rules, subject: str, schema: Schema, versions: Sequence[Version]) -> str:
    """Explain why a Protobuf schema does not equal a version with the same declarations, or return ""."""
    if schema.type != "PROTOBUF":
        return ""
    similar = await rules.equal(await rules.candidate(subject, schema, normalize=True), versions, inherits=True)
    if similar is None:
        return ""
    return (
        f". Version {similar.version} has the same declarations in another order. Generated classes count map fields "
        "among nested messages, so a .proto file must declare its nested messages before its map fields"
    )


def _ids(state: State, subject: str) -> Steps[list[tuple[int, str]]]:
    subjects = [subject.removesuffix(WITH_RECORD_NAMES)]
    if subjects != [subject]:
        topic = subject.rpartition("-")[0]
        for name in list(state.subjects):
            if is_record_subject(topic, name):
                subjects.append(name)
            yield 1
    found = []
    for name in subjects:
        for version in state.versions(name, Show.ALL):
            found.append((version.id, version.guid))
            for guid in set(records.guids_of(version)) - {version.guid}:
                found.append((-len(found), guid))
            yield 50 if version.schema.extras else 2
    return found


def _matching(state: State, subject: str, schema_id: int | None, number: int | None) -> list[Version]:
    """Return the live versions that a registration with this id and version number could repeat."""
    versions = state.versions(subject)[-1:] if number == LATEST else state.versions(subject)
    return [each for each in versions if schema_id in (None, each.id) and number in (None, LATEST, each.version)]


def _free_number(state: State, subject: str, wanted: int | None, *, is_import: bool) -> int:
    if len(state.subjects.get(subject, ())) >= VERSIONS_MAX:
        text = f"Subject '{subject}' has reached the limit of {VERSIONS_MAX} versions. Delete some of them permanently."
        raise _not_permitted(text)
    following = max(state.subjects.get(subject, ()), default=0) + 1
    number = following if wanted is None else wanted
    if not 1 <= number <= NUMBER_MAX:
        raise RegistryError(Code.INVALID_VERSION, f"A version must be between 1 and {NUMBER_MAX}.")
    if not is_import and number != following:
        raise RegistryError(
            Code.INVALID_SCHEMA, f"The next version of subject '{subject}' is {following}, not {number}."
        )
    if state.find(subject, number) is not None:
        raise _not_permitted(f"Version {number} of subject '{subject}' exists, and cannot be overwritten.")
    return number


async def _check_import(rules: Rules, state: State, schema_id: int, candidate: Candidate) -> Version | None:
    """Check that an imported id is unused, or means this schema. Return a version that has it, if there is one."""
    if not (users := state.by_id(schema_id)):
        return None
    if (same := await rules.equal(candidate, users[:1], inherits=False)) is None:
        raise _not_permitted(f"Overwrite new schema with id {schema_id} is not permitted.")
    return same


async def _check_deletable(state: State, subject: str, versions: Sequence[Version], *, permanent: bool) -> None:
    """Refuse to delete a referenced version. A soft-deleted referrer is still served by id, so it needs its references."""
    _check_writable(state, subject)
    leaving = {each.version for each in versions}

    def check(version: Version) -> None:
        for referrer in state.referrers(version):
            if (permanent or not referrer.is_deleted) and not (
                referrer.subject == subject and referrer.version in leaving
            ):
                text = f"One or more references exist to version {version.version} of subject '{subject}'"
                raise RegistryError(Code.REFERENCE_EXISTS, f"{text}, such as from the schema with id {referrer.id}.")

    await run_sliced(mapped(check, versions, 2))


async def _erasure(writer: Writer, versions: Sequence[Version]) -> list[Row]:
    """Return the records that delete versions permanently. ORDER: the floor precedes the tombstones of its ids."""
    tombstones = await run_sliced(mapped(lambda each: writer.state.tombstones(_key_of(each)), reversed(versions), 10))
    return [writer.ids.floor_row(writer.state.highest_id), *chain(*tombstones)]


def _check_has_setting(settings: Container[str | None], subject: str | None) -> None:
    if subject is not None and subject not in settings:
        raise RegistryError(Code.SUBJECT_NOT_FOUND, f"Subject '{subject}' not found.")


def _config(state: State, subject: str | None, *, or_global: bool) -> Config:
    if subject is None or or_global:
        return state.config(subject)
    if subject not in state.configs:
        text = f"Subject '{subject}' does not have subject-level compatibility configured"
        raise RegistryError(Code.SUBJECT_LEVEL_NOT_CONFIGURED, text)
    return state.configs[subject]


def _mode(state: State, subject: str | None, *, or_global: bool) -> Mode:
    if subject is not None and not or_global and subject not in state.modes:
        text = f"Subject '{subject}' does not have subject-level mode configured"
        raise RegistryError(Code.SUBJECT_MODE_NOT_CONFIGURED, text)
    return state.mode(subject)


def _check_subject(subject: str | None) -> None:
    if records.is_in_context(subject):
        raise RegistryError(Code.INVALID_SUBJECT, f"Subject '{subject}' names a context, and this registry has none.")
    if subject is not None and _CONTROL_CHARACTER.search(subject):
        raise RegistryError(Code.INVALID_SUBJECT, f"Subject {subject!r} contains a control character.")


def _check_writable(state: State, subject: str | None) -> None:
    if state.mode(subject) in (Mode.READONLY, Mode.READONLY_OVERRIDE):
        scope = "The registry" if subject is None else f"Subject {subject}"
        raise _not_permitted(f"{scope} is in read-only mode.")


def _key_of(version: Version) -> Key:
    return Key(Kind.SCHEMA, version.subject, version.version)


def _not_permitted(message: str) -> RegistryError:
    return RegistryError(Code.OPERATION_NOT_PERMITTED, message)
