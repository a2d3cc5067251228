"""The largest requests about groups and their offsets, and the group coordinator's own work."""

import logging
import struct
from concurrent.futures import ThreadPoolExecutor
from unittest import mock
from uuid import uuid4

from automq_broker.contract import admin
from automq_broker.coordinators import groups as coordinators
from automq_broker.coordinators.topic_metadata import TrashView
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.groups.timer_context import TimerKind
from automq_broker.metadata.rows import ResourceType
from automq_broker.wire.codes import ErrorCode
from large.cases import covers
from large.large_broker import GROUPS, PARTITIONS, TOPICS, errors, until

ALL_PARTITIONS = len(TOPICS) * len(PARTITIONS)


def commit(group, topics):
    offsets = [{"partition_index": index, "committed_offset": 7} for index in PARTITIONS]
    return {"group_id": group, "topics": [{"name": name, "partitions": offsets} for name in topics]}


def with_offsets(topics):
    return {each.name for each in topics if all(row.committed_offset >= 0 for row in each.partitions)}


def set_config(large, resource_type, name, key, value):
    """Set a config, or delete it if the value is None."""
    configs = [{"name": key, "value": value, "config_operation": int(value is None)}]
    large.root.ok(
        "IncrementalAlterConfigs",
        resources=[{"resource_type": resource_type, "resource_name": name, "configs": configs}],
    )


@covers("OffsetFetch")
def an_exporter_asks_for_every_partition_for_each_group(large):
    def scrape(n):
        order = TOPICS[100 * n :] + TOPICS[: 100 * n]
        topics = [{"name": name, "partition_indexes": PARTITIONS} for name in order]
        found = large.tool.ok("OffsetFetch", 4, group_id=GROUPS[n], topics=topics).topics
        assert [each.name for each in found] == order
        assert with_offsets(found) == set(TOPICS[n : n + 2])

    with large.measuring():
        scrape(0)
    totals = []
    for n in (1, 2, 3):
        with large.measuring() as meter:
            scrape(n)
        totals.append(meter.total_lines)
    # The meter also counts periodic work, and one round of the log cleaner costs more than a scrape.
    assert min(totals) < 110 * len(TOPICS)


@covers("OffsetFetch")
def offsets_of_all_groups_at_once_and_pipelined(large):
    groups = [{"group_id": name, "topics": None} for name in GROUPS]
    with large.measuring():
        together = large.tool.ok("OffsetFetch", 8, groups=groups).groups
        apart = large.tool.ask_each("OffsetFetch", groups, 7)
    for found in (together, apart):
        assert [with_offsets(each.topics) for each in found] == [set(TOPICS[n : n + 2]) for n in range(len(GROUPS))]


@covers("FindCoordinator", "ListGroups", "DescribeGroups")
def all_groups_are_listed_and_described(large):
    with large.measuring():
        listed = large.tool.ok("ListGroups").groups
        large.tool.ok("FindCoordinator", coordinator_keys=GROUPS)
        described = large.tool.ok("DescribeGroups", groups=GROUPS, include_authorized_operations=True).groups
        for api in ("ConsumerGroupDescribe", "StreamsGroupDescribe", "ShareGroupDescribe"):
            assert errors(large.tool.ask(api, group_ids=GROUPS)) == {ErrorCode.GROUP_ID_NOT_FOUND}
    assert {each.group_id for each in listed} >= set(GROUPS)
    assert [each.group_id for each in described] == GROUPS


@covers("OffsetCommit", "OffsetFetch", "OffsetDelete")
def one_group_commits_and_deletes_offsets_of_all_partitions(large):
    set_config(large, ResourceType.TOPIC, GROUPS_TOPIC, "max.message.bytes", str(200 * ALL_PARTITIONS))
    # A commit is atomic: the coordinator builds its one record batch in one step, and applies it in another.
    with large.measuring(lines_max=50 * ALL_PARTITIONS):
        large.tool.ok("OffsetCommit", 9, **commit("mirror", TOPICS))
    with large.measuring():
        assert with_offsets(large.tool.ok("OffsetFetch", 7, group_id="mirror", topics=None).topics) == set(TOPICS)
    topics = [{"name": name, "partitions": [{"partition_index": each} for each in PARTITIONS]} for name in TOPICS]
    # A deletion is checked against the subscriptions in one step.
    with large.measuring(lines_max=30 * ALL_PARTITIONS):
        large.tool.ok("OffsetDelete", group_id="mirror", topics=topics)
    assert large.tool.ok("OffsetFetch", 7, group_id="mirror", topics=None).topics == []
    set_config(large, ResourceType.TOPIC, GROUPS_TOPIC, "max.message.bytes", None)


@covers("DeleteGroups")
def many_groups_lose_their_topics_and_are_deleted(large):
    names, groups = [f"old.{name}" for name in GROUPS], large.broker._services.groups
    unused = TOPICS[len(GROUPS) + 1 :]
    commits = [commit(name, [TOPICS[0], unused[n % len(unused)]]) for n, name in enumerate(names)]
    assert not errors(large.tool.ask_each("OffsetCommit", commits, 9))
    left = large.on_loop(groups.statistics)["offsets"] - len(names) * len(PARTITIONS)
    find, recreated = TrashView.find, {large.broker._services.metadata.state.topic_ids[name] for name in unused}
    without_old_ids = mock.patch.object(
        TrashView, "find", lambda view, each: None if each in recreated else find(view, each)
    )
    with without_old_ids, large.measuring():
        large.on_loop(lambda: groups.topics_changed(frozenset(unused), is_any_gone=True))
        until(lambda: large.on_loop(groups.statistics)["offsets"] <= left)
    with large.measuring():
        assert len(large.tool.ok("DeleteGroups", groups_names=names).results) == len(names)


@covers()
def many_groups_follow_a_topic_into_the_trash_and_back(large):
    names, groups, topic_id = [f"saved.{name}" for name in GROUPS], large.broker._services.groups, uuid4()
    large.call(admin.APPLY_TOPICS, create=[{"name": "saved", "topic_id": topic_id, "partitions": 600}])
    rows = [{"partition_index": index, "committed_offset": 7} for index in range(600)]
    counts = {name: len(rows) if n < 20 else 10 for n, name in enumerate(names)}
    commits = [{"group_id": name, "topics": [{"name": "saved", "partitions": rows[: counts[name]]}]} for name in names]
    before = large.on_loop(groups.statistics)["offsets"]
    assert not errors(large.tool.ask_each("OffsetCommit", commits, 9))
    with large.measuring():
        large.call(admin.APPLY_TOPICS, delete=[topic_id])
        until(lambda: large.on_loop(groups.statistics)["offsets"] == before)
        large.call(admin.RESTORE_TOPIC, topic_id=topic_id)
        until(lambda: large.on_loop(groups.statistics)["offsets"] == before + sum(counts.values()))
    large.tool.ok("DeleteGroups", groups_names=names)
    large.call(admin.APPLY_TOPICS, delete=[topic_id])
    large.call(admin.PURGE_TOPIC, topic_id=topic_id)


@covers()
def all_partitions_scan_for_expired_offsets_at_the_same_time(large):
    runtime = large.broker._services.groups._runtime
    timers, key = [shard.machine._timers for shard in runtime.shards()], ("", TimerKind.EXPIRY, "")

    def make_due():
        for each in timers:
            each.set(key, 0)
        runtime._timer.arm(0)

    with large.measuring():
        large.on_loop(make_due)
        until(lambda: all(each.get(key) for each in timers))


def rebalance(large, group, subscriptions):
    """Let members join until every partition has an owner and the group is stable, and then let them leave."""
    join = {"group_id": group, "member_epoch": 0, "rebalance_timeout_ms": 300_000, "topic_partitions": []}
    beats = [join | {"member_id": f"m{n}"} | each for n, each in enumerate(subscriptions)]

    def is_stable():
        for beat, answer in zip(beats, large.tool.ask_each("ConsumerGroupHeartbeat", beats), strict=True):
            assert not answer.error_code
            beat.update(
                member_epoch=answer.member_epoch,
                rebalance_timeout_ms=-1,
                subscribed_topic_names=None,
                subscribed_topic_regex=None,
            )
            if answer.assignment is not None:
                rows = answer.assignment.topic_partitions
                beat["topic_partitions"] = [{"topic_id": row.topic_id, "partitions": row.partitions} for row in rows]
        if large.on_loop(lambda: large.broker._services.groups.find(group).state) == "Stable":
            return True
        set_config(large, ResourceType.GROUP, group, "consumer.assignment.interval.ms", "0")
        return False

    set_config(large, ResourceType.GROUP, group, "consumer.assignment.interval.ms", "15000")
    # The first member gets every partition. One member's assignment is one record, which is encoded in one step.
    with large.measuring(lines_max=100 * len(TOPICS)):
        until(is_stable)
    with large.measuring():
        (found,) = large.tool.ok("ConsumerGroupDescribe", group_ids=[group]).groups
    shares = [sum(len(row.partitions) for row in each.assignment.topic_partitions) for each in found.members]
    assert sum(shares) == ALL_PARTITIONS
    assert min(shares) > 0
    assert not errors(large.tool.ask_each("ConsumerGroupHeartbeat", [each | {"member_epoch": -1} for each in beats]))


@covers("ConsumerGroupHeartbeat", "ConsumerGroupDescribe")
def fifty_members_subscribe_to_all_topics(large):
    members = [{"subscribed_topic_regex": r"team\d+\.orders\.v\d+", "rack_id": f"zone{n % 3}"} for n in range(50)]
    rebalance(large, "regex", [*members, {"subscribed_topic_names": TOPICS}])


@covers("ConsumerGroupHeartbeat")
def five_hundred_members_have_two_subscriptions(large):
    patterns = [rf"team\d+\.orders\.v\d*[{digits}]" for digits in ("0-4", "5-9")]
    rebalance(large, "halves", [{"subscribed_topic_regex": each} for each in patterns] * 250)


@covers("JoinGroup", "SyncGroup", "Heartbeat", "LeaveGroup")
def a_classic_group_is_too_large_until_the_logged_advice_is_followed(large):
    names = b"".join(struct.pack(">h", len(name)) + name.encode() for name in TOPICS[:1000])
    group, clients = {"group_id": "classic"}, [large.connect() for _ in range(100)]
    join = group | {"session_timeout_ms": 120_000, "rebalance_timeout_ms": 120_000, "protocol_type": "consumer"}
    join["protocols"] = [{"name": "range", "metadata": struct.pack(">hi", 0, 1000) + names + bytes(4)}]
    ids = [each.ask("JoinGroup", **join).member_id for each in clients]

    def join_and_sync():
        with ThreadPoolExecutor(len(ids)) as pool:
            joined, *_ = pool.map(lambda client, name: client.ok("JoinGroup", member_id=name, **join), clients, ids)
        leader = group | {"member_id": joined.leader, "generation_id": joined.generation_id}
        assignments = [{"member_id": name, "assignment": b"some"} for name in ids]
        return leader, large.tool.ask("SyncGroup", 4, assignments=assignments, **leader)

    with large.measuring(), mock.patch.object(coordinators.logger, "log") as log:
        assert join_and_sync()[1].error_code == ErrorCode.UNKNOWN_SERVER_ERROR
    (warning,) = [each for each in log.call_args_list if each.args[0] == logging.WARNING]
    assert "max.message.bytes" in warning.args[1]
    assert warning.kwargs["extra"]["group_id"] == "classic"
    set_config(
        large, ResourceType.TOPIC, GROUPS_TOPIC, "max.message.bytes", str(2 * warning.kwargs["extra"]["size_bytes"])
    )
    with large.measuring():
        leader, synced = join_and_sync()
        assert synced.assignment == b"some"
        assert not errors(large.tool.ask_each("Heartbeat", [leader | {"member_id": name} for name in ids]))
        assert len(large.tool.ok("DescribeGroups", groups=["classic"]).groups[0].members) == len(ids)
        large.tool.ok("LeaveGroup", members=[{"member_id": name} for name in ids], **group)
    set_config(large, ResourceType.TOPIC, GROUPS_TOPIC, "max.message.bytes", None)


@covers("StreamsGroupHeartbeat", "StreamsGroupDescribe", "StreamsGroupTopologyDescriptionUpdate")
def a_streams_application_has_a_hundred_subtopologies(large):
    topology = {"subtopologies": [{"subtopology_id": str(n), "source_topics": [TOPICS[n]]} for n in range(100)]}
    members = [{"group_id": "streams", "member_id": f"m{n}"} for n in range(20)]
    join = {
        "rebalance_timeout_ms": 300_000,
        "topology": topology,
        "active_tasks": [],
        "standby_tasks": [],
        "warmup_tasks": [],
        "task_offsets": [{"subtopology_id": str(n), "partition": 0, "offset": n} for n in range(100)],
    }
    nodes = [{"name": f"node-{n}", "node_type": 2, "successors": [f"node-{n + 1}"]} for n in range(90)]
    description = {"subtopologies": [{"subtopology_id": str(n), "nodes": nodes} for n in range(100)]}
    for key in ("streams.initial.rebalance.delay.ms", "streams.assignment.interval.ms"):
        set_config(large, ResourceType.GROUP, "streams", key, "0")
    with large.measuring():
        for each in members:
            large.tool.ok("StreamsGroupHeartbeat", process_id=each["member_id"], **each, **join)
        large.tool.ok("StreamsGroupTopologyDescriptionUpdate", topology_description=description, **members[0])
        (found,) = large.tool.ok(
            "StreamsGroupDescribe", group_ids=["streams"], include_topology_description=True
        ).groups
        assert not errors(
            large.tool.ask_each("StreamsGroupHeartbeat", [each | {"member_epoch": -1} for each in members])
        )
    assert {sum(len(row.partitions) for row in each.target_assignment.active_tasks) for each in found.members} == {15}
    assert [len(each.nodes) for each in found.topology_description.subtopologies] == [90] * 100
