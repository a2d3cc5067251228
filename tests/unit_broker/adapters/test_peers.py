"""Tests the inter-broker listener on real sockets: mutual authentication, frame limits, deadlines and lost connections."""

import asyncio
import contextlib
from dataclasses import replace
from random import Random

import pytest
from automq_broker.adapters.clock import SystemClock
from automq_broker.adapters.credentials.secret_files import SecretFiles
from automq_broker.adapters.peers import WirePeers
from automq_broker.cluster.authentication import Secret
from automq_broker.handlers.controller_rpc import (
    ACCEPTED,
    BEFORE_PROOF,
    WAITING,
    PrivateServices,
    SharedSecretAuthenticator,
)
from automq_broker.network.config import Limits, Listener
from automq_broker.network.server import Server
from automq_broker.ports import PeerDenied, PeerUnavailable
from automq_broker.wire.apis.k20000_node_hello import NodeHelloRequest, NodeHelloResponse
from automq_broker.wire.apis.k20001_node_proof import NodeProofRequest, NodeProofResponse
from automq_broker.wire.apis.k20002_submit_commands import (
    CommandAnswer,
    SubmitCommandsRequest,
    SubmitCommandsResponse,
    SubmittedCommand,
)
from automq_broker.wire.apis.k20003_node_heartbeat import NodeHeartbeatRequest, NodeHeartbeatResponse
from automq_broker.wire.apis.k20004_tail_metadata import TailMetadataRequest, TailMetadataResponse
from automq_broker.wire.apis.k20005_describe_nodes import DescribeNodesResponse
from automq_broker.wire.frames import decode_request_header, decode_response, encode_request, encode_response

SECRET = Secret(b"a secret of the tests, long enough")
LIMITS = Limits(before_authentication=BEFORE_PROOF, waiting=WAITING, cancelled_when_lost=WAITING)


class Echo:
    """A service that echoes requests. `gate` blocks its metadata tail requests."""

    def __init__(self):
        self.gate = asyncio.Event()

    async def submit_commands(self, request):
        answers = [CommandAnswer(seq=each.number, payload=bytes(each.payload)) for each in request.commands]
        return SubmitCommandsResponse(controller_epoch=request.controller_epoch, answers=answers)

    async def heartbeat(self, request):
        return NodeHeartbeatResponse(controller_epoch=request.broker_epoch)

    async def tail(self, request):
        await self.gate.wait()
        return TailMetadataResponse(seq=request.after_seq)

    async def describe_nodes(self, request):
        return DescribeNodesResponse(controller_epoch=request.controller_epoch)


@contextlib.asynccontextmanager
async def listening(
    *, called=lambda: [SECRET], caller=lambda: [SECRET], cluster_id="cluster", limits=LIMITS, must_log_in=False
):
    service = Echo()
    services = PrivateServices(service=service, shared_secrets=called, node_id=2, cluster_id=lambda: cluster_id)
    server = Server(
        listeners=[Listener(name="INTERNAL", host="127.0.0.1", port=0, must_log_in=must_log_in)],
        serve=services.serve,
        accepted=ACCEPTED,
        unsupported_api_versions=lambda: None,
        limits=limits,
        clock=SystemClock(),
        authenticator=SharedSecretAuthenticator(),
    )
    (bound,) = server.bind()
    await server.start()
    peers = WirePeers(node_id=1, cluster_id=lambda: "cluster", shared_secrets=caller, rng=Random(1))
    try:
        yield f"127.0.0.1:{bound.port}", peers, service, server
    finally:
        service.gate.set()
        await peers.close()
        await server.stop(0.5)


async def read_frame(reader):
    size = int.from_bytes(await reader.readexactly(4), "big")
    return memoryview(await reader.readexactly(size))


async def connect(endpoint):
    host, _, port = endpoint.rpartition(":")
    return await asyncio.open_connection(host, int(port))


def commands(count, size=10):
    return SubmitCommandsRequest(
        controller_epoch=4, commands=[SubmittedCommand(number=each, payload=bytes(size)) for each in range(count)]
    )


@pytest.mark.parametrize("is_sasl", [False, True])
def test_peers_with_the_same_secret_communicate_even_on_a_sasl_listener(is_sasl):
    async def scenario():
        async with listening(must_log_in=is_sasl) as (endpoint, peers, _, server):
            answer = await peers.call(endpoint, commands(3), 5)
            assert [each.seq for each in answer.answers] == [0, 1, 2]
            assert answer.controller_epoch == 4
            assert [row.principal for row in server.connections()] == ["Node:1"]

    asyncio.run(scenario())


def test_large_request_is_accepted_after_authentication():
    async def scenario():
        async with listening() as (endpoint, peers, _, _):
            answer = await peers.call(endpoint, commands(2, size=2 << 20), 10)
            assert [len(each.payload) for each in answer.answers] == [2 << 20] * 2

    asyncio.run(scenario())


def test_blocked_request_does_not_delay_others():
    async def scenario():
        async with listening() as (endpoint, peers, service, _):
            held = asyncio.ensure_future(peers.call(endpoint, TailMetadataRequest(after_seq=5), 30))
            beats = [await peers.call(endpoint, NodeHeartbeatRequest(broker_epoch=each), 5) for each in range(20)]
            assert [each.controller_epoch for each in beats] == list(range(20))
            assert not held.done()
            service.gate.set()
            assert (await held).seq == 5

    asyncio.run(scenario())


def test_calling_more_brokers_than_the_pool_holds_cuts_and_leaks_no_connection(monkeypatch):
    monkeypatch.setattr("automq_broker.adapters.peers._LANES_MAX", 2)

    async def scenario():
        async with contextlib.AsyncExitStack() as stack:
            brokers = [await stack.enter_async_context(listening()) for _ in range(4)]
            controller, peers, service, _ = brokers[0]
            held = asyncio.ensure_future(peers.call(controller, TailMetadataRequest(after_seq=5), 30))
            for _ in range(3):
                await asyncio.gather(*(peers.call(endpoint, commands(1), 5) for endpoint, *_ in brokers))
            service.gate.set()
            assert (await held).seq == 5
            async with asyncio.timeout(5):
                while sum(server.connection_count for *_, server in brokers) > 2:
                    await asyncio.sleep(0.01)

    asyncio.run(scenario())


def test_caller_with_a_wrong_secret_gets_an_error_and_is_not_authenticated():
    async def scenario():
        async with listening(called=lambda: [Secret(b"another secret, long enough")]) as (endpoint, peers, _, server):
            with pytest.raises(PeerDenied, match=r"automq\.inter\.broker\.secret\.file") as denied:
                await peers.call(endpoint, commands(1), 5)
            assert "long enough" not in str(denied.value)
            assert all(not row.principal for row in server.connections())

    asyncio.run(scenario())


def test_caller_from_another_cluster_gets_an_error():
    async def scenario():
        async with listening(cluster_id="other") as (endpoint, peers, _, _):
            with pytest.raises(PeerDenied, match="this is cluster other"):
                await peers.call(endpoint, commands(1), 5)

    asyncio.run(scenario())


def test_server_without_the_secret_is_not_trusted():
    async def impostor(reader, writer):
        for answer in (NodeHelloResponse(node_id=2, nonce=bytes(32)), NodeProofResponse(proof=bytes(32))):
            header, _ = decode_request_header(await read_frame(reader))
            writer.write(b"".join(encode_response(header, answer)))

    async def scenario():
        server = await asyncio.start_server(impostor, "127.0.0.1", 0)
        peers = WirePeers(node_id=1, cluster_id=lambda: "cluster", shared_secrets=lambda: [SECRET], rng=Random(1))
        endpoint = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        with pytest.raises(PeerDenied, match="does not know"):
            await peers.call(endpoint, commands(1), 5)
        await peers.close()
        server.close()

    asyncio.run(scenario())


def test_only_the_handshake_is_served_before_authentication():
    async def scenario():
        async with listening() as (endpoint, _, _, _):
            reader, writer = await connect(endpoint)
            writer.write(encode_request(20002, 0, 1, "x", commands(1)))
            assert await reader.read() == b""
            writer.close()

    asyncio.run(scenario())


@pytest.mark.parametrize("replayed", ["a proof without a greeting", "a second greeting"])
def test_handshake_cannot_be_replayed(replayed):
    async def scenario():
        async with listening() as (endpoint, _, _, _):
            reader, writer = await connect(endpoint)
            hello = NodeHelloRequest(cluster_id="cluster", node_id=1, nonce=bytes(32))
            writer.write(encode_request(20000, 0, 1, "x", hello))
            assert not decode_response(20000, 0, await read_frame(reader))[1].error_code
            if replayed == "a second greeting":
                writer.write(encode_request(20000, 0, 2, "x", hello))
            else:
                for number in (2, 3):
                    writer.write(encode_request(20001, 0, number, "x", NodeProofRequest(proof=bytes(32))))
                assert decode_response(20001, 0, await read_frame(reader))[1].error_code
            assert await reader.read() == b""
            writer.close()

    asyncio.run(scenario())


def test_large_unauthenticated_frame_closes_the_connection_unread():
    async def scenario():
        async with listening() as (endpoint, _, _, server):
            reader, writer = await connect(endpoint)
            writer.write((1 << 20).to_bytes(4, "big") + bytes(100))
            assert await reader.read() == b""
            assert server.in_flight_bytes == 0
            writer.close()

    asyncio.run(scenario())


def test_idle_unauthenticated_connection_times_out():
    async def scenario():
        async with listening(limits=replace(LIMITS, handshake_s=0.2)) as (endpoint, _, _, _):
            reader, writer = await connect(endpoint)
            assert await asyncio.wait_for(reader.read(), 5) == b""
            writer.close()

    asyncio.run(scenario())


def test_timed_out_call_has_an_unknown_outcome_and_the_next_call_works():
    async def scenario():
        async with listening() as (endpoint, peers, service, _):
            with pytest.raises(PeerUnavailable, match="did not answer"):
                await peers.call(endpoint, TailMetadataRequest(after_seq=5), 0.2)
            service.gate.set()
            assert (await peers.call(endpoint, TailMetadataRequest(after_seq=6), 5)).seq == 6

    asyncio.run(scenario())


def test_cancelled_call_closes_its_connection_so_that_no_call_waits_behind_it():
    async def scenario():
        async with listening() as (endpoint, peers, service, server):
            service.gate.set()
            await peers.call(endpoint, TailMetadataRequest(), 5)
            service.gate.clear()
            held = asyncio.create_task(peers.call(endpoint, TailMetadataRequest(), 30))
            await asyncio.sleep(0)
            held.cancel()
            async with asyncio.timeout(5):
                while server.connection_count:
                    await asyncio.sleep(0.01)

    asyncio.run(scenario())


@pytest.mark.parametrize("sent", [b"HTTP/1.1 400 Bad Request", bytes(4), b"\0\0\0\4\0\0\0\7", b"\0\0\0\4\0\0\0\1"])
def test_invalid_response_makes_the_peer_unavailable(sent):
    async def other_service(reader, writer):
        await read_frame(reader)
        writer.write(sent)
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            await reader.read()

    async def scenario():
        async with await asyncio.start_server(other_service, "127.0.0.1", 0) as server:
            peers = WirePeers(node_id=1, cluster_id=lambda: "cluster", shared_secrets=lambda: [SECRET], rng=Random(1))
            with pytest.raises(PeerUnavailable, match="failed"):
                await peers.call(f"127.0.0.1:{server.sockets[0].getsockname()[1]}", commands(1), 5)

    asyncio.run(scenario())


def test_calls_fail_immediately_when_the_called_broker_dies():
    async def scenario():
        async with listening() as (endpoint, peers, _, server):
            held = asyncio.ensure_future(peers.call(endpoint, TailMetadataRequest(after_seq=5), 30))
            await peers.call(endpoint, commands(1), 5)
            await server.stop(0)
            with pytest.raises(PeerUnavailable):
                await asyncio.wait_for(held, 5)
            with pytest.raises(PeerUnavailable):
                await peers.call(endpoint, commands(1), 5)

    asyncio.run(scenario())


OLD, NEW = "the old secret, long enough", "the new secret, long enough"
ROTATION = ({"secret": OLD}, {"secret": NEW, "secret.previous": OLD}, {"secret": NEW})


def rotated(folder, stage):
    """The secrets of a broker that was started before the rotation."""
    folder.mkdir()
    (folder / "secret").write_text(OLD)
    files = SecretFiles(str(folder / "secret"))
    for name, text in ROTATION[stage].items():
        (folder / name).write_text(text)
    assert [each.value for each in files.samples()] == [len(ROTATION[stage])]
    return files


@pytest.mark.parametrize("caller", range(3))
@pytest.mark.parametrize("called", range(3))
def test_brokers_one_step_of_a_rotation_apart_accept_each_other_and_the_old_secret_ends(tmp_path, caller, called):
    async def scenario():
        files = {"caller": rotated(tmp_path / "a", caller), "called": rotated(tmp_path / "b", called)}
        async with listening(**files) as (endpoint, peers, _, _):
            with pytest.raises(PeerDenied) if abs(caller - called) > 1 else contextlib.nullcontext():
                assert len((await peers.call(endpoint, commands(1), 5)).answers) == 1

    asyncio.run(scenario())


def test_partly_written_secret_file_keeps_the_previous_secrets(tmp_path):
    files = rotated(tmp_path / "a", 1)
    before = files()
    (tmp_path / "a" / "secret").write_text("the")
    assert files() == before


def test_disconnect_closes_idle_connections_but_no_running_call():
    async def scenario():
        async with listening() as (endpoint, peers, service, server):
            await peers.call(endpoint, commands(1), 5)
            (kept,) = (row.id for row in server.connections())
            tail = asyncio.create_task(peers.call(endpoint, TailMetadataRequest(after_seq=7), 5))
            while sum(row.principal is not None for row in server.connections()) < 2:
                await asyncio.sleep(0.01)
            peers.hang_up(endpoint)
            await peers.call(endpoint, commands(1), 5)
            assert kept not in [row.id for row in server.connections()]
            service.gate.set()
            assert (await tail).seq == 7

    asyncio.run(scenario())
