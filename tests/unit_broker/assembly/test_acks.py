"""Tests with an in-process broker that an ack is sent to the socket without an extra loop iteration."""

import asyncio
import contextlib
import uuid
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from automq_broker.adapters.clock import SystemClock
from automq_broker.assembly import broker as assembly
from automq_broker.assembly.admin_pages import AdminPages
from automq_broker.controller.clock import ClusterClock
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.metadata.commands import CreateTopic
from automq_broker.network.connection.inflight_request import RequestSlot
from automq_broker.network.connection.server_state import ServerState
from automq_broker.settings import from_assignments, load_settings
from automq_broker.wire import records
from automq_broker.wire.apis.k00_produce import PartitionProduceData, ProduceRequest, TopicProduceData
from fakes.engine.producing import NOW
from fakes.protocol.network_client import Client

BATCH = records.encode_batch([records.Record(timestamp=NOW, value=b"v")])
PRODUCE = ProduceRequest(
    acks=-1,
    timeout_ms=30_000,
    topic_data=[TopicProduceData(name="t", partition_data=[PartitionProduceData(index=0, records=BATCH)])],
)


@contextlib.asynccontextmanager
async def client_of_a_broker(directory: Path) -> AsyncIterator[Client]:
    """Yield a client of a broker that leads the only partition of topic t."""
    words = [f"automq.data.dir={directory}", "listeners=PLAINTEXT://127.0.0.1:0", f"s3.wal.capacity={64 << 20}"]
    settings, supervisor = load_settings(flags=from_assignments(words), environment={}), Supervisor()
    broker = assembly.Broker(settings, supervisor, AdminPages(settings, ClusterClock(SystemClock())))
    async with contextlib.AsyncExitStack() as stack:
        await broker.start(stack)
        stack.push_async_callback(supervisor.stop)
        stack.push_async_callback(broker.stop)
        opened = asyncio.Event()
        broker._running.engine.open_partitions.on_opened(lambda _: opened.set())
        await broker.control.submit(CreateTopic(name="t", topic_id=uuid.UUID(int=1), partitions=1))
        await opened.wait()
        client = Client(*await asyncio.open_connection("127.0.0.1", broker.endpoints[0].port))
        stack.push_async_callback(client.close)
        yield client


def test_ack_is_sent_in_the_loop_iteration_in_which_its_batch_became_durable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # These two would change the garbage collector and the log level for all later tests.
    monkeypatch.setattr(assembly, "freeze_gc", lambda: None)
    monkeypatch.setattr(assembly, "set_level", lambda _: None)
    respond_soon, had_left = ServerState.respond_soon, []

    def look_first_in_the_next_turn(shared: ServerState, slot: RequestSlot, answer: Any) -> None:
        asyncio.get_running_loop().call_soon(lambda: had_left.append(slot.is_released))
        respond_soon(shared, slot, answer)

    monkeypatch.setattr(ServerState, "respond_soon", look_first_in_the_next_turn)

    async def scenario() -> None:
        async with client_of_a_broker(tmp_path) as client:
            client.send(0, 9, PRODUCE)
            _, answer = await client.answer(0, 9)
            assert answer.responses[0].partition_responses[0].error_code == 0
        assert had_left == [True]

    asyncio.run(scenario())
