"""Tests what a rescue keeps when objects, WALs and metadata disagree about the owner of a stream id or topic name."""

from dataclasses import replace
from uuid import NAMESPACE_OID, uuid5

import pytest
from automq_broker.metadata.commands import AdvanceStart
from automq_broker.offline.survey import OlderMetadata
from fakes.metadata.meta_world import CLUSTER_ID, MetaWorld
from unit_broker.objects.objects_support import run, spans, stored
from unit_broker.offline.rebuild_plan_support import planned, tail


def upload(object_id, stream_id, topic, partition=0, *, node_id=1, broker_epoch=4, **fields):
    """Offsets 0..4 of a partition; the object's id is also its date."""
    piece = replace(run(stream_id, 0, 1), topic=topic, partition=partition, **fields)
    key, index, size = stored(object_id, piece, cluster=CLUSTER_ID, created_ms=object_id)
    return key, replace(index, header=replace(index.header, node_id=node_id, broker_epoch=broker_epoch)), size


def older(world):
    return OlderMetadata(state=world.state, seq=1, source="a snapshot")


def stream_of(plan, name, partition=0):
    (topic,) = (each for each in plan.topics if each.name == name)
    return plan.streams[topic.streams[partition]]


def names(plan):
    return {stream_id: topic.name for stream_id, (topic, _) in plan.places().items()}


def test_an_empty_partition_does_not_inherit_the_log_of_a_deleted_topic():
    world = MetaWorld(nodes=1)
    world.delete_for_good(world.topic("deleted").topic_id)
    plan = planned(replace(tail(0, 3), stream_id=1), older=older(world), objects=(upload(7, 2, "t", 1),))
    assert 1 not in plan.streams
    assert [each.subject for each in plan.left_out] == ["records 0..2 of stream 1 in the WAL"]


def test_recreated_topic_keeps_the_partition_whose_id_went_to_another():
    world = MetaWorld(nodes=1)
    world.topic("t", created_ms=100)
    world.topic("other")
    plan = planned(older=older(world), objects=(upload(7, 1, "t"), upload(8, 2, "t", 1)))
    assert plan.losses == ()
    assert [spans(stream_of(plan, "t", each)) for each in (0, 1)] == [[(0, 5, 7)], [(0, 5, 8)]]


@pytest.mark.parametrize(("created_ms", "kept"), [(1, [(0, 5, 7)]), (100, [])])
def test_uploads_lose_only_to_a_same_name_topic_created_after_them(created_ms, kept):
    world = MetaWorld(nodes=1)
    world.topic("other")
    world.topic("t", created_ms=created_ms)
    assert spans(stream_of(planned(older=older(world), objects=(upload(7, 1, "t"),)), "t")) == kept


def test_a_node_that_uploaded_both_partitions_of_an_id_keeps_its_log():
    objects = upload(7, 3, "salaries", node_id=0), upload(8, 3, "news", node_id=0)
    assert planned(tail(5, 9), objects=objects).losses == ("salaries-0 offsets 0..4",)


def test_a_node_that_the_metadata_name_as_the_owner_keeps_its_log():
    world = MetaWorld(nodes=1)
    topic_id = world.topic("news").topic_id
    objects = upload(7, 1, "salaries", node_id=0), upload(8, 1, "news", topic_id=topic_id)
    plan = planned(replace(tail(5, 9), stream_id=1), older=older(world), objects=objects)
    assert (plan.losses, stream_of(plan, "news").owner) == (("salaries-0 offsets 0..4",), 0)


def test_idle_partition_keeps_uploads_with_the_former_id_of_its_topic():
    world = MetaWorld(nodes=1)
    topic_id = world.topic("t", partitions=2).topic_id
    plan = planned(older=older(world), objects=(upload(7, 2, "t", 1), upload(8, 1, "t", topic_id=topic_id)))
    assert [spans(stream_of(plan, "t", each)) for each in (0, 1)] == [[(0, 5, 8)], [(0, 5, 7)]]


def test_topic_recreated_after_the_snapshot_inherits_no_partition():
    world = MetaWorld(nodes=1)
    topic_id = world.topic("t", partitions=2).topic_id
    plan = planned(older=older(world), objects=(upload(7, 2, "t", 1, topic_id=topic_id), upload(8, 3, "t")))
    assert list(plan.streams) == [3]
    assert "stream 2" in [each.subject for each in plan.left_out]


def test_deleted_topic_does_not_displace_its_successor_because_of_clock_skew():
    world = MetaWorld(nodes=1)
    world.delete_for_good(world.topic("t").topic_id)
    topic_id = world.topic("t").topic_id
    plan = planned(older=older(world), objects=(upload(9, 1, "t"), upload(8, 2, "t", topic_id=topic_id)))
    assert spans(stream_of(plan, "t")) == [(0, 5, 8)]


def test_topic_inherits_no_partition_of_a_same_name_topic_with_a_reused_id():
    world = MetaWorld(nodes=1)
    topic_id = world.topic("t").topic_id
    world.topic("other")
    plan = planned(older=older(world), objects=(upload(7, 2, "t", 1), upload(8, 1, "t", topic_id=topic_id)))
    assert {topic.name: topic.streams for topic in plan.topics} == {"t": {0: 1}, "other": {0: 2}}
    assert spans(stream_of(plan, "other")) == []


def test_wal_of_a_displaced_topic_is_reported_as_lost():
    world = MetaWorld(nodes=1)
    objects = upload(7, 1, "t", topic_id=world.topic("t").topic_id), upload(8, 2, "t")
    plan = planned(replace(tail(5, 9), stream_id=1), older=older(world), objects=objects)
    assert plan.losses == (
        "records 5..8 of stream 1 in the WAL: their topic is replaced by another topic of that name",
    )


def test_the_log_of_a_deleted_topic_is_no_loss():
    world = MetaWorld(nodes=1)
    world.delete_for_good(world.topic("t").topic_id)
    plan = planned(replace(tail(5, 9), stream_id=1), older=older(world), objects=(upload(7, 1, "t"),))
    assert (plan.losses, plan.topics) == ((), ())


def test_uploads_are_not_cut_by_the_trim_of_the_stream_whose_place_they_take():
    world = MetaWorld(nodes=1)
    world.topic("t", partitions=2)
    world.open(2)
    world.append(2, 10)
    world.do(AdvanceStart(stream_id=2, start_offset=10, now_ms=1))
    stream = stream_of(planned(older=older(world), objects=(upload(7, 1, "t"), upload(8, 3, "t", 1))), "t", 1)
    assert (stream.start_offset, spans(stream)) == (0, [(0, 5, 8)])


def upload_of(object_id, stream_id, topic, **fields):
    """Each pair of name and stream is a topic with an id of its own."""
    return upload(object_id, stream_id, topic, topic_id=uuid5(NAMESPACE_OID, f"{topic}/{stream_id}"), **fields)


@pytest.mark.parametrize("has_snapshot", [False, True])
@pytest.mark.parametrize("earlier", [(1, "t"), (3, "other")], ids=["it uploaded before", "its first upload"])
def test_late_upload_does_not_restore_a_deleted_topic_over_its_successor(earlier, has_snapshot):
    world = MetaWorld(nodes=1)
    world.topic("t")
    objects = upload_of(7, *earlier), upload_of(8, 2, "t", node_id=2, broker_epoch=5), upload_of(9, 1, "t")
    plan = planned(older=older(world) if has_snapshot else None, objects=objects)
    assert spans(stream_of(plan, "t")) == [(0, 5, 8)]


def test_topic_continued_from_an_old_head_displaces_its_lost_successor():
    objects = upload_of(7, 1, "t"), upload_of(8, 2, "t"), upload_of(9, 1, "t", broker_epoch=5)
    plan = planned(replace(tail(5, 9), stream_id=2), objects=objects)
    assert (names(plan), plan.losses) == ({1: "t", 2: "rescued-topic-2"}, ())


def test_same_name_topic_that_uploaded_last_wins_a_reused_id():
    objects = upload_of(7, 1, "other"), upload_of(8, 2, "t", node_id=2), upload_of(9, 1, "t")
    assert spans(stream_of(planned(objects=objects), "t")) == [(0, 5, 9)]


def test_one_restarted_writer_shows_that_a_topic_continued():
    before = upload_of(7, 1, "t"), upload_of(8, 2, "t", node_id=3)
    after = upload_of(9, 1, "t", node_id=2, broker_epoch=5), upload_of(10, 1, "t")
    assert names(planned(objects=before + after)) == {1: "t", 2: "rescued-topic-2"}


def test_a_broker_that_got_the_forgotten_epoch_of_another_counts_as_restarted():
    objects = upload_of(7, 2, "t"), upload_of(8, 1, "t", node_id=2)
    assert names(planned(objects=objects)) == {1: "t", 2: "rescued-topic-2"}


def test_last_upload_of_a_same_name_topic_is_found_by_date_not_object_id():
    key, index, size = upload_of(1, 2, "t", node_id=2)
    last = key, replace(index, header=replace(index.header, created_ms=9)), size
    objects = upload_of(7, 2, "t", node_id=3), upload_of(8, 1, "t"), last
    assert names(planned(objects=objects)) == {1: "rescued-topic-1", 2: "t"}


def test_a_broker_that_got_its_own_epoch_again_keeps_the_topic_that_it_wrote_last():
    objects = upload_of(7, 2, "t"), upload_of(8, 1, "t")
    assert names(planned(objects=objects)) == {1: "t", 2: "rescued-topic-2"}


def test_metadata_that_give_an_id_to_another_topic_let_the_last_upload_decide():
    world = MetaWorld(nodes=1)
    world.topic("t")
    world.topic("other")
    objects = upload_of(7, 1, "t"), upload_of(8, 2, "t", node_id=2), upload_of(9, 1, "t")
    assert stream_of(planned(older=older(world), objects=objects), "t").stream_id == 1


def test_wal_assigned_to_a_partition_by_a_guess_is_reported():
    plan = planned(replace(tail(0, 3), stream_id=2), objects=(upload(7, 3, "t", 2),))
    assert [note.partition(":")[0] for note in plan.notes if "neighbouring" in note] == ["topic t, partition 1"]
