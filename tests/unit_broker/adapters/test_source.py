"""The source client against a scripted broker that throttles, forgets sessions, closes connections and goes silent."""

import asyncio
from contextlib import closing
from random import Random
from types import SimpleNamespace

import pytest
from automq_broker.adapters.source import KafkaSources, fetching
from automq_broker.kafka_client.connection import ClientProfile, Connection, TooLarge
from automq_broker.link.source import (
    FetchFrom,
    IncompleteGroupList,
    SourceUnavailable,
    SourceUnsupported,
    TopicPartition,
)
from automq_broker.wire import frames
from automq_broker.wire.apis import k00_produce as k00
from automq_broker.wire.apis import k01_fetch as k01
from automq_broker.wire.apis import k03_metadata as k03
from automq_broker.wire.apis import k09_offset_fetch as k09
from automq_broker.wire.apis import k10_find_coordinator as k10
from automq_broker.wire.apis import k16_list_groups as k16
from automq_broker.wire.apis import k18_api_versions as k18
from automq_broker.wire.codes import ErrorCode

KEYS = [TopicPartition("t", index) for index in range(3)]
WANTED = dict.fromkeys(KEYS, FetchFrom(0))


def run(answer, work, fetch_version=12):
    """Run `work(client)` against a broker whose `answer(request)` returns a response, "close" or "silence"."""

    def respond(request, port):
        if isinstance(request, k18.ApiVersionsRequest):
            highest = {0: 9, 1: fetch_version, 3: 12, 16: 4}
            return k18.ApiVersionsResponse(
                api_keys=[k18.ApiVersion(api_key=k, max_version=v) for k, v in highest.items()]
            )
        if isinstance(request, k03.MetadataRequest):
            return k03.MetadataResponse(brokers=[k03.MetadataResponseBroker(node_id=1, host="127.0.0.1", port=port)])
        return answer(request)

    async def serve(reader, writer):
        with closing(writer):
            while size := int.from_bytes(await reader.read(4)):
                frame = memoryview(await reader.readexactly(size))
                header, at = frames.decode_request_header(frame)
                response = respond(frames.decode_request(header, frame, at), writer.get_extra_info("sockname")[1])
                if response == "close":
                    return
                if response != "silence":
                    writer.writelines(frames.encode_response(header, response))

    async def main():
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            with closing(KafkaSources(None).open(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")) as client:
                await work(client)

    asyncio.run(main())


def first_gets_data(request, session_id=0):
    index = request.topics[0].partitions[0].partition
    row = k01.PartitionData(partition_index=index, high_watermark=1, records=b"data")
    return k01.FetchResponse(session_id=session_id, responses=[k01.FetchableTopicResponse(topic="t", partitions=[row])])


def test_partitions_take_turns_at_a_broker_without_sessions_and_a_missing_answer_is_an_error():
    async def work(client):
        for served in [*KEYS, KEYS[0]]:
            found = await client.fetch(1, WANTED, max_bytes=1, incremental=True)
            assert {key: each.error for key, each in found.items()} == {
                key: 0 if key == served else ErrorCode.REQUEST_TIMED_OUT for key in KEYS
            }

    run(first_gets_data, work)


def test_a_throttled_fetch_and_a_forgotten_session_are_asked_again():
    def answer(request):
        epochs.append(request.session_epoch)
        return {
            2: k01.FetchResponse(session_id=7, throttle_time_ms=1),
            3: k01.FetchResponse(error_code=ErrorCode.FETCH_SESSION_ID_NOT_FOUND),
        }.get(len(epochs)) or first_gets_data(request, 7)

    async def work(client):
        for _ in range(2):
            found = await client.fetch(1, WANTED, max_bytes=1, incremental=True)
            assert any(each.records for each in found.values())

    epochs = []
    run(answer, work)
    assert epochs == [0, 1, 2, 0]


def test_a_silent_broker_times_out_and_an_old_one_is_named(monkeypatch):
    def expects(kind, words):
        async def work(client):
            with pytest.raises(kind, match=words):
                await client.fetch(1, WANTED, max_bytes=1)

        return work

    monkeypatch.setattr(fetching, "_TIMEOUT_S", 0.05)
    run(lambda _: "silence", expects(SourceUnavailable, "timed out"))
    run(first_gets_data, expects(SourceUnsupported, "no version of Fetch from 11"), fetch_version=10)


@pytest.mark.parametrize("error", [ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.COORDINATOR_NOT_AVAILABLE, None])
def test_an_incomplete_list_of_groups_is_an_error_that_has_the_listed_groups(error):
    async def work(client):
        with pytest.raises(IncompleteGroupList) as raised:
            await client.list_groups()
        assert raised.value.groups == (["g"] if error else [])

    rows = [k16.ListedGroup(group_id="g", protocol_type="consumer")]
    run(lambda _: k16.ListGroupsResponse(error_code=error, groups=rows) if error else "close", work)


def test_a_broken_connection_fails_all_unanswered_batches_and_none_is_sent_again():
    def answer(request):
        arrived.append(bytes(request.topic_data[0].partition_data[0].records))
        topic = k00.TopicProduceResponse(name="t", partition_responses=[k00.PartitionProduceResponse()])
        return "close" if arrived[-1] == b"b" else k00.ProduceResponse(responses=[topic])

    async def work(client):
        await client.produce(1, {KEYS[0]: b"a"})
        lost = [client.produce(1, {KEYS[0]: each}) for each in (b"b", b"c")]
        assert [type(each) for each in await asyncio.gather(*lost, return_exceptions=True)] == [SourceUnavailable] * 2
        assert (await client.produce(1, {KEYS[0]: b"d"}))[KEYS[0]].error == 0

    arrived = []
    run(answer, work)
    assert arrived == [b"a", b"b", b"d"]


@pytest.mark.parametrize("seed", range(5))
def test_responses_are_reassembled_however_the_bytes_arrive_and_one_over_the_limit_is_refused(seed):
    async def work():
        rng, connection = Random(seed), Connection(ClientProfile("test", {}, 40_000))
        connection.connection_made(SimpleNamespace(write=len, abort=lambda: None, is_closing=lambda: False))
        sizes = rng.sample([0, 1, 50, 9_000, 16_375, 16_376, 16_377, 39_996] * 2, 16)
        sent = [number.to_bytes(4) + rng.randbytes(size) for number, size in enumerate(sizes, 1)]
        futures = [connection.send(k18.ApiVersionsRequest(), 0) for _ in range(len(sent) + 1)]
        stream = b"".join(len(each).to_bytes(4) + each for each in sent) + (40_001).to_bytes(4)
        while stream:
            buffer = connection.get_buffer(-1)
            count = min(len(buffer), len(stream), rng.choice([1, 3, 5_000, 99_999]))
            buffer[:count], stream = stream[:count], stream[count:]
            connection.buffer_updated(count)
        assert [each.result() for each in futures[:-1]] == sent
        assert isinstance(futures[-1].exception(), TooLarge)

    asyncio.run(work())


def test_the_groups_of_a_source_before_kafka_3_are_asked_for_without_waiting_for_each_answer():
    groups = [f"g{number}" for number in range(50)]

    def respond(request, port):
        if isinstance(request, k18.ApiVersionsRequest):
            highest = {3: 11, 9: 7, 10: 3}
            return k18.ApiVersionsResponse(
                api_keys=[k18.ApiVersion(api_key=k, max_version=v) for k, v in highest.items()]
            )
        if isinstance(request, k10.FindCoordinatorRequest):
            return k10.FindCoordinatorResponse(node_id=1, host="127.0.0.1", port=port)
        if isinstance(request, k09.OffsetFetchRequest):
            row = k09.OffsetFetchResponsePartition(committed_offset=groups.index(request.group_id))
            return k09.OffsetFetchResponse(topics=[k09.OffsetFetchResponseTopic(name="t", partitions=[row])])
        brokers = [k03.MetadataResponseBroker(node_id=1, host="127.0.0.1", port=port)]
        return k03.MetadataResponse(brokers=brokers, topics=[k03.MetadataResponseTopic(name="__remote_log_metadata")])

    async def serve(reader, writer):
        """Answer the requests about groups only when those of all groups have arrived."""
        held = []
        with closing(writer):
            while size := int.from_bytes(await reader.read(4)):
                frame = memoryview(await reader.readexactly(size))
                header, at = frames.decode_request_header(frame)
                response = respond(frames.decode_request(header, frame, at), writer.get_extra_info("sockname")[1])
                held.append(b"".join(frames.encode_response(header, response)))
                if header.api_key not in (9, 10) or len(held) == len(groups):
                    writer.writelines(held)
                    held = []

    async def main():
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            with closing(KafkaSources(None).open(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")) as client:
                found = await client.group_offsets(groups)
                assert [found[name].offsets[KEYS[0]].offset for name in groups] == list(range(50))
                assert (await client.metadata()).topics["__remote_log_metadata"].is_internal

    asyncio.run(main())
