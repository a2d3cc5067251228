"""A start time never shortens a compacted topic, and `verify` passes only a copy that is complete and healthy."""

import asyncio
import copy
from collections import Counter
from uuid import UUID

import pytest
from automq_broker.contract.admin import links as api
from automq_broker.link.control import check, promotion
from automq_broker.metadata.commands import CreateTopic
from automq_broker.metadata.links import TopicState
from automq_broker.object_plans.log_cleaning_plan import CleaningConfig
from fakes.engine.link_control_world import reasons, run, wanted

OLD_MS, START_MS = 1000, 2000
POLICIES = ("compact", "compact,delete")


def write_keys(log):
    """Write 50 keys before the start time, and 2 after it."""
    for number in range(52):
        log.write([(b"%d" % number, b"value")], timestamp=OLD_MS if number < 50 else None)


def set_policy(world, policy, **configs):
    world.source.topics["t"].configs |= {"cleanup.policy": policy, "retention.ms": "-1", **configs}


async def checked(world, **settings):
    return await world.other.act(api.CheckLinkRequest(link=wanted(**settings)))


async def verified(world, *, full=True):
    """Return the sum of all calls, as `automq link verify` does."""
    parts = []
    while not parts or parts[-1].next:
        request = api.VerifyLinkRequest(link="old", full=full, after=parts[-1].next if parts else "")
        parts.append(await world.other.act(request))
    totals = {
        "batches": sum(each.batches for each in parts),
        "differences": tuple(found for each in parts for found in each.differences),
        "skipped_offsets": sum((Counter(each.skipped_offsets) for each in parts), Counter()),
    }
    return parts[0].model_copy(update=totals)


async def problems(world, **options):
    return reasons((await verified(world, **options)).differences)


async def create_from_start_time(world, start=50):
    assert await world.apply(start_time_ms=START_MS) is None
    await world.until(lambda: "t" in world.rows())
    await asyncio.sleep(1)
    await world.until(lambda: world.copy.start_offset == start)


async def promote(world):
    assert (await world.start_promotion(producers_stopped=True)).is_done
    await world.reaches(t="promoted")


@pytest.mark.parametrize("policy", POLICIES)
@pytest.mark.parametrize("is_adopted", [False, True], ids=["new", "adopted"])
def test_a_compacted_topic_is_copied_whole_despite_a_start_time(policy, is_adopted):
    async def scenario(world):
        set_policy(world, policy)
        write_keys(world.log)
        if is_adopted:  # an empty topic that is not compacted yet
            await world.cluster.control.submit(CreateTopic(name="t", topic_id=UUID(int=7), partitions=1, created_ms=0))
        await world.create(start_time_ms=START_MS, adopt=is_adopted)
        await asyncio.sleep(10)
        assert len(await world.read()) == 52
        assert await problems(world) == []
        await promote(world)
        assert await world.read() == world.log.read()

    run(scenario)


def test_check_says_what_a_start_time_leaves_out():
    async def scenario(world):
        write_keys(world.log)
        world.log.delete_before(10)
        write_keys(world.source.create_topic("t-keys", configs={"cleanup.policy": "compact"}).logs[0])
        world.source.create_topic("t-past").logs[0].write([b"a", b"b"], timestamp=OLD_MS)
        found = await checked(world, start_time_ms=START_MS)
        assert [(each.name, each.offsets, each.skipped_offsets, each.is_compacted) for each in found.topics] == [
            ("t", 2, 40, False),
            ("t-keys", 52, 0, True),
            ("t-past", 0, 2, False),
        ]
        assert "leaves out 42 offsets of t, t-past" in found.warnings[-1].message
        assert ("", "RecordsLeftOut") not in reasons((await checked(world)).warnings)

    run(scenario)


@pytest.mark.parametrize("policy", POLICIES)
def test_a_compacted_topic_in_an_old_format_is_refused_without_advising_a_start_time(policy):
    async def scenario(world):
        set_policy(world, policy)
        world.log.write_old_format()
        world.log.write([(b"key", b"new")])
        world.log.offset_at = lambda at, plain=world.log.offset_at: 1 if isinstance(at, int) else plain(at)
        for start_time_ms in (None, START_MS):
            (refusal,) = (await checked(world, start_time_ms=start_time_ms)).problems
            assert (refusal.reason, "--from" in refusal.message) == ("OldFormat", False)
        await world.apply(start_time_ms=START_MS)
        await world.reaches(t="failed OldFormat")
        assert "only copied whole" in world.row.detail

    run(scenario)


def test_check_reads_compacted_partitions_beyond_its_sample_or_says_that_it_has_not(monkeypatch):
    async def scenario(world):
        logs = world.source.create_topic("t-keys", 70, {"cleanup.policy": "compact"}).logs
        for log in logs[:-1]:
            log.write([(b"key", b"value")])
        logs[-1].write_old_format()
        assert reasons((await checked(world)).problems) == [("t-keys", "OldFormat")]
        monkeypatch.setattr(check, "_COMPACTED_SAMPLE_S", 0)
        assert reasons((await checked(world)).warnings)[-1] == ("", "NotSampled")

    monkeypatch.setattr(check, "_SAMPLE_BYTES", 1)
    run(scenario)


@pytest.mark.parametrize("policy", POLICIES)
@pytest.mark.parametrize("is_promoted", [False, True], ids=["following", "promoted"])
def test_verify_exposes_a_compacted_topic_that_was_copied_from_a_start_time(policy, is_promoted, monkeypatch):
    async def scenario(world):
        set_policy(world, "delete")
        write_keys(world.log)
        await create_from_start_time(world)
        set_policy(world, policy)  # the copy is now what an earlier release made of a compacted topic
        await world.until(lambda: world.copy.is_compacted)
        if is_promoted:  # by an earlier release, which did not refuse it
            monkeypatch.setattr(promotion, "_check_starts", lambda *_, **__: asyncio.sleep(0))
            await promote(world)
        for full in (False, True):
            (found,) = (await verified(world, full=full)).differences
            assert (found.subject, found.reason) == ("t-0", "Missing")
            assert "begins at offset 50, and lacks the source's records from 0" in found.message
        if not is_promoted:
            assert (await world.act("recopy", "t")).is_done
            await asyncio.sleep(10)
            assert (len(await world.read()), await problems(world)) == (52, [])

    run(scenario)


def test_verify_fails_for_a_failed_topic_and_names_its_missing_records():
    async def scenario(world):
        world.log.write([b"a"] * 100)
        await world.create()
        await world.act("pause")
        await asyncio.sleep(1)
        world.log.write_old_format()
        for _ in range(10):
            world.log.write([b"b"] * 100)
        await world.act("resume")
        await world.reaches(t="failed OldFormat")
        found = (await verified(world)).differences
        assert reasons(found) == [("t-0", "Missing"), ("t", "OldFormat")]
        assert "offsets 100 to 1100" in found[0].message

    run(scenario)


@pytest.mark.parametrize(
    ("stop", "reason"),
    [
        (lambda world: world.act("pause"), "NotFollowing"),
        (lambda world: world.act("pause", "t"), "NotFollowing"),
        (lambda world: world.change(TopicState.FAILED, reason="TooLate"), "TooLate"),
    ],
    ids=["paused link", "paused topic", "failed"],
)
def test_verify_fails_for_a_stopped_copy_that_lacks_nothing(stop, reason):
    async def scenario(world):
        world.log.write([b"a"])
        await world.create()
        await stop(world)
        assert await problems(world) == [("t", reason)]

    run(scenario)


@pytest.mark.parametrize("full", [False, True], ids=["quick", "full"])
def test_verify_fails_until_the_first_copy_is_complete(full):
    async def scenario(world):
        for _ in range(30):
            world.log.write([bytes(100_000)])
        await world.apply(bytes_per_second=100_000)
        await world.until(lambda: "t" in world.rows())
        await asyncio.sleep(1)
        assert await problems(world, full=full) == [("t-0", "Missing")]
        await world.caught_up()
        assert await problems(world, full=full) == []

    run(scenario)


def test_verify_waits_for_a_healthy_copy_under_transactions_and_retention():
    async def traffic(world):
        while True:
            for log in world.source_topic.logs:
                log.write([b"a", b"b"], producer_id=7, is_transactional=True)
                log.end_transaction(7, commit=log.end % 2 == 0)
                log.delete_before(max(0, log.end - 100))
            await asyncio.sleep(0.2)

    async def scenario(world):
        await world.create()
        world.source.latency_s = 0.3
        writing = asyncio.create_task(traffic(world))
        await asyncio.sleep(1)
        for _ in range(10):
            ends = [log.end for log in world.source_topic.logs]
            assert await problems(world) == []
            assert all(world.engine.partition("t", at).log.high_watermark >= end for at, end in enumerate(ends))
        assert world.log.start > 0
        writing.cancel()

    run(scenario, partitions=2)


def test_verify_accepts_what_our_cleaner_has_removed():
    async def scenario(world):
        set_policy(world, "compact", **{"segment.ms": "1"})
        for number in range(10):
            world.log.write([(b"key", b"%d" % number)], timestamp=OLD_MS)
        world.log.write([(b"key", b"last")])
        await world.create(start_time_ms=START_MS)
        await world.engine.uploader.upload_all()
        await asyncio.sleep(2)
        await world.engine.cleaner.run_once(CleaningConfig(object_age_ms_max=1))
        found = await verified(world)
        assert (found.batches, found.skipped_batches, found.differences) == (1, 10, ())

    run(scenario)


def test_verify_counts_what_it_does_not_compare_and_follows_the_start_time():
    async def scenario(world):
        write_keys(world.log)
        for _ in range(40):
            world.log.write([bytes(1000)] * 100)
        await create_from_start_time(world)
        await world.caught_up()
        found = await verified(world)
        assert (found.batches, found.skipped_offsets, found.differences) == (42, {"BeforeStartTime": 50}, ())
        assert 0 < (await verified(world, full=False)).skipped_offsets["Quick"] < 2000
        await world.apply(start_time_ms=world.source.now_ms + 1)
        assert (await verified(world)).batches == 42
        await world.apply()
        assert await problems(world) == [("t-0", "Missing")]
        assert reasons((await world.start_promotion(producers_stopped=True)).problems) == [("t", "Missing")]

        await world.apply(start_time_ms=START_MS)
        await promote(world)
        await world.apply()
        found = await verified(world)
        assert (found.batches, found.skipped_offsets, found.differences) == (42, {"DeletedHere": 50}, ())
        world.log.delete_before(52)
        found = await verified(world)
        assert (found.batches, found.skipped_offsets, found.differences) == (40, {"DeletedAtSource": 2}, ())

    run(scenario)


@pytest.mark.parametrize("reason", ["StrayWrites", "RecordsLost"])
def test_verify_fails_for_records_of_the_source_after_the_cut(reason):
    async def scenario(world):
        world.log.write([b"a"])
        await world.create()
        if reason == "StrayWrites":
            await promote(world)
        else:
            await world.other.act(api.FailoverRequest(link="old", topics=("t",), accept_loss=True))
            await world.reaches(t="promoted")
        assert await problems(world) == []
        world.log.write([b"late"])
        assert await problems(world) == [("t-0", reason)]

    run(scenario)


def test_verify_reports_topics_and_partitions_without_a_copy():
    async def scenario(world):
        for name in ("t-dropped", "t-local"):
            world.source.create_topic(name)
        local = CreateTopic(name="t-local", topic_id=UUID(int=7), partitions=1, created_ms=0)
        await world.cluster.control.submit(local)
        await world.create()
        await world.act("drop", "t-dropped")
        world.source.create_topic("t-new")
        world.source.add_partitions("t", 1)
        found = await verified(world)
        assert reasons(found.differences) == [("t-local", "TopicExists"), ("t-new", "NotLinked"), ("t", "Missing")]
        assert found.dropped_topics == ("t-dropped",)

    run(scenario)


def test_a_shortened_topic_that_is_compacted_is_promoted_only_after_a_new_copy():
    async def scenario(world):
        set_policy(world, "delete")
        write_keys(world.log)
        await create_from_start_time(world)
        set_policy(world, "compact")
        await world.until(lambda: world.copy.is_compacted)
        assert reasons((await world.start_promotion(producers_stopped=True)).problems) == [("t", "Missing")]
        await world.act("recopy", "t")
        await asyncio.sleep(15)
        await promote(world)
        assert len(await world.read()) == 52

    run(scenario)


@pytest.mark.thorough
def test_verify_ends_although_a_partition_grows_faster_than_it_is_compared():
    async def write_steadily(log):
        while True:
            log.write([bytes(400_000)])
            await asyncio.sleep(0.04)

    async def scenario(world):
        await world.create()
        for _ in range(60):
            world.log.write([bytes(400_000)])
        await asyncio.sleep(1)
        world.source.latency_s = 0.3
        writer = asyncio.create_task(write_steadily(world.log))
        async with asyncio.timeout(15):
            result = await verified(world)
        writer.cancel()
        assert result.differences == ()
        assert result.batches >= 60

    run(scenario)


def test_a_copy_that_lacks_undeleted_records_is_not_promoted():
    async def scenario(world):
        write_keys(world.log)
        await world.create()
        before = copy.copy(vars(world.log)), list(world.log.batches)
        world.log.delete_before(50)
        await world.until(lambda: world.copy.start_offset == 50)
        vars(world.log).update(before[0], batches=before[1])
        refused = await world.start_promotion(producers_stopped=True)
        assert reasons(refused.problems) == [("t", "Missing")]

    run(scenario)
