"""The fetch requests that a broker keeps to explain lag are bounded."""

import asyncio
import weakref
from types import SimpleNamespace

from automq_broker.handlers.fetch_activity import FetchActivity
from fakes.virtual_time import run_virtual


class Request:
    isolation_level = 0

    def __init__(self, partitions):
        rows = [SimpleNamespace(partition=0, fetch_offset=7)] * partitions
        self.topics = [SimpleNamespace(topic="orders", partitions=rows)]


def test_large_requests_of_many_connections_are_freed_early_and_their_offsets_are_kept():
    async def scenario():
        orders = {0: SimpleNamespace(stream_id=1, topic="orders", index=0)}
        engine = SimpleNamespace(open_partitions=SimpleNamespace(by_topic={"orders": orders}))
        activity, kept = FetchActivity(), weakref.WeakSet()
        sampler = asyncio.create_task(activity.run(engine))
        for connection_id in range(5):
            client = {"principal": "User:a", "client_host": "::1", "client_id": "c", "peer": None}
            kept.add(request := Request(50_000))
            activity.store(SimpleNamespace(connection_id=connection_id, **client), request, 50_000)
        del request
        await asyncio.sleep(1)
        sampler.cancel()
        assert not kept
        assert [each.first for each in activity.fetchers.values()] == [{1: 7}] * 5

    run_virtual(scenario())
