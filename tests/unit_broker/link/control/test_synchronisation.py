"""A link follows the source's topics, partitions, configs and ACLs, and names what it cannot follow."""

import asyncio
from uuid import UUID

import pytest
from automq_broker.admin.topic_actions import TopicActions
from automq_broker.contract import admin
from automq_broker.contract.admin import links as api
from automq_broker.link.control.configs import copied_configs
from automq_broker.link.source import ConfigValue, SourceUnavailable
from automq_broker.metadata import features, keyspaces, links
from automq_broker.metadata.commands import CreateTopic, SetConfigs
from automq_broker.metadata.configs.topic import TOPIC_CONFIGS
from automq_broker.metadata.default_replicas import default_min_insync
from automq_broker.metadata.rows import ResourceType
from automq_broker.security.acls import Acl, Kind, Operation, Pattern, Permission
from automq_broker.wire.batches import stamp_crc
from fakes.engine.link_control_world import reasons, run, wanted
from fakes.metadata.link_control import Unconnected, link_control_of
from fakes.metadata.meta_port import MetaPort
from fakes.metadata.meta_world import MetaWorld
from fakes.source import FakeCluster
from fakes.virtual_time import LoopClock, run_virtual

_FEATURES = {"resource_type": ResourceType.BROKER, "resource_name": "features"}


def configs_of(world, name="t"):
    return {key: value for key, value in world.state.topic(name).configs.items() if key in TOPIC_CONFIGS}


async def create_local(world, name):
    topic_id = world.source.rng.randbytes(16)
    await world.cluster.control.submit(
        CreateTopic(name=name, topic_id=UUID(bytes=topic_id), partitions=1, created_ms=0)
    )


def test_new_topics_partitions_and_configs_follow():
    async def scenario(world):
        source = world.source
        source.topic_defaults["retention.ms"] = "-1"
        source.topics["t"].configs |= {
            "confluent.tier.enable": "true",
            "remote.storage.enable": "true",
            "segment.ms": "7",
        }
        for name in ("t-excluded", "other", "__t"):
            source.create_topic(name)
        await world.create(topics=("t.*", "__.*"), exclude_topics=(".*excluded",))
        assert world.states() == {"t": "following"}
        retention = {"cleanup.policy": "delete", "retention.bytes": "-1", "retention.ms": "-1"}
        assert configs_of(world) == retention | {"segment.ms": "7"}
        assert (await world.status()).topics[0].dropped_configs == ("confluent.tier.enable", "remote.storage.enable")

        source.create_topic("t2")
        source.add_partitions("t", 2)
        source.log("t", 2).write([b"new"])
        source.topics["t"].configs = {"max.message.bytes": "5000000"}
        await world.reaches(t="following", t2="following")
        await world.until(lambda: configs_of(world) == retention | {"max.message.bytes": "5000000"})
        await asyncio.sleep(1)
        await world.assert_equal()
        assert (await world.status()).topics[0].dropped_configs == ()

    run(scenario)


def test_a_copy_has_the_replication_factor_of_its_source():
    async def scenario(world):
        world.source.topics["t"].replication_factor = 3
        await world.create()
        assert world.state.topic("t").replication_factor == 3
        world.source.topics["t"].replication_factor = 1
        await world.until(lambda: world.state.topic("t").replication_factor == 1)

    run(scenario)


@pytest.mark.parametrize(("at_source", "own_default"), [("1", None), ("2", "2")])
def test_a_copy_has_the_min_insync_replicas_that_its_source_inherits_also_as_its_default(at_source, own_default):
    async def scenario(world):
        world.source.topics["t"].replication_factor = 3
        world.source.topic_defaults["min.insync.replicas"] = at_source
        await world.create()
        assert configs_of(world).get("min.insync.replicas", "1") == at_source
        assert default_min_insync(world.state.topic("t").configs, None) == own_default

    run(scenario)


def test_table_configs_are_neither_copied_nor_removed():
    async def scenario(world):
        enable, namespace = "automq.table.topic.enable", "automq.table.topic.namespace"
        world.source.topics["t"].configs[namespace] = "theirs"
        await world.create()
        assert (await world.status()).topics[0].dropped_configs == (namespace,)
        own = SetConfigs(resource_type=ResourceType.TOPIC, resource_name="t", upserts={enable: "true"})
        await world.cluster.control.submit(own)
        world.source.topics["t"].configs["segment.ms"] = "7"
        await world.until(lambda: "segment.ms" in configs_of(world))
        assert [key for key in world.state.topic("t").configs if ".table." in key] == [enable]

    run(scenario)


def test_the_single_timestamp_limit_of_an_old_kafka_becomes_both_limits():
    source = {"message.timestamp.difference.max.ms": ConfigValue("9223372036854775807", False)}
    copied = copied_configs(source, lambda name: TOPIC_CONFIGS[name].default)
    assert copied == ({"message.timestamp.after.max.ms": "9223372036854775807"}, (), ())


def test_a_local_topic_is_left_alone_unless_the_link_adopts():
    async def scenario(world):
        for name in ("t.local", "t.b"):
            world.source.create_topic(name).logs[0].write([b"a"])
        for name in ("t.local", "t_b"):
            await create_local(world, name)
        await world.create()
        assert reasons((await world.status()).link.problems) == [("t.b", "NameCollision"), ("t.local", "TopicExists")]
        await world.until(lambda: world.gauges().get(("automq_link_stalled", "TopicsNotLinked")) == 2)
        assert await world.apply(adopt=True) is None
        await world.until(lambda: world.states().get("t.local") == "following")
        await world.until(lambda: world.engine.partition("t.local", 0).log.high_watermark == 1)

    run(scenario)


def test_a_topic_that_is_gone_or_replaced_fails_alone_and_can_be_copied_again_or_dropped():
    async def scenario(world):
        source = world.source
        for name in ("t-gone", "t-replaced", "t-flickers"):
            source.create_topic(name).logs[0].write([b"old"])
        await world.create()
        await world.act("pause", "t-replaced")
        flickering = source.topics.pop("t-flickers")
        source.delete_topic("t-gone")
        source.create_topic("t-replaced").logs[0].write([b"new", b"newer"])
        await asyncio.sleep(8)
        source.topics["t-flickers"] = flickering
        healthy = {"t": "following", "t-flickers": "following"}
        await world.reaches(**healthy, **{"t-gone": "failed SourceGone", "t-replaced": "failed SourceReplaced"})
        assert world.gauges()["automq_link_failed_topics", "SourceGone"] == 1
        assert world.engine.partition("t-gone", 0).log.high_watermark == 1

        assert reasons((await world.act("recopy", "t-gone")).problems) == [("t-gone", "SourceGone")]
        assert (await world.act("recopy", "t-replaced")).is_done
        assert (await world.act("drop", "t-gone", "t-flickers")).is_done
        await asyncio.sleep(12)
        assert world.states() == {"t": "following", "t-replaced": "following"}
        assert world.engine.partition("t-replaced", 0).log.high_watermark == 2
        assert (await world.act("recopy", "t-flickers")).is_done
        await world.until(lambda: "t-flickers" in world.rows())

    run(scenario)


def test_another_cluster_at_the_address_stops_the_link_and_fails_no_topic():
    async def scenario(world):
        await world.create()
        stranger = world.sources.clusters["old:9092"] = FakeCluster(cluster_id="stranger")
        stranger.create_topic("t2")
        await asyncio.sleep(30)
        link = (await world.status()).link
        assert (link.source_problem.reason, link.topic_states) == ("SourceIsOtherCluster", {"following": 1})
        assert (link.progress, link.lag_seconds >= 29) == (None, True)
        assert world.gauges()["automq_link_source_reachable",] == 0
        world.sources.clusters["moved:9092"] = world.source
        assert await world.apply(bootstrap="moved:9092") is None
        world.log.write([b"a"])
        await world.assert_equal()
        assert await world.apply(bootstrap="old:9092") == "SourceIsOtherCluster"

    run(scenario)


def test_a_link_that_cannot_work_is_refused():
    async def scenario(world):
        world.sources.clusters["self:9092"] = FakeCluster(cluster_id=world.state.cluster_id)
        assert await world.apply(bootstrap="self:9092") == "SourceIsSelf"
        assert await world.apply(bootstrap="nowhere:9092") == "SourceUnreachable"
        assert await world.apply(topics=("*",)) == "InvalidLink"
        await world.cluster.control.submit(SetConfigs(**_FEATURES, upserts={features.TRANSACTION_VERSION: "0"}))
        refused = (await world.other.act(api.LinksRequest(apply=(wanted(),)))).refused["old"]
        assert "automq cluster finish-upgrade" in refused.message
        assert all(each.is_closed for each in world.sources.opened)

    run(scenario)


def test_applying_twice_stores_once_and_a_following_link_cannot_be_deleted():
    async def scenario(world):
        await world.create()
        assert await world.apply() is None
        assert links.link_named(world.state, "old").version == 1
        refused = (await world.other.act(api.LinksRequest(delete=("old", "unknown")))).refused
        assert {name: each.reason for name, each in refused.items()} == {"old": "TopicsNotPromoted"}
        actions = TopicActions(world.cluster.control, LoopClock(), None)
        new = admin.NewTopic(name="t2", topic_id=UUID(int=5), partitions=1)
        changed = await actions.apply(admin.TopicsRequest(create=(new,), delete=(world.topic.topic_id,)))
        assert changed.refused == {key: each.message for key, each in changed.refusals.items()}
        assert [each.code for each in changed.refusals.values()] == ["Linked", "Linked"]

    run(scenario)


def test_status_shows_the_lag_of_a_paused_link_and_the_time_left_of_a_slow_one():
    async def scenario(world):
        world.source.topic_defaults["retention.ms"] = "100000"
        await world.create(bytes_per_second=1 << 20)
        await world.act("pause")
        await asyncio.sleep(1)
        for _ in range(200):
            world.log.write([bytes(100_000)])
        await asyncio.sleep(20)
        topic = (await world.status()).topics[0]
        assert (topic.state, topic.progress.lag_offsets, topic.progress.remaining_seconds) == ("paused", 200, None)
        assert 0.15 < world.gauges()["automq_link_lag_retention_ratio",] < 0.25
        await world.act("resume")
        await asyncio.sleep(9)
        progress = (await world.status()).topics[0].progress
        assert progress.copied_offsets + progress.lag_offsets == 200
        assert progress.remaining_seconds == pytest.approx(progress.lag_offsets / 10.5, rel=0.4)

    run(scenario)


def rule(kind, name, pattern=Pattern.LITERAL, permission=Permission.ALLOW, operation=Operation.READ):
    return Acl(kind, name, pattern, "User:app", "*", operation, permission)


def test_acls_are_copied_on_request_and_only_the_links_own_are_removed():
    async def scenario(world):
        def local():
            return set(world.state.configs(ResourceType.BROKER, keyspaces.ACLS.name))

        shared, promoted, revoked = (
            rule(Kind.TOPIC, "t", Pattern.PREFIXED),
            rule(Kind.TOPIC, "t"),
            rule(Kind.TOPIC, "t2"),
        )
        denial = rule(Kind.TOPIC, "t2", permission=Permission.DENY, operation=Operation.WRITE)
        copied = [shared, promoted, revoked, denial, rule(Kind.GROUP, "billing")]
        unrelated = [rule(Kind.TOPIC, "other"), rule(Kind.GROUP, "other"), rule(Kind.CLUSTER, "kafka-cluster")]
        world.source.acls, world.source.super_users = [*copied, *unrelated], {"User:link"}
        world.source.create_topic("t2")
        await world.cluster.control.submit(
            SetConfigs(
                resource_type=ResourceType.BROKER, resource_name=keyspaces.ACLS.name, upserts={denial.text(): ""}
            )
        )
        await world.create(groups=("bill.*",))
        assert local() == {denial.text()}
        await world.apply(groups=("bill.*",), acls=True)
        await world.until(lambda: local() == {each.text() for each in copied})
        await world.start_promotion(producers_stopped=True)
        await world.reaches(t="promoted", t2="following")
        world.source.acls = []
        await world.until(lambda: local() == {each.text() for each in (shared, promoted, denial)})

    run(scenario)


def test_the_acls_of_a_group_that_reads_a_linked_topic_are_copied_unless_it_is_excluded():
    async def scenario(world):
        rules = {name: rule(Kind.GROUP, name) for name in ("billing", "excluded", "elsewhere")}
        world.source.acls, world.source.super_users = list(rules.values()), {"User:link"}
        for name in rules:
            world.source.groups[name].commit("other" if name == "elsewhere" else "t", 0, 0)
        await world.create(exclude_groups=("excluded",), acls=True)
        await asyncio.sleep(6)
        assert set(keyspaces.ACLS.read(world.state)) == {rules["billing"]}

    run(scenario)


def test_an_incomplete_list_of_groups_removes_only_the_acls_that_the_source_has_revoked():
    async def scenario(world):
        def local():
            return set(world.state.configs(ResourceType.BROKER, keyspaces.ACLS.name))

        kept, revoked, new = rule(Kind.GROUP, "b", Pattern.PREFIXED), rule(Kind.GROUP, "billing"), rule(Kind.TOPIC, "t")
        world.source.acls, world.source.super_users = [kept, revoked], {"User:link"}
        world.source.groups["billing"].commit("t", 0, 0)
        await world.create(groups=("bill.*",), acls=True)
        await world.until(lambda: local() == {kept.text(), revoked.text()})
        world.source.unlisted_groups, world.source.acls = {"billing"}, [kept, new]
        await world.until(lambda: local() == {kept.text(), new.text()})
        refused = await world.start_promotion(producers_stopped=True)
        assert [each.reason for each in refused.problems] == ["SourceUnreachable"], "the group may still read the topic"
        asyncio.get_running_loop().call_later(1, world.source.unlisted_groups.clear)
        assert (await world.start_promotion(producers_stopped=True)).is_done

    run(scenario)


def test_check_reports_what_would_be_copied_and_changes_nothing():
    async def scenario(world):
        source = world.source
        for _ in range(20):
            world.log.write([bytes(1000)] * 5)
        world.log.delete_before(50)
        source.topics["t"].configs["vendor.option"] = "1"
        source.create_topic("t-ancient").logs[0].write_old_format()
        source.create_topic("t-local")
        source.groups["billing"].commit("t", 0, 60)
        await create_local(world, "t-local")
        checked = await world.other.act(api.CheckLinkRequest(link=wanted(groups=(".*",), bytes_per_second=1000)))
        size = sum(map(len, world.log.batches))
        assert checked.topics == (
            api.CheckedTopic(name="t", partitions=1, offsets=50, size_bytes=size, dropped_configs=("vendor.option",)),
        )
        assert (checked.groups, checked.seconds, checked.can_fence) == (("billing",), round(size / 1000, 1), False)
        assert reasons(checked.problems) == [("t-local", "TopicExists"), ("t-ancient", "OldFormat")]
        assert not links.has_links(world.state)

    run(scenario)


def test_verify_accepts_gaps_and_compaction_and_finds_a_changed_batch():
    async def scenario(world):
        log, compacted = world.log, world.source.create_topic("t2", configs={"cleanup.policy": "compact"}).logs[0]
        log.delete_before(1000)
        for number in range(40):
            log.write([bytes([number]) * 100_000])
            log.skip(number % 2)
            compacted.write([(b"key", b"%d" % number), (b"%d" % (number % 30), b"")])
        log.write([b"last"])
        await world.create()
        compacted.compact()
        log.delete_before(1002)

        async def verified(**options):
            return await world.other.act(api.VerifyLinkRequest(link="old", full=True, **options))

        equal = await verified(topics=("t",))
        assert (equal.partitions, equal.batches, equal.differences, equal.next) == (1, 39, (), None)
        thinned = await verified(topics=("t2",))
        assert (thinned.batches, thinned.skipped_batches, thinned.differences) == (2, 38, ())
        changed = bytearray(log.batches[30])
        changed[-5] ^= 1
        stamp_crc(changed)
        log.batches[30] = bytes(changed)
        assert [(each.subject, each.message) for each in (await verified()).differences] == [
            ("t-0", "the batch at offset 1048 differs")
        ]
        world.source.latency_s = 4  # a call now ends before the comparison does
        parts = [await verified(topics=("t",))]
        while parts[-1].next:
            parts.append(await verified(topics=("t",), after=parts[-1].next))
        assert (len(parts) > 1, sum(each.batches for each in parts)) == (True, 30)

    run(scenario)


@pytest.mark.thorough
def test_ten_thousand_topics_are_linked_in_few_commits_and_fail_over_in_one():
    async def scenario():
        world, source = MetaWorld(nodes=3), FakeCluster()
        world.do(SetConfigs(**_FEATURES, upserts={features.TRANSACTION_VERSION: "2"}))
        for number in range(10_000):
            source.create_topic(f"t{number}")
        port = MetaPort(world)
        control = link_control_of(port, LoopClock(), Unconnected({"old:9092": source}))
        await control.act(api.LinksRequest(apply=(wanted(),)))
        running = asyncio.create_task(control.loop.run())
        await asyncio.sleep(2)
        running.cancel()
        assert sum(isinstance(each, links.LinkTopics) for each in port.submitted) == 100
        source.error = SourceUnavailable("connection refused")
        acted = await control.act(api.FailoverRequest(link="old", pattern=".*", accept_loss=True))
        assert len(acted.topics) == 10_000
        assert sum(isinstance(each, links.ChangeLinkedTopics) for each in port.submitted) == 1
        page = await control.views.status("old")
        assert (page.link.topic_states, len(page.topics), page.next) == (
            {"failing-over": 10_000},
            1000,
            sorted(source.topics)[999],
        )

    run_virtual(scenario())
