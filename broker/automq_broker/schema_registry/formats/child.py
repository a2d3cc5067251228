"""The checker's child process, which parses and compares schemas under the limits of `model`.

COST: this module imports neither asyncio nor the broker's ports, which would double the memory of the process.
"""

import contextlib
import importlib
import resource
import signal
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, cast

from automq_broker.schema_registry.formats import model, table_columns
from automq_broker.schema_registry.formats.model import (
    Columns,
    Conflicts,
    Directions,
    Format,
    InvalidSchema,
    LimitExceeded,
    Parsed,
    SchemaType,
    Source,
)

_MODULES: Final = {SchemaType.AVRO: "avro", SchemaType.PROTOBUF: "protobuf", SchemaType.JSON: "json_schema"}
_MESSAGES_MAX: Final = 20
_MESSAGE_LENGTH_MAX: Final = 1000
_TURN_S: Final = 0.1
"""The CPU time after which a call starts no further comparison, so that other calls need not wait long."""
_RECURSION_MAX: Final = 15 * model.DEPTH_MAX


class Child:
    """The object in the child process."""

    def __init__(self) -> None:
        for which, limit in ((resource.RLIMIT_DATA, model.MEMORY_BYTES_MAX), (resource.RLIMIT_CORE, 0)):
            with contextlib.suppress(ValueError):  # a lower limit applies, or the system lacks this limit
                resource.setrlimit(which, (limit, limit))
        sys.setrecursionlimit(_RECURSION_MAX)
        self._cpu_s = model.CPU_MAX_S

    def within(self, cpu_s: float, method: Callable[..., object], arguments: tuple[Any, ...]) -> object:
        """Call a method. After `cpu_s` of CPU time, SIGPROF ends the process, also inside a C library."""
        self._cpu_s = cpu_s
        signal.setitimer(signal.ITIMER_PROF, cpu_s)
        try:
            return method(self, *arguments)
        finally:
            signal.setitimer(signal.ITIMER_PROF, 0)

    def parse(self, source: Source) -> Parsed:
        with _reporting_limits():
            return _format(source.type).parse(source)

    def conflicts(self, new: Source, earlier: Sequence[Source], directions: Directions) -> list[Conflicts]:
        found, ends_at = [], time.process_time() + _TURN_S
        for old in earlier:
            backward = self._incompatibilities(new, old, directions.is_lenient) if directions.backward else []
            forward = self._incompatibilities(old, new, directions.is_lenient) if directions.forward else []
            found.append(Conflicts(backward, forward))
            if backward or forward or time.process_time() > ends_at:
                break
        return found

    def _incompatibilities(self, reader: Source, writer: Source, is_lenient: bool) -> list[str]:
        if reader.type != writer.type:
            return [f"the reader's schema type is {reader.type}, but the writer's is {writer.type}"]
        signal.setitimer(signal.ITIMER_PROF, self._cpu_s)  # the limit applies to each comparison
        with _reporting_limits():
            found = _format(reader.type).incompatibilities(reader, writer, is_lenient)
        return _shortened(found)

    def table_conflicts(self, new: Source, earlier: Sequence[Source]) -> list[str]:
        with _reporting_limits():
            columns, existing = _format(new.type).columns(new), Columns()
            for source in earlier:
                with contextlib.suppress(InvalidSchema):  # then it has no columns
                    existing = _format(source.type).columns(source) | existing
                if columns.keys() <= existing.keys():
                    break
            return _shortened(list(table_columns.conflicts(existing, columns, is_avro=new.type is SchemaType.AVRO)))

    def resolved(self, source: Source) -> str:
        with _reporting_limits():
            return cast("str", importlib.import_module(f"{__package__}.avro").resolved(source))

    def serialized(self, source: Source) -> str:
        with _reporting_limits():
            return cast("str", importlib.import_module(f"{__package__}.protobuf").serialized(source))


def _shortened(messages: list[str]) -> list[str]:
    shown = [message[:_MESSAGE_LENGTH_MAX] for message in messages[:_MESSAGES_MAX]]
    return shown if len(messages) == len(shown) else [*shown, f"and {len(messages) - len(shown)} more"]


def _format(schema_type: SchemaType) -> Format:
    return cast("Format", importlib.import_module(f"{__package__}.{_MODULES[schema_type]}"))


@contextlib.contextmanager
def _reporting_limits() -> Iterator[None]:
    try:
        yield
    except RecursionError:
        raise LimitExceeded("the schema's types are nested too deeply") from None
    except MemoryError:
        raise LimitExceeded(f"the schema needs more than {model.MEMORY_BYTES_MAX >> 20} MiB of memory") from None
    except InvalidSchema as error:  # a library's message may quote the whole schema
        raise type(error)(str(error)[:_MESSAGE_LENGTH_MAX]) from None
