"""The largest requests of transactional producers, and of the tools that look for hanging transactions."""

from large.cases import covers
from large.large_broker import GROUPS, PARTITIONS, TOPICS, errors, until

IDS = [f"{name}.sink" for name in GROUPS]
WRITTEN = TOPICS[-200:-100]


def initialized(large, ids):
    requests = [{"transactional_id": name, "transaction_timeout_ms": 300_000} for name in ids]
    until(lambda: not errors(large.tool.ask("FindCoordinator", key_type=1, coordinator_keys=ids)))
    until(lambda: not errors(large.tool.ask("ListTransactions")))
    with large.measuring():
        producers = large.tool.ask_each("InitProducerId", requests)
    assert not errors(producers)
    return producers


@covers("InitProducerId", "ListTransactions", "DescribeTransactions", "DescribeProducers")
def a_tool_asks_for_all_transactions_and_producers(large):
    initialized(large, IDS)
    topics = [{"name": name, "partition_indexes": PARTITIONS} for name in TOPICS]
    with large.measuring():
        listed = large.tool.ok("ListTransactions", transactional_id_pattern=".*sink").transaction_states
        assert len(large.tool.ok("DescribeTransactions", transactional_ids=IDS).transaction_states) == len(IDS)
        assert len(large.tool.ok("DescribeProducers", topics=topics).topics) == len(TOPICS)
    assert {each.transactional_id for each in listed} == set(IDS)


@covers("AddPartitionsToTxn", "AddOffsetsToTxn", "TxnOffsetCommit", "EndTxn", "WriteTxnMarkers")
def a_transaction_spans_a_hundred_topics(large):
    (found,) = initialized(large, ["wide"])
    producer = {"producer_id": found.producer_id, "producer_epoch": found.producer_epoch}
    named = producer | {"transactional_id": "wide"}
    added = named | {"topics": [{"name": name, "partitions": PARTITIONS} for name in WRITTEN]}
    offsets = [{"partition_index": index, "committed_offset": 1} for index in PARTITIONS]

    def is_complete():
        (state,) = large.tool.ok("DescribeTransactions", transactional_ids=["wide"]).transaction_states
        return state.transaction_state == "CompleteCommit"

    with large.measuring():
        large.tool.ok("AddPartitionsToTxn", **{f"v3_and_below_{key}": value for key, value in added.items()})
        large.tool.ok("AddOffsetsToTxn", group_id="wide", **named)
        large.tool.ok(
            "TxnOffsetCommit",
            4,
            group_id="wide",
            topics=[{"name": name, "partitions": offsets} for name in WRITTEN],
            **named,
        )
        large.tool.ok("EndTxn", 4, committed=True, **named)
        until(is_complete)
    assert len(large.tool.ok("OffsetFetch", 7, group_id="wide", topics=None).topics) == len(WRITTEN)
    topics = [{"name": name, "partition_indexes": PARTITIONS} for name in WRITTEN]
    with large.measuring():
        large.tool.ok("WriteTxnMarkers", markers=[producer | {"topics": topics, "coordinator_epoch": 1000}])
