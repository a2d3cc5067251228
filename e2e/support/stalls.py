"""How long Java and librdkafka clients at their defaults stall during a fault, and which errors they see."""

import re
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import pairwise
from pathlib import Path

from fakes.processes.kafka_peer import java_command

from e2e.cluster import waiting
from e2e.support import budgets
from e2e.support.load import PARTITIONS, Load

_PROGRAMS: dict[str, Callable[[], list[str]]] = {
    "java": lambda: java_command(
        str(Path(__file__).with_name("DefaultClients.java")),
        properties={"org.slf4j.simpleLogger.defaultLogLevel": "warn"},
    ),
    "librdkafka": lambda: [sys.executable, "-m", "e2e.support.default_clients"],
}
_CLIENTS = [(library, role) for library in _PROGRAMS for role in ("producer", "consumer")]
_LINE = re.compile(r"^([\d.]+) (producer|consumer) (ok|error) (.+)\n", re.MULTILINE)
_WARNING = re.compile(r"^[%\[].*\n", re.MULTILINE)


class DefaultClients:
    """A producer and a consumer of each library, on a topic named after it. They end with the load."""

    def __init__(self, load: Load) -> None:
        self._processes = {}
        for library, command in _PROGRAMS.items():
            load.create_topic(library)
            self._processes[library] = load.run_beside(library, [*command(), load.bootstrap, library, str(PARTITIONS)])
        self.wait_until_served(seconds=budgets.FIRST_MESSAGE)

    def wait_until_served(self, *, seconds: float) -> None:
        """Wait until each client has been served in every partition from now on. Raises TooLate."""
        since = time.time()

        def are_served() -> bool:
            return all(
                len({each for at, each in self._lines(*one, "ok") if at > since}) == PARTITIONS for one in _CLIENTS
            )

        waiting.until(are_served, "default clients use every partition", seconds=seconds, every_seconds=2.0)

    def stalls(self, since: float) -> Iterator[tuple[str, float]]:
        """Yield each client with its errors, and its longest pause in any partition after `since` (seconds since 1970)."""
        for library, role in _CLIENTS:
            served = [(at, partition) for at, partition in self._lines(library, role, "ok") if at > since]
            times = ([since, *(at for at, each in served if each == str(number))] for number in range(PARTITIONS))
            longest = max(later - earlier for each in times for earlier, later in pairwise(each))
            errors = Counter(text for at, text in self._lines(library, role, "error") if at > since)
            yield f"{library} {role} at its defaults, longest stall; errors: {dict(errors) or 'none'}", longest

    def end(self) -> None:
        """Kill the clients, and print the first warnings that their libraries logged."""
        for library, process in self._processes.items():
            process.kill()
            print(f"--- {library}\n{''.join(_WARNING.findall(process.log())[:12])}")

    def _lines(self, library: str, role: str, outcome: str) -> list[tuple[float, str]]:
        found = _LINE.findall(self._processes[library].log())
        return [(float(at), rest) for at, *kind, rest in found if kind == [role, outcome]]
