"""The admin API's lists, when the metadata changes between two of their steps."""

import pytest
from automq_broker.admin import cluster_views, topic_actions
from automq_broker.kernel.steps import finish
from automq_broker.metadata.commands import DeleteTopic
from fakes.metadata.meta_world import MetaWorld


@pytest.mark.parametrize("view", [cluster_views.partitions, cluster_views.moves, topic_actions.topics])
def test_a_list_omits_topics_that_are_deleted_before_their_turn(view):
    world = MetaWorld()
    world.start(1)
    names = [f"topic{n}" for n in range(10, 60)]
    for name in names:
        world.topic(name)
    steps = view(world.state)
    next(steps)
    for name in names[:-1]:
        for record in world.state.decide(DeleteTopic(topic_id=world.state.topic_ids[name], now_ms=0)).records:
            world.state.replay(record)
    page = finish(steps).model_dump_json()
    assert [name in page for name in (names[0], names[-2], names[-1])] == [True, False, True]
