"""What the supervisor knows about one enabled topic and its table."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from automq_broker.contract.offset_gaps import Gaps
from automq_broker.contract.restore import RELEASE_COMMAND
from automq_broker.contract.tables import (
    ANY_NAMESPACE,
    DEFAULT_NAMESPACE,
    ERASURE_DEADLINE_MS,
    ERASURE_DEADLINE_MS_DEFAULT,
    ERASURE_REQUESTED_MS,
    HOLD,
    NAMESPACE,
    PartitionOffsets,
    Report,
    State,
    TableConfig,
)
from automq_broker.tables.worker.cluster import Offsets, Published, Topic
from automq_broker.tables.worker.messages import Job, Progress


def job_of(cluster_id: str, topic: Topic, topic_id: str, namespaces: Sequence[str]) -> Job:
    """Return the job for a topic. Raises ValueError for a hold, an invalid config or a namespace that is not allowed."""
    if topic.configs.get(HOLD):
        raise ValueError(f"the cluster was restored, and its tables are on hold: run `{RELEASE_COMMAND} --only tables`")
    config = TableConfig.of(topic.name, topic.configs)
    if not config.namespace:
        config = replace(config, namespace=next((n for n in namespaces if n != ANY_NAMESPACE), DEFAULT_NAMESPACE))
    if config.namespace not in namespaces and ANY_NAMESPACE not in namespaces:
        raise ValueError(
            f"the worker may not write to the namespace {config.namespace}; set {NAMESPACE} to one of "
            f"{', '.join(namespaces)}, or add it to the worker's namespaces"
        )
    loses_tombstones = config.is_upsert and "compact" in (topic.configs.get("cleanup.policy") or "")
    return Job(
        cluster_id=cluster_id,
        topic=topic.name,
        topic_id=topic_id,
        partitions=len(topic.leaders),
        config=config,
        tombstone_retention_ms=int(topic.configs.get("delete.retention.ms") or 0) if loses_tombstones else None,
        erasure_deadline_ms=int(topic.configs.get(ERASURE_DEADLINE_MS) or ERASURE_DEADLINE_MS_DEFAULT),
        erasure_requested_ms=int(topic.configs.get(ERASURE_REQUESTED_MS) or 0),
    )


@dataclass(slots=True, kw_only=True)
class Table:
    """One enabled topic. The supervisor sets its job and progress, and the monitor its offsets and retention."""

    topic: Topic
    job: Job | None = None
    refusal: str = ""
    """Why the topic has no job."""

    progress: Progress | None = None
    published: Published = field(default_factory=lambda: Published({}, None))
    starts: Offsets = field(default_factory=dict)
    ends: Offsets = field(default_factory=dict)
    gaps: dict[int, Gaps] = field(default_factory=dict)
    outage: str = ""
    """Why the brokers have not listed the topic's offsets for some time."""

    retention_ratio: float | None = None
    """None until this worker has measured it."""

    behind_since: float | None = None
    rows: int = 0
    bad_rows: int = 0
    commits: int = 0

    def note(self, progress: Progress) -> None:
        """Take a report of the table's process."""
        before = self.progress or Progress(job=progress.job)
        if progress.commits != before.commits:
            base = before if progress.commits > before.commits else Progress(job=progress.job)
            self.rows += progress.rows - base.rows
            self.bad_rows += progress.bad_rows - base.bad_rows
            self.commits += progress.commits - base.commits
            self.behind_since = None
        self.progress = progress

    def note_death(self, cause: str) -> None:
        """Record that the table's process has ended. Its successor counts from 0."""
        if self.job is not None:
            reason = f"the table's process is being restarted: {cause}"
            last = self.progress or Progress(job=self.job)
            self.progress = replace(last, state=State.WAITING, reason=reason, rows=0, bad_rows=0, commits=0)

    @property
    def _current(self) -> Progress | None:
        """The last progress, unless it is about another table or an earlier topic of the same name."""
        progress, job = self.progress, self.job
        return progress if progress and job and job.continues(progress.job) else None

    @property
    def offsets(self) -> Offsets:
        """The table's position, or the published one until the table has been opened."""
        progress = self._current
        known = self.published.offsets if progress is None or progress.position is None else progress.position
        return {number: known.get(number, 0) for number in self.topic.leaders}

    @property
    def lag(self) -> int | None:
        """The number of offsets that are not in the table, or None while the brokers do not list them."""
        if not self.ends or self.outage:
            return None
        offsets = self.offsets
        return sum(
            PartitionOffsets(self.starts[n], end, offsets.get(n), self.gaps.get(n, ())).lag
            for n, end in self.ends.items()
        )

    @property
    def last_retention_ratio(self) -> float | None:
        """The ratio that this worker has measured, or else the one that its predecessor published."""
        if self.retention_ratio is None and self.published.report is not None:
            return self.published.report.retention_ratio or None
        return self.retention_ratio

    def report(self, now_ms: int) -> Report:
        """Return the table's current report."""
        progress, last = self._current, self.published.report
        state, reason = (progress.state, progress.reason) if progress else (State.STARTING, "")
        if self.job is None:
            state, reason = State.HALTED, self.refusal
        elif self.outage and state is State.RUNNING:
            state, reason = State.WAITING, self.outage
        name = self.job.table if self.job else ""
        opened = (
            progress if progress and progress.position is not None else last if last and last.table == name else None
        )
        return Report(
            state=state,
            reason=reason,
            reported_ms=now_ms,
            table=name,
            last_commit_ms=opened.last_commit_ms if opened else None,
            location=opened.location if opened else "",
            retention_ratio=self.last_retention_ratio or 0.0,
            bad_rows=self.bad_rows,
            stored_bad_rows=opened.stored_bad_rows if opened else None,
        )
