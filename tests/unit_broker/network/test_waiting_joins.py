"""JoinGroup requests that wait for the rest of their group keep no other request from being read."""

import asyncio

from automq_broker.network.config import Limits
from automq_broker.wire.apis.k11_join_group import JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse
from fakes.protocol.network_client import running_server
from unit_broker.network.server_support import Gate

JOIN_GROUP = 11
MEMBERS = 20


def test_all_members_join_although_their_subscriptions_exceed_the_request_memory():
    subscriptions = [bytes([n]) * (100_000 if n % 2 else 30_000) for n in range(MEMBERS)]

    async def scenario():
        gate = Gate()
        async with running_server(gate, limits=Limits(in_flight_bytes=1 << 20)) as running:
            for subscription in subscriptions:
                join = JoinGroupRequest(protocols=[JoinGroupRequestProtocol(metadata=subscription)])
                (await running.client()).send(JOIN_GROUP, 5, join)
            await running.until(lambda: len(gate.asked) == MEMBERS)
            assert sorted(bytes(request.protocols[0].metadata) for _, request in gate.asked) == subscriptions
            for future in gate.futures:
                future.set_result(JoinGroupResponse())
            for client in running.clients:
                await client.answer(JOIN_GROUP, 5)
            assert running.server._shared.budget.used == 0

    asyncio.run(scenario())
