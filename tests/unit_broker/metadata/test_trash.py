"""The controller's rules for the trash: what a deletion keeps, what a restore brings back, and what a purge removes."""

from uuid import UUID

import pytest
from automq_broker.admin import cluster_views
from automq_broker.contract.trash import DEFAULT_RETENTION_MS, PROTECTION_CONFIG, RETENTION_CONFIG
from automq_broker.kernel.errors import ClientFault, NotMine
from automq_broker.kernel.steps import finish
from automq_broker.metadata import commands, features, schemas_topic, trash
from automq_broker.metadata.queries.duplicate_commands import settle_repeat
from automq_broker.metadata.rows import ResourceType, TopicRow
from automq_broker.metadata.serde.record_codec import decode_records, encode_records
from automq_broker.metadata.serde.snapshots import decode_snapshot, encode_snapshot, frames
from automq_broker.metadata.state import State
from automq_broker.metadata.trash import PurgeTopic, ReleaseHold, RestoreTopic, SettleStream
from automq_broker.wire.codes import ErrorCode
from fakes.metadata.meta_world import CLUSTER_ID, TRASH_OFF, MetaWorld
from fakes.metadata.state_data import state_as_data

NOW = 1_700_000_000_000
NEW_ID = UUID(int=0xFFFF)


@pytest.fixture
def world():
    """Two brokers in a new cluster. Afterwards, the log and a snapshot must each reproduce the state."""
    made = MetaWorld(nodes=2)
    record = features.of_new_cluster()
    made.state.replay(record)
    made.records.append(record)
    yield made
    made.check()
    replayed = State(CLUSTER_ID)
    for record in decode_records(encode_records(made.records)):
        replayed.replay(record)
    loaded = decode_snapshot(b"".join(encode_snapshot(made.state)), CLUSTER_ID)
    assert state_as_data(replayed) == state_as_data(made.state) == state_as_data(loaded)
    assert dict(loaded.trash_ids) == dict(made.state.trash_ids)


def filled(world: MetaWorld, name: str = "orders", **changes) -> TopicRow:
    """Return a new topic with two open partitions of 1000 bytes each."""
    topic = world.topic(name, 2, **changes)
    for row in topic.partitions:
        world.open(row.stream_id)
        world.append(row.stream_id)
    return topic


def delete(world: MetaWorld, topic: TopicRow, now_ms: int = NOW) -> None:
    world.do(commands.DeleteTopic(topic_id=topic.topic_id, now_ms=now_ms))


def settle(world: MetaWorld, topic: TopicRow) -> None:
    for row in topic.partitions:
        stream = world.state.streams[row.stream_id]
        world.do(
            SettleStream(
                stream_id=row.stream_id,
                node_id=stream.owner,
                broker_epoch=world.epochs[stream.owner],
                stream_epoch=stream.epoch,
                final_end=stream.committed_end,
            )
        )


def restoring(topic: TopicRow, name: str = "", **changes) -> RestoreTopic:
    fields = {"topic_id": topic.topic_id, "name": name or topic.name, "new_topic_id": NEW_ID, "now_ms": NOW + 1}
    return RestoreTopic(**fields | changes)


def refusal(world: MetaWorld, command: commands.Command) -> ClientFault:
    with pytest.raises(ClientFault) as caught:
        world.do(command)
    return caught.value


def set_cluster_retention(world: MetaWorld, value: int) -> None:
    upserts = {RETENTION_CONFIG: str(value)}
    world.do(commands.SetConfigs(resource_type=ResourceType.BROKER, resource_name="", upserts=upserts))


def test_trashed_topic_is_gone_for_clients_and_its_name_is_free(world):
    topic = filled(world, "my.orders", configs={"retention.ms": "5"})
    delete(world, topic)
    state = world.state
    assert (state.topic("my.orders"), state.topic_by_id(topic.topic_id), list(state.topics())) == (None, None, [])
    for command in (
        commands.DeleteTopic(topic_id=topic.topic_id, now_ms=NOW),
        commands.CreatePartitions(topic_id=topic.topic_id, total=3),
        ReleaseHold(topic_id=topic.topic_id),
    ):
        assert refusal(world, command).code == ErrorCode.UNKNOWN_TOPIC_ID
    stored_name = state.stored_topics[topic.topic_id].name
    change = commands.SetConfigs(resource_type=ResourceType.TOPIC, resource_name=stored_name, deletes=("retention.ms",))
    assert refusal(world, change).code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert world.topic("my_orders").configs == {}
    assert finish(trash.entries(state)) == [
        (topic.topic_id, "my.orders", NOW, NOW + DEFAULT_RETENTION_MS, 2, 2000, False)
    ]


def test_objects_await_deletion_only_after_the_purge_and_are_never_revived(world):
    topic = filled(world)
    delete(world, topic)
    settle(world, topic)
    assert (len(world.state.objects), world.state.deleting) == (2, {})
    world.do(PurgeTopic(topic_id=topic.topic_id, now_ms=NOW + 5))
    assert refusal(world, restoring(topic)).code == ErrorCode.UNKNOWN_TOPIC_ID
    assert (len(world.state.objects), list(world.state.deleting.values())) == (0, [NOW + 5] * 2)
    assert 11 not in dict(frames(b"".join(encode_snapshot(world.state)))), "earlier releases refuse that section"


@pytest.mark.parametrize(
    ("cluster", "own", "kept_ms"),
    [(None, "1000", 1000), (500, "1000", 500), (2**63 - 1, None, 2**63 - 1 - NOW), (None, "0", 0), (0, "1000", 0)],
)
def test_topic_config_only_shortens_the_time_in_the_trash(world, cluster, own, kept_ms):
    if cluster is not None:
        set_cluster_retention(world, cluster)
    delete(world, filled(world, configs={} if own is None else {RETENTION_CONFIG: own}))
    assert [each.purge_ms - NOW for each in world.state.trash.values()] == ([kept_ms] if kept_ms else [])


def test_internal_topics_skip_the_trash(world):
    delete(world, filled(world, "scratch", is_internal=True))
    assert not world.state.stored_topics


def test_a_cluster_of_an_earlier_release_has_the_trash_unless_it_is_turned_off():
    world = MetaWorld(nodes=1)
    delete(world, filled(world))
    assert len(world.state.trash) == 1
    set_cluster_retention(world, 0)
    delete(world, filled(world))
    assert len(world.state.trash) == 1


def test_settled_partitions_belong_to_no_broker(world):
    topic = filled(world)
    delete(world, topic)
    settle(world, topic)
    streams = tuple(row.stream_id for row in topic.partitions)
    world.do(commands.AssignStreams(stream_ids=streams, node_id=0))
    with pytest.raises(NotMine):
        world.open(streams[0], node_id=0)
    assert cluster_views.tally(world.state) == cluster_views.PartitionCounts()
    world.topic("unopened")
    assert [move.topic for move in finish(cluster_views.moves(world.state)).moves] == ["unopened"]
    world.do(commands.NodeStopped(node_id=1, broker_epoch=world.epochs[1]))
    world.do(commands.ForgetNode(node_id=1))
    world.do(restoring(topic))
    assert {row.owner for row in world.state.topic("orders").partitions} == {0}


def test_restore_under_the_old_name_keeps_the_id_and_never_waits(world):
    configs = {"retention.ms": "5", "automq.table.topic.enable": "true"}
    topic = filled(world, configs=configs)
    delete(world, topic)
    world.do(restoring(topic))
    settle(world, topic)  # the leaders had not heard of the restore yet
    restored = world.state.topic("orders")
    assert (restored.topic_id, restored.partitions) == (topic.topic_id, topic.partitions)
    assert configs.items() <= restored.configs.items()
    assert trash.held_since_ms(restored.configs) == NOW + 1


def test_restore_under_another_name_waits_and_says_for_what(world):
    topic = filled(world, configs={"retention.ms": "5", "automq.table.topic.enable": "true"})
    delete(world, topic)
    waiting = refusal(world, restoring(topic, "copy"))
    assert waiting.code == trash.NOT_SETTLED
    assert "find-hanging" in waiting.message
    leader = topic.partitions[0].owner
    world.do(commands.FenceNode(node_id=leader, broker_epoch=world.epochs[leader]))
    assert f"broker {leader} is down" in refusal(world, restoring(topic, "copy")).message
    world.do(commands.UnfenceNode(node_id=leader, broker_epoch=world.epochs[leader]))
    settle(world, topic)
    world.do(restoring(topic, "copy"))
    restored = world.state.topic("copy")
    assert restored.topic_id == NEW_ID
    assert restored.configs["retention.ms"] == "5"
    assert "automq.table.topic.enable" not in restored.configs


def test_former_ids_lead_to_a_topic_until_its_purge(world):
    topic = world.topic("first")
    for number, name in enumerate(("second", "third"), 1):
        live = next(world.state.topics())
        delete(world, live)
        world.do(restoring(live, name, new_topic_id=UUID(int=number)))
    delete(world, world.state.topic("third"))
    assert {trash.current_id(world.state, each) for each in (topic.topic_id, UUID(int=1))} == {UUID(int=2)}
    world.do(PurgeTopic(topic_id=UUID(int=2), now_ms=NOW))
    assert trash.current_id(world.state, topic.topic_id) is None
    assert (ResourceType.BROKER, "former-topic-ids") not in world.state.config_rows


def test_swap_trashes_the_newcomer_even_if_the_trash_is_off_and_skips_its_epochs(world):
    topic = filled(world)
    delete(world, topic)
    settle(world, topic)
    newcomer = filled(world)
    for _ in range(5):
        world.close(newcomer.partitions[0].stream_id)
        world.open(newcomer.partitions[0].stream_id)
    world.do(TRASH_OFF)
    assert refusal(world, restoring(topic)).code == ErrorCode.TOPIC_ALREADY_EXISTS
    world.do(restoring(topic, swaps=True))
    assert world.state.topic("orders").topic_id == topic.topic_id
    assert trash.namesakes(world.state, "orders") == (newcomer.topic_id,)
    (skipped,) = trash.skipped_epochs(world.state.topic("orders").configs)
    assert all(epoch in skipped for row in newcomer.partitions for epoch, _ in world.state.leader_epochs(row.stream_id))
    assert trash.next_epoch(world.state, world.state.streams[topic.partitions[0].stream_id]) == skipped.stop


@pytest.mark.parametrize(
    ("name", "code"),
    [
        ("protected", ErrorCode.TOPIC_DELETION_DISABLED),
        ("a_b", ErrorCode.INVALID_TOPIC_EXCEPTION),
        ("no spaces", ErrorCode.INVALID_TOPIC_EXCEPTION),
        ("__consumer_offsets", ErrorCode.INVALID_TOPIC_EXCEPTION),
    ],
)
def test_restore_refuses_names_that_a_topic_cannot_get(world, name, code):
    world.topic("protected", configs={PROTECTION_CONFIG: "true"})
    world.topic("a.b")
    topic = world.topic("orders")
    delete(world, topic)
    assert refusal(world, restoring(topic, name, swaps=True)).code == code


def test_purge_that_was_planned_for_an_earlier_deletion_is_refused(world):
    topic = filled(world)
    delete(world, topic)
    late = PurgeTopic(topic_id=topic.topic_id, now_ms=NOW + 9, deleted_ms=NOW)
    world.do(restoring(topic))
    assert refusal(world, late).code == ErrorCode.UNKNOWN_TOPIC_ID
    delete(world, topic, NOW + 2)
    assert refusal(world, late).code == ErrorCode.UNKNOWN_TOPIC_ID


@pytest.mark.parametrize("name", ["orders", "taken", "copy"])
def test_retried_commands_change_nothing_and_succeed(world, name):
    def twice(command):
        world.do(command)
        before = state_as_data(world.state)
        assert settle_repeat(command, refusal(world, command), world.state) is None
        assert state_as_data(world.state) == before

    topic = world.topic("orders")
    world.topic("taken")
    twice(commands.DeleteTopic(topic_id=topic.topic_id, now_ms=NOW))
    created = world.do(commands.CreateTopic(name="orders", topic_id=topic.topic_id, partitions=1))
    assert (created.topic.name, world.state.topic("orders")) == ("orders", None)
    twice(restoring(topic, name, swaps=True))
    restored = world.state.topic(name)
    delete(world, restored)
    twice(PurgeTopic(topic_id=restored.topic_id, now_ms=NOW))


def test_retried_restore_of_a_purged_topic_fails(world):
    topic = world.topic("orders")
    delete(world, topic)
    world.do(PurgeTopic(topic_id=topic.topic_id, now_ms=NOW))
    world.topic("orders")
    with pytest.raises(ClientFault):
        settle_repeat(restoring(topic), refusal(world, restoring(topic)), world.state)


@pytest.mark.parametrize("old_name", ["orders", "_schemas"])
@pytest.mark.parametrize(("partitions", "policy"), [(3, "compact"), (1, "delete")])
def test_restore_refuses_a_schemas_topic_that_a_creation_refuses(world, old_name, partitions, policy):
    configs = {"cleanup.policy": policy}
    topic = world.topic(old_name, partitions, configs=configs)
    delete(world, topic)
    world.do(schemas_topic.announcing(1))
    creation = commands.CreateTopic(name="_schemas", topic_id=NEW_ID, partitions=partitions, configs=configs)
    assert refusal(world, restoring(topic, "_schemas")).message == refusal(world, creation).message


def test_swap_keeps_each_partitions_leader(world):
    topic = filled(world)
    delete(world, topic)
    settle(world, topic)
    leader = max(world.state.nodes)
    filled(world, owners=(leader, leader))
    world.do(restoring(topic, swaps=True))
    assert [row.owner for row in world.state.topic("orders").partitions] == [leader, leader]


def test_restore_under_another_name_does_not_take_the_id_of_another_topic(world):
    topic = filled(world)
    other = filled(world, "other")
    delete(world, topic)
    settle(world, topic)
    for topic_id in (other.topic_id, UUID(int=0)):
        assert refusal(world, restoring(topic, "renamed", new_topic_id=topic_id)).code == ErrorCode.INVALID_REQUEST
    assert world.state.topic_by_id(other.topic_id).name == "other"
