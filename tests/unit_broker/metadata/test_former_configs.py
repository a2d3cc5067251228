"""A topic keeps the former values of its retention configs for the trash's time."""

from uuid import UUID

from automq_broker.metadata import former_configs
from automq_broker.metadata.rows import TopicRow

DAY_MS = 86_400_000


def former_values(changes, since_ms):
    """Set each (time, retention.ms) on a topic without a limit, and return the values that applied since a time."""
    configs = {"retention.ms": "-1"}
    for now_ms, value in changes:
        after = {**configs, "retention.ms": str(value)}
        configs = after | former_configs.after_change(configs, after, now_ms, DAY_MS)
    topic = TopicRow(topic_id=UUID(int=1), name="t", is_internal=False, created_ms=0, partitions=(), configs=configs)
    return [int(each.values["retention.ms"]) for each in former_configs.of_topic(topic, (), since_ms)]


def test_a_change_under_a_clock_that_is_ahead_keeps_the_earlier_values():
    assert former_values([(DAY_MS, 1), (3 * DAY_MS, 2)], since_ms=1) == [-1, 1]


def test_expired_values_make_room_for_the_oldest_recent_one():
    changes = [(1, 500), *((2 * DAY_MS + value, value) for value in range(30))]
    assert former_values(changes, since_ms=DAY_MS) == [500, *range(14, 29)]
