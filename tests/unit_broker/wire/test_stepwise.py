"""The stepwise codec gives the same bytes, messages and errors as the plain one."""

import random

import pytest
from automq_broker.kernel.steps import finish
from automq_broker.wire import codec, stepwise
from automq_broker.wire.apis.k02_list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from automq_broker.wire.apis.k09_offset_fetch import OffsetFetchRequest, OffsetFetchRequestTopic
from automq_broker.wire.index import ALL_APIS, request_class, response_class
from automq_broker.wire.primitives import WireError
from automq_broker.wire.schema import EncodedRows
from fakes.protocol.random_messages import random_message


@pytest.mark.parametrize("class_of", [request_class, response_class])
def test_every_message_in_every_version(class_of):
    chance = random.Random(1)
    for key, api in ALL_APIS.items():
        for version in range(api.min_version, api.max_version + 1):
            kind = class_of(key)
            message = random_message(kind, version, chance)
            data = memoryview(codec.encode(message, version))
            assert finish(stepwise.encode(message, version)) == data, (kind, version)
            assert finish(stepwise.decode(kind, version, data)) == codec.decode(kind, version, data), (kind, version)
            if data:
                with pytest.raises(WireError):
                    finish(stepwise.decode(kind, version, data[: chance.randrange(len(data))]))


@pytest.mark.parametrize(("topics", "partitions"), [(1, 1000), (1000, 1)])
def test_a_long_array_takes_many_steps_at_any_depth(topics, partitions):
    rows = [ListOffsetsPartition(partition_index=index) for index in range(partitions)]
    request = ListOffsetsRequest(topics=[ListOffsetsTopic(name=str(n), partitions=rows) for n in range(topics)])
    data = memoryview(codec.encode(request, 7))
    assert finish(stepwise.decode(ListOffsetsRequest, 7, data)) == request
    assert finish(stepwise.encode(request, 7)) == data
    for costs in (list(stepwise.decode(ListOffsetsRequest, 7, data)), list(stepwise.encode(request, 7))):
        assert max(costs) < sum(costs) / 10
    request.topics = EncodedRows(codec.encode(each, 7) for each in request.topics)
    assert finish(stepwise.encode(request, 7)) == codec.encode(request, 7) == data


def outcome(decode, *arguments, **options):
    try:
        return decode(*arguments, **options)
    except WireError:
        return WireError


@pytest.mark.parametrize("version", [4, 7])
def test_topic_lists_of_all_lengths_with_and_without_damage(version):
    chance, sizes = random.Random(version), [0, 1, 3, 3, 126, 127, 128, 300]
    for _ in range(1000):
        topics = [
            OffsetFetchRequestTopic(
                name="t" * chance.choice(sizes), partition_indexes=list(range(chance.choice(sizes)))
            )
            for _ in range(2)
        ]
        data = bytearray(codec.encode(OffsetFetchRequest(topics=topics), version))
        if chance.random() < 0.7:
            data[chance.randrange(min(len(data), 30))] = chance.choice([0, 1, 0x7F, 0x80, 0xFF])
        arguments, items = (OffsetFetchRequest, version, memoryview(data)), chance.choice([7, 8, 10_000])
        expected = outcome(codec.decode, *arguments, items=items)
        assert outcome(finish, stepwise.decode(*arguments, items=items)) == expected
