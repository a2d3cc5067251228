"""Tests of throttling (KIP-219): a client over its quota gets a throttle time, and is not served for that long."""

import asyncio
import logging
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest
from automq_broker.network.config import Limits
from automq_broker.network.limits.quotas import ClientQuotas
from automq_broker.security.quotas import Quota, QuotaAlteration, texts_of
from automq_broker.wire.apis.k00_produce import ProduceRequest, ProduceResponse
from automq_broker.wire.apis.k12_heartbeat import HeartbeatResponse
from automq_broker.wire.frames import RequestHeader, encode_request
from fakes.protocol.network_client import Client, HandClock, RunningServer, running_server
from unit_broker.network.server_support import check

HEARTBEAT, PRODUCE = 12, 0
ANYBODY = (("client-id", None),)


def limit(f: RunningServer, *, who: tuple[tuple[str, str | None], ...] = ANYBODY, **values: float) -> None:
    """As `kafka-configs --alter --add-config` does it."""
    f.server.quotas.hold(
        {text: str(value) for text, value in texts_of(QuotaAlteration(who, list(values.items()))).items()}
    )


async def asked(client: Client, key: int = HEARTBEAT, version: int = 4, message: Any = None, **options: Any) -> int:
    """How many milliseconds the answer tells the client to wait."""
    client.send(key, version, message, **options)
    return int((await client.answer(key, version))[1].throttle_time_ms)


@pytest.mark.parametrize("is_answered_later", [False, True])
def test_a_client_over_its_quota_gets_a_throttle_time_and_is_served_after_it(is_answered_later: bool) -> None:
    async def later() -> ProduceResponse:
        return ProduceResponse()

    def handler(header: Any, *_: Any) -> Any:
        if header.api_key == HEARTBEAT:
            return HeartbeatResponse()
        return later() if is_answered_later else ProduceResponse()

    async def scenario() -> None:
        async with running_server(handler) as f:
            client, other = await f.client(), await f.client()
            big = ProduceRequest(acks=1, transactional_id="x" * 12_000)
            assert await asked(client, PRODUCE, 9, big) == 0, "nobody has a quota"
            limit(f, producer_byte_rate=1000)
            assert 2_000 < await asked(client, PRODUCE, 9, big) < 2_200, "ten seconds' worth is free"
            client.send(HEARTBEAT, 4)
            assert await asked(other, client_id="other") == 0
            f.clock.pushed += 1.9
            check(f)
            assert await asked(other, client_id="other") == 0
            assert [row.blocked for row in f.server.connections()] == [("throttled",), ()]
            f.clock.pushed += 0.4
            check(f)
            assert (await client.answer(HEARTBEAT, 4))[1].throttle_time_ms == 0
            assert f.server.throttled[Quota.PRODUCE][0] == 1

    asyncio.run(scenario())


def test_an_acks_0_producer_is_throttled_too() -> None:
    served = []

    async def scenario() -> None:
        async with running_server(lambda header, *_: served.append(header.api_key)) as f:
            limit(f, producer_byte_rate=1000)
            client = await f.client()
            for _ in range(2):
                client.send(PRODUCE, 9, ProduceRequest(acks=0, transactional_id="x" * 12_000))
            await f.until(lambda: f.server.connections()[0].blocked == ("throttled",))
            assert served == [PRODUCE]
            f.clock.pushed += 3
            check(f)
            await f.until(lambda: len(served) == 2)

    asyncio.run(scenario())


def produce_frame(size: int, *, acks: int = 1) -> bytes:
    return bytes(encode_request(PRODUCE, 9, 1, "test", ProduceRequest(acks=acks, transactional_id="x" * size)))


def test_records_without_acks_are_served_although_their_throttled_producer_has_closed() -> None:
    served = []

    async def scenario() -> None:
        async with running_server(lambda header, *_: served.append(header.api_key)) as f:
            limit(f, producer_byte_rate=100)
            client = await f.client()
            client.send_bytes(produce_frame(4000, acks=0) + 3 * produce_frame(10, acks=0))
            await client.close()
            await f.until(lambda: served)
            await asyncio.sleep(0.02)  # time to read the end of the stream
            assert len(served) == 1
            f.clock.pushed += 100
            check(f)
            await f.until(lambda: f.meters.closed)
            assert len(served) == 4

    asyncio.run(scenario())


@pytest.mark.parametrize("pool_bytes", [45_000, 66_000], ids=["waits for memory", "has partly arrived"])
def test_the_next_request_of_a_throttled_client_keeps_no_memory_from_other_clients(pool_bytes: int) -> None:
    async def scenario() -> None:
        durable = asyncio.Event()

        async def handler(*_: Any) -> ProduceResponse:
            await durable.wait()
            return ProduceResponse()

        async with running_server(handler, limits=Limits(in_flight_bytes=pool_bytes * 16 // 3)) as f:
            client, frame = await f.client(), produce_frame(30_000)
            client.send_bytes(frame + frame[:100])
            await f.until(lambda: f.server.waiting_for_memory or f.server.in_flight_bytes > 60_000)
            limit(f, who=(("client-id", "test"),), producer_byte_rate=10)
            durable.set()
            assert (await client.answer(PRODUCE, 9))[1].throttle_time_ms > 1_000_000
            client.send_bytes(frame[100:] + frame)
            unlimited = ProduceRequest(transactional_id="x" * 30_000)
            assert await asked(await f.client(), PRODUCE, 9, unlimited, client_id="other") == 0
            await f.until(lambda: f.server.in_flight_bytes == 0)
            assert f.server.connections()[0].requests == 2, "the third waits, unread"

    asyncio.run(scenario())


def test_a_client_that_leaves_while_it_waits_is_noticed_and_one_that_stays_is_not_idle() -> None:
    async def scenario() -> None:
        async with running_server(lambda *_: ProduceResponse()) as f:
            limit(f, producer_byte_rate=1)
            stays, leaves = await f.client(), await f.client()
            for client in (stays, leaves):
                assert await asked(client, PRODUCE, 9, ProduceRequest(transactional_id="x" * 30_000)) > 1_000_000
            await leaves.close()
            await f.until(lambda: f.server.connection_count == 1)
            f.clock.pushed += 3_000
            check(f)
            f.clock.pushed += 10**6
            check(f)
            assert await asked(stays, PRODUCE, 9, ProduceRequest()) < 100_000

    asyncio.run(scenario())


def test_readers_share_what_is_left_and_always_get_on() -> None:
    async def scenario() -> None:
        rooms: list[int] = []

        def handler(_header: Any, _request: Any, view: Any) -> HeartbeatResponse:
            rooms.append(view.room())
            return HeartbeatResponse()

        async with running_server(handler) as f:
            limit(f, who=(("user", "ANONYMOUS"),), consumer_byte_rate=10_000)
            client = await f.client()
            await asked(client)
            f.server.quotas._take(Quota.FETCH, "User:ANONYMOUS", "another", 98_000)
            await asked(client)
            limit(f, who=(("user", "somebody"),), consumer_byte_rate=10_000)
            await asked(client)
        assert rooms[:2] == [100_000, 5_000]
        assert rooms[2] > 1 << 20

    asyncio.run(scenario())


def _busy(f: RunningServer) -> HeartbeatResponse:
    f.clock.pushed += 12
    return HeartbeatResponse()


async def _busy_later(f: RunningServer) -> HeartbeatResponse:
    await asyncio.sleep(0)
    return _busy(f)


async def _idle(f: RunningServer) -> HeartbeatResponse:
    asyncio.get_running_loop().call_soon(_busy, f)
    await asyncio.sleep(0.001)
    return HeartbeatResponse()


async def _failing(_: RunningServer) -> HeartbeatResponse:
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.001):
            await asyncio.sleep(5)
    return HeartbeatResponse()


@pytest.mark.parametrize(("work", "wait_ms"), [(_busy, 1000), (_busy_later, 1000), (_idle, 0), (_failing, 0)])
def test_time_of_the_loop_has_its_quota_and_waiting_takes_none(
    work: Callable[[RunningServer], Any], wait_ms: int
) -> None:
    async def scenario() -> None:
        async with running_server(lambda *_: work(f)) as f:
            limit(f, request_percentage=100)
            assert await asked(await f.client()) == wait_ms

    asyncio.run(scenario())


def test_an_address_may_open_so_many_connections_a_second() -> None:
    async def scenario() -> None:
        async with running_server(lambda *_: HeartbeatResponse()) as f:
            limit(f, who=(("ip", None),), connection_creation_rate=50)
            f.clock.stop()  # else a pause of 20 ms earns another connection
            count = 0
            while f.server.quotas.connection_wait_s("127.0.0.1") == 0:
                count += 1
                f.clock.pushed += 1e-5
            assert 500 <= count < 510
            assert f.server.quotas.connection_wait_s("127.0.0.2") == 0
            assert await (await f.client()).is_closed()
            assert f.meters.refused == ["connection_creation_rate"]
            f.clock.pushed += 1
            assert await asked(await f.client()) == 0

    asyncio.run(scenario())


def test_connections_refused_for_their_rate_take_no_place_of_max_connections() -> None:
    async def scenario() -> None:
        async with running_server(lambda *_: HeartbeatResponse(), limits=Limits(connections=3)) as f:
            limit(f, who=(("ip", "127.0.0.1"),), connection_creation_rate=1)
            f.server.quotas._buckets[Quota.CONNECTION].take("127.0.0.1", 1, 100, f.clock.monotonic())
            refused = [await f.client() for _ in range(3)]
            await f.until(lambda: len(f.meters.refused) == len(refused))
            limit(f)
            assert await asked(await f.client()) == 0

    asyncio.run(scenario())


def test_a_mistyped_quota_delays_no_client_once_it_is_fixed() -> None:
    """A byte a second, where megabytes were meant: what is owed by then is more than `throttle_time_ms` can say."""
    big = ProduceRequest(transactional_id="x" * 30_000)

    async def scenario() -> None:
        async with running_server(lambda *_: ProduceResponse()) as f:
            limit(f, producer_byte_rate=1)
            f.server.quotas._take(Quota.PRODUCE, "User:ANONYMOUS", "test", 10**10)
            client = await f.client()
            assert await asked(client, PRODUCE, 9, big) == 3_600_000
            client.send(PRODUCE, 9, big)
            limit(f, producer_byte_rate=10**10)
            check(f)
            assert (await client.answer(PRODUCE, 9))[1].throttle_time_ms <= 1000
            assert await asked(await f.client(), PRODUCE, 9, big) <= 1000

    asyncio.run(scenario())


def test_a_producer_cannot_run_far_beyond_its_quota_before_its_first_answer() -> None:
    """It would then wait for all of that at once, until its next requests time out and are sent again."""

    async def scenario() -> None:
        durable = asyncio.Event()

        async def handler(*_: Any) -> ProduceResponse:
            await durable.wait()
            return ProduceResponse()

        async with running_server(handler) as f:
            limit(f, producer_byte_rate=100)
            client = await f.client()
            client.send_bytes(30 * produce_frame(400))
            await f.until(lambda: any(row.requests for row in f.server.connections()))
            assert f.server.connections()[0].requests == 3
            durable.set()
            for _ in range(30):
                assert (await client.answer(PRODUCE, 9))[1].throttle_time_ms < 15_000
                f.clock.pushed += 15
                check(f)

    asyncio.run(scenario())


@pytest.mark.parametrize("quota", [Quota.PRODUCE, Quota.REQUEST])
def test_hours_above_a_quota_are_forgotten_within_a_minute(quota: Quota) -> None:
    """Clients get beyond it by reconnecting, or by being many: none waits more than a second for the loop's time."""

    async def scenario() -> None:
        async with running_server(lambda *_: ProduceResponse()) as f:
            limit(f, **{quota: 50})
            for _ in range(1000):
                f.clock.pushed += 10
                f.server.quotas._take(quota, "User:ANONYMOUS", "test", 3 * 50 * 10)
            assert await asked(await f.client(), PRODUCE, 9, ProduceRequest()) > 0
            f.clock.pushed += 60
            assert await asked(await f.client(), PRODUCE, 9, ProduceRequest()) == 0

    asyncio.run(scenario())


@pytest.mark.parametrize(("acks", "held_s"), [(1, 60), (0, 600)])
def test_a_request_that_was_held_back_beyond_timeouts_ends_with_its_connection(acks: int, held_s: int) -> None:
    """Its client has sent it again on a new one: the old ones would fill max.connections, and double records later."""
    served = []

    def handler(*_: Any) -> ProduceResponse | None:
        served.append(PRODUCE)
        return ProduceResponse() if acks else None

    async def scenario() -> None:
        async with running_server(handler) as f:
            limit(f, producer_byte_rate=1)
            client = await f.client()
            client.send_bytes(2 * produce_frame(4000, acks=acks))
            await f.until(lambda: served)
            f.clock.pushed += held_s - 10
            check(f)
            await asyncio.sleep(0)
            assert f.server.connection_count == 1
            f.clock.pushed += 11
            limit(f)
            check(f)
            assert len(served) == 1
            await f.until(lambda: f.server.connection_count == 0)

    asyncio.run(scenario())


def test_hours_above_the_quota_of_consumers_are_forgotten_within_minutes() -> None:
    """Consumers whose fetches time out reconnect, and each new connection gets a batch."""

    async def scenario() -> None:
        async with running_server(lambda *_: ProduceResponse()) as f:
            limit(f, consumer_byte_rate=50)
            for _ in range(200):
                f.clock.pushed += 60
                f.server.quotas._take(Quota.FETCH, "User:ANONYMOUS", "test", 3 * 50 * 60)
            f.clock.pushed += 180
            assert f.server.quotas._take(Quota.FETCH, "User:ANONYMOUS", "test", 0) == 0

    asyncio.run(scenario())


def test_the_log_names_a_throttled_client_once_a_minute_and_few_clients_in_all(
    caplog: pytest.LogCaptureFixture,
) -> None:
    clock = HandClock()
    quotas, view = ClientQuotas(clock), SimpleNamespace(principal="User:alice")
    limits = texts_of(QuotaAlteration(ANYBODY, [("producer_byte_rate", 1000.0)]))
    quotas.hold({text: str(value) for text, value in limits.items()})

    def named(*client_ids: str) -> list[tuple[str, str, str]]:
        caplog.clear()
        for each in client_ids:
            quotas.wait_s(RequestHeader(PRODUCE, 9, 1, each), view, None, 1_000_000, 0)
        return [(line.user, line.client_id, line.quota) for line in caplog.records]

    caplog.set_level(logging.INFO, "automq.front")
    assert named("app", "app") == [("User:alice", "app", "producer_byte_rate")]
    clock.pushed += 61
    assert len(named("app", "app")) == 1
    assert len(named(*map(str, range(200)))) < 60
