"""An import of a topic with a thousand partitions, with the largest requests that the admin API takes."""

from automq_broker.contract import admin
from automq_broker.contract.admin.imports import ROWS_MAX
from automq_broker.metadata import imports
from large.cases import covers
from large.large_broker import until
from large.topics_cases import engine_of

_PARTITIONS = 1000
_FINISH_LINES = 120 * _PARTITIONS
"""As in any restore, one commit assigns all partitions."""


@covers(*(f"POST {call.path}" for call in admin.IMPORT_CALLS))
def import_with_many_partitions(large):
    begin, add, finish = admin.IMPORT_CALLS
    state = engine_of(large).metadata.state
    with large.measuring():
        begun = large.call(begin, cluster_id=state.cluster_id, name="imported", origin="o", partitions=_PARTITIONS)
        topic = large.on_loop(lambda: imports.find(state, "imported", "o"))
        topic_id, streams = topic.topic_id, topic.streams[:ROWS_MAX]
        large.call(add, topic_id=topic_id, epochs=[(each, 3, 0) for each in streams])
        large.call(add, topic_id=topic_id, starts=[(each, 5) for each in streams])
        ranges = [(each, 3, 5, 9, 0, 1, 4, begun.now_ms, 0, 0) for each in streams]
        row = {"object_id": begun.first_object_id, "size": 9, "crc": 0, "created_ms": begun.now_ms, "index_position": 1}
        large.call(add, topic_id=topic_id, objects=[row | {"ranges": ranges}])
        assert state.streams[streams[-1]].committed_end == 9
        large.call(admin.PURGE_TOPIC, topic_id=topic_id)  # the object was never stored
        large.call(begin, cluster_id=state.cluster_id, name="imported", origin="o", partitions=_PARTITIONS)
        topic = large.on_loop(lambda: imports.find(state, "imported", "o"))
    with large.measuring(_FINISH_LINES):
        assert large.call(finish, topic_id=topic.topic_id).is_finished
        until(lambda: all(state.streams[each].is_open for each in topic.streams))
