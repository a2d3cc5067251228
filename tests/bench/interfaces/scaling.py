"""Two costs that must not grow with what is beside the job: a deletion beside a full trash, and `verify` with damage."""

import asyncio
from contextlib import ExitStack, closing
from dataclasses import replace
from itertools import count
from pathlib import Path

from automq_broker.adapters.process.event_loop import raise_open_files_limit
from automq_broker.objects.keys import DATA_PREFIX
from fakes.engine.engine_world import ENGINE_CONFIG, World
from fakes.virtual_time import run_virtual
from large.large_broker import Client
from unit_broker.engine.cleaner.cleaner_support import opened, put

from bench.comparison import Figures, Rounds, bucket_in_memory, interleave, new_broker, ratio_row, running
from bench.interfaces.meter import cpu_ms_of, run_command, wait_idle
from bench.interfaces.site import commit, create_topics, delete_topics
from bench.lanes import Bench, Lane
from bench.large_cluster.client import chunks
from bench.large_cluster.setup import scaled
from bench.outcome import Demand, Row

_GROUPS, _DELETIONS = 10, 100
_SMALL_WAL = {"s3.wal.capacity": str(64 << 20)}
_PARTITIONS = 100


def full_trash(bench: Bench) -> list[Row]:
    """The broker's CPU time to create a topic, commit offsets of ten groups in it and delete it, 100 times in a row.

    One broker has 5 000 such topics in its trash. The other starts with none.
    """
    raise_open_files_limit()
    numbers, clients, lanes = count(), {}, []

    def use_and_delete(client: Client, topics: int) -> None:
        create_topics(client, names := [f"t{next(numbers)}" for _ in range(topics)], 1)
        for group in range(_GROUPS):
            commit(client, f"group{group}", names, 1)
        delete_topics(client, names)

    def measure(lane: Lane) -> Figures:
        wait_idle(lane.process.pid)
        before = cpu_ms_of(lane.process.pid)
        for _ in range(_DELETIONS):
            use_and_delete(clients[lane.name], 1)
        return {"cpu_ms": (wait_idle(lane.process.pid) - before) / _DELETIONS}

    with ExitStack() as stack:
        for name, trashed in (("full", scaled(bench, 5000)), ("empty", 1)):
            bucket = stack.enter_context(bucket_in_memory())
            server = stack.enter_context(running(new_broker(bench, str(bucket), _SMALL_WAL))).server
            lanes.append(Lane(name=name, server=server))
            clients[name] = stack.enter_context(closing(Client(server.port, set())))
            for some in chunks(range(trashed), 500):
                use_and_delete(clients[name], len(some))
        rounds = interleave(bench, lanes, measure)
    figure = "CPU per temporary topic, with a full trash / with an empty one"
    return [ratio_row(figure, "ms", rounds, "cpu_ms", Demand(must=1.5, aim=1, is_least=False))]


def damaged_objects(bench: Bench) -> list[Row]:
    """The CPU time of `automq verify`, without its start, for 6 000 and 3 000 objects. Every second one is damaged."""
    uploads, rounds = scaled(bench, 30), Rounds(all=[], half=[])
    with bucket_in_memory() as memory:
        run_virtual(_write_damaged_buckets([memory / "half", memory / "all"], uploads))
        for name in [*rounds] * bench.rounds:
            usage = run_command(["verify", "--bucket", str(memory / name)], memory / "output", exit_code=1)
            rounds[name].append({"cpu_ms": usage.cpu_ms})
    figure = f"CPU of verify, with {uploads * _PARTITIONS} damaged objects / with half as many"
    return [ratio_row(figure, "ms", rounds, "cpu_ms", Demand(must=2.5, aim=2, is_least=False))]


async def _write_damaged_buckets(directories: list[Path], uploads: int) -> None:
    """Upload one object per partition so many times before each copy of the bucket, whose footers are then damaged.

    The engine runs on virtual time, because a real broker makes only five uploads a second.
    """
    world = World()
    async with world.life(config=replace(ENGINE_CONFIG, split_size_bytes=1)) as life:
        partitions = await opened(life, _PARTITIONS)
        for directory in directories:
            for _ in range(uploads):
                await asyncio.gather(*(put(life, each, {b"key": b"value"}) for each in partitions))
                await life.running.engine.uploader.upload_all()
            damaged = set(world.store.keys(DATA_PREFIX)[::2])
            for key, stored in world.store.objects.items():
                (directory / key).parent.mkdir(parents=True, exist_ok=True)
                (directory / key).write_bytes(stored.data[:-8] + bytes(8) if key in damaged else stored.data)
