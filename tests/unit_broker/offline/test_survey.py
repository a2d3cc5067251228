"""Tests that `automq rescue` reports only real losses, not corruption in transit or a topic created by a lost delta."""

import uuid
from collections.abc import Sequence
from dataclasses import replace
from random import Random

import pytest
from automq_broker.controller.config import ControllerConfig
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.metadata.records import Record
from automq_broker.metadata.serde.record_codec import encode_batch
from automq_broker.metadata.serde.snapshots import encode_snapshot
from automq_broker.objects.encoder import encode_object
from automq_broker.objects.keys import data_key, delta_key, snapshot_key
from automq_broker.offline.rebuild_plan import RescuePlan
from automq_broker.offline.rebuild_planner import plan_rescue
from automq_broker.offline.survey import survey
from fakes.metadata.control_world import ControlWorld, register, topic
from fakes.metadata.meta_world import CLUSTER_ID, MetaWorld
from fakes.metadata.state_data import state_as_data
from fakes.storage.memory_bucket import Faults, MemoryBucket, MemoryStore
from fakes.storage.stored_objects import header, joined, slice_of
from fakes.virtual_time import run_virtual


class HeadlessCluster:
    """A cluster without a head. Each topic has one object and was created by its own delta."""

    def __init__(self, names: Sequence[str]) -> None:
        self.store = MemoryStore()
        self.world = MetaWorld(nodes=1)
        self.deltas: list[str] = []
        for name in names:
            self._add(name)
            self._spill(self.world.records)

    def _add(self, name: str) -> None:
        topic = self.world.topic(name)
        stream_id = topic.partitions[0].stream_id
        piece = replace(slice_of(stream_id, 0, [(5, 50, 1)]), topic=name, topic_id=topic.topic_id, partition=0)
        encoded = encode_object(replace(header(stream_id), cluster_id=CLUSTER_ID), [piece])
        self.store.plant(data_key(stream_id), joined(encoded))

    def _spill(self, records: list[Record]) -> None:
        seq = 10 * (len(self.deltas) + 1)
        self.deltas.append(delta_key(seq, "a"))
        self.store.plant(self.deltas[-1], encode_batch(seq, records))
        records.clear()

    def planned(self, bucket: MemoryBucket | None = None) -> RescuePlan:
        looking = survey(
            bucket or MemoryBucket(self.store), Random(1), use_metadata=True, cluster_id=None, advance=lambda _: None
        )
        return plan_rescue(
            run_virtual(looking),
            cluster_id=None,
            wal_tails=[],
            node_id=NodeId(0),
            partitions_of={},
            new_ids=iter(uuid.uuid4, None),
            now_ms=1,
        )


def records_of(plan: RescuePlan) -> dict[str, int]:
    return {each.name: plan.streams[each.streams[0]].committed_end for each in plan.topics}


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_data_corrupted_in_transit_is_read_again(has_snapshot: bool) -> None:
    """An object that the rescue skips becomes an orphan, and garbage collection deletes it."""
    remains = HeadlessCluster(["a", "b", "c"])
    if has_snapshot:
        remains.store.plant(snapshot_key(30, "a"), b"".join(encode_snapshot(remains.world.state)))
    whole = remains.planned()
    for seed in range(20):
        plan = remains.planned(MemoryBucket(remains.store, seed=seed, faults=Faults(corrupt_read=0.4)))
        assert (plan.source, plan.left_out, records_of(plan)) == (whole.source, (), {"a": 5, "b": 5, "c": 5})


@pytest.mark.parametrize("lost", [0, 1, 2])
def test_a_topic_that_a_lost_delta_had_made_is_not_taken_for_deleted(lost: int) -> None:
    remains = HeadlessCluster(["a", "b", "c"])
    del remains.store.objects[remains.deltas[lost]]
    plan = remains.planned()
    assert (records_of(plan), plan.left_out) == ({"a": 5, "b": 5, "c": 5}, ())


def test_deltas_are_ignored_without_their_base() -> None:
    """This happens when a snapshot is lost. Used as metadata, the deltas would say that transactions were never enabled."""
    remains = HeadlessCluster([TRANSACTIONS_TOPIC, "b"])
    del remains.store.objects[remains.deltas[0]]
    plan = remains.planned()
    assert (plan.source, plan.older) == ("objects alone", None)


# Tests which metadata the rescue survey recovers when the head is unreadable.


def test_a_young_cluster_comes_back_from_its_deltas():
    """Before the first snapshot, all deltas since the first commit still exist."""

    async def scenario():
        world = ControlWorld(ControllerConfig(inline_bytes_max=0))
        control = await world.started()
        await register(control)
        for number in range(5):
            await control.submit(topic(number, partitions=3))
        assert world.keys("meta/snapshot/") == []
        world.store.plant("meta/head", b"")
        seen = await survey(
            MemoryBucket(world.store),
            Random(1),
            use_metadata=True,
            cluster_id=control.state.cluster_id,
            advance=lambda total: None,
        )
        assert seen.head is not None
        assert seen.head.head is None
        assert not seen.is_newborn
        assert seen.older is not None
        assert seen.older.source.startswith("deltas up to meta/delta/")
        assert state_as_data(seen.older.state) == state_as_data(control.state)

    run_virtual(scenario())
