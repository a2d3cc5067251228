"""The controller's rules for links and linked topics. Every command passes through its codec."""

from dataclasses import replace
from uuid import UUID

import pytest
from automq_broker.kernel.errors import ClientFault, NotMine, Refused
from automq_broker.metadata import features, links, trash
from automq_broker.metadata.commands import DeleteTopic
from automq_broker.metadata.features import Direction, Update
from automq_broker.metadata.links import Link, TopicState
from automq_broker.metadata.serde.command_codec import decode_command, encode_command
from fakes.metadata.meta_world import MetaWorld

OLD = Link(name="old", bootstrap="old:9092", version=1, topics=("o.*",), excluded_topics=("other",), groups=(".*",))


class World(MetaWorld):
    def __init__(self):
        super().__init__(nodes=1)
        self.state.replay(features.of_new_cluster())
        self.do(links.PutLink(link=OLD))
        self.link("orders")

    def do(self, command):
        assert decode_command(encode_command(command)) == command
        return super().do(command)

    def link(self, *names):
        new = tuple(
            links.NewLinkedTopic(
                name=name, topic_id=UUID(int=self.unique()), partitions=2, configs={"retention.ms": "-1"}
            )
            for name in names
        )
        self.do(links.LinkTopics(link="old", topics=new, now_ms=5))

    @property
    def row(self):
        return links.linked(self.state.topic("orders").configs)

    def changing(self, state):
        change = links.change_of(self.state.topic("orders"), self.row, replace(self.row, state=state))
        return links.ChangeLinkedTopics(changes=(change,))

    def seal(self, index, end, **changes):
        stream = self.state.streams[self.state.topic("orders").partitions[index].stream_id]
        seal = links.Seal(stream_id=stream.stream_id, stream_epoch=stream.epoch, attempt=self.row.attempt, end=end)
        self.do(links.SealPartitions(node_id=0, broker_epoch=self.epochs[0], seals=(replace(seal, **changes),)))


def test_a_link_keeps_transactions_on():
    with pytest.raises(ClientFault, match="Delete these links first: old"):
        features.change(World().state, [Update("transaction.version", 0, Direction.SAFE_DOWNGRADE)], 0, {})


def test_a_link_changes_only_from_its_stored_version():
    world = World()
    world.do(links.PutLink(link=OLD))
    with pytest.raises(NotMine):
        world.do(links.PutLink(link=replace(OLD, is_paused=True)))
    with pytest.raises(ClientFault, match="pattern"):
        world.do(links.PutLink(link=replace(OLD, version=2, topics=("(",))))
    world.do(links.PutLink(link=replace(OLD, version=2, is_paused=True)))
    assert links.link_named(world.state, "old").is_paused
    assert [OLD.covers_topic(name) for name in ("orders", "other", "no")] == [True, False, False]


def test_topics_are_created_and_marked_together_or_not_at_all():
    world = World()
    world.topic("taken")
    with pytest.raises(ClientFault, match="already exists"):
        world.link("offers", "taken")
    assert [topic.name for topic in world.state.topics()] == ["__transaction_state", "orders", "taken"]
    assert [(topic.name, row.state) for topic, row in links.linked_topics(world.state)] == [("orders", "following")]


def test_promotion_needs_a_seal_of_this_attempt_at_the_uploaded_end_of_every_partition():
    world = World()
    streams = [each.stream_id for each in world.state.topic("orders").partitions]
    for stream_id in streams:
        world.open(stream_id)
    world.append(streams[0], 10)
    stale = world.changing(TopicState.PAUSED)
    world.do(world.changing(TopicState.DRAINING))
    with pytest.raises(NotMine):
        world.do(stale)
    world.seal(0, 11)
    world.seal(0, 10, attempt=0)
    world.seal(0, 10, stream_epoch=7)
    world.seal(1, 0)
    assert world.row.cut_offsets == (-1, 0)
    with pytest.raises(Refused, match="sealed"):
        world.do(world.changing(TopicState.PROMOTED))
    with pytest.raises(Refused, match="orders is draining"):
        world.do(links.DeleteLink(name="old"))
    world.do(world.changing(TopicState.DRAINING))
    assert world.row.cut_offsets == ()
    world.seal(0, 10)
    world.seal(1, 0)
    promote = world.changing(TopicState.PROMOTED)
    world.do(promote)
    world.do(promote)
    assert (world.row.state, world.row.cut_offsets) == ("promoted", (10, 0))
    with pytest.raises(Refused, match="cannot change"):
        world.do(world.changing(TopicState.FOLLOWING))


def test_a_copy_skips_the_trash_and_a_promoted_topic_comes_back_unlinked():
    world = World()
    world.link("offers")
    world.do(DeleteTopic(topic_id=world.state.topic_ids["offers"], now_ms=9))
    assert not world.state.trash
    orders = world.state.topic("orders")
    world.do(world.changing(TopicState.DRAINING))
    for row in orders.partitions:
        world.open(row.stream_id)
        world.seal(row.index, 0)
    world.do(world.changing(TopicState.PROMOTED))
    world.do(DeleteTopic(topic_id=orders.topic_id, now_ms=9))
    restore = trash.RestoreTopic(topic_id=orders.topic_id, name="offers", new_topic_id=UUID(int=99), now_ms=9)
    with pytest.raises(ClientFault, match="Link old copies"):
        world.do(restore)
    world.do(links.leaving_out("old", ["orders"], ()))
    world.do(replace(restore, name="orders"))
    assert (world.row, links.linked_topics(world.state)) == (None, [])


def test_a_group_is_followed_until_it_has_moved():
    world = World()
    assert links.moved_groups(world.state, "old") == {}
    world.do(links.moving_groups("old", ["app"], 7))
    assert links.moved_groups(world.state, "old") == {"app": 7}


def test_a_swap_does_not_replace_a_copy():
    world = World()
    deleted = world.topic("deleted")
    world.do(DeleteTopic(topic_id=deleted.topic_id, now_ms=1))
    swap = trash.RestoreTopic(
        topic_id=deleted.topic_id, name="orders", new_topic_id=UUID(int=999), swaps=True, now_ms=2
    )
    with pytest.raises(ClientFault, match="cannot be swapped"):
        world.do(swap)
    assert world.row.state == "following"


def linking_orders(world, link):
    new = links.NewLinkedTopic(
        name="orders", topic_id=world.state.topic("orders").topic_id, partitions=2, configs={"retention.ms": "-1"}
    )
    return links.LinkTopics(link=link, topics=(new,), now_ms=5)


def test_a_repeated_command_does_not_make_a_draining_topic_follow_again():
    world = World()
    world.do(world.changing(TopicState.DRAINING))
    before = world.row
    world.do(linking_orders(world, "old"))
    assert world.row == before


@pytest.mark.parametrize(("link", "reason"), [("second", "belongs to link old"), ("deleted", "there is no link")])
def test_a_copy_is_not_given_to_another_link(link, reason):
    world = World()
    world.do(links.PutLink(link=replace(OLD, name="second")))
    with pytest.raises(Refused, match=reason):
        world.do(linking_orders(world, link))
    assert world.row.link == "old"


def test_an_internal_topic_does_not_become_a_copy():
    world = World()
    with pytest.raises(Refused, match="cannot be linked"):
        world.link("__consumer_offsets")
    assert not replace(OLD, topics=(".*",)).covers_topic("__consumer_offsets")


def test_a_late_change_of_a_deleted_copy_does_not_mark_a_new_topic_with_its_name():
    world = World()
    late = world.changing(TopicState.PAUSED)
    world.do(DeleteTopic(topic_id=world.state.topic("orders").topic_id, now_ms=6))
    world.topic("orders")
    with pytest.raises(NotMine, match="no linked topic"):
        world.do(late)
    assert world.row is None
