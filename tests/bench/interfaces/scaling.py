"""Two costs that must not grow with what is beside the job: a deletion beside a full trash, and `verify` with damage."""

import shutil
import time
from contextlib import ExitStack, closing
from itertools import count
from pathlib import Path

from automq_broker.adapters.process.event_loop import raise_open_files_limit
from automq_broker.wire.records import Record, encode_batch
from fakes.processes.child_process import wait_until
from large.large_broker import Client, errors, until

from bench.comparison import Figures, Rounds, bucket_in_memory, interleave, new_broker, ratio_row, running
from bench.interfaces.meter import cpu_ms_of, run_command, wait_idle
from bench.interfaces.site import commit, create_topics, delete_topics
from bench.lanes import Bench, Lane
from bench.large_cluster.client import chunks
from bench.large_cluster.setup import scaled
from bench.outcome import Demand, Row

_GROUPS, _DELETIONS = 10, 100
_SMALL_WAL = {"s3.wal.capacity": str(64 << 20)}
_PARTITIONS = 10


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
    """The CPU time of `automq verify`, without its start, for 2 000 and 1 000 objects. Every second one is damaged.

    Each object has ranges of ten partitions.
    """
    objects = scaled(bench, 1000)
    with bucket_in_memory() as memory:
        with (
            running(new_broker(bench, str(memory / "live"), _SMALL_WAL | {"s3.wal.upload.threshold": "1"})) as lane,
            closing(Client(lane.server.port, set())) as client,
        ):
            create_topics(client, ["t"], _PARTITIONS)
            for name in ("half", "all"):
                for _ in range(objects):
                    _upload_one_object(client, lane)
                wait_idle(lane.process.pid)
                _damage(shutil.copytree(memory / "live", memory / name))
        rounds: Rounds = {"all": [], "half": []}
        for name in [*rounds] * bench.rounds:
            usage = run_command(["verify", "--bucket", str(memory / name)], memory / "output", exit_code=1)
            rounds[name].append({"cpu_ms": usage.cpu_ms})
    figure = f"CPU of verify, with {objects} damaged objects / with half as many"
    return [ratio_row(figure, "ms", rounds, "cpu_ms", Demand(must=2.5, aim=2, is_least=False))]


def _upload_one_object(client: Client, lane: Lane) -> None:
    batch = bytes(encode_batch([Record(timestamp=int(time.time() * 1000), key=None, value=b"v")]))
    data = [{"name": "t", "partition_data": [{"index": index, "records": batch} for index in range(_PARTITIONS)]}]
    until(lambda: not errors(client.ask("Produce", 11, acks=-1, timeout_ms=60_000, topic_data=data)))
    wait_until(lambda: not lane.server.status()["wal"]["waiting_for_upload_bytes"], 60, "the upload", every_s=0.002)


def _damage(bucket: Path) -> None:
    """Overwrite the end of the footer of every second data object."""
    for file in sorted(bucket.glob("data/*/*"))[::2]:
        file.write_bytes(file.read_bytes()[:-8] + bytes(8))
