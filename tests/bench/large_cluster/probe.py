"""A process with a light producer and a group member for each broker, and the reader of its output.

The producer does not wait for an ack before its next record, so a stall counts for every record that it delays.
"""

import asyncio
import itertools
import math
import sys
import time
from pathlib import Path

from automq_broker.wire.records import Record, encode_batch
from fakes.processes.child_process import ChildProcess

from bench.large_cluster.connection import connect, request

TOPIC = "probe"
"""Its partition n is on broker n + 1."""
_PERIOD_S = 0.02
_SESSION_MS, _HEARTBEAT_S = 6000, 2.0


class Probe:
    """Starts the probe's process for the brokers' SASL ports, and reads what it has measured."""

    def __init__(self, directory: Path, ports: list[int]) -> None:
        self._brokers = len(ports)
        self._acks: list[tuple[float, ...]] = []
        self._parsed = 0
        self.process = ChildProcess(
            [sys.executable, "-m", __name__, *map(str, ports)],
            log_path=directory / "probe.log",
            environment={"PYTHONPATH": str(Path(__file__).parents[2])},
        )

    async def acks_ms(self, began: float, ended: float) -> list[float]:
        """Return the sorted latencies of the records that were in flight between two monotonic times."""
        while True:
            await asyncio.sleep(0.2)
            assert self.process.is_running, f"the probe has ended: {self.process.log()[-300:]}"
            text, acks = self.process.log(), self._acks
            end = text.rfind("\n") + 1
            lines, self._parsed = text[self._parsed : end].splitlines(), end
            acks += [tuple(map(float, line.split()[1:])) for line in lines if line.startswith("ack ")]
            if len({index for index, sent, _ in acks if sent > ended}) == self._brokers:
                found = (1000 * (acked - sent) for _, sent, acked in acks if sent <= ended and acked >= began)
                return sorted(found)

    def count(self, event: str) -> int:
        """Return how many records were "refused", or how many members have "expired"."""
        return self.process.log().count(f"{event}\n")


def percentile(ordered: list[float], share: float) -> float:
    """Return the smallest value that at least this share of the values does not exceed."""
    return ordered[math.ceil(share * len(ordered)) - 1]


async def _produce(index: int, port: int) -> None:
    connection = await connect(port)
    await connection.log_in()
    batch = encode_batch([Record(timestamp=int(1000 * time.time()), value=bytes(100))])
    topics = [{"name": TOPIC, "partition_data": [{"index": index, "records": batch}]}]
    produce = request("Produce", 9, acks=-1, timeout_ms=60_000, topic_data=topics)
    sent: list[float] = []

    async def send() -> None:
        while True:
            sent.append(time.monotonic())
            connection.send(produce)
            await asyncio.sleep(_PERIOD_S)

    async def receive() -> None:
        while True:
            frame = await connection.receive()
            print("ack", index, sent.pop(0), time.monotonic(), flush=True)
            if produce.decoded(frame).responses[0].partition_responses[0].error_code:
                print("refused", flush=True)

    await asyncio.gather(send(), receive())


async def _stay_in_group(port: int) -> None:
    connection = await connect(port)
    await connection.log_in()
    timeouts = {"session_timeout_ms": _SESSION_MS, "rebalance_timeout_ms": _SESSION_MS}
    protocol = {"protocol_type": "probe", "protocols": [{"name": "probe", "metadata": b""}]}
    for group in (f"probe{n}" for n in itertools.count()):
        if (await connection.ask(request("FindCoordinator", 3, key=group))).port != port:
            continue
        joined = await connection.ok(request("JoinGroup", 3, group_id=group, **timeouts, **protocol))
        member = {"group_id": group, "generation_id": joined.generation_id, "member_id": joined.member_id}
        await connection.ok(request("SyncGroup", 3, **member))
        while not (await connection.ask(request("Heartbeat", 3, **member))).error_code:
            await asyncio.sleep(_HEARTBEAT_S)
        print("expired", flush=True)


async def _main(ports: list[int]) -> None:
    await asyncio.gather(*itertools.starmap(_produce, enumerate(ports)), *map(_stay_in_group, ports))


if __name__ == "__main__":
    asyncio.run(_main([int(port) for port in sys.argv[1:]]))
