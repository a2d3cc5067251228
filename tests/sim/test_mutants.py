"""Mutation tests: each mutant puts a typical storage bug into a copy of the broker, and the simulator must find it."""

import os
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from sim.command import FIXED_HASHES, FOUND, begins_with_any

ROOT = Path(__file__).resolve().parents[2]
BROKER = ROOT / "broker" / "automq_broker"
SIMULATOR = ROOT / "tests" / "sim"
SEEDS = 100


@dataclass(frozen=True)
class Edit:
    """A text replacement in a module. `old` must occur in the module exactly once."""

    module: str
    old: str
    new: str
    package: Path = BROKER


@dataclass(frozen=True)
class Mutant:
    """A set of edits to the broker or its simulated environment. The resulting violation must start with one of `finds`."""

    edits: tuple[Edit, ...]
    finds: tuple[str, ...]
    brokers: int = 1
    workload: str = "plain"
    first_seed: int = 1
    """The first seed to try. A seed that is known to find the bug saves minutes; `pytest -rP` shows which seed did."""


def _with_copies(finds: tuple[str, ...], first_seed: int, *edits: Edit) -> Mutant:
    """Return a mutant of the protocol of second copies. A seed's number selects its first scenario."""
    return Mutant(edits, finds, brokers=3, workload="copies", first_seed=first_seed)


_LOST = ("S1", "S2", "S3", "I1", "I2", "I3")
_EXEMPTION = "    if copies.is_taken(state, node_id, stream_id):"
_AWAITED = "min(feed.confirmed for feed in self._feeds)"

MUTANTS = {
    "an ack before the batch is durable": Mutant(
        (
            Edit(
                "engine/produce/appender.py",
                "            self._device.write(write.position, write.data, partial(self._block_written, write))\n",
                "            self._device.write(write.position, write.data, lambda _: None)\n"
                "            self._block_written(write, None)\n",
            ),
        ),
        (
            "I1",
            "I2",
            "I3",
            "law 4: the process of node 1 ended by itself: Corrupt: the WAL's record",
            "law 4: the process of node 1 ended by itself: WalDamaged",
        ),
    ),
    "a trim before the commit": Mutant(
        (
            Edit(
                "engine/upload/uploader.py",
                "        try:\n            await self._metadata.submit(\n",
                "        for part in parts:\n"
                "            self._cache.mark_committed(part.partition.stream_id, part.batches.end_offset)\n"
                "        self._on_committed()\n"
                "        try:\n            await self._metadata.submit(\n",
            ),
        ),
        ("I1", "I2", "I3", "law 4", "read of"),  # I2: a lost batch's offset is reused
    ),
    "producers' state ahead of the data that it is stored with": Mutant(
        (
            Edit(
                "log/checkpoint.py",
                "        window = _below(offset, entry)\n",
                "        window = entry.window[-WINDOW_FIELDS:]\n",
            ),
        ),
        (
            "I1",
            "I2",
            "I3",
            "I5",
            "produce of",
            "law 4: the process of node 1 ended by itself: Bug: producer state is ahead",
        ),
        first_seed=60,
    ),
    "a sweep by age alone": Mutant(
        (
            Edit(
                "engine/retention/object_gc.py",
                "is_leased=lambda object_id: bisect_right(bounds, object_id) % 2 == 1,",
                "is_leased=lambda object_id: False,",
            ),
        ),
        ("I9",),
    ),
    "deletions that trust the local clock": Mutant(
        (Edit("controller/clock.py", "trusted_ms if trusted_ms < local_ms - TOLERANCE_MS else local_ms", "local_ms"),),
        ("I1", "C1"),
        first_seed=2000,
    ),
    "a deletion that is dated by the local clock": Mutant(
        (Edit("controller/active/service.py", "_at(self._clock.now_ms(),", "_at(self._clock.local.now_ms(),"),),
        ("C1",),
        brokers=3,
        first_seed=2000,
    ),
    "a start that trusts the local clock": Mutant(
        (Edit("controller/clock.py", "            if self.skew_ms:\n", "            if False:\n"),),
        ("I1", "C1"),
        first_seed=2000,
    ),
    "retention that trusts the local clock": Mutant(
        (
            Edit(
                "engine/retention/enforcer.py",
                "now_ms=self._clock.deletion_ms(),",
                "now_ms=self._clock.local.now_ms(),",
            ),
        ),
        ("I1",),
        brokers=3,
        first_seed=2000,
    ),
    "a copy whose checksum is not compared": Mutant(
        (Edit("adapters/bucket/composition.py", "if crc != source.crc:", "if False:"),),
        ("I1", "I15", "read of"),
    ),
    "a composed object that is not checked": Mutant(
        (Edit("bucket_client/client.py", "await self._check_composed(key, parts)", "pass"),),
        ("I1", "I15", "read of"),
    ),
    "a 412 taken as failure": Mutant(
        (
            Edit(
                "controller/log/head_store.py",
                "            except (PreconditionFailed, BucketUnavailable, BucketDenied) as error:\n",
                "            except (BucketUnavailable, BucketDenied) as error:\n",
            ),
        ),
        ("law 4",),
        first_seed=2,
    ),
    "a high watermark before the batch is durable": Mutant(
        (
            Edit(
                "engine/produce/appender.py",
                "        group = self._forming\n",
                "        partition.log.durable_to(base_offset + count)\n        group = self._forming\n",
            ),
        ),
        ("I1", "I3", "I4", "I7", "read of"),
    ),
    "a partition opened before it was closed": Mutant(
        (
            Edit(
                "metadata/control/streams.py",
                "    if stream.is_open and not is_own:\n        raise",
                "    if False:\n        raise",
            ),
            Edit(
                "engine/partitions/manager.py",
                "if head.owner != NO_NODE or row.owner != self._node_id:",
                "if head.owner == self._node_id or row.owner != self._node_id:",
            ),
        ),
        ("5a.5",),
        brokers=3,
    ),
    "a close that does not wait for appends in flight": Mutant(
        (
            Edit(
                "engine/partition_closer.py",
                "            await self._appender.wait_durable(is_copied=False)\n",
                "",
            ),
            Edit(
                "engine/partitions/manager.py",
                "                final_end=partition.log.end_offset,\n",
                "                final_end=self._metadata.state.stream_head(partition.stream_id).committed_end,\n",
            ),
        ),
        ("I1", "I2", "I3", "I5", "I7", "law 4", "a producer was told", "a callback failed", "produce of"),
        brokers=3,
        first_seed=14,
    ),
    "a start on any volume": Mutant(
        (
            Edit(
                "metadata/control/nodes.py",
                "    if volume == node.volume:\n",
                "    if True:\n        return False\n    if volume == node.volume:\n",
            ),
        ),
        ("5a.4",),
        brokers=3,
        first_seed=12,
    ),
    "commits at any broker epoch": Mutant(
        (
            Edit(
                "metadata/control/nodes.py",
                "    if node.broker_epoch != broker_epoch:\n        raise Fenced(\n"
                '            f"EPOCH_GONE: node {node_id} is at broker epoch {node.broker_epoch}, the command at {broker_epoch}"\n',
                "    if False:\n        raise Fenced(\n"
                '            f"EPOCH_GONE: node {node_id} is at broker epoch {node.broker_epoch}, the command at {broker_epoch}"\n',
            ),
        ),
        ("5a.13",),
        brokers=3,
        first_seed=18,
    ),
    "a volume without exclusive attachment": Mutant(
        (Edit("cluster/volume.py", "self.is_failed = self.is_pulled = True", "self.is_pulled = True", SIMULATOR),),
        ("I1", "I2", "I3", "I5", "I13"),
        brokers=3,
        first_seed=2,
    ),
    "a trim of what is not durable yet": Mutant(
        (Edit("wal/writer.py", "self._ring.trim(min(lsn, self._whole_lsn))", "self._ring.trim(lsn)"),),
        ("I1", "I2", "I3", "I15: something spins", "law 4"),  # what was trimmed can neither be read nor uploaded
        first_seed=4,
    ),
    "a lost object that is waited for": Mutant(
        (
            Edit(
                "engine/producer_state/checkpoint_reader.py",
                "            elif is_lost or history.is_unreadable(loop.time(), self._limit_s(partition)):\n",
                "            elif False:\n",
            ),
        ),
        ("I15", "I16"),
        first_seed=82,
    ),
    "a pace that idle time spoils": Mutant(
        (
            Edit(
                "engine/produce/backpressure.py",
                "        self._pace: asyncio.TimerHandle | None = None\n",
                "        self._pace: asyncio.TimerHandle | None = None\n"
                "        self._rate = 0.0\n"
                "        self._drained_at = 0.0\n",
            ),
            Edit(
                "engine/produce/backpressure.py",
                "        if freed_bytes:\n            self._stop_pace()\n",
                "        now = asyncio.get_running_loop().time()\n"
                "        if self._drained_at and now > self._drained_at:\n"
                "            rate = freed_bytes / (now - self._drained_at)\n"
                "            self._rate = (self._rate + rate) / 2 if self._rate else rate\n"
                "        self._drained_at = now\n",
            ),
            Edit(
                "engine/produce/backpressure.py",
                "delay_s = self._spread_s * first.size_bytes / room",
                "delay_s = first.size_bytes / self._rate if self._rate else 0.0",
            ),
        ),
        ("I16",),
        first_seed=2,
    ),
    "a delayed EndTxn that ends the next transaction": Mutant(
        (
            Edit(
                "transactions/decisions.py",
                "    is_retry = present is not None and",
                "    if present is not None and present.state is State.ONGOING:\n"
                "        request = request._replace(who=present.identity)\n"
                "    is_retry = present is not None and",
            ),
        ),
        ("T1", "T2", "T4", "T6"),
        brokers=3,
        workload="transactions",
        first_seed=2,
    ),
    "a marker written twice": Mutant(
        (
            Edit(
                "engine/produce/marker_writer.py",
                "if known is not None and place <= known.place:",
                "if False:",
            ),
        ),
        ("T1", "T2", "T4", "T6"),
        brokers=3,
        workload="transactions",
    ),
    "an aborted list lost in object compaction": Mutant(
        (
            Edit(
                "log/checkpoint.py",
                "{**read.fields, ABORTED: _rows(aborted),",
                "{**read.fields,",
            ),
        ),
        ("T1",),
        brokers=3,
        workload="transactions",
        first_seed=2,
    ),
    "compaction by key that drops a key's last value for an aborted one": Mutant(
        (
            Edit(
                "object_plans/log_cleaning.py",
                "not header.is_control and not undone.has(header):",
                "not header.is_control:",
            ),
        ),
        ("T2", "T4"),  # a group's committed offset is such a value, too
        brokers=3,
        workload="transactions",
        first_seed=2,
    ),
    "a regional partition on a zonal WAL": Mutant(
        (
            Edit(
                "metadata/durability.py",
                "wanted is Durability.ZONAL or self.durability_of(node_id) is Durability.REGIONAL",
                "True",
            ),
        ),
        ("D1",),
        brokers=3,
        workload="pools",
    ),
    "a guarantee that is reported before the move": Mutant(
        (Edit("metadata/queries/durability_status.py", "lowest = min(lowest, _protection(stream, leader))", "pass"),),
        ("D2",),
        brokers=3,
        workload="pools",
    ),
    "a WAL recovery that drops trashed streams": Mutant(
        (
            Edit(
                "engine/lifecycle/startup.py",
                "None if head is None else head.committed_end",
                "None if head is None or head.topic_id in metadata.state.trash else head.committed_end",
            ),
        ),
        ("I1", "I2", "I3", "T2", "T3"),
        workload="trash",
    ),
    "a marker for a trashed partition that counts as written": Mutant(
        (Edit("coordinators/markers.py", "or stream.is_settled:", "or stream.topic_id in state.trash:"),),
        ("T1", "T2", "T5", "R4"),
        brokers=3,
        workload="trash",
    ),
    "group offsets that are deleted with a trashed topic": Mutant(
        (
            Edit(
                "coordinators/deleted_topics.py",
                "gone and gone - shard.machine.saved.recoverable(group_id, gone)",
                "gone",
            ),
        ),
        ("R2", "T4"),
        workload="trash",
    ),
    "retention that ignores the hold": Mutant(
        (Edit("engine/retention/enforcer.py", "if self._open_partitions.is_on_hold(partition):", "if False:"),),
        ("R3",),
        workload="trash",
    ),
    "a renamed topic that remembers its producers": Mutant(
        (Edit("engine/partitions/manager.py", "> trash.renamed_at(topic.configs, index),", "> 0,"),),
        ("I2", "I5", "T2", "T3", "T6", "produce of"),
        workload="trash",
    ),
    "a restore point that lets transactions commit": Mutant(
        (Edit("transactions/coordinator.py", "if self._held is not None:", "if False:"),),
        ("P2",),
        brokers=3,
        workload="points",
        first_seed=8,
    ),
    "an import that leaves transactions open": Mutant(
        (Edit("offline/topic_import/writer.py", "if producer.is_open:", "if False:"),),
        ("P6",),
        brokers=3,
        workload="imports",
        first_seed=5,
    ),
    "a restore point that does not wait for markers": Mutant(
        (Edit("engine/point_hold.py", "while self._commits.is_committing:", "while False:"),),
        ("P2",),
        brokers=3,
        workload="points",
        first_seed=6,
    ),
    "a restore point with offsets that are ahead of the output": Mutant(
        (Edit("engine/point_hold.py", "if partition.topic == topic:", "if False:"),),
        ("P3",),
        brokers=3,
        workload="points",
        first_seed=4,
    ),
    "a restore point that lets DeleteRecords pass": Mutant(
        (Edit("engine/point_hold.py", "self._deleter.pause()", "pass"),),
        ("P3",),
        brokers=3,
        workload="points",
    ),
    "a follower that confirms after it has sent its takeover": _with_copies(
        _LOST,
        3,
        Edit(
            "engine/copies/store.py",
            "if copy is None or copy.state is not CopyState.RECEIVING:",
            "if copy is None or not self._receiving:",
        ),
    ),
    "a takeover with the objects of before the leader's last batches": _with_copies(
        _LOST,
        38,
        Edit("engine/lifecycle/copy_takeover.py", "elif not is_silent and attempt is not None:", "elif False:"),
        Edit("engine/lifecycle/copy_takeover.py", "if copy.frames.end == end and (await", "if (await"),
    ),
    "a new follower that gets no backlog": _with_copies(
        ("S1",), 15, Edit("engine/copies/leader.py", "entries(floors),", "entries(Floors(self._metadata, {})),")
    ),
    "a pairing that is proposed before its copy is complete": _with_copies(
        ("S1",), 69, Edit("engine/copies/feed.py", " and (self._has_backlog or self.floors.are_reached)", "")
    ),
    "a stopping follower that abandons a silent leader": _with_copies(
        ("S1",),
        70,
        Edit(
            "engine/lifecycle/copy_hand_over.py",
            "not self._is_negligible(copy)]",
            "copy.silent_ticks < _SUSPECT_TICKS]",
        ),
    ),
    "a fenced leader whose responses veto its takeover without limit": _with_copies(
        ("S9",),
        35,
        Edit(
            "controller/active/takeover_vetoes.py",
            "if share is Share.MINORITY:",
            "if share is Share.MINORITY or sign is Sign.RESPONSE:",
        ),
    ),
    "an old follower that is dropped before the commit": _with_copies(
        _LOST, 95, Edit("engine/copies/leader.py", _AWAITED, "self._feeds[-1].confirmed")
    ),
    "a new follower that is awaited only after the commit": _with_copies(
        _LOST, 41, Edit("engine/copies/leader.py", _AWAITED, "self._committed.confirmed")
    ),
    "a SetFollower with a lower number": _with_copies(
        _LOST,
        131,
        Edit("metadata/control/copies.py", "if current is not None and current.number > command.number:", "if False:"),
    ),
    "a takeover by a replaced follower": _with_copies(
        _LOST, 27, Edit("metadata/control/copies.py", " or replace(pairing, is_granted=False) != named:", ":")
    ),
    "a takeover of zonal streams": _with_copies(
        _LOST,
        19,
        Edit(
            "engine/lifecycle/copy_upload.py", "stream is not None and stream.is_copied and", "stream is not None and"
        ),
        Edit("metadata/control/copies.py", "if not (stream.is_copied and is_leaders", "if not (is_leaders"),
    ),
    "a stream that becomes zonal without a close": _with_copies(
        (*_LOST, "S8"),
        1,
        Edit(
            "engine/partitions/manager.py",
            "        must_reopen = partition.is_copied != is_copied",
            "        partition.is_copied &= is_copied\n        must_reopen = partition.is_copied != is_copied",
        ),
    ),
    "a leader that goes on after its follower's takeover": _with_copies(
        ("5a.13",),
        1,
        Edit("metadata/copies.py", "return taken is not None and taken.broker_epoch == broker_epoch", "return False"),
    ),
    "a copied batch that is visible once it is on the disk": _with_copies(
        ("I4", *_LOST),
        1,
        Edit(
            "engine/produce/appender.py",
            "                self._copies.written(group.copied.frame)\n",
            "                for place, partition in enumerate(group.copied.partitions):\n"
            "                    partition.log.durable_to(sum(_ROW.read6(group.copied.rows, place * _ROW.size)[:2]))\n"
            "                self._copies.written(group.copied.frame)\n",
        ),
    ),
    "a copied batch that is acknowledged before it is on the disk": _with_copies(
        ("I4", "I14", "law 4", "a callback failed", *_LOST),
        3,
        Edit("engine/produce/copy_queue.py", "last_lsn, [on_release])", "last_lsn, [on_release], self._loop.time())"),
    ),
    "zonal acks that wait behind copied ones": _with_copies(
        ("S6",), 1, Edit("handlers/produce.py", "is_copied = bool(pending.copied)", "is_copied = True")
    ),
    "a disk write that proves the leadership of a copied stream": _with_copies(
        ("S7",),
        1,
        Edit("engine/engine.py", "notify) if partition.is_copied else notify", "notify) if False else notify"),
    ),
    "a trim of batches that wait for the follower": _with_copies(
        ("I4",), 1, Edit("engine/wal/trimmer.py", "Lsn(min(indexed, self._copies.first_lsn(indexed)))", "indexed")
    ),
    "a rollback check of taken streams": _with_copies(
        ("law 4",), 1, Edit("engine/wal/rollback_check.py", _EXEMPTION, "    if False:")
    ),
    "a rollback check of taken streams after ConfirmWal": _with_copies(
        ("law 4",),
        19,
        Edit(
            "engine/wal/rollback_check.py",
            _EXEMPTION,
            "    if copies.is_taken(state, node_id, stream_id) and copies.is_replaced(\n"
            "        state, node_id, state.nodes[node_id].confirmed_epoch\n    ):",
        ),
    ),
    "a taken stream that returns before the trim": _with_copies(
        ("law 4", "I5", *_LOST),
        83,
        Edit("engine/lifecycle/taken_streams.py", "while engine.wal_trimmer.trim_lsn < recovered_end:", "while False:"),
    ),
    "a takeover after ConfirmWal": _with_copies(
        ("S7",),
        61,
        Edit(
            "metadata/control/copies.py",
            "pairing = None if leader is None else copies.pairing_of(state, leader)",
            "pairing = PAIRINGS.get(state, command.leader_id)",
        ),
    ),
    "a hold of taken streams that is decided before ConfirmWal": _with_copies(
        ("law 4", "I5", *_LOST),
        138,
        Edit(
            "engine/lifecycle/startup.py",
            "    # ORDER: until this commit,",
            "    taken = release_taken_streams.__globals__['TAKEN_STREAMS'].get(metadata.state, identity.node_id)\n"
            "    vars(start)[broker_epoch] = taken is not None\n    # ORDER: until this commit,",
        ),
        Edit(
            "engine/lifecycle/startup.py",
            "release_taken_streams(engine, engine.appender.durable_lsn)",
            "release_taken_streams(engine, engine.appender.durable_lsn * vars(start)[engine.broker_epoch])",
        ),
    ),
    "a takeover at any leader epoch": _with_copies(
        _LOST,
        85,
        Edit(
            "metadata/control/copies.py",
            "if not (stream.is_copied and is_leaders and stream.epoch == command.epochs.get(stream_id)):",
            "if not is_leaders:",
        ),
    ),
    "a restarted follower that takes its missing copy for an empty one": _with_copies(
        _LOST,
        14,
        Edit(
            "engine/lifecycle/copy_takeover.py",
            "                if not watches:\n",
            "                state = self._engine.metadata.state\n"
            "                for leader in copies.leaders_of(state, self._engine.node_id):\n"
            "                    pairing = copies.pairing_of(state, leader)\n"
            "                    lost = CopyId(leader.node_id, pairing.broker_epoch, pairing.number)\n"
            "                    if lost not in store.copies:\n"
            "                        store._add(Copy(lost, leader.volume.uuid, 0, ()))\n"
            "                if not watches:\n",
        ),
        Edit(
            "metadata/control/copies.py",
            "follower_epoch=command.broker_epoch,\n    )\n    if leader is None or pairing",
            "follower_epoch=pairing and pairing.follower_epoch,\n    )\n    if leader is None or pairing",
        ),
        Edit("engine/copies/store.py", " and pairing.follower_epoch == self._broker_epoch else", " else"),
    ),
    "a strict topic that continues with one copy": _with_copies(
        ("S5",), 8, Edit("engine/produce/promises.py", "        return is_regional or (", "        return False and (")
    ),
    "a lowered retention that deletes at once": Mutant(
        (Edit("engine/retention/enforcer.py", "        if now.hides_until_ms is not None:", "        if False:"),),
        ("U1",),
        workload="undelete",
    ),
    "a new leader that serves hidden records": Mutant(
        (Edit("engine/partitions/manager.py", "if hidden.has_any(self._metadata.state, topic):", "if False:"),),
        ("U2",),
        workload="undelete",
    ),
    "an undeletion that leaders ignore": Mutant(
        (Edit("engine/partitions/manager.py", "            partition.log.lower_start(start)\n", ""),),
        ("U2",),
        workload="undelete",
    ),
    "an undo that is cut short by hidden records and leaves no trace": Mutant(
        (Edit("groups/former_offsets.py", "former.get((record.topic, record.partition), committed)", "committed"),),
        ("M3",),
        workload="undos",
        first_seed=3,
    ),
    "a standby that deletes for good what its primary hides": Mutant(
        (Edit("link/replication/starts.py", "may_hide = _may_hide(engine, follower)", "may_hide = False"),),
        ("M5",),
        workload="undos",
        first_seed=3,
    ),
    "an erasure that compacts all topics": Mutant(
        (Edit("engine/erasure.py", "clean_now(selection.has)", "clean_now(lambda _: True)"),),
        ("M6",),
        workload="undos",
    ),
    "a fast path without the offset limit": Mutant(
        (Edit("log/partition.py", "            and count <= self.offset_limit - self.end_offset\n", ""),),
        ("G1", "G2"),
        workload="wal loss",
    ),
    "a leader without a bound for its uncommitted offsets": Mutant(
        (Edit("engine/produce/offset_limit.py", "        if end > known_end + bound:", "        if False:"),),
        ("G1", "G2"),
        workload="wal loss",
        first_seed=4,
    ),
    "a volume that is given up before the follower's takeover": _with_copies(
        ("S3",),
        18,
        Edit(
            "metadata/control/nodes.py",
            '        raise Retry(f"broker {follower.node_id} is still',
            '        Retry(f"broker {follower.node_id} is still',
        ),
        Edit("admin/cluster_actions.py", "await self._save_copy(node_id)", "pass"),
    ),
}


@pytest.mark.parametrize("name", MUTANTS)
def test_mutant_patterns_match_the_current_source(name: str) -> None:
    for edit in MUTANTS[name].edits:
        found = (edit.package / edit.module).read_text().count(edit.old)
        assert found == 1, f"the code in {edit.module} was rewritten: adapt the mutant"


def test_violation_is_matched_by_its_whole_name() -> None:
    assert begins_with_any("I1: acknowledged up to 7, it ends at 5", ("I2", "I1"))
    assert not begins_with_any("I15: something spins", ("I2", "I1"))


IN_CI = (
    "a sweep by age alone",
    "deletions that trust the local clock",
    "commits at any broker epoch",
    "an aborted list lost in object compaction",
    "a WAL recovery that drops trashed streams",
    "a marker for a trashed partition that counts as written",
    "a restore point that lets transactions commit",
    "a takeover of zonal streams",
    "a new follower that gets no backlog",
    "a stopping follower that abandons a silent leader",
    "a fenced leader whose responses veto its takeover without limit",
    "a fast path without the offset limit",
    "an undo that is cut short by hidden records and leaves no trace",
    "a standby that deletes for good what its primary hides",
)
"""A mutant or two for each kind of simulation show that its checks still work. `make test-all` runs the others."""


@pytest.mark.thorough
@pytest.mark.timeout(1500)
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=() if name in IN_CI else pytest.mark.skip_in_ci) for name in MUTANTS]
)
def test_the_simulator_finds(name: str, tmp_path: Path) -> None:
    mutant = MUTANTS[name]
    for package in {edit.package for edit in mutant.edits}:
        shutil.copytree(package, tmp_path / package.name, ignore=shutil.ignore_patterns("__pycache__"))
    for edit in mutant.edits:
        copy = tmp_path / edit.package.name / edit.module
        copy.write_text(copy.read_text().replace(edit.old, edit.new))
    environment = {**os.environ, **FIXED_HASHES, "PYTHONPATH": os.pathsep.join(map(str, (tmp_path, *sys.path)))}
    found = subprocess.run(
        [
            sys.executable,
            "-m",
            "sim.command",
            *map(str, (mutant.first_seed, SEEDS, 0.5, mutant.brokers, mutant.workload)),
            *mutant.finds,
        ],
        env=environment,
        capture_output=True,
        text=True,
        check=False,
        timeout=1480,
    )
    assert found.returncode == FOUND, f"{SEEDS} seeds found nothing that fits: {found.stdout} {found.stderr}"
    print(found.stdout)
