"""`automq tables run` as the victim of a chaos run."""

import contextlib
import os
import signal
import sys
from collections.abc import Sequence
from enum import StrEnum
from pathlib import Path

from fakes.processes.child_process import ChildProcess, wait_until
from fakes.processes.process_tree import descendants


class Victim(StrEnum):
    """The processes of a worker that get a signal."""

    ALL = "all"
    SUPERVISOR = "supervisor"
    CHILDREN = "children"


class Worker:
    """One run of the worker."""

    def __init__(self, options: Sequence[str], log_path: Path) -> None:
        self.process = ChildProcess(
            [sys.executable, "-m", "automq_broker", "tables", "run", *options], log_path=log_path
        )
        self._children: list[int] = []

    def find_children(self) -> bool:
        """Look the children up, which takes too long to do at the moment of a fault. Returns whether there are any."""
        assert self.process.is_running, f"the worker ended by itself:\n{self.process.log()[-4000:]}"
        self._children = descendants(self.process.pid)
        return bool(self._children)

    def signal(self, victim: Victim, which: signal.Signals) -> None:
        """Send a signal to the supervisor, to the children that were last found, or to all."""
        children = [] if victim is Victim.SUPERVISOR else self._children
        for pid in children if victim is Victim.CHILDREN else [*children, self.process.pid]:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, which)

    def wait_for_children_to_end(self) -> None:
        """Wait until the children that were last found are gone."""
        wait_until(lambda: not {*self._children} & {*descendants(self.process.pid)}, 30, "the killed children end")

    def kill(self) -> None:
        """End all processes, also stopped ones."""
        if self.process.is_running:
            self.find_children()
            self.signal(Victim.ALL, signal.SIGKILL)
        self.process.kill()
