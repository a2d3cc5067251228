"""Metrics: the contract, the text for Prometheus, the figures of requests, buckets and groups."""

import asyncio
import re
from collections.abc import Iterator, Sequence
from types import SimpleNamespace

import pytest
from automq_broker.adapters.bucket.metered import MeteredBucket
from automq_broker.admin import broker_samples, exposition
from automq_broker.admin.exposition import Metrics
from automq_broker.admin.http import Request, Response
from automq_broker.admin.loop_lag import LoopLagMonitor
from automq_broker.admin.pages import build_routes, plain
from automq_broker.admin.request_meters import RequestMeters
from automq_broker.concurrency.time_slicer import SLICE_COST, run_sliced
from automq_broker.contract import metrics as contract
from automq_broker.contract.histogram import SECONDS, Histogram
from automq_broker.contract.metrics import METRICS, Kind, Metric, Sample, Total
from automq_broker.kernel.errors import Bug
from automq_broker.kernel.steps import Steps
from automq_broker.metadata.state import State
from automq_broker.network.config import ConnectionRow
from automq_broker.ports import BucketDenied, BucketUnavailable, NotFound, PartialDeleteDenied
from fakes.protocol.network_client import HandClock
from fakes.storage.memory_bucket import Faults, MemoryBucket
from fakes.virtual_time import run_virtual
from prometheus_client.parser import text_string_to_metric_families


def _text(samples: list[Sample]) -> dict[str, float]:
    """Every line of the page that is ours: name with labels -> value."""
    found = {}
    for family in text_string_to_metric_families(Metrics().text(samples).decode()):
        for sample in family.samples:
            if sample.name.startswith("automq"):
                found[f"{sample.name}{sorted(sample.labels.items())}"] = sample.value
    return found


@pytest.mark.parametrize("metric", METRICS, ids=lambda metric: metric.name)
def test_the_contract_keeps_prometheus_conventions(metric: Metric) -> None:
    assert re.fullmatch(r"automq_[a-z_]+", metric.name)
    assert metric.name.endswith("_total") == (metric.kind is Kind.COUNTER)
    assert metric.meaning.endswith(".")
    assert len({other.name for other in METRICS}) == len(METRICS)


def test_every_kind_of_metric_is_written_so_that_prometheus_reads_it() -> None:
    histogram = Histogram()
    for value in (0.00005, 0.0001, 0.003, 100):
        histogram.observe(value)
    lines = _text(
        [
            Sample(contract.REQUESTS, 7, ("Fetch",)),
            Sample(contract.IN_FLIGHT_BYTES, 9),
            Sample(contract.CONTROLLER_COMMIT_DURATION, Total(3, 0.5)),
            Sample(contract.REQUEST_DURATION, histogram.distribution(), ('a"b\n',)),
        ]
    )
    assert lines["automq_requests_total[('api', 'Fetch')]"] == 7
    assert lines["automq_in_flight_bytes[]"] == 9
    assert (lines["automq_controller_commit_seconds_count[]"], lines["automq_controller_commit_seconds_sum[]"]) == (
        3,
        0.5,
    )
    assert lines["automq_request_duration_seconds_bucket[('api', 'a\"b\\n'), ('le', '0.0001')]"] == 2
    assert lines["automq_request_duration_seconds_bucket[('api', 'a\"b\\n'), ('le', '+Inf')]"] == 4
    assert lines["automq_request_duration_seconds_count[('api', 'a\"b\\n')]"] == 4


def test_a_metric_outside_the_contract_is_a_bug() -> None:
    with pytest.raises(Bug, match="automq_mine"):
        Metrics().text([Sample(Metric("automq_mine", Kind.GAUGE, "Mine."), 1)])


def test_the_page_has_the_process_too() -> None:
    page = Metrics().text([]).decode()
    assert "process_resident_memory_bytes" in page
    assert "python_info" in page


def test_a_histogram_counts_a_value_on_a_bound_below_it() -> None:
    histogram = Histogram()
    for bound in SECONDS:
        histogram.observe(bound)
    assert histogram.counts == [1] * len(SECONDS) + [0]
    assert histogram.count == len(SECONDS)


def test_requests_and_connections_are_counted() -> None:
    meters = RequestMeters()
    meters.connection_opened("A")
    meters.connection_opened("A")
    meters.connection_closed("A", "idle")
    meters.connection_refused("A", "max.connections")
    meters.request_done(1, 0.002, 100, 1000)
    meters.request_done(1, 0.2, 100, 0)
    meters.request_failed(-1, "bad frame length")
    lines = _text(list(meters.samples()))
    assert lines["automq_requests_total[('api', 'Fetch')]"] == 2
    assert lines["automq_request_bytes_total[('api', 'Fetch')]"] == 200
    assert lines["automq_network_bytes_total[('direction', 'out')]"] == 1000
    assert lines["automq_request_errors_total[('api', 'unknown'), ('reason', 'bad frame length')]"] == 1
    assert lines["automq_connections[('listener', 'A')]"] == 1
    assert lines["automq_connections_refused_total[('listener', 'A'), ('reason', 'max.connections')]"] == 1


def test_a_metered_bucket_counts_calls_errors_and_bytes() -> None:
    async def scenario() -> MeteredBucket:
        bucket = MeteredBucket(MemoryBucket())
        etag = await bucket.put("a", [b"12", b"345"])
        await bucket.put_if_match("a", b"1234", etag)
        assert bytes(await bucket.get("a")) == b"1234"
        assert (await bucket.get_with_etag("a"))[0] == b"1234"
        with pytest.raises(NotFound):
            await bucket.get("b")
        assert (await bucket.head("a")).size == 4
        assert len(await bucket.list("")) == 1
        await bucket.delete_many(["a"])
        await bucket.close()
        return bucket

    lines = _text(list(asyncio.run(scenario()).samples()))
    assert lines["automq_bucket_requests_total[('kind', 'get'), ('result', 'ok')]"] == 2
    assert lines["automq_bucket_requests_total[('kind', 'get'), ('result', 'NotFound')]"] == 1
    assert lines["automq_bucket_bytes_total[('direction', 'in')]"] == 8
    assert lines["automq_bucket_bytes_total[('direction', 'out')]"] == 9
    assert lines["automq_bucket_request_duration_seconds_count[('kind', 'put')]"] == 1


@pytest.mark.parametrize(("trouble", "words"), [("outage", "the bucket fails"), ("denied", "the bucket denies access")])
def test_a_bucket_outage_and_its_end_are_logged_once_unless_it_is_short(
    trouble: str, words: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def fail_for(bucket: MeteredBucket, faults: Faults, seconds: int) -> None:
        setattr(faults, trouble, True)
        for _ in range(seconds):
            with pytest.raises((BucketUnavailable, BucketDenied)):
                await bucket.list("")
            await asyncio.sleep(1)
        setattr(faults, trouble, False)
        await bucket.list("")

    async def scenario() -> None:
        faults = Faults()
        bucket = MeteredBucket(MemoryBucket(faults=faults))
        await fail_for(bucket, faults, 3)
        assert not caplog.records
        await fail_for(bucket, faults, 20)

    with caplog.at_level("INFO"):
        run_virtual(scenario())
    assert [record.message for record in caplog.records] == [words, "the bucket works again"]
    assert [record.seconds for record in caplog.records] == [5, 20]  # type: ignore[attr-defined]


def test_a_denied_delete_is_no_bucket_denial_unless_all_deletes_are_denied() -> None:
    class Keeps(MemoryBucket):
        async def delete_many(self, keys: Sequence[str]) -> None:
            raise PartialDeleteDenied("delete a: 403 AccessDenied", frozenset("a"))

    async def scenario() -> None:
        bucket = MeteredBucket(Keeps())
        for keys, denial in (
            (["a", "b"], None),
            (["a"], "the bucket denies access: delete: delete a: 403 AccessDenied"),
        ):
            with pytest.raises(PartialDeleteDenied):
                await bucket.delete_many(keys)
            assert bucket.denial == denial

    asyncio.run(scenario())


class _Groups:
    def __init__(self, rows: int) -> None:
        self._rows = rows

    def committed_offsets(self) -> Iterator[tuple[str, str, int, int]]:
        for row in range(self._rows):
            yield "g", "t", row, 10 * row

    def statistics(self) -> dict[str, int]:
        return {"groups_stable": 1, "groups_empty": 0, "members": 3, "shards": 50, "offsets": self._rows}


def test_transaction_metrics_show_states_and_consumer_wait_time() -> None:
    figures = {"transactions_ongoing": 2, "shards_active": 50, "markers_unconfirmed": 7}
    transactions = SimpleNamespace(statistics=lambda: figures, oldest_ms=lambda: 1_000)
    lines = _text(list(broker_samples.transaction_samples(transactions, 61_000)))
    assert lines["automq_transactions[('state', 'ongoing')]"] == 2
    assert lines["automq_transaction_partitions[('state', 'active')]"] == 50
    assert lines["automq_transaction_markers_unconfirmed[]"] == 7
    assert lines["automq_transaction_oldest_seconds[]"] == 60


def test_lag_is_the_distance_to_the_end_and_absent_beyond_it() -> None:
    ends = {0: 7, 1: 5}
    lines = _text(
        list(broker_samples.group_samples(_Groups(3), lambda topic, partition: ends.get(partition), State("c")))
    )
    lag = "automq_group_lag_records[('group', 'g'), ('partition', '%d'), ('topic', 't')]"
    assert lines[lag % 0] == 7
    assert lag % 1 not in lines
    assert lag % 2 not in lines
    assert lines["automq_groups[('state', 'stable')]"] == 1
    assert lines["automq_group_members[]"] == 3
    assert lines["automq_group_lag_omitted[]"] == 0


def test_partition_offsets_are_reported_by_their_leader_in_bounded_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(broker_samples, "LAG_ROWS_MAX", 3)
    lines = _text(list(broker_samples.end_samples([("t", 0, 0), ("t", 1, 7)])))
    assert lines["automq_partition_end_offset[('partition', '1'), ('topic', 't')]"] == 7
    assert lines["automq_partition_end_omitted[]"] == 0
    lines = _text(list(broker_samples.end_samples([("t", number, 100) for number in range(5)])))
    assert sum(name.startswith("automq_partition_end_offset") for name in lines) == 3
    assert lines["automq_partition_end_omitted[]"] == 2


def test_rows_of_lag_are_bounded_and_the_rest_is_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(broker_samples, "LAG_ROWS_MAX", 5)
    lines = _text(list(broker_samples.group_samples(_Groups(8), lambda *_: 100, State("c"))))
    assert lines["automq_group_lag_omitted[]"] == 3
    assert sum(name.startswith("automq_group_lag_records") for name in lines) == 5


def test_the_loop_watch_notices_a_blocked_loop() -> None:
    import time

    async def scenario() -> float:
        watch = LoopLagMonitor(HandClock())
        task = asyncio.create_task(watch.run())
        await asyncio.sleep(0.2)
        time.sleep(0.2)  # noqa: ASYNC251 - it is what the test is about
        await asyncio.sleep(0.05)
        task.cancel()
        (sample,) = watch.samples()
        return sample.value.sum  # type: ignore[union-attr]

    assert asyncio.run(scenario()) > 0.1


def _get(routes, path: str) -> Response:
    async def ask() -> Response:
        answer = routes["GET", path](Request(method="GET", path=path, query={}, headers={}))
        return answer if isinstance(answer, Response) else await answer

    return asyncio.run(ask())


def test_the_pages_report_the_brokers_state() -> None:
    state: dict[str, str | None] = {"healthy": None, "ready": "recovering the write-ahead log"}
    metrics = Metrics()
    metrics.add_source(lambda: [Sample(contract.READY, 0)])
    routes = build_routes(
        why_unhealthy=lambda: state["healthy"],
        why_not_ready=lambda: state["ready"],
        metrics=metrics,
        status=lambda _: {"node": 1, "rows": [Sample(contract.READY, 1)], "set": {3}},
    )
    assert (_get(routes, "/healthz").status, _get(routes, "/healthz").body) == (200, b"ok\n")
    assert (_get(routes, "/readyz").status, _get(routes, "/readyz").body) == (503, b"recovering the write-ahead log\n")
    assert b"\nautomq_ready 0.0\n" in _get(routes, "/metrics").body
    assert b'"node": 1' in _get(routes, "/status").body
    assert b"GET /metrics" in _get(routes, "/").body


def test_rows_of_connections_fit_into_json() -> None:
    row = ConnectionRow(
        id=1, listener="A", peer="h:1", principal="p", client_id="c", software="", age_s=1.0, idle_s=0.5, requests=1,
        bytes_in=1, bytes_out=2, in_flight=0, unsent_bytes=0, blocked=("unsent",),
    )  # fmt: skip
    assert plain({"connections": (row,)})["connections"][0]["blocked"] == ["unsent"]


def test_rendering_in_steps_gives_the_text_of_prometheus_client() -> None:
    names = ["plain", "{0} <1> %s é", 'a"b', "a\\b", "a\nb"]
    for metric in (contract.GROUP_LAG, contract.CONNECTIONS_CLOSED):
        samples = [
            Sample(metric, 3**row / 2, (name, str(row), "last")[: len(metric.labels)])
            for name in names
            for row in range(70)
        ]
        assert Metrics().text(samples).startswith(exposition._text(metric, samples) + b"# HELP")


def test_a_selection_waits_for_no_large_source_and_no_other_job() -> None:
    def endless() -> Steps[list[Sample]]:
        while True:
            yield SLICE_COST

    async def scenario() -> bytes:
        metrics = Metrics()
        metrics.add_source(lambda: [Sample(contract.READY, 1), Sample(contract.WAL_USED, 2)])
        metrics.add_large_source(endless)
        routes = build_routes(
            why_unhealthy=lambda: None, why_not_ready=lambda: None, metrics=metrics, status=lambda _: {}
        )

        def scrape(**query):
            return routes["GET", "/metrics"](Request(method="GET", path="/metrics", query=query, headers={}))

        jobs = [asyncio.create_task(each) for each in (scrape(), *(run_sliced(endless()) for _ in range(8)))]
        await asyncio.sleep(0)
        response = await asyncio.wait_for(scrape(only="automq_ready,unknown"), 5)
        assert not any(each.done() for each in jobs)
        return response.body

    assert asyncio.run(scenario()).splitlines()[2:] == [b"automq_ready 1.0"]
