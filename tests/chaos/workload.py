"""Starts the client processes of a run (`chaos.clients`), each of which writes its history into one directory."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from chaos.cluster import TOPIC
from chaos.history import Role
from fakes.processes.child_process import ChildProcess

PARTITIONS = 12
_PRODUCERS = 2


@contextmanager
def running_clients(histories: Path, bootstrap: str, rate: float) -> Iterator[Callable[[], None]]:
    """Producers, a reader and a group of two; yields what ends the producers. All have ended behind the block."""
    producers = [
        _client(histories, bootstrap, Role.PRODUCER, f"producer-{number}", str(number), str(rate / _PRODUCERS))
        for number in range(_PRODUCERS)
    ]
    consumers = [
        _client(histories, bootstrap, role, name)
        for role, name in ((Role.READER, "reader"), (Role.MEMBER, "member-1"), (Role.MEMBER, "member-2"))
    ]

    def end_producers() -> None:
        for each in producers:
            each.terminate(150)

    try:
        yield end_producers
        for each in consumers:
            each.terminate(60)
    finally:
        for each in (*producers, *consumers):
            each.kill()


def _client(histories: Path, bootstrap: str, role: Role, name: str, *more: str) -> ChildProcess:
    history, log = histories / f"{name}.jsonl", histories / f"{name}.log"
    command = [sys.executable, "-m", "chaos.clients", role, str(history), bootstrap, TOPIC, str(PARTITIONS)]
    path = str(Path(__file__).resolve().parents[1])
    return ChildProcess([*command, *more], log_path=log, environment={"PYTHONPATH": path})


def read_to_the_end(histories: Path, bootstrap: str) -> None:
    last = _client(histories, bootstrap, Role.LAST, "last")
    last.wait_ready(lambda: not last.is_running, 150)
