"""`make chaos MINUTES=n`: injects faults into a cluster for n minutes while clients use it, and checks their histories.

    make chaos MINUTES=10                     half of the time on a directory, half on SeaweedFS
    make chaos MINUTES=10 SEED=7 ARGS="--store minio"
    make chaos MINUTES=10 ARGS="--relay"      three zones; all clients are in the first, and relays fail too

The same seed draws the same faults and settings, but their timing depends on the machine. Exit code 0 means no anomaly,
and that the cluster recovered from each fault within a minute.
"""

import argparse
import secrets
import shutil
import sys
import tempfile
import time
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from chaos import figures
from chaos.checker import Anomaly, check
from chaos.clients import NumberingProducer
from chaos.cluster import NODES, TOPIC, Cluster, InjectedFault, cluster
from chaos.faults import SUDDEN, draw
from chaos.history import History, Polled, Recorder, Role, load
from chaos.stores import DIRECTORY, SERVERS
from chaos.transaction_checker import Attempt, Log, check_transactions
from chaos.transaction_clients import final_log, transacting
from chaos.workload import PARTITIONS, read_to_the_end, running_clients

_LIVENESS_S = 60.0
_PROBE_NUMBER = 99
_LONGEST_S = 60.0
_WARM_UP_S = 2.0
_ALIASES = {"both": (DIRECTORY, "seaweedfs"), "s3": ("seaweedfs",)}


@dataclass(slots=True, kw_only=True)
class Outcome:
    """The result of a run. `problems` lists liveness failures: recoveries that took too long."""

    seed: int
    settings: list[str]
    wounds: list[InjectedFault] = field(default_factory=list)
    anomalies: list[Anomaly] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    table: list[str] = field(default_factory=list)
    acked: int = 0
    polled: int = 0

    @property
    def is_clean(self) -> bool:
        """Whether the run found no problem and did enough work to be meaningful."""
        return not self.anomalies and not self.problems


def say(text: str) -> None:
    """One line, at once."""
    print(time.strftime("%H:%M:%S "), text, flush=True)


def run(directory: Path, *, seed: int, seconds: float, store: str, rate: float, has_relays: bool = False) -> Outcome:
    """Inject faults into one cluster for `seconds`, then read all records and check the histories."""
    rng = Random(seed)
    outcome = Outcome(seed=seed, settings=_draw_settings(rng) + (_draw_relay_settings(rng) if has_relays else []))
    say(f"seed {seed}, store {store}, {' '.join(outcome.settings)}")
    histories = directory / "histories"
    histories.mkdir(parents=True)
    with cluster(directory, store=store, settings=outcome.settings, has_relays=has_relays) as hurt:
        hurt.make_topic(PARTITIONS)
        with running_clients(histories, hurt.up.bootstrap, rate) as end_producers:
            with transacting(hurt.up.bootstrap, seed) as attempts:
                time.sleep(_WARM_UP_S)
                _inject_faults(hurt, rng, outcome, histories, seconds)
            end_producers()
            read_to_the_end(histories, hurt.up.bootstrap)
        if not outcome.problems:
            _judge_transactions(outcome, attempts, final_log(hurt.up.bootstrap))
        code = hurt.up.stop()
        if code:
            outcome.problems.append(f"automq up ended with {code}")
        if has_relays:
            _judge_relays(outcome, hurt)
    _judge(outcome, [load(path) for path in sorted(histories.glob("*.jsonl"))], seconds * rate)
    return outcome


def _draw_settings(rng: Random) -> list[str]:
    """Draw upload settings from rare to constant, so that the WAL's content at a fault varies."""
    return [
        f"s3.wal.upload.interval.ms={rng.choice([1000, 5000, 60_000])}",
        f"s3.wal.upload.threshold={rng.choice([256 << 10, 8 << 20, 32 << 20])}",
    ]


def _draw_relay_settings(rng: Random) -> list[str]:
    """Put all clients in zone a, and send all or most of their bytes through the bucket."""
    return [
        "automq.zone.cidr.blocks=a@127.0.0.0/8",
        f"automq.relay.direct.bytes.per.second={rng.choice([0, 10_000])}",
        f"automq.relay.batch.interval.ms={rng.choice([20, 50])}",
    ]


def _inject_faults(hurt: Cluster, rng: Random, outcome: Outcome, histories: Path, seconds: float) -> None:
    """Inject faults one at a time; the cluster must recover from each before the next."""
    recorder = Recorder(histories / "probe.jsonl", Role.PRODUCER)
    probe = NumberingProducer(hurt.up.bootstrap, TOPIC, recorder, _PROBE_NUMBER)
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline and not outcome.problems:
        longest_s = max(2.0, min(_LONGEST_S, seconds / 6, deadline - time.monotonic()))
        fault = draw(rng, NODES, has_s3=hurt.has_s3, longest_s=longest_s, has_relays=hurt.has_relays)
        if fault is None:
            time.sleep(rng.uniform(1, 4))
            continue
        say(str(fault))
        injected = hurt.hurt(fault)
        outcome.wounds.append(injected)
        _wait_recovered(hurt, probe, injected, outcome)
        time.sleep(rng.uniform(0, 2))
    probe.end()
    recorder.close()


def _wait_recovered(hurt: Cluster, probe: NumberingProducer, injected: InjectedFault, outcome: Outcome) -> None:
    """Wait until every broker serves and every partition accepts a record. Record a problem after a minute."""
    deadline = injected.ended + _LIVENESS_S
    for partition in range(PARTITIONS):
        probe.send(partition)
    while probe.unanswered or not hurt.is_well():
        probe.poll(0.1)
        if time.monotonic() > deadline:
            stuck = f"{_LIVENESS_S:.0f} s after {injected.fault}: {probe.unanswered} partitions do not take a record"
            outcome.problems += [stuck, *hurt.picture()]
            return


def _judge_transactions(outcome: Outcome, attempts: list[Attempt], log: Log | None) -> None:
    committed = [each for each in attempts if each.is_confirmed]
    outcome.table.append(f"{len(committed)} of {len(attempts)} transactions were committed")
    if not any(each.reads for each in committed):
        outcome.problems.append("no transaction committed what it had read: too little was done")
    if log is None:
        outcome.problems.append("a transaction hangs: read_committed consumers do not reach the end")
    else:
        outcome.anomalies += check_transactions(attempts, log)


def _judge_relays(outcome: Outcome, hurt: Cluster) -> None:
    outcome.table.append(f"at least {hurt.relayed_bytes:.0f} bytes were relayed through the bucket")
    if not hurt.relayed_bytes:
        outcome.problems.append("nothing was relayed through the bucket: too little was done")
    if left := hurt.relay_objects():
        outcome.problems.append(f"{len(left)} objects of the relays are left, such as {left[0]}")


def _judge(outcome: Outcome, histories: list[History], wanted: float) -> None:
    outcome.anomalies += check(histories)
    found = figures.answers(histories)
    outcome.acked = len(found)
    outcome.polled = sum(len(event.offsets) for each in histories for event in each.events if isinstance(event, Polled))
    if outcome.acked < wanted / 4:
        outcome.problems.append(
            f"only {outcome.acked} records were acknowledged of about {wanted:.0f}: too little was done"
        )
    ends = [injected.began for injected in outcome.wounds[1:]] + [found[-1].acked if found else 0.0]
    for injected, end in zip(outcome.wounds, ends, strict=True):
        since = injected.began if injected.fault.kind in SUDDEN else injected.ended
        recovered = figures.recovery_s(found, since)
        shown = "never" if recovered is None else f"{recovered:6.2f} s"
        stall = figures.stall_s(found, injected.began, end)
        outcome.table.append(f"{shown} to write everywhere, {stall:6.2f} s longest stall   {injected.fault}")


def show(outcome: Outcome, directory: Path) -> None:
    """The report of one run."""
    for line in outcome.table:
        say(line)
    say(f"{outcome.acked} records acknowledged, {outcome.polled} delivered, {len(outcome.wounds)} faults")
    for kind, count in Counter(each.kind for each in outcome.anomalies).items():
        first = next(each for each in outcome.anomalies if each.kind is kind)
        say(f"ANOMALY {kind}: {count} times; partition {first.partition}: {first.detail}")
    for problem in outcome.problems:
        say(f"PROBLEM {problem}")
    say(f"seed {outcome.seed}: " + ("clean" if outcome.is_clean else f"NOT CLEAN; everything is in {directory}"))


def main() -> int:
    """Command line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=3.0)
    parser.add_argument("--seed", type=int, default=None, help="drawn and printed if it is not given")
    parser.add_argument(
        "--store",
        "--bucket",
        choices=(*_ALIASES, DIRECTORY, *SERVERS),
        default="both",
        help="where the bucket is; s3 means seaweedfs, and both means directory and seaweedfs",
    )
    parser.add_argument("--rate", type=float, default=600.0, help="records per second, all producers together")
    parser.add_argument("--relay", action="store_true", help="relay the clients, and inject faults into the relays")
    arguments = parser.parse_args()
    seed = secrets.randbelow(1 << 32) if arguments.seed is None else arguments.seed
    stores = _ALIASES.get(arguments.store, (arguments.store,))
    is_clean = True
    for store in stores:
        directory = Path(tempfile.mkdtemp(prefix="automq-chaos-"))
        seconds = arguments.minutes * 60 / len(stores)
        outcome = run(
            directory, seed=seed, seconds=seconds, store=store, rate=arguments.rate, has_relays=arguments.relay
        )
        show(outcome, directory)
        is_clean = is_clean and outcome.is_clean
        if outcome.is_clean:
            shutil.rmtree(directory)
    return 0 if is_clean else 1


if __name__ == "__main__":
    sys.exit(main())
