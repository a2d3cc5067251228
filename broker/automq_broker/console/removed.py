"""The web console's API calls that show a topic's removed records, and bring them back."""

import asyncio
from contextlib import suppress
from typing import Final

from automq_broker.console import topic_configs
from automq_broker.console.kafka.client import Client, leaders
from automq_broker.console.kafka.offsets import EARLIEST, list_offsets
from automq_broker.console.values import Json, TopicRequest
from automq_broker.contract.removed_resource import CLIENT_ADVICE, PREFIX, UNDELETE, RemovedRecords, parse
from automq_broker.kernel.errors import Retry

_POLL_S: Final = 0.1
_POLLS_MAX: Final = 20


async def read(client: Client, topic: str) -> RemovedRecords:
    """Return a topic's removed records."""
    return parse((row.name, row.value) for row in await topic_configs.config_rows(client, PREFIX + topic))


async def describe(client: Client, request: TopicRequest) -> Json:
    """Return how much can be brought back, and until when."""
    removed = await read(client, request.topic)
    return removed.model_dump(mode="json", exclude={"partitions"})


async def undelete(client: Client, request: TopicRequest) -> Json:
    """Bring the records back, and return what the user must know about the topic's clients."""
    removed = await read(client, request.topic)
    await topic_configs.alter(client, PREFIX + request.topic, {UNDELETE: "0"})
    await _wait_readable(client, removed)
    return {"advice": CLIENT_ADVICE}


async def _wait_readable(client: Client, removed: RemovedRecords) -> None:
    """Wait briefly until the leaders have lowered their start offsets, because the page reads the records next."""
    ends = {each.partition: each.end_offset for each in removed.partitions}
    with suppress(Retry):  # the undeletion has succeeded
        served = await leaders(await client.metadata([removed.topic]))
        waiting = {key: address for key, address in served.items() if key.partition in ends}
        for _ in range(_POLLS_MAX):
            starts = await list_offsets(client, waiting, EARLIEST)
            waiting = {key: waiting[key] for key, start in starts.items() if start >= ends[key.partition]}
            if not waiting:
                return
            await asyncio.sleep(_POLL_S)
