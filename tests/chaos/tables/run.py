"""Kills the table worker at random moments, and checks its table with DuckDB and with Iceberg's Java library.

    python -m chaos.tables.run [--catalog sqlite|rest]... [--kills 50] [--seed N] [--keep DIRECTORY]

A producer commits and aborts transactions on three brokers. Each kill hits the worker's supervisor, its children or
both, at a random time or at an upload, a commit or a deletion by upkeep. Between the kills come stale writers, faults of
the catalog, killed brokers and a schema change. The seed decides the faults and their order, but not the exact timing.
At the end, each reader must find one row with the right values for each record that a read_committed consumer reads.
"""

import argparse
import random
import signal
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from automq_broker.contract import tables
from chaos.cluster import NODES, Cluster, cluster
from chaos.faults import Fault, Kind
from chaos.tables.checker import Row, check
from chaos.tables.lakes import LAKES, ChaosLake
from chaos.tables.load import PARTITIONS, Load
from chaos.tables.steps import Step, Trigger
from chaos.tables.worker import Victim, Worker
from confluent_kafka.admin import AdminClient, NewTopic
from fakes.processes.child_process import wait_until
from fakes.processes.kafka_peer import missing_tools
from fakes.processes.schema_registry import SchemaRegistry, schema_registry

_BROKER_SETTINGS = ("offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1")
_TOPIC_CONFIGS = {tables.ENABLE: "true", tables.VALUE_TYPE: "by_schema_id", tables.COMMIT_INTERVAL_MS: "300"}
_UPKEEP = ("snapshots=3", "delete_delay_s=1", "orphan_age_s=2", "join_files=3")
"""Makes all of upkeep happen within seconds."""

_PATIENCE_S = 120


@dataclass(kw_only=True)
class Outcome:
    """The faults on one catalog, the rows that its table must have, and the rows that each reader found."""

    catalog: str
    faults: Counter[str] = field(default_factory=Counter)
    transactions: Counter[str] = field(default_factory=Counter)
    expected: list[Row] = field(default_factory=list)
    found: dict[str, list[Row]] = field(default_factory=dict)

    def problems(self) -> list[str]:
        """Describe each kind of anomaly that a reader shows, with its count and the first example."""
        kinds = defaultdict(list)
        for reader, rows in self.found.items():
            for anomaly in check(self.expected, rows):
                kinds[reader, anomaly.kind].append(anomaly)
        return [
            f"{reader}: {len(others) + 1} {kind}, first at partition {first.partition}, offset {first.offset} {first.detail}"
            for (reader, kind), (first, *others) in kinds.items()
        ]


class _Run:
    """The faults and the final check on one catalog."""

    def __init__(self, directory: Path, brokers: Cluster, registry: SchemaRegistry, lake: ChaosLake, seed: int) -> None:
        self._directory = directory
        self._brokers = brokers
        self._lake = lake
        self._rng = random.Random(seed)
        self._topic = lake.table[1]
        self._load = Load(brokers.up.bootstrap, self._topic, registry, seed)
        self._options = [
            f"--catalog={lake.settings.uri}",
            f"--warehouse={lake.settings.warehouse}",
            *(f"--catalog-property={key}={value}" for key, value in lake.settings.properties.items()),
            *(f"--catalog-config={path}" for path in lake.settings.property_files),
            f"--bootstrap-server={brokers.up.bootstrap}",
            f"--schema-registry={registry.url}",
            f"--schema-registry-credentials-file={registry.credentials_file}",
            f"--schema-registry-ca-file={registry.authority.file}",
            "--listen=127.0.0.1:0",
            "--poll-interval=0.5",
            *(f"--upkeep={each}" for each in _UPKEEP),
        ]
        self._workers: list[Worker] = []
        self._outcome = Outcome(catalog=lake.name, transactions=self._load.counts)

    def play(self, kills: int) -> Outcome:
        admin = AdminClient({"bootstrap.servers": self._brokers.up.bootstrap, "log_level": 0})
        admin.create_topics([NewTopic(self._topic, PARTITIONS, 1, config=_TOPIC_CONFIGS)])[self._topic].result(60)
        with ExitStack() as stack:
            stack.callback(lambda: [worker.kill() for worker in self._workers])
            self._load.start()
            stack.callback(self._load.stop)
            self._start_worker()
            for fault in self._plan(kills):
                self._outcome.faults[name := fault()] += 1
                print(f"# {self._lake.name}: {name}", file=sys.stderr, flush=True)
            self._load.stop()
            self._outcome.expected = self._load.expected_rows()
            self._catch_up(len(self._outcome.expected))
        self._outcome.found = {"DuckDB": self._lake.read_with_duckdb(), "Java": self._lake.read_with_java()}
        admin.delete_topics([self._topic])[self._topic].result(60)
        return self._outcome

    def _plan(self, kills: int) -> list[Callable[[], str]]:
        """Return the faults in their order. The first kill hits the table's creation."""
        moments = [Step.COMMIT, Step.UPLOAD, Step.DELETION, Step.MANIFEST, None]
        faults = [partial(self._kill, moments[number % len(moments)]) for number in range(1, kills)]
        faults += [
            partial(self._stale_writer, step) for step in (Step.MANIFEST, Step.UPLOAD, Step.MANIFEST)[: 1 + kills // 25]
        ]
        faults += [partial(self._catalog_fault, fault) for fault in self._lake.faults() * (1 + kills // 50)]
        faults += [self._kill_broker] * (kills // 25)
        self._rng.shuffle(faults)
        faults.insert(len(faults) // 2, self._change_schema)
        return [partial(self._kill, Step.COMMIT, skipped=0), *faults]

    def _start_worker(self) -> Worker:
        self._workers.append(Worker(self._options, self._directory / "worker.log"))
        return self._workers[-1]

    def _at(self, step: Step, skipped: int, worker: Worker, action: Callable[[], None]) -> None:
        """Run `action` when a writer has reached a step, and wait for that."""
        trigger = Trigger(step, skipped, action)
        wait_until(worker.find_children, _PATIENCE_S, "the worker starts a table process", every_s=0.1)
        with self._lake.observed_by(trigger):
            deadline = time.monotonic() + _PATIENCE_S
            while not trigger.fired.wait(0.2):
                assert time.monotonic() < deadline, f"no {step} in {_PATIENCE_S} s:\n{worker.process.log()[-4000:]}"
                worker.find_children()

    def _kill(self, step: Step | None, skipped: int | None = None) -> str:
        rng, worker = self._rng, self._workers[-1]
        victim = rng.choice(list(Victim))
        kill = partial(worker.signal, victim, signal.SIGKILL)
        if step is None:
            wait_until(worker.find_children, _PATIENCE_S, "the worker starts a table process", every_s=0.1)
            time.sleep(rng.uniform(0, 4))
            kill()
        else:
            delay_s = rng.choice((0, 0, rng.uniform(0, 0.02)))
            self._at(
                step, rng.randrange(5) if skipped is None else skipped, worker, lambda: (time.sleep(delay_s), kill())
            )
        if victim is Victim.CHILDREN:
            worker.wait_for_children_to_end()
        else:
            wait_until(lambda: not worker.process.is_running, 30, "the killed supervisor ends")
            self._start_worker()
        return f"kill at {step or 'a random time'}"

    def _stale_writer(self, step: Step) -> str:
        """Stop a worker in the middle of a commit of rows, let a successor commit them, and run both for a while."""
        self._wait_for_commits(1)
        while True:
            self._workers[-1].process.terminate()
            stale = self._start_worker()  # its first files are those of new rows, not those of upkeep
            self._at(step, 0, stale, partial(stale.signal, Victim.ALL, signal.SIGSTOP))
            if not self._lake.is_locked():
                break
            stale.signal(Victim.ALL, signal.SIGCONT)
        self._start_worker()
        self._wait_for_commits(2)
        stale.signal(Victim.ALL, signal.SIGCONT)
        self._wait_for_commits(4)
        stale.kill()
        return "stale writer"

    def _catalog_fault(self, fault: Callable[[], str]) -> str:
        self._wait_for_commits(1)
        name = fault()
        self._wait_for_commits(2)
        return name

    def _kill_broker(self) -> str:
        wait_until(self._brokers.is_well, _PATIENCE_S, "the cluster is healthy", every_s=0.2)
        self._brokers.hurt(Fault(kind=Kind.KILL, nodes=(self._rng.choice(NODES),)))
        return "broker kill"

    def _change_schema(self) -> str:
        self._load.change_schema()
        return "schema change"

    def _wait_for_commits(self, count: int) -> None:
        for _ in range(count):
            rows = self._lake.row_count()
            wait_until(
                lambda before=rows: self._lake.row_count() != before, _PATIENCE_S, "rows are committed", every_s=0.2
            )

    def _catch_up(self, rows: int) -> None:
        """Wait for the rows, and stop the worker. If some never come, the check names them."""
        deadline = time.monotonic() + _PATIENCE_S
        while self._lake.row_count() < rows and time.monotonic() < deadline:
            time.sleep(0.2)
        time.sleep(1)  # in case more rows follow
        self._workers[-1].process.terminate()


def run(directory: Path, catalogs: Sequence[str], kills: int, seed: int) -> list[Outcome]:
    """Play the faults on each catalog in turn."""
    outcomes = []
    with cluster(directory, has_s3=False, settings=_BROKER_SETTINGS) as brokers, schema_registry(directory) as registry:
        for name in catalogs:
            with closing(LAKES[name](directory / name)) as lake:
                outcomes.append(_Run(directory / name, brokers, registry, lake, seed).play(kills))
    return outcomes


def main() -> int:
    """Run and print the outcomes. The exit code is 1 if a table has an anomaly."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--catalog", action="append", choices=LAKES, help="default: both")
    parser.add_argument("--kills", type=int, default=50, help="kills on each catalog (default 50)")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 31))
    parser.add_argument("--keep", type=Path, help="a new directory that keeps the logs and the tables")
    options = parser.parse_args()
    if install := missing_tools():
        parser.error(f"Iceberg's Java library needs a JDK and Maven: {install}")
    print(f"seed {options.seed}", flush=True)
    with tempfile.TemporaryDirectory(prefix="chaos-tables-") as scratch:
        if options.keep:
            options.keep.mkdir(parents=True)
        outcomes = run(
            (options.keep or Path(scratch)).resolve(), options.catalog or list(LAKES), options.kills, options.seed
        )
    for outcome in outcomes:
        print(f"\n{outcome.catalog}: {len(outcome.expected)} committed records")
        rows = {reader: len(found) for reader, found in outcome.found.items()}
        for title, counts in {"transactions": outcome.transactions, "faults": outcome.faults, "rows": rows}.items():
            print(f"  {title}: {', '.join(f'{name} {count}' for name, count in sorted(counts.items()))}")
        print("\n".join(f"  {line}" for line in outcome.problems() or ["no anomaly"]))
    return int(any(outcome.problems() for outcome in outcomes))


if __name__ == "__main__":
    sys.exit(main())
