"""A cluster with thousands of topics: how much large requests delay a producer, and what they cost beside Kafka."""

import asyncio
import time
import traceback
from collections.abc import Callable, Sequence
from contextlib import ExitStack

from automq_broker.adapters.process.event_loop import raise_open_files_limit
from bench.comparison import (
    Figures,
    Rounds,
    broker_cpu_seconds,
    bucket_in_memory,
    interleave,
    new_broker,
    ratio_row,
    running,
    warm_up,
)
from bench.lanes import Bench, Lane, kafka_peer
from bench.large_cluster.client import Client, Requests
from bench.large_cluster.scenarios import SCENARIOS, TOOLS_ROUND_S, trash_retention_s
from bench.large_cluster.setup import LargeCluster, large_cluster_of, printed, scaled
from bench.outcome import Demand, Row, not_measured

_SCENARIO_S_MAX = 90.0
_CPU_ROUND_S = 2.0
_NONE = Demand(must=0, is_least=False)


def large_cluster(bench: Bench) -> list[Row]:
    """The acks of a light producer on three brokers, during each selected scenario."""
    raise_open_files_limit()
    return asyncio.run(_run_scenarios(bench))


async def _run_scenarios(bench: Bench) -> list[Row]:
    planned_s = {"idle": bench.idle_s, "tools": bench.rounds * TOOLS_ROUND_S, "trash": trash_retention_s(bench)}
    async with large_cluster_of(bench) as large:
        for name, scenario in SCENARIOS.items():
            if bench.scenarios and name not in ("records", *bench.scenarios):
                continue
            try:
                await asyncio.wait_for(scenario(large), _SCENARIO_S_MAX + planned_s.get(name, 0))
            except Exception as problem:  # noqa: BLE001 (the other scenarios are still wanted)
                traceback.print_exc()
                large.rows.append(printed(not_measured(name, repr(problem))))
            large.client.disconnect()
        _report_totals(large)
        return large.rows


def _report_totals(large: LargeCluster) -> None:
    processes = [broker.process for broker in large.brokers]
    logs = "".join(process.log() for process in processes)
    large.report("scenarios that failed", sum(row.value is None for row in large.rows), "", _NONE)
    large.report("brokers fenced", max(0, logs.count("fenced reason=silent") - large.brokers_killed), "", _NONE)
    large.report("controller leaderships lost", logs.count("controller leadership "), "", _NONE)
    large.report("group members expired", large.members_expired + large.probe.count("expired"), "", _NONE)
    large.report("probe records refused", large.records_refused + large.probe.count("refused"), "", _NONE)
    if peaks := [process.rss_peak_bytes() >> 20 for process in processes if process.is_running]:
        large.report("peak memory of a broker", max(peaks), "MiB", None, f"of each running broker: {peaks}")


def large_requests(bench: Bench) -> list[Row]:
    """The cost of requests about all topics, on one broker beside a Kafka whose log is in memory."""
    raise_open_files_limit()
    with ExitStack() as stack:
        memory = stack.enter_context(bucket_in_memory())
        lanes = [stack.enter_context(running(new_broker(bench, str(memory / "bucket"))))]
        if bench.has_kafka:
            kafka = kafka_peer(memory / "kafka")
            kafka.start()
            stack.callback(kafka.process.kill)
            lanes.append(Lane(name="kafka", server=kafka))
        runner = stack.enter_context(asyncio.Runner())
        clients = [Client({1: lane.server.port}, logs_in=False) for lane in lanes]
        for client in clients:
            stack.callback(client.disconnect)
            runner.run(client.grow_to(scaled(bench, 1500)))
        rows, demand = [], Demand(must=1, aim=0.25, is_least=False)
        for api, build in {"Metadata": Client.metadata, "DescribeConfigs": Client.describe_configs}.items():
            rounds, note = _compare(bench, runner, lanes, clients, build)
            title = f"CPU per {api} of {len(clients[0].topics)} topics / Kafka"
            rows.append(printed(ratio_row(title, "ms", rounds, "cpu_ms", demand, note)))
        topics, groups = scaled(bench, 3000), scaled(bench, 200)
        for client in clients:
            runner.run(client.grow_to(topics))
            runner.run(client.create_groups(groups))
        rounds, note = _compare(bench, runner, lanes, clients, Client.exporter_offsets)
        title = f"CPU for kafka_exporter's OffsetFetch of {groups} groups and {topics} topics / Kafka"
        demand = Demand(must=1.5, aim=0.5, is_least=False)
        return [*rows, printed(ratio_row(title, "ms", rounds, "cpu_ms", demand, note))]


def _compare(
    bench: Bench,
    runner: asyncio.Runner,
    lanes: Sequence[Lane],
    clients: Sequence[Client],
    build: Callable[[Client], Requests],
) -> tuple[Rounds, str]:
    """Return the CPU time and duration of one repetition of the requests by round, and a note on Kafka's warm-up."""
    senders = {}
    for lane, client in zip(lanes, clients, strict=True):
        senders[lane.name] = runner.run(client.sender(build(client)))
        runner.run(senders[lane.name]())
        (response,) = client.check()
        assert len(getattr(response, "topics", None) or response.results) >= len(client.topics)

    def measure(lane: Lane) -> Figures:
        began, cpu_s, count = time.monotonic(), broker_cpu_seconds(lane), 0
        while time.monotonic() - began < max(0.2, _CPU_ROUND_S * bench.scale):
            runner.run(senders[lane.name]())
            count += 1
        return {
            "seconds": (time.monotonic() - began) / count,
            "cpu_ms": 1000 * (broker_cpu_seconds(lane) - cpu_s) / count,
        }

    note = warm_up(bench, [lanes[-1].process.pid], lambda: measure(lanes[-1])) if bench.has_kafka else ""
    rounds = interleave(bench, lanes, measure)
    for client in clients:
        client.check()
    return rounds, note
