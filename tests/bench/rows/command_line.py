"""The CPU time of `automq` commands: short ones against `automq --version`, and bulk ones against kcat.

The bulk commands write and read two million lines of about 100 bytes, with 50 000 keys in six partitions. Both producers
are idempotent. The consumers print to /dev/null. The commands of a round run one after another, each beside its peer.
"""

import os
import resource
import shutil
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

from bench.comparison import new_broker, running
from bench.lanes import Bench, create_topic
from bench.outcome import Demand, NotMeasured, Row, middle, spread

_AUTOMQ = (sys.executable, "-m", "automq_broker")
_LINES, _KEYS, _PARTITIONS = 2_000_000, 50_000, 6
_SHORT_RUNS = 3
"""How often a short command and `--version` run in each round."""
_HELP = Demand(must=1.5, aim=1, is_least=False)
_SHORT = Demand(must=2.5, aim=1.5, is_least=False)
_TEXT = Demand(must=4, aim=1, is_least=False)
_BULK = Demand(must=2, aim=1, is_least=False)


def command_line(bench: Bench) -> list[Row]:
    """Each figure is the median of the ratios between a command and the run of its peer that follows it."""
    if shutil.which("kcat") is None:
        raise NotMeasured("kcat is not installed")
    count, directory = bench.messages(_LINES), bench.new_directory()
    lines, line = _input(directory / "lines", count), _input(directory / "line", 1)
    found: dict[tuple[str, Demand], list[tuple[float, float]]] = defaultdict(list)
    broker = new_broker(bench, str(directory / "bucket"))
    with running(broker):
        at, kcat = f"--bootstrap-server {broker.bootstrap}", f"kcat -q -b {broker.bootstrap}"
        create_topic(broker.bootstrap, "one", partitions=_PARTITIONS)
        _cpu_s(*_AUTOMQ, *f"produce one {at} --file".split(), line)
        short = {
            ("--help", _HELP): "--help",
            ("topic list", _SHORT): f"topic list {at}",
            ("group list", _SHORT): f"group list {at}",
            ("cluster status", _SHORT): f"cluster status --admin http://127.0.0.1:{broker.admin_port}",
            ("consume of one record", _SHORT): f"consume one --from-beginning --until-end {at}",
        }
        for words in short.values():
            _cpu_s(*_AUTOMQ, *words.split())  # writes the bytecode
        for turn in range(bench.rounds):
            for (name, demand), words in [*short.items()] * _SHORT_RUNS:
                pair = _cpu_s(*_AUTOMQ, *words.split()), _cpu_s(*_AUTOMQ, "--version")
                found[f"automq {name}, against --version", demand].append(pair)
            ours, theirs = f"ours-{turn}", f"theirs-{turn}"
            for topic in (ours, theirs):
                create_topic(broker.bootstrap, topic, partitions=_PARTITIONS)
            found[f"automq produce of {count} lines, against kcat", _BULK].append(
                (
                    _cpu_s(*_AUTOMQ, *f"produce {ours} --key-separator : {at} --file".split(), lines),
                    _cpu_s(*f"{kcat} -P -t {theirs} -K : -X acks=all -X enable.idempotence=true -l".split(), lines),
                )
            )
            for name, flag, demand in (("text", "", _TEXT), ("json", "-J", _BULK)):
                found[f"automq consume of {count} records as {name}, against kcat", demand].append(
                    (
                        _cpu_s(*_AUTOMQ, *f"consume {ours} --from-beginning --until-end --format {name} {at}".split()),
                        _cpu_s(*f"{kcat} -C -t {ours} -e -o beginning {flag}".split()),
                    )
                )
    return [_row(figure, demand, pairs) for (figure, demand), pairs in found.items()]


def _input(path: Path, count: int) -> Path:
    item = "a line of about one hundred bytes, as an application would log it"
    with path.open("w") as file:
        file.writelines(f'k{number % _KEYS}:{{"id": {number}, "item": "{item}"}}\n' for number in range(count))
    return path


def _cpu_s(*line: str | Path) -> float:
    """Run a command that must succeed, and return its user and system time."""
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    ended = subprocess.run(line, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, check=False)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    assert ended.returncode == 0, (line, ended.stderr)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def _row(figure: str, demand: Demand, pairs: list[tuple[float, float]]) -> Row:
    ours, peers = zip(*pairs, strict=True)
    ratios = [own / peer for own, peer in pairs]
    note = f"the peer took {middle(peers):.3g} s; ratios of {spread(ratios)}"
    return Row(
        figure=figure,
        unit="CPU s",
        ours=middle(ours),
        value=middle(ratios),
        value_unit="×",
        demand=demand,
        notes=[note],
    )
