"""Many clients log in to a real broker at once, with TLS and SCRAM. `make bench` measures the acks meanwhile."""

import asyncio
import ssl
import time
from contextlib import ExitStack

import pytest
import uvloop
from automq_broker.wire.apis.k17_sasl_handshake import SaslHandshakeRequest
from automq_broker.wire.apis.k36_sasl_authenticate import SaslAuthenticateRequest
from fakes.processes.broker_process import BrokerProcess
from fakes.protocol.network_client import Client
from fakes.security.scram_client import ScramClient
from fakes.security.secured import PASSWORD, secured

LOGINS, SILENT = 1000, 200
CLIENT_STEP_S = 0.006
"""The client blocks this long for each SASL message, so all logins together take longer than the deadline of one."""


async def authenticate(client, token):
    time.sleep(CLIENT_STEP_S)  # noqa: ASYNC251 - this stands for CPU time
    client.send(36, 2, SaslAuthenticateRequest(auth_bytes=token))
    return bytes((await client.answer(36, 2))[1].auth_bytes)


async def storm(server):
    trust = ssl.create_default_context(cafile=server.authority.file)

    async def connect(**options):
        client = Client(*await asyncio.open_connection("127.0.0.1", server.sasl_port, **options))
        stack.callback(client.writer.transport.abort)
        return client

    async def log_in():
        client, scram = await connect(ssl=trust, server_hostname="localhost"), ScramClient("ann", PASSWORD)
        client.send(17, 1, SaslHandshakeRequest(mechanism="SCRAM-SHA-256"))
        await client.answer(17, 1)
        challenge = await authenticate(client, scram.first())
        return scram.is_server(await authenticate(client, scram.final(challenge)))

    with ExitStack() as stack:
        for _ in range(SILENT):
            await connect()
        return await asyncio.gather(*(log_in() for _ in range(LOGINS)), return_exceptions=True)


@pytest.mark.thorough
def test_all_logins_of_a_slow_client_finish(tmp_path):
    with secured(BrokerProcess(tmp_path)) as server:
        assert uvloop.run(storm(server)).count(True) == LOGINS
