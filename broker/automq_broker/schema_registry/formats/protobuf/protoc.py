"""Runs protoc, from grpcio-tools, on texts in memory.

protoc gets no directory to search: each import path is mapped to one anonymous file. It also searches the `include`
directory of the Python installation, so the caller must supply every file that `imports_of` finds. protoc runs inside
this process and reports to its stderr, so only the checker's child process may call it.
"""

import contextlib
import ctypes
import os
import re
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from google.protobuf.descriptor_pb2 import FileDescriptorSet
from google.protobuf.message import DecodeError
from grpc_tools import protoc

from automq_broker.schema_registry.formats.model import DEPTH_MAX, InvalidSchema, LimitExceeded
from automq_broker.schema_registry.formats.protobuf import dialect
from automq_broker.schema_registry.proto_names import unescaped

_LIBC: Final = ctypes.CDLL(None)
_STDERR: Final = 2
_ERRORS_MAX: Final = 5
_TOKEN: Final = re.compile(rf"{dialect.COMMENT}|({dialect.STRING}|\w+|\S)", re.DOTALL)
_NESTING: Final = {"{": 1, "<": 1, "}": -1, ">": -1}


def imports_of(text: str) -> list[str]:
    """Return the paths that a .proto file imports. Raises LimitExceeded if its nesting could overflow protoc's stack."""
    paths: list[str] = []
    depth, in_import = 0, False
    for token in filter(None, _TOKEN.findall(text)):
        if in_import and token[0] in "\"'":
            paths[-1] += token[1:-1]  # adjacent strings are joined
        elif token == "import":
            in_import = True
            paths.append("")
        elif token not in ("public", "weak", "option"):
            in_import = False
            depth = max(0, depth + _NESTING.get(token, 0))
            if depth > DEPTH_MAX:
                raise LimitExceeded(f"the schema is nested more than {DEPTH_MAX} levels deep")
    return [path for path in paths if path]


def run_protoc(name: str, texts: Mapping[str, str]) -> list[Any]:
    """Compile the file `name` of `texts`. Return the FileDescriptorProtos of its transitive imports, and last its own."""
    try:
        return _run_with_any_names(name, texts)
    except InvalidSchema as error:
        if not dialect.has_negative_option(texts[name]):
            raise
        unchanged = {path for path in texts if path == name or path.startswith("google/protobuf/")}
        signed = {path: text if path in unchanged else dialect.with_signed_fields(text) for path, text in texts.items()}
        only_imports = "".join(f'import "{path}";' for path in imports_of(texts[name]))
        try:
            return [
                *_run_with_any_names(name, {**texts, name: only_imports})[:-1],
                _run_with_any_names(name, signed)[-1],
            ]
        except InvalidSchema:
            raise error from None


def _run_with_any_names(name: str, texts: Mapping[str, str]) -> list[Any]:
    try:
        return _run(name, texts)
    except InvalidSchema:
        if (escaped := dialect.with_escaped_names(texts)) == texts:
            raise
    files = _run(name, escaped)
    for file in files:
        dialect.restore_names(file)
    return files


def _run(name: str, texts: Mapping[str, str]) -> list[Any]:
    with contextlib.ExitStack() as stack:
        paths = {each: stack.enter_context(_scratch_file(_for_protoc(text))) for each, text in texts.items()}
        output, log = stack.enter_context(_scratch_file(b"")), stack.enter_context(_scratch_file(b""))
        mappings = [f"-I{each}={path}" for each, path in paths.items()]
        with _stderr_to(log):
            status = protoc.main(
                ["protoc", *mappings, "--include_imports", "--retain_options", f"-o{output}", str(paths[name])]
            )
        if status:
            raise InvalidSchema(_errors(log.read_text(encoding="utf-8", errors="replace"), paths))
        try:
            files = list(FileDescriptorSet.FromString(output.read_bytes()).file)
        except DecodeError as error:
            raise InvalidSchema(f"the schema's descriptor is invalid: {error}") from error
    for file in files:
        dialect.restore_map_entries(file)
    return files


def _for_protoc(text: str) -> bytes:
    try:
        return dialect.for_protoc(text).encode()
    except UnicodeEncodeError as error:
        raise InvalidSchema("the schema is not valid Unicode") from error


def _errors(log: str, paths: Mapping[str, Path]) -> str:
    """Return protoc's first errors, each with an import path in place of the scratch file's path."""
    names = {spelling: name for name, path in paths.items() for spelling in (name, str(path))}
    lines = [line.partition(":") for line in unescaped(log).splitlines() if ": warning: " not in line]
    located = [line for line in lines if line[0] in names]  # the others are from protoc's own log
    return " ".join(names.get(path, path) + colon + rest for path, colon, rest in (located or lines)[:_ERRORS_MAX])


@contextlib.contextmanager
def _scratch_file(content: bytes) -> Iterator[Path]:
    """Yield the path of a new file. On Linux it is in memory: it needs no writable directory, and a kill leaves nothing."""
    with contextlib.ExitStack() as stack:
        if (descriptor := _memory_file()) >= 0:
            stack.callback(os.close, descriptor)
            path = Path(f"/proc/self/fd/{descriptor}")
        else:
            path = Path(stack.enter_context(tempfile.NamedTemporaryFile()).name)
        path.write_bytes(content)
        yield path


def _memory_file() -> int:
    """Return the descriptor of a new file in memory, or -1. Portable builds of Python lack `os.memfd_create`."""
    return int(_LIBC.memfd_create(b"schema", 0)) if hasattr(_LIBC, "memfd_create") else -1


@contextlib.contextmanager
def _stderr_to(path: Path) -> Iterator[None]:
    saved = os.dup(_STDERR)
    try:
        with path.open("wb") as file:
            os.dup2(file.fileno(), _STDERR)
        yield
    finally:
        os.dup2(saved, _STDERR)
        os.close(saved)
