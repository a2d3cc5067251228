"""How long `automq topic rewind` takes, how much memory it needs, and how long another producer waits meanwhile.

One broker with S3's latency has a million keys with values of 100 bytes in 1 000 partitions. In each round, a tenth of them
get a bad value. The broker is restarted before the command, so that it reads all records from the bucket.
"""

import json
import os
import random
import subprocess
import sys
import time
from collections.abc import Iterable
from pathlib import Path
from unittest import mock

from automq_broker.commands.common.output import time_text
from bench.comparison import new_broker, running
from bench.delayed_s3 import ENVIRONMENT, delayed_s3
from bench.lanes import Bench, create_topic
from bench.outcome import Demand, Row, spread
from bench.stored_topic import POD_CACHES, StoredTopic
from confluent_kafka import Producer

_TOPIC, _OTHER_TOPIC = "prices", "other"
_KEYS, _PARTITIONS, _VALUE_BYTES = 1_000_000, 1000, 100
_OTHER_PAUSE_S = 0.005
_PATIENCE_S = 300

_FIGURES = (
    ("rewind of a million keys, a tenth of them bad", "s", Demand(must=60, aim=10, is_least=False)),
    ("longest ack of another producer during a rewind", "ms", Demand(must=250, aim=50, is_least=False)),
    ("peak memory of the rewind command", "MiB", Demand(must=512, is_least=False)),
)


def rewind(bench: Bench) -> list[Row]:
    """Each figure is the worst of all rounds. A rewind that does not restore exactly the bad keys ends the benchmark."""
    keys, rounds = bench.messages(_KEYS), []
    with (
        delayed_s3(bench.new_directory()) as uri,
        mock.patch.dict(os.environ, ENVIRONMENT),
        running(new_broker(bench, uri("data"), {**POD_CACHES, **bench.settings})) as lane,
    ):
        bootstrap = lane.server.bootstrap
        create_topic(bootstrap, _TOPIC, partitions=_PARTITIONS, configs={"cleanup.policy": "compact"})
        create_topic(bootstrap, _OTHER_TOPIC, partitions=1)
        rng = random.Random(1)
        _write(bootstrap, range(keys), rng)
        for _ in range(bench.rounds):
            to_ms = time.time_ns() // 1_000_000
            _write(bootstrap, rng.sample(range(keys), keys // 10), rng)
            StoredTopic(lane=lane, name=_TOPIC, partitions=_PARTITIONS).empty_caches()
            rounds.append(_round(bootstrap, to_ms, keys // 10, bench.new_directory() / "result.json"))
    return [
        Row(figure=figure, unit=unit, ours=max(found), value=max(found), demand=demand, notes=[spread(found)])
        for (figure, unit, demand), found in zip(_FIGURES, zip(*rounds, strict=True), strict=True)
    ]


def _write(bootstrap: str, keys: Iterable[int], rng: random.Random) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "log_level": 3, "linger.ms": 500})
    producer.list_topics(_TOPIC, _PATIENCE_S)
    for count, key in enumerate(keys, 1):
        producer.produce(_TOPIC, rng.randbytes(_VALUE_BYTES), b"key-%012d" % key, key % _PARTITIONS)
        if count % 50_000 == 0:
            assert producer.flush(_PATIENCE_S) == 0
    assert producer.flush(_PATIENCE_S) == 0


def _round(bootstrap: str, to_ms: int, bad_keys: int, result: Path) -> tuple[float, float, float]:
    """Run the command beside a producer that sends one record at a time, and return the figures."""
    producer = Producer({"bootstrap.servers": bootstrap, "log_level": 3, "linger.ms": 0})

    def ack_ms() -> float:
        errors: list[object] = []
        sent = time.monotonic()
        producer.produce(_OTHER_TOPIC, b"x", on_delivery=lambda error, _: errors.append(error))
        while not errors:
            producer.poll(_PATIENCE_S)
        assert errors == [None], errors
        return 1000 * (time.monotonic() - sent)

    ack_ms()
    line = [sys.executable, "-m", "automq_broker", "topic", "rewind", _TOPIC, "--to", time_text(to_ms), "--yes"]
    began, longest_ms, peak_kib = time.monotonic(), 0.0, 0
    with (
        result.open("w") as out,
        subprocess.Popen([*line, "--json", "--bootstrap-server", bootstrap], stdout=out, stderr=subprocess.PIPE) as run,
    ):
        while run.poll() is None:
            fields = Path(f"/proc/{run.pid}/status").read_text().partition("VmHWM:")[2].split()
            peak_kib, longest_ms = int(fields[0]) if fields else peak_kib, max(longest_ms, ack_ms())
            time.sleep(_OTHER_PAUSE_S)
        took_s = time.monotonic() - began
        assert run.returncode == 0, run.communicate()[1]
    found = json.loads(result.read_text())
    assert found["keys"]["restore"] == found["appended"] == bad_keys, found["keys"]
    return took_s, longest_ms, peak_kib / 1024
