"""A consumer fetches its offsets during a coordinator move: it must retry, not fail or assume that it has none."""

from dataclasses import replace

import pytest
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.groups.offset_fetch import offset_fetch
from automq_broker.wire.apis.k09_offset_fetch import OffsetFetchRequest, OffsetFetchRequestTopic
from automq_broker.wire.codes import ErrorCode as E
from fakes.engine.engine_world import World
from fakes.engine.handler_context import received_now
from fakes.virtual_time import run_virtual
from unit_broker.handlers.transactions.transacting_support import joined, with_groups


def codes(context: RequestContext) -> list[int]:
    """That of the answer, and those of its partitions, in the version that aiokafka uses."""
    request = OffsetFetchRequest(group_id="g", topics=[OffsetFetchRequestTopic(name="t", partition_indexes=[0])])
    answer = received_now(offset_fetch, request, replace(context, api_version=3))
    return [answer.error_code, *(row.error_code for topic in answer.topics for row in topic.partitions)]


@pytest.mark.parametrize(
    ("node_id", "is_open", "code"),
    [
        pytest.param(2, False, E.NOT_COORDINATOR, id="another broker's"),
        pytest.param(1, False, E.COORDINATOR_LOAD_IN_PROGRESS, id="about to open here"),
        pytest.param(1, True, E.COORDINATOR_LOAD_IN_PROGRESS, id="loading"),
    ],
)
def test_the_answer_and_each_partition_say_why_to_ask_again(node_id: int, is_open: bool, code: E) -> None:
    async def scenario() -> None:
        async with World().life() as life:
            context = await joined(life)
            await with_groups(life, context)
            services, partition = context.services, life.running.engine.partition(GROUPS_TOPIC, 0)
            services.settings = replace(services.settings, node_id=node_id)
            services.groups.closed(partition)
            if is_open:
                services.groups.opened(partition)
            assert codes(context) == [code, code]

    run_virtual(scenario())
