"""Compares a client's schema with the stored ones: resolves its references, finds its equal, and checks compatibility."""

import heapq
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import islice
from typing import Final, NamedTuple

from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.kernel.steps import Steps
from automq_broker.schema_registry.formats.checker import Checker
from automq_broker.schema_registry.formats.model import (
    REFERENCES_MAX,
    CheckerUnavailable,
    Directions,
    InvalidSchema,
    LimitExceeded,
    Parsed,
    SchemaType,
    Source,
)
from automq_broker.schema_registry.store.errors import Code, RegistryError, Unavailable
from automq_broker.schema_registry.store.model import LATEST, Format, Level, Reference, Schema, Show, Version
from automq_broker.schema_registry.store.state import State

_BACKWARD: Final = frozenset({Level.BACKWARD, Level.BACKWARD_TRANSITIVE, Level.FULL, Level.FULL_TRANSITIVE})
_FORWARD: Final = frozenset({Level.FORWARD, Level.FORWARD_TRANSITIVE, Level.FULL, Level.FULL_TRANSITIVE})
_TRANSITIVE: Final = frozenset({Level.BACKWARD_TRANSITIVE, Level.FORWARD_TRANSITIVE, Level.FULL_TRANSITIVE})

COMPARED_MAX: Final = 100
"""The most versions that are parsed to find a schema in another formatting, or to find the columns of a table."""
_COMPARED_BYTES_MAX: Final = 1_000_000
_VERSION_COST, _BYTES_PER_COST = 5, 200
_EXPONENT_WITH_PLUS: Final = re.compile(r"[=:] -?[\d.]+e\+\d")


class Candidate(NamedTuple):
    """A client's schema in the form in which it would be stored."""

    schema: Schema
    parsed: Parsed
    is_normalized: bool
    defect: str
    """Why it is invalid as a new schema, or "". It may still equal one that another registry has accepted."""

    def has(self, identity: bytes, normal_identity: bytes, syntax: str) -> bool:
        """Whether it equals a stored schema with these properties."""
        own = self.parsed
        is_same = own.normal_identity == normal_identity if self.is_normalized else own.identity == identity
        return is_same and (own.syntax == syntax or not own.syntax or not syntax)

    def check_valid(self) -> None:
        """Raise INVALID_SCHEMA if the schema has a defect."""
        if self.defect:
            raise _invalid(self.defect)


class Rules:
    """Answers the questions about a state that need the schema formats. Every method raises RegistryError."""

    def __init__(self, state: State, checker: Checker) -> None:
        self._state = state
        self._checker = checker

    async def candidate(self, subject: str, schema: Schema, *, normalize: bool) -> Candidate:
        """Parse a schema. It is also normalized if the subject's config says so."""
        normalize = normalize or bool(self._state.config(subject).normalize)
        with _as_registry_errors():
            _check_reference_count(len(schema.references))
            references = tuple(map(self._pinned, schema.references))
            references = tuple(sorted(set(references))) if normalize else references
            schema = Schema(schema.type, schema.text, references, schema.extras)
            try:
                parsed, defect = await self._checker.parse(self._source(schema, is_stored=False)), ""
            except LimitExceeded:
                raise
            except InvalidSchema as error:
                parsed, defect = await self._checker.parse(self._source(schema)), str(error)
        text = parsed.normal_text if normalize else parsed.text
        return Candidate(schema.with_text(text), parsed, normalize, defect or schema.summary.defect)

    async def equal(self, candidate: Candidate, versions: Sequence[Version], *, inherits: bool) -> Version | None:
        """Like `exactly`, apart from formatting. An Avro schema without references also equals one that has them."""
        wanted, found = candidate.schema, None
        if same := exactly(wanted, versions, inherits=inherits):
            return same
        for version in await run_sliced(_similar(candidate, versions)):
            stored = version.schema
            if not wanted.summary.finds(stored.summary, inherits=inherits and found is None):
                continue
            identities = await self._identities(stored, is_resolved=bool(stored.references) and not wanted.references)
            if identities is not None and candidate.has(*identities):
                if wanted.summary.finds(stored.summary, inherits=False):
                    return version
                found = version
        return found

    async def table_conflicts(self, subject: str, schema: Schema) -> list[str]:
        """Return why a schema would halt a table that has the columns of the subject's versions."""
        if schema.summary.has_encoding_rules:
            reasons = ["it has an encoding rule"]
        else:
            with _as_registry_errors():
                versions = [
                    *self._state.versions(subject, Show.DELETED),
                    *self._state.versions(subject),
                ]  # columns stay
                earlier = await run_sliced(self._sources(reversed(versions)))
                reasons = await self._checker.table_conflicts(self._source(schema), earlier)
        return [f"The new schema would halt the subject's table: {each}" for each in reasons]

    def _sources(self, versions: Iterable[Version]) -> Steps[list[Source]]:
        """Return the sources of as many of the first versions as one call of the checker takes."""
        found: list[Source] = []
        size = 0
        for version in islice(versions, COMPARED_MAX):
            source = self._source(version.schema)
            size += (own := len(source.text) + sum(map(len, source.references.values())))
            if found and size > _COMPARED_BYTES_MAX:
                break
            found.append(source)
            yield _VERSION_COST + own // _BYTES_PER_COST
        return found

    async def incompatibilities(self, subject: str, schema: Schema, only: Version | None = None) -> list[str]:
        """Return why a schema breaks the subject's level, for the highest version with which it conflicts."""
        config, latest = self._state.config(subject), only or self._state.latest(subject)
        if config.level is Level.NONE or latest is None:
            return []
        left = self._state.versions(subject) if only is None and config.level in _TRANSITIVE else [latest]
        directions = Directions(config.level in _BACKWARD, config.level in _FORWARD, config.is_lenient)
        with _as_registry_errors():
            new = self._source(schema)
            while left:
                earlier = await run_sliced(self._sources(reversed(left)))
                for backward, forward in await self._checker.conflicts(new, earlier, directions):
                    name = f"version {left.pop().version}"
                    found = [f"The new schema cannot read data of {name}: {each}" for each in backward]
                    found += [f"Data of the new schema cannot be read with {name}: {each}" for each in forward]
                    if found:
                        return found
        return []

    async def formatted(self, schema: Schema, form: Format) -> str:
        """Return a stored schema's text in its `needed_format`."""
        with _as_registry_errors():
            source = self._source(schema)
            if form is Format.DEFAULT:
                return (await self._checker.parse(source)).text
            return await (self._checker.resolved if form is Format.RESOLVED else self._checker.serialized)(source)

    def check_references(self, schema: Schema) -> None:
        """Raise INVALID_SCHEMA if a new version would reference a soft-deleted one."""
        for name, subject, number in schema.references:
            if (found := self._state.find(subject, number)) is None or found.is_deleted:
                raise _invalid(
                    f"the reference '{name}' names version {number} of subject '{subject}', which is deleted"
                )

    async def _identities(self, schema: Schema, *, is_resolved: bool) -> tuple[bytes, bytes, str] | None:
        known, key = self._state.identities, (schema, is_resolved)
        if key not in known:
            with _as_registry_errors():
                try:
                    source = self._source(schema)
                    if is_resolved:
                        source = Source(source.type, await self._checker.resolved(source), is_stored=True)
                    parsed = await self._checker.parse(source)
                    known[key] = parsed.identity, parsed.normal_identity, parsed.syntax
                except InvalidSchema:
                    known[key] = None
        return known[key]

    def _pinned(self, reference: Reference) -> Reference:
        latest = self._state.latest(reference.subject) if reference.version == LATEST else None
        return reference._replace(version=latest.version) if latest else reference

    def _source(self, schema: Schema, *, is_stored: bool = True) -> Source:
        """Add the texts of a schema's transitive references. Raises InvalidSchema."""
        if schema.type not in SchemaType.__members__:
            raise InvalidSchema(f"the schema type {schema.type[:100]!r} is not one of {', '.join(SchemaType)}")
        texts = {name: each.schema.text for name, each in self._referenced(schema).items()}
        return Source(SchemaType(schema.type), schema.text, texts, is_stored)

    def referenced_subjects(self, schema: Schema) -> list[str]:
        """Return the subjects of a schema's transitive references."""
        with _as_registry_errors():
            return [each.subject for each in self._referenced(schema).values()]

    def _referenced(self, schema: Schema) -> dict[str, Version]:
        """Return a schema's transitive references by name. Of two with one name, the nearer wins."""
        versions: dict[str, Version] = {}
        queue = list(schema.references)
        for name, subject, number in queue:
            if name not in versions:
                if (found := self._state.find(subject, number)) is None:
                    raise InvalidSchema(
                        f"the reference '{name}' names version {number} of subject '{subject}', which does not exist"
                    )
                versions[name] = found
                _check_reference_count(len(versions))
                queue += found.schema.references
        return versions


def exactly(schema: Schema, versions: Sequence[Version], *, inherits: bool) -> Version | None:
    """Return the highest of these versions that has this schema with the same text, metadata and rules.

    If there is none, `inherits` also allows a version with metadata or rules that the schema leaves out.
    """
    same = [each for each in reversed(versions) if each.schema.has_text_of(schema)]
    found = (
        each for it in (False, inherits) for each in same if schema.summary.finds(each.schema.summary, inherits=it)
    )
    return next(found, None)


def _similar(candidate: Candidate, versions: Sequence[Version]) -> Steps[list[Version]]:
    """Return the versions that may equal a candidate, in descending order.

    Of more than COMPARED_MAX, it returns the highest ones, and those whose texts are closest in length.
    """
    wanted, references, length = candidate.schema, set(candidate.schema.references), len(candidate.schema.text)
    may_be_resolved = wanted.type == SchemaType.AVRO and not references
    found: list[tuple[Version, int]] = []
    for version in reversed(versions):
        stored, text = version.schema, ""
        if stored.type == wanted.type and (may_be_resolved or set(stored.references) == references):
            text = stored.text
            # A text that is only the name of a reference lacks the words of that type.
            if all(map(text.__contains__, candidate.parsed.words)) or (stored.references and text.startswith('"')):
                found.append((version, abs(len(text) - length)))
        yield _VERSION_COST + len(text) // _BYTES_PER_COST
    half = COMPARED_MAX // 2
    closest = heapq.nsmallest(half, found[half:], key=lambda each: each[1])
    return sorted((version for version, _ in (*found[:half], *closest)), key=lambda each: -each.version)


def needed_format(schema: Schema, wanted: Format) -> Format | None:
    """Return the format in which to print a stored schema for a client, or None if its text will do.

    Release 0.4.0 has stored .proto texts with editions and numbers such as `1e+20`, which Java cannot parse.
    """
    if schema.type != SchemaType.PROTOBUF:
        return wanted if wanted is Format.RESOLVED and schema.type == SchemaType.AVRO and schema.references else None
    if wanted is Format.SERIALIZED:
        return wanted
    text = schema.text
    return Format.DEFAULT if text.startswith("edition") or ("e+" in text and _EXPONENT_WITH_PLUS.search(text)) else None


def _check_reference_count(count: int) -> None:
    if count > REFERENCES_MAX:
        raise LimitExceeded(f"the schema has more than {REFERENCES_MAX} direct and indirect references")


def _invalid(reason: object) -> RegistryError:
    return RegistryError(Code.INVALID_SCHEMA, f"Invalid schema: {reason}")


@contextmanager
def _as_registry_errors() -> Iterator[None]:
    try:
        yield
    except InvalidSchema as error:
        raise _invalid(error) from error
    except CheckerUnavailable as error:
        raise Unavailable(f"The schema could not be checked: {error}") from error
