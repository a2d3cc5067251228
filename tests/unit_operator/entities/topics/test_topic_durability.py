"""An AutoMQTopic shows its durability, and is Ready only once the guarantee that it asks for has begun."""

from automq_broker.contract.durability import TOPIC_CONFIG
from automq_broker.metadata.copies import SetFollower
from automq_operator.entities.reconciler import IDLE_S
from fakes.kubernetes.admission import admit
from unit_operator.entities.support import Topics, as_new_cluster

REGIONAL = {TOPIC_CONFIG: "regional"}


def durability(topics):
    return topics.resource("payments")["status"]["durability"]


def test_a_regional_topic_is_ready_once_no_partition_is_open_on_a_disk():
    topics = Topics()
    topics.apply("payments", partitions=2)
    topics.reconcile()
    assert durability(topics) == {"wanted": "zonal", "effective": "zonal", "partitionsPending": 0, "copies": 1}
    streams = topics.meta.state.stored_topics[topics.meta.state.topic_ids["payments"]].streams
    for stream_id in streams:
        topics.meta.open(stream_id)

    topics.apply("payments", partitions=2, config=REGIONAL)
    topics.reconcile()
    assert topics.ready_condition("payments")[:2] == ("False", "Refused")

    topics.meta.start(500, volume_handle="data:wal/0000000500/")
    assert topics.reconcile() < IDLE_S
    assert topics.ready_condition("payments")[:2] == ("False", "DurabilityPending")
    assert durability(topics) == {"wanted": "regional", "effective": "zonal", "partitionsPending": 2, "copies": 1}
    assert admit(topics.resource("payments"))[1] == []

    for stream_id in streams:
        topics.meta.close(stream_id)
    assert topics.reconcile() == IDLE_S
    assert (topics.ready_condition("payments")[0], durability(topics)["effective"]) == ("True", "regional")


def test_a_replicated_topic_shows_its_copies_and_where_they_are():
    topics = Topics()
    meta = topics.meta
    as_new_cluster(meta)
    for node_id, zone in enumerate("abc"):
        meta.start(node_id, rack=zone)
    topics.apply("payments", partitions=1, config={"min.insync.replicas": 2})
    topics.reconcile()
    (alone,) = durability(topics)["followers"]
    assert (durability(topics)["copies"], "follower" in alone) == (1, False)

    leader, follower = alone["leader"], (alone["leader"] + 1) % 3
    epochs = {"broker_epoch": meta.epochs[leader], "follower_epoch": meta.epochs[follower]}
    meta.do(SetFollower(node_id=leader, follower_id=follower, number=1, **epochs))
    topics.reconcile()
    assert (durability(topics)["copies"], durability(topics)["effective"]) == (2, "regional")
    assert durability(topics)["followers"] == [alone | {"follower": follower, "followerZone": "abc"[follower]}]
    assert admit(topics.resource("payments"))[1] == []
