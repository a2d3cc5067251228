"""Checks the cluster invariants that clients cannot see, against the committed metadata and not a broker's copy."""

from collections.abc import Sequence
from random import Random
from typing import TYPE_CHECKING, Any

from automq_broker.controller.log.head_store import HeadStore
from automq_broker.controller.log.loader import load_state
from automq_broker.engine.lifecycle.takeover import NotAdoptable
from automq_broker.kernel.errors import Fenced, Refused
from automq_broker.metadata.invariants import findings
from automq_broker.metadata.serde import head as heads
from automq_broker.metadata.serde.snapshots import encode_snapshot
from automq_broker.objects.keys import DATA_PREFIX, DELTA_PREFIX, HEAD_KEY, SNAPSHOT_PREFIX, data_key, parse_data_key
from automq_broker.ports import BucketDenied, NotFound, WalWriteFailed
from fakes.storage.memory_bucket import MemoryBucket, MemoryStore
from sim.checks.checker import Checker, is_snapshot_of
from sim.checks.history import History, Violation
from sim.cluster.truth import CommittedMetadata
from sim.environment.s3_wal import AttachedS3Wal

if TYPE_CHECKING:
    from sim.cluster.machine import Machine
    from sim.cluster.member import AdopterProcess, Member


class ClusterChecker(Checker):
    """The invariant checker of a cluster. The world sets `truth` when it starts."""

    truth: CommittedMetadata

    def __init__(self, history: History) -> None:
        super().__init__(history)
        self.wrong_logs_refused = 0
        self._findings_at = -1

    def process_ended(self, host: Any, process: "Member", failure: BaseException | None) -> None:
        """Check a process exit. Only a failed write, a detached volume or a takeover may end a process."""
        if process.device.is_pulled or (isinstance(failure, Fenced) and self._is_overtaken(process)):
            return
        if isinstance(failure, Refused) and (self._has_wrong_log(process) or _is_old_snapshot_replaced(host, failure)):
            self.wrong_logs_refused += 1
            return
        if isinstance(failure, Refused) and self._looked_too_early(process):
            return
        super().process_ended(host, process, failure)

    def adopter_ended(self, process: "AdopterProcess", failure: BaseException | None) -> None:
        """Check the exit of a takeover. It may fail if it was superseded or if the WAL does not belong to its node."""
        report, log = process.report, process.device.volume
        if report is not None and report.streams and self.truth.logs.get(report.node_id) is not log:
            self.fail(Violation(f"5a.4: an adopter of node {report.node_id} closed streams by another log than theirs"))
        is_failed = isinstance(failure, WalWriteFailed) and process.device.is_failed
        is_denied = isinstance(failure, Refused) and isinstance(failure.__cause__, BucketDenied)
        if (
            is_denied
            or failure is None
            or process.device.is_pulled
            or is_failed
            or isinstance(failure, NotAdoptable | Fenced)
        ):
            return
        violation = Violation(f"law 4: an adopter ended by itself: {type(failure).__name__}: {failure}")
        violation.__cause__ = failure
        self.fail(violation)

    def deleted(self, keys: Sequence[str]) -> None:
        """Check I9: the metadata must not reference an object that is about to be deleted."""
        for key in keys:
            object_id = parse_data_key(key)
            if object_id is not None and object_id in self.truth.state.objects:
                self.fail(Violation(f"I9: object {object_id} is live and its deletion was asked for"))
            if self.truth.head is not None and self.truth.head.references(key):
                self.fail(Violation(f"I9: {key} is needed to load the metadata and its deletion was asked for"))

    def look(self, process: "Member", store: MemoryStore) -> None:
        """Check a serving process between two loop iterations."""
        self.looks += 1
        self._look_at_truth(store)
        self._look_at_memory(process)
        self._look_at_copy(process)
        for partition in process.running.engine.open_partitions.by_stream.values():
            head = self.truth.state.stream_head(partition.stream_id)
            if head is not None and head.owner == process.node_id and head.epoch == partition.stream_epoch:
                self._look_at_partition(self.truth.state, partition)

    async def compare_with_store(self, process: "Member", store: MemoryStore, rng: Random) -> None:
        """Check I12: a new controller would load exactly the committed metadata."""
        data, seq = store.data(HEAD_KEY), self.truth.seq
        bucket = HeadStore(MemoryBucket(store), rng, process.controller_config)
        try:
            loaded = await load_state(bucket, heads.parse(data), process.controller_config)
        except NotFound:
            return  # the head changed in the meantime
        if seq == self.truth.seq and not is_snapshot_of(loaded.state, self._snapshot()):
            raise Violation(f"I12: the metadata in the bucket at {seq} are not what was committed")

    def orphans(self, process: "Member", store: MemoryStore) -> list[str]:
        """Return the unreferenced keys, including uploads in flight."""
        state, head = self.truth.state, heads.parse(store.data(HEAD_KEY))
        known = {data_key(object_id) for object_id in (*state.objects, *state.deleting)}
        found = [key for key in store.keys(DATA_PREFIX) if key not in known]
        meta = (*store.keys(DELTA_PREFIX), *store.keys(SNAPSHOT_PREFIX))
        return found + [key for key in meta if not head.references(key)]

    def _look_at_truth(self, store: MemoryStore) -> None:
        if self._findings_at == self.truth.seq:
            return
        self._findings_at = self.truth.seq
        state = self.truth.state
        if found := findings(state):
            raise Violation(f"I7: {found[0]}")
        for object_id in state.objects:
            if data_key(object_id) not in store.objects and data_key(object_id) not in self.losses.objects:
                raise Violation(f"I9: object {object_id} is referenced and not in the bucket")

    def _look_at_copy(self, process: "Member") -> None:
        """Check I12: a broker that reports being caught up has the committed metadata."""
        control = process.control
        if self.looks % 4 or control.seq != self.truth.seq:
            return
        if not is_snapshot_of(control.state, self._snapshot()):
            raise Violation(f"I12: node {process.node_id} has another state at {control.seq} than was committed")

    def _snapshot(self) -> bytes:
        return b"".join(encode_snapshot(self.truth.state))

    def _looked_too_early(self, process: "Member") -> bool:
        """Whether the S3 WAL was claimed between being read and the registration, which then carries an old epoch."""
        node = self.truth.node(process.node_id)
        is_free_for_all = isinstance(process.device, AttachedS3Wal)
        return is_free_for_all and node is not None and node.broker_epoch != process.epoch_before

    def _has_wrong_log(self, process: "Member") -> bool:
        return self.truth.logs.get(process.node_id) is not process.device.volume

    def _is_overtaken(self, process: "Member") -> bool:
        node = self.truth.node(process.node_id)
        if node is None or node.incarnation != process.incarnation:
            return True
        return node.broker_epoch != node.incarnation_epoch or node.broker_epoch in self.truth.replaced_at


def _is_old_snapshot_replaced(host: "Machine", refusal: Refused) -> bool:
    """A node without open partitions registers with any WAL, but cannot distinguish an old WAL from old metadata."""
    return "ends a leader epoch earlier" in str(refusal) and host.replace_old_snapshot()
