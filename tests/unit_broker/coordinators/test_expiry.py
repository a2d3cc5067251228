"""Many ids and groups that expire at once: no tick of their coordinator may hold the loop for long."""

from automq_broker.groups.messages import CommitRequest, OffsetToCommit
from automq_broker.kernel.state_machine import Now
from automq_broker.transactions import records
from automq_broker.transactions.messages import InitRequest, TransactionRecord
from fakes.coordinators.group_log import Bench
from fakes.coordinators.transaction_harness import NAME, TIMEOUT_MS, Harness

WEEK_MS = 7 * 24 * 3600 * 1000
RETENTION_MS, CHECK_MS = 20_000, 60_000


def test_idle_transactional_ids_expire_in_batches_unless_used_meanwhile() -> None:
    model = Harness()
    model.init()
    rows = [records.encode(TransactionRecord(name, model.value)) for name in (*map(str, range(449)), NAME)]
    harness = Harness(log={key: value or b"" for key, value in rows})
    harness.wait(WEEK_MS)
    assert len(harness.written) == 100
    harness.init()
    for _ in range(4):
        harness.wait(100)
    assert harness.coordinator.names() == [NAME]
    assert harness.coordinator.next_deadline() == WEEK_MS + harness.coordinator.config.expiration_check_ms


def with_groups(count: int, partitions: int) -> Bench:
    bench = Bench(offsets_retention_ms=RETENTION_MS, offsets_check_interval_ms=CHECK_MS)
    bench.checks = False
    offsets = tuple(OffsetToCommit("t", index, 7) for index in range(partitions))
    for number in range(count):
        bench.ask("commit", CommitRequest(group_id=f"g{number}", offsets=offsets))
    return bench


def test_idle_groups_expire_in_batches_and_may_commit_or_be_deleted_meanwhile() -> None:
    bench = with_groups(200, partitions=1)
    bench.advance(CHECK_MS)
    assert len(bench.coordinator.groups) == 150
    bench.commit(8, group_id="g199")
    assert not bench.ask("delete", "g198").error
    bench.advance(1000)
    assert bench.coordinator.names() == bench.reloaded().names() == ["g199"]
    bench.advance(CHECK_MS)
    assert not bench.coordinator.groups


def test_groups_with_many_offsets_expire_one_at_a_time() -> None:
    bench = with_groups(3, partitions=150)
    bench.advance(CHECK_MS)
    assert bench.coordinator.names() == ["g1", "g2"]
    bench.advance(1000)
    assert not bench.coordinator.groups


def test_an_id_whose_new_producer_waits_for_the_log_does_not_expire() -> None:
    harness = Harness()
    harness.init()
    harness.is_holding = True
    request = InitRequest(NAME, TIMEOUT_MS, None)
    harness.carry_out(harness.coordinator.on_init(request, [], harness.now))
    harness.wait(WEEK_MS)
    harness.release()
    assert harness.coordinator.names() == [NAME]


def test_transactional_id_does_not_expire_by_a_clock_in_doubt() -> None:
    harness = Harness()
    harness.init()
    harness.carry_out(harness.coordinator.on_tick(Now(WEEK_MS, harness.now.wall_ms + 2 * WEEK_MS, 2 * WEEK_MS)))
    assert harness.coordinator.names() == [NAME]
