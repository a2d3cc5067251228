"""Compares the followers' copies with the committed metadata and with what the leaders have shown to clients."""

import asyncio
from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass

from automq_broker.engine.copies.store import Copy, CopyId
from automq_broker.engine.partition import Partition
from automq_broker.kernel.ids import NodeId, StreamId
from automq_broker.metadata import features
from automq_broker.metadata.durability import Policy
from automq_broker.metadata.keyspaces import PAIRINGS, TAKEN_STREAMS, Pairing
from automq_broker.metadata.records import Record, StreamClosed, VolumeGivenUp
from automq_broker.metadata.tables import Stream

from sim.checks.checker import entries_of
from sim.checks.history import Violation
from sim.cluster.member import Member
from sim.cluster.world import ClusterWorld


@dataclass(frozen=True, slots=True)
class Promise:
    """The streams of which a follower had a complete copy when their leader failed, with their leader epochs."""

    pairing: Pairing
    follower: Member
    epochs: dict[int, int]
    damaged_before: int
    """The follower's number of damaged spill files so far. It had none of them any more."""

    @property
    def holds(self) -> bool:
        """Whether the follower has had no failure of its own since."""
        return not self.follower.is_dead and self.follower.spill.damaged_total == self.damaged_before


def held_bytes(follower: Member, copy: Copy) -> bytes:
    """Return the bytes of a copy, from memory and from the spill files."""
    pieces = (*copy.spilled, *copy.in_memory)
    contents = (
        follower.spill.files[each.content] if isinstance(each.content, int) else each.content for each in pieces
    )
    return b"".join(contents)[copy.start - pieces[0].start :] if pieces else b""


class Witness:
    """Checks S1 to S3, S6 and S7. Call `look` several times a second."""

    def __init__(self, world: ClusterWorld) -> None:
        self.counts = Counter[str]()
        self.promises: dict[int, Promise] = {}
        """By the id of a leader that has failed."""
        self.zonal_waits: dict[object, Member] = {}
        """The zonal batches that have their offsets and no response, with their leaders."""
        self._world = world
        self._failed: Collection[int] = ()
        self._pairings: dict[int, Pairing | None] = {}
        """The pairing of each failed leader from which its promise was made."""
        self._processes: dict[int, Member] = {}
        """The live and dead brokers by broker epoch, except those whose volume was given up."""
        self._closed: list[tuple[Member, Partition, int]] = []
        """The partitions that were closed while their leader ran, with their ends."""
        self._asked_for_proof: set[Member] = set()
        world.truth.judges.append(self._judge)

    # --- the state

    def pairing(self, node_id: int) -> Pairing | None:
        """Return a leader's pairing if it counts."""
        node, pairing = self._world.truth.node(node_id), PAIRINGS.get(self._world.truth.state, node_id)
        return pairing if node and pairing and pairing.broker_epoch == node.confirmed_epoch else None

    def follower(self, node_id: int) -> Member | None:
        """Return the process that the leader's pairing names, if it runs."""
        self._note_processes()
        pairing = self.pairing(node_id)
        process = None if pairing is None else self._processes.get(pairing.follower_epoch)
        return None if process is None or process.is_dead else process

    def copied(self, node_id: int) -> list[Stream]:
        """Return a broker's open streams that are flagged as copied."""
        return [each for each in self._world.truth.state.open_streams_of(NodeId(node_id)) if each.is_copied]

    def complete(self, node_id: int) -> list[Stream]:
        """Return a leader's copied streams that have a running follower, and whose floors the bucket has reached."""
        if (copy := self._copy(node_id)) is None:
            return []
        return [each for each in self.copied(node_id) if each.committed_end >= copy.floors.get(each.stream_id, 0)]

    def seen_end(self, stream_id: int) -> int:
        """Return the highest high watermark that any broker has had for a stream."""
        partitions = (each.running.engine.partition_of(StreamId(stream_id)) for each in self._processes.values())
        return max((each.log.high_watermark for each in partitions if each is not None), default=0)

    def _copy(self, node_id: int) -> Copy | None:
        pairing, follower = self.pairing(node_id), self.follower(node_id)
        if pairing is None or follower is None:
            return None
        return follower.running.engine.copy_store.copies.get(
            CopyId(NodeId(node_id), pairing.broker_epoch, pairing.number)
        )

    def _note_processes(self) -> None:
        for machine in self._world.hosts:
            if (process := machine.process) is not None and process.has_engine:
                self._processes[process.running.engine.broker_epoch] = process

    # --- promises

    def expect_takeovers(self, failed: Collection[int]) -> None:
        """Note what the followers must save of these brokers, which fail now."""
        self._failed, self._pairings, self.promises = failed, {}, {}
        self._follow_pairings()

    def _follow_pairings(self) -> None:
        """Make the promises, and make one again if a SetFollower was still under way."""
        for node_id in self._failed:
            pairing, before = self.pairing(node_id), self._pairings.get(node_id)
            if pairing is None or (before is not None and before.number == pairing.number):
                continue
            self._pairings[node_id] = pairing
            self.promises.pop(node_id, None)
            follower = self.follower(node_id)
            if follower is not None and follower.node_id not in self._failed and not follower.spill.damaged:
                epochs = {each.stream_id: each.epoch for each in self.complete(node_id)}
                self.promises[node_id] = Promise(pairing, follower, epochs, follower.spill.damaged_total)

    # --- checks

    def look(self) -> None:
        """Check the present state."""
        self._follow_pairings()
        for machine in self._world.hosts:
            self._look_at_copy(machine.node_id)
        for process in self._world.answering():
            self._world.checker.look_at_unacknowledged(process.running.engine)
        self._closed = [each for each in self._closed if self._look_at_closed(*each)]
        self.zonal_waits = {batch: leader for batch, leader in self.zonal_waits.items() if not leader.is_dead}
        for leader in self.zonal_waits.values():
            appender = leader.running.engine.appender
            if appender._forming is None and not appender._groups:
                self._fail(f"S6: node {leader.node_id} has a zonal batch on its disk, and does not acknowledge it")
        for epoch in self._world.truth.replaced_at:
            if (process := self._processes.get(epoch)) is not None and process not in self._asked_for_proof:
                self._asked_for_proof.add(process)
                asyncio.get_running_loop().call_soon(self._ask_for_proof, process, context=process.context.copy())

    def unfinished(self) -> str:
        """Return what S8 still waits for, other than uploads, or ""."""
        state = self._world.truth.state
        if taken := sorted(TAKEN_STREAMS.read(state)):
            return f"nodes {taken} hold streams back"
        policy = Policy(state)
        for stream in state.streams.values():
            topic = state.stored_topics[stream.topic_id].name
            is_served = stream.is_open and stream.topic_id not in state.trash
            if is_served and stream.is_copied != policy.is_copied(stream.owner, topic):
                return f"{topic}-{stream.partition} is not reopened for its durability"
        for process in self._world.answering():
            copies = process.running.engine.copy_store.copies.values()
            if stale := [each.id for each in copies if each is not self._copy(each.id.leader_id)]:
                return f"node {process.node_id} keeps {stale}"
            if process.spill.files.keys() != {piece.content for each in copies for piece in each.spilled}:
                return f"node {process.node_id} keeps spill files of no copy"
        return ""

    def _look_at_copy(self, node_id: int) -> None:
        if (follower := self.follower(node_id)) is None:
            return
        if (copy := self._copy(node_id)) is None:
            self._fail(f"S1: node {follower.node_id} is the follower of node {node_id}, and has no copy")
            return
        streams = {each.stream_id: each for each in self.complete(node_id)}
        ends = {stream_id: each.committed_end for stream_id, each in streams.items()}
        for stream_id, header in entries_of(held_bytes(follower, copy)):
            if ends.get(stream_id) == header.base_offset and header.partition_leader_epoch == streams[stream_id].epoch:
                ends[stream_id] = header.last_offset + 1
        for stream_id, end in ends.items():
            if end < (seen := self.seen_end(stream_id)):
                self._fail(f"S1: stream {stream_id} is visible up to {seen}, and its copy ends at {end}")

    def _look_at_closed(self, leader: Member, partition: Partition, end: int) -> bool:
        """Check a closed partition, and return whether its leader could still show more of it."""
        if (shown := partition.log.high_watermark) > end:
            self._fail(f"S2: stream {partition.stream_id} was closed at {end}, and node {leader.node_id} shows {shown}")
        return partition.is_held and not leader.is_dead

    def _ask_for_proof(self, replaced: Member) -> None:
        def proven() -> None:
            self._fail(f"S7: node {replaced.node_id} proves that it leads a stream that its follower has taken")

        for leader, partition, _ in self._closed:
            if leader is replaced and not leader.is_dead and partition.is_held and partition.is_copied:
                self.counts["proofs refused"] += 1
                partition.when_ownership_confirmed(proven)

    def _judge(self, record: Record) -> None:
        """Check a record before it is replayed."""
        if isinstance(record, StreamClosed):
            self._judge_close(self._world.truth.state.streams[record.stream_id])
        elif isinstance(record, VolumeGivenUp):
            self._judge_loss(record.node_id)
        elif PAIRINGS.is_changed_by(record):
            # A pairing is most at risk just before and after a change.
            for machine in self._world.hosts:
                self._look_at_copy(machine.node_id)
            self._world.start(self._look_after_commit())

    async def _look_after_commit(self) -> None:
        self.look()

    def _judge_close(self, stream: Stream) -> None:
        self._note_processes()
        if (seen := self.seen_end(stream.stream_id)) > stream.committed_end:
            self._fail(
                f"S2: stream {stream.stream_id} is closed at {stream.committed_end}, and was visible up to {seen}"
            )
        leader = self._processes.get(stream.opener_epoch)
        if leader is not None and (partition := leader.running.engine.partition_of(stream.stream_id)) is not None:
            self._closed.append((leader, partition, stream.committed_end))
        truth, promise = self._world.truth, self.promises.get(stream.owner)
        if promise is not None and stream.opener_epoch not in truth.being_replaced:
            # A leader that is cut off with the controller may close a stream itself, and reopen it as zonal.
            promise.epochs.pop(stream.stream_id, None)
        if (
            stream.opener_epoch in truth.being_replaced
            and truth.node(stream.owner).confirmed_epoch > stream.opener_epoch
        ):
            self._fail(f"S7: stream {stream.stream_id} is taken from a copy after its WAL was confirmed again")

    def _judge_loss(self, node_id: int) -> None:
        """Check which records a volume takes with it, and remove them from the clients' history."""
        promise, history = self.promises.get(node_id), self._world.checker.history
        for stream in self._world.truth.state.open_streams_of(NodeId(node_id)):
            key, state = (stream.topic_id, stream.partition), self._world.truth.state
            has_gap = features.has_undo(state) and not state.stored_topics[stream.topic_id].is_internal
            if (seen := self.seen_end(stream.stream_id)) <= stream.committed_end:
                history.of(key).lost += [range(0)] * has_gap
                continue
            if promise is not None and promise.holds and stream.stream_id in promise.epochs:
                self._fail(
                    f"S3: stream {stream.stream_id} loses offsets {stream.committed_end} to {seen} in spite of a copy"
                )
            if not stream.is_copied:
                self.counts["zonal tails lost"] += 1
            elif promise is not None and promise.holds:
                self.counts["tails lost below a floor"] += 1
            else:
                self.counts["tails lost without a follower"] += 1
            history.lose_tail(key, stream.committed_end, has_gap=has_gap)
        self._processes = {epoch: each for epoch, each in self._processes.items() if each.node_id != node_id}
        self._closed = [each for each in self._closed if each[0].node_id != node_id]

    def _fail(self, text: str) -> None:
        self._world.checker.fail(Violation(text))
