"""A topic, a table and a clock in memory, for the tests of the table worker's loop."""

from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace

from automq_broker.contract.tables import TableConfig
from automq_broker.tables import CaughtUp, TableVersion
from automq_broker.tables.errors import HaltedError, UnavailableError
from automq_broker.tables.worker.messages import Job
from automq_broker.tables.worker.quarantine import Quarantine, RecordCopy
from automq_broker.tables.worker.reader import Batch
from automq_broker.tables.worker.task import Dependencies, TableTask

JOB = Job(
    cluster_id="c",
    topic="clicks",
    topic_id="first",
    partitions=2,
    config=replace(TableConfig.of("clicks", {}), namespace="default"),
)
INTERVAL_S = JOB.config.commit_interval_ms / 1000


def record(partition, offset, value=b"v"):
    return RecordCopy((partition, offset, (1, 0), None, value, None))


class Rows(list):
    """Stands in for an Arrow table. A row is (partition, offset, value, error)."""

    def __getitem__(self, column):
        assert column == "_error"
        return SimpleNamespace(null_count=sum(row[3] is None for row in self))


@dataclass
class World:
    """The brokers, the table and the registry. A value of None in `logs` is an offset without a record."""

    notes: Path
    logs: dict = field(default_factory=lambda: {0: [], 1: []})
    starts: dict = field(default_factory=dict)
    markers_from: dict = field(default_factory=dict)
    """The offsets from which None is a transaction marker. Before them, compaction has removed a record."""
    topic_id: str | None = "first"
    rows: list = field(default_factory=list)
    position: dict = field(default_factory=dict)
    caught_up: CaughtUp | None = None
    commits: int = 0
    now: float = 0.0
    reads: int = 0
    batch_size: int = 10
    full_at: int = 1000
    down: set = field(default_factory=set)
    """Any of "registry", "catalog", "disk", and "response" for a commit that is applied but not answered."""
    unfit: set = field(default_factory=set)
    """Values whose schema the table refuses."""
    probe_command: tuple = ()
    upkeep_runs_left: int = 0
    upkeep_runs: list = field(default_factory=list)
    """The time of each run, and the erasure that it was told of."""

    def task(self, job=JOB):
        uses = Dependencies(
            cluster=self,
            open_writer=lambda _: Writer(self),
            open_reader=lambda _, offsets: Reader(self, offsets),
            new_converter=lambda job, _: Converter(self, job.config.keeps_bad_records),
            quarantine=Quarantine(job, None, self.notes / "note", self.probe_command),
            now=lambda: self.now,
            now_ms=lambda: int(self.now * 1000),
        )
        return TableTask(job, uses)

    def run(self, task, seconds):
        until = self.now + seconds
        while self.now < until:
            delay_s = task.step()
            self.now += delay_s + 0.001

    def offsets(self):
        return sorted(row[:2] for row in self.rows)

    def expected(self):
        return [(p, o) for p, log in self.logs.items() for o, value in enumerate(log) if value is not None]

    def start_offsets(self, topic, partitions):
        return {number: self.starts.get(number, 0) for number in partitions}

    def skipped(self, topic, starts, ends):
        return {}

    def end_offsets(self, topic, partitions, *, stable):
        return {number: len(self.logs[number]) for number in partitions}

    def gap_ends(self, topic):
        self.fail_if_down("controller")
        return {number: self.markers_from.get(number, len(log)) for number, log in self.logs.items()}

    def topic_ids(self, names):
        return dict.fromkeys(names, self.topic_id) if self.topic_id else {}

    def fail_if_down(self, part):
        if part in self.down:
            raise UnavailableError(f"the {part} is down")


class Reader:
    def __init__(self, world, offsets):
        self._world, self._offsets = world, dict(offsets)

    def read(self):
        world, records, ends = self._world, [], {}
        world.reads += 1
        for number, offset in self._offsets.items():
            log = world.logs[number]
            if not world.starts.get(number, 0) <= offset <= len(log):
                return Batch(records, ends, "offset out of range", number)
            if f"partition {number}" in world.down and world.reads % 2:
                return Batch(records, ends, f"the partition {number} is down", number)
            if f"partition {number}" in world.down:
                continue
            end = self._offsets[number] = min(len(log), offset + world.batch_size)
            records += [record(number, at, log[at]) for at in range(offset, end) if log[at] is not None]
            if end == len(log):
                ends[number] = end
        world.now += 0.01 if records else 0.25
        return Batch(records, ends)

    def close(self):
        pass


class Converter:
    """Returns one table per value, as if each value had its own schema. The value b"bad" cannot be decoded."""

    def __init__(self, world, keeps_bad_records):
        self._world, self._keeps_bad_records = world, keeps_bad_records

    def convert(self, records):
        self._world.fail_if_down("registry")
        tables = {}
        for each in records:
            if each.value() == b"huge":
                raise MemoryError
            row = [(each.partition(), each.offset(), each.value(), None)]
            tables.setdefault(each.value(), Rows()).extend(self.reject(each, "bad") if each.value() == b"bad" else row)
        return list(tables.values())

    def reject(self, each, reason):
        if not self._keeps_bad_records:
            raise HaltedError(f"offset {each.offset()} is bad")
        return Rows([(each.partition(), each.offset(), each.value(), reason)])


class Writer:
    version = TableVersion.V2

    location, last_commit_ms = "file:///lake/default/clicks", None

    def __init__(self, world):
        world.fail_if_down("catalog")
        self._world, self.position, self._buffer, self._unanswered = world, dict(world.position), [], None

    @property
    def is_full(self):
        return len(self._buffer) >= self._world.full_at

    @property
    def caught_up(self):
        return self._world.caught_up

    def count_bad_rows(self):
        return 0

    def append(self, rows):
        assert self._unanswered is None, "rows were appended before the last commit had an outcome"
        self._world.fail_if_down("disk")
        if any(row[2] in self._world.unfit for row in rows):
            raise HaltedError("the field does not fit")
        self._buffer += rows

    def commit(self, offsets, caught_up):
        world, intended = self._world, self.position | offsets
        assert self._unanswered in (None, intended), "a commit was repeated with other offsets"
        was_sent, self._unanswered = self._unanswered is not None, intended
        world.fail_if_down("catalog")
        if world.position == self.position != intended:
            world.rows, world.position, world.commits = world.rows + self._buffer, intended, world.commits + 1
            was_sent = True
        world.caught_up = caught_up or world.caught_up
        world.fail_if_down("response")
        is_committed = world.position == intended and (was_sent or not self._buffer)
        self.position, self._buffer, self._unanswered = dict(world.position), [], None
        return is_committed

    def upkeep(self, erasure_requested_ms):
        assert self._unanswered is None, "upkeep ran before the last commit had an outcome"
        world = self._world
        world.upkeep_runs.append((world.now, erasure_requested_ms))
        if world.upkeep_runs_left:
            world.upkeep_runs_left -= 1
            world.now += 2
        return world.upkeep_runs_left > 0

    def close(self):
        pass
