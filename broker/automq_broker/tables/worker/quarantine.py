"""Finds the records that crash their decoder or exhaust its memory or time.

A task notes in a file which offsets it is converting. If its process dies, the next one finds the note and first decodes
those records in a probe process. Only a record that makes a probe fail twice by itself becomes a bad row. So a kill from
outside costs a second decoding, and never a good record.
"""

import contextlib
import json
import os
import signal
import stat
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar, Final, NamedTuple

from automq_broker.kernel.message_headers import headers_of
from automq_broker.schema_registry.registry import Registry
from automq_broker.tables import TableVersion
from automq_broker.tables.errors import HaltedError, UnavailableError
from automq_broker.tables.worker.messages import Job, receive, send

PROBE_MEMORY_BYTES: Final = 256 << 20
PROBE_CPU_S: Final = 30
OUT_OF_MEMORY: Final = 3
"""The exit status of a probe after a MemoryError."""

_PROBE_COMMAND: Final = (sys.executable, "-P", "-m", "automq_broker.tables.worker.probe")
_CRASHES: Final = {
    OUT_OF_MEMORY: f"decoding the record needs more than {PROBE_MEMORY_BYTES >> 20} MiB",
    -signal.SIGPROF: f"decoding the record takes more than {PROBE_CPU_S} s",
    **{
        -each: f"the record crashes its decoder or exhausts its memory ({each.name})"
        for each in (signal.SIGSEGV, signal.SIGBUS, signal.SIGABRT, signal.SIGILL, signal.SIGFPE)
    },
}
"""The exit statuses that a record can cause. SIGKILL is not among them, because it always comes from outside."""


@dataclass(frozen=True, slots=True)
class Stretch:
    """The first and last offset of some records, per partition."""

    bounds: Mapping[int, tuple[int, int]]

    def contains(self, partition: int, offset: int) -> bool:
        """Whether the offset lies within the stretch."""
        first, last = self.bounds.get(partition, (0, -1))
        return first <= offset <= last

    def overlaps(self, records: Sequence[Any]) -> bool:
        """Whether any of the records lies within the stretch."""
        return bool(self.bounds) and any(self.contains(each.partition(), each.offset()) for each in records)


def stretch_of(records: Sequence[Any]) -> Stretch:
    """Return the stretch of records that are in offset order per partition."""
    partitions = [each.partition() for each in records]
    lasts = dict(zip(partitions, records, strict=True))
    firsts = dict(zip(reversed(partitions), reversed(records), strict=True))
    return Stretch({number: (firsts[number].offset(), last.offset()) for number, last in lasts.items()})


class RecordCopy(NamedTuple):
    """A record that can be pickled. It implements `rows.kafka_column.KafkaRecord`."""

    fields: tuple[Any, ...]

    @classmethod
    def of(cls, record: Any) -> "RecordCopy":
        """Copy a consumed record."""
        headers = headers_of(record)
        return cls((record.partition(), record.offset(), record.timestamp(), record.key(), record.value(), headers))

    def partition(self) -> Any:
        return self.fields[0]

    def offset(self) -> Any:
        return self.fields[1]

    def timestamp(self) -> Any:
        return self.fields[2]

    def key(self) -> Any:
        return self.fields[3]

    def value(self) -> Any:
        return self.fields[4]

    def headers(self) -> Any:
        return self.fields[5]


def notes_directory() -> Path:
    """Return this user's directory for notes. On Kubernetes it outlasts a container that the OOM killer has ended."""
    path = Path(tempfile.gettempdir(), f"automq-tables-{os.getuid()}")
    path.mkdir(mode=0o700, exist_ok=True)
    found = path.lstat()
    if not stat.S_ISDIR(found.st_mode) or found.st_uid != os.getuid():
        raise PermissionError(f"{path} belongs to another user; set TMPDIR to another directory")
    return path


class Quarantine:
    """Keeps one table's note of the records being converted, and probes the records of a note that was left behind."""

    _turn: ClassVar = threading.Lock()
    _probing: ClassVar["Quarantine | None"] = None
    """The only table that may have a probe process. After a kill, many tables have notes, and each probe takes 45 MB."""

    def __init__(
        self, job: Job, registry: Registry | None, note: Path, probe_command: Sequence[str] = _PROBE_COMMAND
    ) -> None:
        self.version = TableVersion.V2
        """The version of the open table, for which a probe converts the records."""
        self._setup = job, registry
        self._note = note
        self._probe_command = probe_command
        self._probe: subprocess.Popen[bytes] | None = None
        self._suspects = Stretch({})
        with contextlib.suppress(OSError, ValueError):
            self._suspects = Stretch({number: (first, last) for number, first, last in json.loads(note.read_bytes())})

    @contextlib.contextmanager
    def watching(self, records: Sequence[Any]) -> Iterator[None]:
        """Keep a note of the records while the body decodes them."""
        self._write(_union(self._suspects, stretch_of(records)))
        try:
            yield
        finally:
            self._write(self._suspects)

    def suspect(self, records: Sequence[Any]) -> None:
        """Treat the records as if the process had died while it converted them."""
        self._suspects = _union(self._suspects, stretch_of(records))

    def release(self, offsets: Mapping[int, int]) -> bool:
        """Forget the suspects before these offsets. Returns True if they were the last."""
        before = self._suspects.bounds
        left = {number: each for number, each in before.items() if offsets.get(number, each[1] + 1) <= each[1]}
        self._suspects = Stretch(left)
        if left or not before:
            return False
        self._write(self._suspects)
        self.close()
        return True

    def crash_of(self, records: Sequence[Any]) -> str | None:
        """Return how decoding the records together fails, or None if it is safe. Only suspects are probed."""
        if not self._suspects.overlaps(records):
            return None
        copies = [RecordCopy.of(each) for each in records]
        with Quarantine._turn:
            if Quarantine._probing is not None and Quarantine._probing is not self:
                Quarantine._probing.close()
            Quarantine._probing = self
            crash = self._run_probe(copies)
            return self._run_probe(copies) if crash is not None and len(records) == 1 else crash

    def close(self) -> None:
        """End the probe process, if one runs."""
        probe, self._probe = self._probe, None
        if probe is not None:
            probe.kill()
            with contextlib.suppress(BrokenPipeError), probe:
                pass

    def _run_probe(self, records: list[RecordCopy]) -> str | None:
        is_new = self._probe is None
        try:
            probe = self._probe = self._probe or subprocess.Popen(
                self._probe_command, stdin=subprocess.PIPE, stdout=subprocess.PIPE
            )
        except OSError as error:
            raise UnavailableError(f"cannot start a process to decode records: {error}") from error
        assert probe.stdin is not None
        assert probe.stdout is not None
        is_ready = not is_new
        try:
            if is_new:
                send(probe.stdin, (*self._setup, self.version))
                is_ready = receive(probe.stdout)
            send(probe.stdin, records)
            failure = receive(probe.stdout)
        except (OSError, EOFError):
            status = probe.wait()
            self.close()
            if is_ready and status in _CRASHES:
                return _CRASHES[status]
            error_type = UnavailableError if status < 0 else HaltedError
            raise error_type(f"a process that decodes records ended with status {status}; see the log") from None
        if failure is not None:
            raise failure
        return None

    def _write(self, stretch: Stretch) -> None:
        try:
            if stretch.bounds:
                self._note.write_text(json.dumps([[number, *each] for number, each in stretch.bounds.items()]))
            else:
                self._note.unlink(missing_ok=True)
        except OSError as error:
            raise UnavailableError(f"cannot write to {self._note.parent}: {error.strerror}") from error


def _union(one: Stretch, other: Stretch) -> Stretch:
    bounds = dict(one.bounds)
    for number, (first, last) in other.bounds.items():
        known = bounds.get(number, (first, last))
        bounds[number] = min(first, known[0]), max(last, known[1])
    return Stretch(bounds)
