"""A request that runs in slices keeps its place on its connection, and delays no other connection."""

import asyncio

import pytest
from automq_broker.concurrency.time_slicer import SLICE_COST
from automq_broker.kernel.deferred import Deferred
from automq_broker.wire.apis.k03_metadata import (
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    MetadataResponseTopic,
)
from automq_broker.wire.apis.k12_heartbeat import HeartbeatResponse
from automq_broker.wire.frames import encode_request
from fakes.protocol.network_client import running_server

METADATA, HEARTBEAT, ALTER_CONFIGS = 3, 12, 44
NAMES = [f"topic{n}" for n in range(2000)]
LARGE = MetadataRequest(topics=[MetadataRequestTopic(name=name) for name in NAMES])


def deferred(response):
    result = Deferred()
    asyncio.get_running_loop().call_soon(result.resolve, response)
    return result


class Handlers:
    """Answers a heartbeat at once, and other requests in steps that go on while `is_held`."""

    def __init__(self, wrap=lambda response: response):
        self.events, self.is_held, self._wrap = [], True, wrap

    def __call__(self, header, request, _view):
        self.events.append(header.client_id)
        return self._steps(request) if header.api_key != HEARTBEAT else HeartbeatResponse()

    def _steps(self, request):
        while self.is_held:
            yield SLICE_COST
        self.events.append("done")
        topics = getattr(request, "topics", ())
        return self._wrap(MetadataResponse(topics=[MetadataResponseTopic(name=each.name) for each in topics]))


@pytest.mark.parametrize(
    "wrap", [lambda r: r, lambda r: asyncio.sleep(0, r), deferred], ids=["response", "coroutine", "deferred"]
)
def test_only_later_requests_of_the_same_connection_wait(wrap):
    async def scenario():
        handlers = Handlers(wrap)
        async with running_server(handlers) as running:
            client, other = await running.client(), await running.client()
            first = client.send(METADATA, 12, LARGE, client_id="large")
            second = client.send(HEARTBEAT, 4, client_id="later")
            await running.until(lambda: handlers.events)
            other.send(HEARTBEAT, 4, client_id="other")
            await other.answer(HEARTBEAT, 4)
            handlers.is_held = False
            number, response = await client.answer(METADATA, 12)
            assert (number, [each.name for each in response.topics]) == (first, NAMES)
            assert (await client.answer(HEARTBEAT, 4))[0] == second
            assert handlers.events == ["large", "other", "done", "later"]

    asyncio.run(scenario())


def test_an_error_in_a_late_slice_closes_the_connection_before_its_next_request():
    async def scenario():
        handlers = Handlers()
        async with running_server(handlers) as running:
            client = await running.client()
            cut = encode_request(METADATA, 12, 1, "large", LARGE)[4:-10]
            client.send_bytes(len(cut).to_bytes(4) + cut)
            client.send(HEARTBEAT, 4)
            assert await client.is_closed()
            assert (handlers.events, running.meters.failed) == ([], [(METADATA, "undecodable")])

    asyncio.run(scenario())


def test_the_memory_of_a_client_that_left_is_released_when_its_change_ends():
    async def scenario():
        handlers = Handlers()
        async with running_server(handlers) as running:
            client, budget = await running.client(), running.server._shared.budget
            client.send(ALTER_CONFIGS, 1)
            await running.until(lambda: handlers.events)
            await client.close()
            await running.until(lambda: running.meters.closed)
            assert budget.used > 0
            handlers.is_held = False
            await running.until(lambda: budget.used == 0)
            assert handlers.events[-1] == "done"

    asyncio.run(scenario())


def test_metadata_requests_of_clients_that_left_do_not_delay_their_retries():
    async def scenario():
        handlers = Handlers()
        async with running_server(handlers) as running:
            for attempt in range(1, 7):
                client = await running.client()
                client.send(METADATA, 12, LARGE)
                await running.until(lambda count=attempt: len(handlers.events) == count)
                await client.close()
            await running.until(lambda: running.server._shared.budget.used == 0)

    asyncio.run(scenario())


def test_a_large_request_of_a_group_member_does_not_queue_behind_those_of_tools():
    async def scenario():
        tools, member = Handlers(), Handlers()
        member.is_held = False
        async with running_server(lambda h, *rest: (tools if h.client_id == "tool" else member)(h, *rest)) as running:
            for _ in range(6):
                (await running.client()).send(METADATA, 12, client_id="tool")
            await running.until(lambda: len(tools.events) == 6)
            client = await running.client()
            client.send(HEARTBEAT, 4)
            client.send(METADATA, 12, LARGE)
            await client.answer(HEARTBEAT, 4)
            assert len((await client.answer(METADATA, 12))[1].topics) == len(NAMES)
            tools.is_held = False

    asyncio.run(scenario())
