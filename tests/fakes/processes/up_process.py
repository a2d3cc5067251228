"""`automq up` as a child process, with helpers to find and signal its brokers."""

import json
import os
import signal
import sys
import urllib.request
from collections.abc import Sequence
from pathlib import Path

from automq_broker.contract.local import CLUSTER_FILE, LocalCluster
from automq_operator.platforms.local.layout import Ports
from automq_operator.platforms.local.processes import find
from fakes.processes.child_process import ChildProcess, free_port_range, wait_until
from fakes.processes.readiness import speaks_kafka


class UpProcess:
    """A cluster of three brokers. `log` is the output of `automq up`; `settings` are passed with --set."""

    def __init__(
        self, directory: Path, *, bucket: str | None = None, settings: Sequence[str] = (), wal: str = "file"
    ) -> None:
        self.data = directory / "data"
        self.wal = wal
        self._bucket = bucket
        self._settings = ("s3.wal.capacity=134217728", "group.initial.rebalance.delay.ms=0", *settings)
        self._log = directory / "up.log"
        # Not the default ports: a cluster of another suite would take those of a broker that is down.
        self._ports = [f"--{name}={free_port_range(3)}" for name in ("port", "admin-port", "internal-port")]
        self.brokers = 3
        """How many the next start asks for."""
        self.options: list[str] = []
        """Further options of the next start."""
        self.process: ChildProcess | None = None

    def start(self) -> None:
        """Exec, and wait until every broker answers Kafka's protocol."""
        self.spawn().wait_ready(self.is_ready, 60)

    def spawn(self, launcher: Sequence[str] = ()) -> ChildProcess:
        """Exec without waiting; through `launcher`, a program that execs its arguments, if there is one."""
        command = [*launcher, *self.command()]
        self.process = ChildProcess(command, log_path=self._log, environment={"PYTHONUNBUFFERED": "1"})
        return self.process

    def command(self) -> list[str]:
        """What the next start runs."""
        command = [sys.executable, "-P", "-m", "automq_broker", "up", "--data", str(self.data), *self._ports]
        command += ["--wal", self.wal, "--brokers", str(self.brokers), *self.options]
        if self._bucket is not None:
            command += ["--bucket", self._bucket]
        for setting in self._settings:
            command += ["--set", setting]
        return command

    def is_ready(self) -> bool:
        """Whether every broker answers."""
        try:
            ports = [int(address.rpartition(":")[2]) for address in self.bootstrap.split(",")]
        except FileNotFoundError:
            return False
        return all(speaks_kafka(port) for port in ports)

    @property
    def local(self) -> LocalCluster:
        """What commands find in the data directory."""
        return LocalCluster.from_json((self.data / CLUSTER_FILE).read_bytes())

    @property
    def bootstrap(self) -> str:
        """All brokers."""
        return self.local.bootstrap

    def ports(self, node_id: int) -> Ports:
        """Where a broker listens."""
        return Ports(**json.loads((self.data / "up" / "ports.json").read_text())[str(node_id)])

    def metrics(self, node_id: int) -> str:
        """The text of a broker's /metrics."""
        with urllib.request.urlopen(f"http://127.0.0.1:{self.ports(node_id).admin}/metrics", timeout=10) as page:
            return str(page.read(), "utf-8")

    def pid(self, node_id: int) -> int:
        """The process of a broker, as its lock file names it."""
        return int(json.loads((self.data / "brokers" / str(node_id) / "process.lock").read_text())["pid"])

    def alive(self) -> list[int]:
        """Brokers whose process holds its lock."""
        found = {int(lock.parent.name): find(lock, lock) for lock in self.data.glob("brokers/*/process.lock")}
        return sorted(node_id for node_id, process in found.items() if process is not None and process.is_alive())

    def signal(self, node_id: int, which: signal.Signals) -> None:
        """Send a signal to a broker."""
        os.kill(self.pid(node_id), which)

    def log(self) -> str:
        """Return the output of all starts so far."""
        return self._log.read_text()

    def wait_told(self, words: str, timeout_s: float) -> None:
        """Wait until `automq up` has printed `words`."""
        try:
            wait_until(lambda: words in self.log(), timeout_s, f"automq up tells {words!r}", every_s=0.1)
        except AssertionError as error:
            error.add_note(self.log()[-4000:])
            raise

    def kill(self) -> None:
        """SIGKILL `automq up` alone; its brokers live on."""
        assert self.process is not None
        os.kill(self.process.pid, signal.SIGKILL)
        self.process.kill()

    def end_leftovers(self) -> None:
        """SIGKILL every process of the cluster that still holds its lock: a failed test must not leave a cluster behind."""
        if self.process is not None:
            self.process.kill()  # it would start them again
        for lock in (*self.data.glob("brokers/*/*.lock"), self.data / "up" / "tables.lock"):
            process = find(lock, lock)
            if process is not None:
                process.signal(signal.SIGKILL)

    def stop(self) -> int:
        """As Ctrl-C ends it."""
        assert self.process is not None
        return self.process.terminate(60)
