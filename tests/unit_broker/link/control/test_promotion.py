"""A cut-over fences the source and promotes all its topics or none, whatever fails on the way."""

import asyncio

import pytest
from automq_broker.contract.admin import links as api
from automq_broker.kernel.errors import NotMine
from automq_broker.link.control.fence import allow_rule, deny_rule
from automq_broker.link.source import SourceDenied, SourceUnavailable
from automq_broker.metadata import keyspaces
from automq_broker.metadata.commands import DeleteTopic
from automq_broker.metadata.links import TopicState
from automq_broker.security.acls import Acl, Kind, Operation, Pattern, Permission
from fakes.engine.link_control_world import reasons, run
from fakes.engine.link_world import OWN_ID
from fakes.engine.moves_world import one_batch

STEPS = {
    "draining": lambda world: world.row.state is TopicState.DRAINING,
    "fenced": lambda world: deny_rule("t") in world.source.acls,
    "sealing": lambda world: world.row.may_seal,
    "sealed": lambda world: world.row.is_sealed(1),
}


async def fenceable(world, **settings):
    """Link a source that has an authorizer and allows by default."""
    world.source.acls = []
    world.source.broker_configs["allow.everyone.if.no.acl.found"] = "true"
    world.log.write([b"direct"])
    await world.create(**settings)


async def at_step(world, step):
    async with asyncio.timeout(10):
        while not STEPS[step](world):
            await asyncio.sleep(0.0002)


async def produce_until(world, is_over, acked):
    """Send numbered batches, five at a time. Like an idempotent producer, send again from the first that failed."""
    while not is_over():
        numbers = range(len(acked), len(acked) + 5)
        node = world.node
        answers = [world.send(one_batch(b"%d" % each, producer=OWN_ID, sequence=each)) for each in numbers]
        while world.node is node and not all(each.done() for each in answers):
            await asyncio.sleep(0.02)
        for answer in answers:
            if not answer.done() or answer.result().error_code:
                break
            acked.append(answer.result().base_offset)
        await asyncio.sleep(0.2)


async def _source_is_away(world):
    world.source.error = SourceUnavailable("connection refused")
    await asyncio.sleep(3)
    world.source.error = None


FAILURES = {
    "controller": lambda world: world.elect(),
    "leader": lambda world: world.restart(),
    "source": _source_is_away,
}


@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("failure", FAILURES)
def test_a_failure_at_any_step_loses_doubles_and_reorders_nothing(failure, step):
    async def scenario(world):
        await fenceable(world)
        acked, is_over = [], False
        producing = asyncio.create_task(produce_until(world, lambda: is_over, acked))
        await world.until(lambda: len(acked) >= 5)
        assert (await world.start_promotion()).is_done
        await at_step(world, step)
        if failure == "leader":
            producing.cancel()
        await FAILURES[failure](world)
        if failure == "leader":
            producing = asyncio.create_task(produce_until(world, lambda: is_over, acked))
        await world.reaches(t="promoted")
        before = len(acked)
        await world.until(lambda: len(acked) >= before + 10)
        is_over = True
        await producing
        assert await world.values() == [b"direct", *(b"%d" % each for each in range(len(acked)))]
        assert acked == list(range(1, len(acked) + 1))
        assert world.row.cut_offsets == (world.log.end,)
        assert not world.source.allows("User:app", Operation.WRITE, "t")

    run(scenario)


@pytest.mark.parametrize("is_applied", [False, True])
@pytest.mark.parametrize("command", [1, 2])
def test_a_new_controller_continues_after_a_crash_at_each_commit(command, is_applied):
    async def scenario(world):
        await fenceable(world)
        world.fate.dies_at, world.fate.applied = world.fate.count + command, is_applied
        await world.start_promotion()
        await world.until(lambda: world.fate.is_dead)
        await world.elect()
        await world.reaches(t="promoted")
        assert world.source.acls == [allow_rule("t"), deny_rule("t")]

    run(scenario)


def test_a_bucket_outage_ends_the_cut_over_at_its_timeout_and_lifts_the_fence():
    async def scenario(world):
        await fenceable(world)
        uploads = asyncio.Event()
        upload = world.engine.trimmer.upload_with_others

        async def held_upload(*streams):
            await uploads.wait()
            await upload(*streams)

        world.engine.trimmer.upload_with_others = held_upload
        await world.start_promotion(timeout_seconds=3)
        await world.reaches(t="following Timeout")
        assert "Not copied to the end in time: t-0" in world.row.detail
        await world.until(lambda: not world.source.acls and not world.row.has_fenced_source)
        uploads.set()
        world.log.write([b"later"])
        await world.assert_equal()

    run(scenario)


@pytest.mark.parametrize("delay_s", [0.0, 0.3, 0.49, 0.5, 0.501, 0.502, 0.503, 0.51, 0.7])
def test_of_an_abort_and_the_last_commit_exactly_one_succeeds(delay_s):
    async def scenario(world):
        await fenceable(world)
        await world.start_promotion()
        await at_step(world, "sealed")
        await asyncio.sleep(delay_s)
        try:
            is_aborted = (await world.act("abort", "t")).is_done
        except NotMine:
            is_aborted = False
        await asyncio.sleep(2)
        assert world.states() == {"t": "following Aborted" if is_aborted else "promoted"}
        assert world.source.allows("User:app", Operation.WRITE, "t") == is_aborted
        assert delay_s not in (0.0, 0.7) or is_aborted == (delay_s == 0.0)

    run(scenario)


def test_a_super_users_write_cancels_the_cut_over_before_the_last_check_and_is_reported_after_it():
    async def scenario(world):
        await fenceable(world)
        await world.start_promotion()
        await at_step(world, "sealed")
        world.log.write([b"in time"])
        await world.reaches(t="following SourceWritten")
        await world.assert_equal()
        await world.start_promotion()
        await world.reaches(t="promoted")
        assert (await world.status()).link.stray_offsets == 0
        world.log.write([b"too", b"late"])
        assert (await world.status()).topics[0].stray_offsets == 2
        await world.until(lambda: world.gauges()["automq_link_stray_offsets",] == 2)
        assert 0.5 <= world.gauges()["automq_link_cutover_seconds",] < 2

    run(scenario)


def test_topics_are_promoted_together_or_not_at_all():
    async def scenario(world):
        world.source.create_topic("t2").logs[0].write([b"open"], producer_id=7, is_transactional=True)
        await fenceable(world)
        started = await world.start_promotion("t", "t2")
        assert reasons(started.warnings) == [("t2", "OpenTransaction")]
        await at_step(world, "sealed")
        await asyncio.sleep(1)
        assert world.states() == {"t": "draining", "t2": "draining"}
        world.source.add_partitions("t", 1)
        await world.reaches(t="following PartitionsAdded", t2="following PartitionsAdded")
        await world.until(lambda: len(world.streams) == 2)
        await asyncio.sleep(1)
        assert (await world.start_promotion("t", "t2")).is_done
        world.source.log("t2").truncate(0)
        await world.reaches(t="following TopicFailed", t2="failed Diverged")
        await world.until(lambda: not world.source.acls)

    run(scenario)


def test_the_leaders_seal_only_when_every_source_broker_applies_the_fence():
    async def scenario(world):
        await fenceable(world)
        world.source.stale_acls[2] = []
        await world.start_promotion()
        await asyncio.sleep(8)
        assert not world.row.may_seal
        world.source.stale_acls.clear()
        await world.reaches(t="promoted")

    run(scenario)


@pytest.mark.parametrize(
    ("allows", "reported", "super_users", "is_opened"),
    [
        (True, {"allow.everyone.if.no.acl.found": "true"}, set(), True),
        (True, {"allow.everyone.if.no.acl.found": None}, set(), True),
        (False, {"allow.everyone.if.no.acl.found": None}, {"User:link"}, False),
        (False, {}, {"User:link"}, False),
    ],
    ids=["reported", "hidden", "hidden and closed", "unset"],
)
def test_the_fence_neither_locks_readers_out_nor_lets_new_ones_in(allows, reported, super_users, is_opened):
    async def scenario(world):
        source = world.source
        source.acls, source.allows_by_default, source.broker_configs, source.super_users = (
            [],
            allows,
            reported,
            super_users,
        )
        await world.create()
        readers = set()
        source.on_call = lambda _: readers.add(source.allows("User:reader", Operation.READ, "t"))
        await world.start_promotion()
        await world.reaches(t="promoted")
        assert readers == {is_opened}
        assert source.acls == [allow_rule("t")] * is_opened + [deny_rule("t")]

    run(scenario)


def test_the_fence_is_not_copied_and_a_users_own_rule_is_not_lifted():
    async def scenario(world):
        world.source.create_topic("t2").logs[0].write([b"open"], producer_id=7, is_transactional=True)
        await fenceable(world, acls=True)
        own = [
            Acl(Kind.TOPIC, "t2", Pattern.LITERAL, "User:link", "*", Operation.READ, Permission.ALLOW),
            deny_rule("t2"),
        ]
        world.source.acls = list(own)
        await world.start_promotion("t", "t2")
        await asyncio.sleep(12)
        assert set(world.state.configs(4, keyspaces.ACLS.name)) == {each.text() for each in own}
        await world.act("abort")
        await world.until(lambda: world.source.acls == own)

    run(scenario)


def test_a_cut_over_that_cannot_be_safe_does_not_start():
    async def scenario(world):
        await world.create()

        async def problems(*topics, **options):
            acted = await world.start_promotion(*topics, **options)
            assert not acted.is_done
            assert world.states() == {"t": "following"}
            return reasons(acted.problems)

        assert await problems() == [("", "NoFence")]
        assert await problems("t", "other") == [("other", "NotLinked")]
        assert await problems(producers_stopped=True, dry_run=True) == []
        group = world.source.groups["billing"]
        group.members, group.topics = 1, {"t"}
        assert await problems(producers_stopped=True) == [("billing", "GroupActive")]
        group.topics = set()  # it rebalances
        group.commit("t", 0, 0)
        await world.apply(exclude_groups=("billing",))
        assert await problems(producers_stopped=True) == [("billing", "GroupActive")]
        group.members = 0
        world.log.elect(-1)
        world.log.write([b"unreadable"])
        await asyncio.sleep(6)
        assert await problems(producers_stopped=True) == [("t", "Lagging")]
        world.source.error = SourceUnavailable("connection refused")
        assert await problems(producers_stopped=True) == [("", "SourceUnreachable")]

    run(scenario)


@pytest.mark.parametrize("dry_run", [True, False])
@pytest.mark.parametrize(
    ("kind", "operation", "problems", "warnings"),
    [
        (Kind.CLUSTER, Operation.ALTER, [("", "NoFence")], []),
        (Kind.TOPIC, Operation.READ, [("t", "SourceRefused")], []),
        (Kind.TOPIC, Operation.DESCRIBE_CONFIGS, [], [("t", "SourceRefused")]),
    ],
)
def test_a_right_that_the_login_lacks_is_reported_before_the_cut_over(kind, operation, problems, warnings, dry_run):
    async def scenario(world):
        await fenceable(world)
        name = "t" if kind is Kind.TOPIC else "kafka-cluster"
        everything = allow_rule(name)._replace(kind=kind)
        world.source.acls = [everything, everything._replace(operation=operation, permission=Permission.DENY)]
        acted = await world.start_promotion(dry_run=dry_run)
        assert (reasons(acted.problems), reasons(acted.warnings)) == (problems, warnings)
        assert acted.is_done == (not problems and not dry_run)
        if kind is Kind.CLUSTER:
            assert (await world.start_promotion(producers_stopped=True)).is_done

    run(scenario)


def test_a_login_that_may_not_create_acls_ends_the_cut_over_at_once():
    async def scenario(world):
        await fenceable(world)

        def deny(call):
            if call in ("create_acls", "delete_acls"):
                raise SourceDenied("the login needs Alter on the cluster")

        world.source.on_call = deny
        await world.start_promotion()
        await world.reaches(timeout_s=1, t="following SourceRefused")
        await world.until(lambda: not world.row.has_fenced_source)

    run(scenario)


def test_a_promoted_topic_that_is_deleted_here_is_not_copied_again():
    async def scenario(world):
        await world.create()
        await world.start_promotion(producers_stopped=True)
        await world.reaches(t="promoted")
        await asyncio.sleep(0.5)
        await world.cluster.control.submit(DeleteTopic(topic_id=world.topic.topic_id, now_ms=0))
        await asyncio.sleep(12)
        assert world.topic is None

    run(scenario)


@pytest.mark.parametrize("failure", ["controller", "leader"])
def test_a_failover_reports_its_loss_waits_for_consent_and_survives_a_crash(failure):
    async def scenario(world):
        world.log.write([b"kept"])
        world.log.write([b"open"], producer_id=7, is_transactional=True)
        await world.create()
        world.source.error = SourceUnavailable("connection refused")
        await asyncio.sleep(20)
        request = api.FailoverRequest(link="old", pattern=".*")
        report = await world.other.act(request)
        assert not report.is_done
        assert reasons(report.warnings) == [("t", "RecordsLost"), ("t", "TransactionsAborted"), ("", "OffsetsSkipped")]
        assert "in the last 2" in report.warnings[0].message
        assert world.states() == {"t": "following"}
        assert (await world.other.act(request.model_copy(update={"accept_loss": True}))).is_done
        await FAILURES[failure](world)
        await world.reaches(t="promoted")
        assert not (await world.send(one_batch(b"new"))).error_code
        assert [each.value for each in await world.read(committed=True)] == [b"kept", b"new"]

    run(scenario)
