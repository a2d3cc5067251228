"""Compiles a schema and its imports, each of which is a text or a descriptor in base64.

Clients fill in descriptors differently, for example with or without JSON names. So a descriptor is printed and compiled
again, which also applies the same checks to both forms.
"""

import re
from base64 import b64decode, b64encode
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final, NamedTuple

from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError

from automq_broker.schema_registry.formats.model import InvalidSchema, LimitExceeded, Source
from automq_broker.schema_registry.formats.protobuf.built_in import built_in_files
from automq_broker.schema_registry.formats.protobuf.dialect import has_map_entry_option
from automq_broker.schema_registry.formats.protobuf.printer import print_file
from automq_broker.schema_registry.formats.protobuf.protoc import imports_of, run_protoc
from automq_broker.schema_registry.proto_names import loadable
from automq_broker.schema_registry.proto_source import parse_proto

_MAIN: Final = "(schema)"
"""The path of the schema itself. It is not a valid import path, so no reference can have it."""
_PATH_PART: Final = re.compile(r"(?!\.\.?$)[\w.+@~ -]+")
_BASE64: Final = re.compile(r"[A-Za-z0-9+/\r\n]+={0,2}")
_META_PATH: Final = "confluent/meta.proto"
_META_OPTION: Final = re.compile(r"\(\.?confluent\.(?:file|message|field|enum|enum_value)_meta\)")


class Compiled(NamedTuple):
    """A schema's FileDescriptorProto, those of its transitive imports, and a pool with all of them."""

    file: Any
    imports: list[Any]
    pool: DescriptorPool


def compile_schema(source: Source) -> Compiled:
    """Compile a schema. Raises InvalidSchema."""
    if not source.text.strip():
        raise InvalidSchema("the schema is empty")
    try:
        files = _Files(source).compile(_MAIN)
    except InvalidSchema:
        references = {name: _with_meta_import(text) for name, text in source.references.items()}
        completed = replace(source, text=_with_meta_import(source.text), references=references)
        if completed == source:
            raise
        files = _Files(completed).compile(_MAIN)
    *imports, file = files
    pool = DescriptorPool()
    for each in files:
        _add(pool, each)
    return Compiled(file, imports, pool)


def is_descriptor(text: str) -> bool:
    """Return whether a schema is given as a descriptor in base64. No .proto file is base64."""
    return bool(_BASE64.fullmatch(text.strip()))


def has_map_entries(text: str) -> bool:
    """Return whether a schema spells out the entry types of its maps, as every descriptor does."""
    return is_descriptor(text) or has_map_entry_option(text)


def _with_meta_import(text: str) -> str:
    """Add the import for Confluent's options, which Confluent's registry does not require. Line numbers stay."""
    is_missing = _META_OPTION.search(text) and _META_PATH not in imports_of(text)
    return f'{text}\nimport "{_META_PATH}";' if is_missing else text


def compile_leniently(source: Source) -> Compiled:
    """Compile a stored schema. If protoc refuses it, compile only its messages and enums.

    Other registries accept options that no import defines, for example.
    """
    try:
        return compile_schema(source)
    except LimitExceeded:
        raise
    except InvalidSchema as error:
        known = source.references.keys() | built_in_files().keys()
        try:
            references = {name: _types_only(text, known) for name, text in source.references.items()}
            return compile_schema(replace(source, text=_types_only(source.text, known), references=references))
        except (ValueError, InvalidSchema):
            raise error from None


def _types_only(text: str, known_paths: set[str]) -> str:
    if is_descriptor(text):
        return text
    file = parse_proto(text)
    public = {file.dependency[index] for index in file.public_dependency}
    file.dependency[:] = [path for path in dict.fromkeys(file.dependency) if path in known_paths]
    file.public_dependency[:] = [index for index, path in enumerate(file.dependency) if path in public]
    return b64encode(file.SerializeToString()).decode()


class _Files:
    """The files that one schema may import. Only those that it does import are read."""

    def __init__(self, source: Source) -> None:
        # protoc depends on its own version of descriptor.proto, and older Java clients register theirs.
        references = {
            path: text
            for path, text in source.references.items()
            if not (path.startswith("google/protobuf/") and path in built_in_files())
        }
        self._given: Mapping[str, str] = {**built_in_files(), **references, _MAIN: source.text}
        self._texts: dict[str, str] = {}
        self._imports: dict[str, list[str]] = {}
        self._pool = DescriptorPool()  # resolves the custom options of the descriptors that are printed
        self._in_pool: set[str] = set()

    def compile(self, path: str) -> list[Any]:
        """Return the descriptors of a file's transitive imports, and last its own."""
        self._load(path)
        texts, pending = {}, [path]
        while pending:
            if (each := pending.pop()) not in texts:
                texts[each] = self._texts[each]
                pending += self._imports[each]
        return run_protoc(path, texts)

    def _load(self, path: str) -> None:
        """Find the text of a file, and of its transitive imports."""
        if path in self._texts:
            return
        if path in self._imports:
            raise InvalidSchema(f"{path} imports itself, directly or through other files")
        text = self._given[path].removeprefix("\ufeff")
        file = _decoded(path, text)
        if file is None:
            self._load_imports(path, imports_of(text))
        else:
            self._load_imports(path, [*file.dependency, *getattr(file, "option_dependency", ())])
            text = self._printed(path, file)
            if imports_of(text) != self._imports[path]:
                raise InvalidSchema(f"the descriptor of {path} has invalid names")
        self._texts[path] = text

    def _load_imports(self, path: str, imports: list[str]) -> None:
        self._imports[path] = imports
        for each in imports:
            if not isinstance(each, str) or not all(map(_PATH_PART.fullmatch, each.split("/"))):
                raise InvalidSchema(f"{path} imports {each!r}, which is not a plain relative path")
            if each not in self._given:
                raise InvalidSchema(f"{path} imports {each!r}, but no reference has that name")
            self._load(each)

    def _printed(self, path: str, file: Any) -> str:
        for each in self._imports[path]:
            for imported in () if each in self._in_pool else self.compile(each):
                self._add_once(imported)
        file.name = path
        self._add_once(file)
        return print_file(file, self._pool)

    def _add_once(self, file: Any) -> None:
        if file.name not in self._in_pool:
            self._in_pool.add(file.name)
            _add(self._pool, file)


def _decoded(path: str, text: str) -> Any:
    """Return the FileDescriptorProto that `text` has in base64, or None if it is not base64."""
    if not is_descriptor(text):
        return None
    try:
        return FileDescriptorProto.FromString(b64decode(text))
    except (ValueError, DecodeError) as error:
        raise InvalidSchema(f"{path} is neither a .proto file nor a FileDescriptorProto in base64") from error


def _add(pool: DescriptorPool, file: Any) -> None:
    try:
        pool.AddSerializedFile(loadable(file).SerializeToString())
    except (TypeError, UnicodeDecodeError) as error:  # the second, if the message quotes a name that is not UTF-8
        raise InvalidSchema(f"{file.name}: {error}") from error
