"""The pages and calls of the admin server, except those about users and links."""

import asyncio
import json
from functools import partial
from uuid import uuid4

from automq_broker.contract import admin, metrics, tables
from automq_broker.contract.admin.impact import IMPACT
from automq_broker.contract.admin.topic_policies import POLICIES_MAX
from automq_broker.contract.durability import INTERNAL_CONFIG
from automq_broker.contract.trash import RETENTION_CONFIG
from automq_broker.metadata import commands
from automq_broker.metadata.rows import ResourceType
from automq_operator.broker_api import BrokerApi
from large.admin_console_cases import Visitor
from large.cases import covers
from large.large_broker import GROUPS, LINES_MAX, TOKEN, TOPICS, until

_OTHER = 9
"""The id of a broker that exists only in the metadata."""
_FAILOVER_LINES_MAX = 250 * admin.PAGE_ROWS_MAX + 60 * len(TOPICS)
"""One atomic metadata command finds, closes and reassigns all partitions of a failed broker."""
_cluster_configs = partial(commands.SetConfigs, resource_type=ResourceType.BROKER, resource_name="")


@covers("GET /metrics")
def full_scrape(large):
    with large.measuring():
        page = large.http("GET", "/metrics").decode()
    assert page.count(f"\n{metrics.PARTITION_END.name}{{") >= 3 * len(TOPICS)
    assert page.count(f"\n{metrics.GROUP_LAG.name}{{") >= 4 * len(GROUPS)


@covers("GET /healthz", "GET /readyz", "GET /v1/cluster", "GET /v1/brokers", "GET /v1/recoveries")
def polling_of_the_operator(large):
    with large.measuring():
        assert large.http("GET", "/healthz") == large.http("GET", "/readyz") == b"ok\n"
        assert large.call(admin.CLUSTER).partitions_served >= 3 * len(TOPICS)
        assert large.call(admin.BROKERS).brokers[0].partitions_open >= 3 * len(TOPICS)
        assert large.call(admin.RECOVERIES).recoveries == ()
        figures = asyncio.run(BrokerApi({1: ("127.0.0.1", large.admin_port)}, TOKEN).figures(1))
    assert min(figures.bytes_in, figures.wal_capacity, figures.bucket_out, figures.secrets) > 0
    assert None not in (figures.cpu_s, figures.processing_s)


@covers("GET /", "GET /status", f"GET {admin.OPENAPI_PATH}")
def status_with_many_connections(large):
    clients = [large.connect(None) for _ in range(300)]
    clients[-1].ok("Metadata", topics=[])
    large.http("GET", admin.OPENAPI_PATH)  # pydantic builds the document in one step, once in a broker's life
    with large.measuring():
        assert len(json.loads(large.http("GET", "/status"))["connections"]) > 300
        assert b"GET /status" in large.http("GET", "/")
        assert admin.CLUSTER.path in json.loads(large.http("GET", admin.OPENAPI_PATH))["paths"]
    for client in clients:
        client.close()


@covers("GET /v1/partitions", "GET /v1/topics", "GET /v1/cost")
def full_pages(large):
    with large.measuring():
        assert len(large.call(admin.PARTITIONS, after=f"{TOPICS[1]}/1").partitions) == admin.PAGE_ROWS_MAX
        assert len(large.call(admin.TOPICS).topics) == admin.PAGE_ROWS_MAX
        assert len(large.call(admin.COST).topics) >= admin.PAGE_ROWS_MAX // 2


@covers("GET /v1/tables")
def full_page_of_tables(large):
    ids = [each.topic_id for each in large.call(admin.TOPICS, after=TOPICS[0]).topics if not each.is_internal]

    def change(**configs):
        for start in range(0, len(ids), 200):
            large.call(admin.APPLY_TOPICS, change=[{"topic_id": each, **configs} for each in ids[start : start + 200]])

    change(set={tables.ENABLE: "true"})
    with large.measuring():
        assert [each.state for each in large.call(admin.TABLES).tables] == ["no-worker"] * len(ids)
    change(unset=[tables.ENABLE])


@covers("POST /v1/apply-topics")
def most_topics_in_one_request(large):
    ids = [uuid4() for _ in range(admin.TOPICS_MAX)]
    created = [{"name": f"applied{n}", "topic_id": each, "partitions": 3} for n, each in enumerate(ids)]
    changed = [{"topic_id": each, "set": {"retention.ms": "1000000"}} for each in ids]
    # A commit is applied in one step, and all topics of the request may share one.
    with large.measuring(lines_max=LINES_MAX + 400 * len(ids)):
        for request in ({"create": created}, {"change": changed}, {"delete": ids}):
            assert large.call(admin.APPLY_TOPICS, **request).refused == {}
        until(lambda: not large.broker._running.engine.open_partitions.withdrawn)


@covers("POST /v1/apply-topic-policies", "GET /v1/topic-policies")
def most_policies_in_one_request(large):
    prefixes = ["", *(f"team{n}." for n in range(1, POLICIES_MAX))]
    wanted = [{"prefix": each, "max_partitions": 1_000_000, "max_retention_ms": 1000} for each in prefixes]
    shape = {"num_partitions": 1, "replication_factor": 1, "configs": [{"name": RETENTION_CONFIG, "value": "0"}]}
    topics = [{"name": f"team1.limited{n}", **shape} for n in range(500)]
    with large.measuring():
        assert len(large.call(admin.APPLY_TOPIC_POLICIES, set=wanted).set) == POLICIES_MAX
        assert large.call(admin.TOPIC_POLICIES).policies[0].violation_count >= len(TOPICS)
        assert len(large.call(admin.TOPIC_POLICIES, prefix="").policies[0].violations) == admin.PAGE_ROWS_MAX
    with large.measuring(lines_max=LINES_MAX + 400 * len(topics)):
        large.root.ok("CreateTopics", topics=topics, timeout_ms=60_000)
    with large.measuring():
        assert len(large.call(admin.APPLY_TOPIC_POLICIES, is_complete=True).deleted) == POLICIES_MAX
    large.root.ok("DeleteTopics", topics=[{"name": each["name"]} for each in topics], timeout_ms=60_000)


@covers("POST /v1/configs", "POST /v1/features", "POST /v1/stop-cluster", "POST /v1/scaling", "GET /v1/decisions")
def changes_to_the_whole_cluster(large):
    # A broker config applies with its commit, which rebuilds all settings. This does not grow with the cluster.
    with large.measuring(lines_max=2 * LINES_MAX):
        assert "log.retention.ms" in large.call(admin.CONFIGS, set={"log.retention.ms": "999999999"}).configs
        assert "log.retention.ms" not in large.call(admin.CONFIGS, unset=["log.retention.ms"]).configs
    with large.measuring():
        assert large.call(admin.FEATURES, levels={"link.version": 1}).levels["link.version"] == 1
        assert large.call(admin.STOP_CLUSTER).until_ms > large.call(admin.STOP_CLUSTER, seconds=0).until_ms
        decision = large.call(admin.SCALING, brokers_before=1, brokers_after=2, reason="more load")
        assert decision in large.call(admin.DECISIONS).decisions


@covers("POST /v1/failover-readiness")
def failover_readiness_of_a_thousand_brokers(large):
    gaps = [{"node_ids": list(range(1000)), "message": "x" * 600}] * 8
    with large.measuring():
        assert large.call(admin.FAILOVER_READINESS, ready=[], gaps=gaps).kept_seconds
        assert large.call(admin.FAILOVER_READINESS, ready=list(range(1000)), gaps=[]).kept_seconds


@covers("POST /v1/sweep", "POST /v1/balance")
def sweep_and_balance(large):
    with large.measuring():
        assert large.call(admin.SWEEP).deleted == 0
        assert large.call(admin.BALANCE, is_dry_run=True).is_dry_run


@covers("POST /v1/erase")
def erasure(large):
    key = uuid4()
    with large.measuring():
        until(lambda: large.call(admin.ERASE, erasure=key).is_finished)
    answer = large.call(admin.ERASE, erasure=key)
    problems = [each for each in answer.problems if f"broker {_OTHER} " not in each]
    # Earlier cases leave their topics in the trash.
    assert [each.startswith("the trash keeps") for each in problems] == [True] * bool(answer.trashed_topics)


@covers("POST /v1/drain", "GET /v1/moves", "POST /v1/fence", "GET /v1/impact", "POST /v1/accept-wal-loss")
def loss_of_a_draining_brokers_wal(large):
    node, volume, streams = _start_other_broker(large)
    with large.measuring(lines_max=_FAILOVER_LINES_MAX):
        drained = large.call(admin.DRAIN, node_id=_OTHER)
    with large.measuring():
        moves = large.call(admin.MOVES)
        large.call(admin.DRAIN, node_id=_OTHER, is_cancelled=True)
    with large.measuring(lines_max=_FAILOVER_LINES_MAX):
        large.call(admin.FENCE, **node)
    visitor = Visitor(large)
    with large.measuring():
        impact = large.call(IMPACT)
        assert any("other (" in "".join(each["details"]) for each in visitor.view("overview")["problems"])
        assert dict(visitor.view("sizes")["lacking"])["other"] == [_OTHER]
        assert len(visitor.view("sizes", topic="other")["lacking"]) == len(streams)
    assert impact.offline_topics["other"].total == len(streams)
    with large.measuring(lines_max=_FAILOVER_LINES_MAX):
        lost = large.call(admin.ACCEPT_WAL_LOSS, **node, **volume)
        _remove_other_broker(large)
    assert drained.moves == len(moves.moves) == lost.total == len(streams)


@covers("POST /v1/rescue", "POST /v1/adopt-done", "POST /v1/forget")
def recovery_of_a_dead_broker(large):
    node, _, _ = _start_other_broker(large, is_serving=False)
    with large.measuring(lines_max=_FAILOVER_LINES_MAX):
        large.call(admin.FENCE, **node)
        epoch = large.call(admin.RESCUE, **node, rescue=uuid4()).broker_epoch
        done = large.call(admin.ADOPT_DONE, node_id=_OTHER, broker_epoch=epoch)
        _remove_other_broker(large)
    assert done.status is admin.BrokerStatus.STOPPED


def _start_other_broker(large, *, is_serving=True):
    """Register a broker with a full page of partitions. Return its id and epoch, its volume, and its streams."""
    metadata = large.pages._running.engine.metadata
    volume = {"volume_uuid": uuid4(), "volume_handle": "other"}

    async def start():
        # It cannot be a follower, and the coordinators' partitions would be reopened for one.
        await metadata.submit(_cluster_configs(upserts={INTERNAL_CONFIG: "zonal"}))
        registered = await metadata.submit(
            commands.RegisterNode(node_id=_OTHER, incarnation=uuid4(), wal_epoch_found=0, **volume)
        )
        node = {"node_id": _OTHER, "broker_epoch": registered.broker_epoch}
        await metadata.submit(commands.ConfirmWal(**node))
        await metadata.submit(commands.NodeRecovered(**node))
        owners = (_OTHER,) * admin.PAGE_ROWS_MAX
        await metadata.submit(
            commands.CreateTopic(name="other", topic_id=uuid4(), partitions=len(owners), owners=owners)
        )
        streams = [metadata.state.streams[row.stream_id] for row in metadata.state.topic("other").partitions]
        opens = [commands.OpenStream(stream_id=each.stream_id, stream_epoch=each.epoch + 1, **node) for each in streams]
        await asyncio.gather(*map(metadata.submit, opens if is_serving else ()))
        return node, volume, streams

    return large.on_loop(start)


def _remove_other_broker(large):
    until(lambda: not large.call(admin.CLUSTER).partitions_moving)
    large.root.ok("DeleteTopics", topics=[{"name": "other"}], timeout_ms=60_000)
    large.call(admin.FORGET, node_id=_OTHER)
    large.on_loop(partial(large.pages._running.engine.metadata.submit, _cluster_configs(deletes=(INTERNAL_CONFIG,))))
