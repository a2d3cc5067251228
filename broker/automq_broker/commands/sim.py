"""`automq sim`: run the deterministic cluster simulator, which is part of the tests in a source checkout."""

import importlib
import sys
from pathlib import Path

import click

from automq_broker.kernel.errors import Refused

_TESTS = Path(__file__).resolve().parents[3] / "tests"
_BROKERS_FOR_COPIES = 3


@click.command(
    epilog="""\b
Examples:
  automq sim --seeds 100                 seeds 1 to 100
  automq sim --seed 42 --verbose         one seed with its whole trace
  automq sim --seeds 100000 --for 30     as many seeds as fit into 30 minutes
  automq sim --brokers 3 --seeds 100     three brokers, their network, machines, and the operator
"""
)
@click.option("--seeds", type=click.IntRange(1), default=1, show_default=True, help="Number of seeds to run.")
@click.option(
    "--brokers",
    type=click.IntRange(1, 9),
    default=1,
    show_default=True,
    help="Number of brokers. With several, partitions also move and fail over.",
)
@click.option("--transactions", is_flag=True, help="Simulate transactional clients. Requires several brokers.")
@click.option("--groups", is_flag=True, help="Simulate consumer, streams and share groups. Requires several brokers.")
@click.option("--links", is_flag=True, help="Simulate a link and its promotion. Requires several brokers.")
@click.option("--pools", is_flag=True, help="Simulate zonal and regional topics. Requires several brokers.")
@click.option("--trash", is_flag=True, help="Simulate topics that are deleted, restored and purged.")
@click.option("--undelete", is_flag=True, help="Simulate records that are removed and undeleted.")
@click.option("--undos", is_flag=True, help="Simulate pairs of mistakes and their undos, with erasures and a standby.")
@click.option("--points", is_flag=True, help="Simulate restore points. Requires several brokers.")
@click.option("--imports", is_flag=True, help="Simulate topic imports. Requires several brokers.")
@click.option(
    "--copies",
    is_flag=True,
    help="Simulate second copies and lost volumes, also with --transactions or --groups. Requires 3 brokers or more.",
)
@click.option("--seed", type=click.IntRange(0), default=1, show_default=True, help="First seed.")
@click.option(
    "--minutes",
    type=click.FloatRange(0.1, 600),
    default=1.0,
    show_default=True,
    help="Simulated minutes with faults, per seed.",
)
@click.option("--for", "wall_minutes", type=click.FloatRange(0.1), help="Stop after this many minutes of real time.")
@click.option("--jobs", type=click.IntRange(1, 64), default=1, show_default=True, help="Number of parallel processes.")
@click.option("--verbose", is_flag=True, help="Print every event.")
def command(
    seeds: int,
    brokers: int,
    transactions: bool,
    groups: bool,
    links: bool,
    pools: bool,
    trash: bool,
    undelete: bool,
    undos: bool,
    points: bool,
    imports: bool,
    copies: bool,
    seed: int,
    minutes: float,
    wall_minutes: float | None,
    jobs: int,
    verbose: bool,
) -> None:
    """Run the deterministic fault simulator.

    Runs the real storage engine in simulated time with a failing disk and bucket, and checks its invariants. With
    several brokers, the network and machines fail too, and the real operator recovers the WALs of dead brokers. The
    same seed always gives the same run. A failing seed prints its parameters and the command to reproduce it.
    """
    flags = {
        "transactions": transactions,
        "groups": groups,
        "links": links,
        "pools": pools,
        "trash": trash,
        "undelete": undelete,
        "undos": undos,
        "points": points,
        "imports": imports,
    }
    workload, *others = [name for name, is_set in flags.items() if is_set] or ["plain"]
    if others:
        raise click.UsageError(f"--{workload} and --{others[0]} are different workloads: choose one")
    if copies and workload not in ("plain", "transactions", "groups"):
        raise click.UsageError(f"--copies and --{workload} are different workloads: choose one")
    if copies and brokers < _BROKERS_FOR_COPIES:
        raise click.UsageError(f"--copies needs --brokers {_BROKERS_FOR_COPIES} or more")
    if workload not in ("plain", "trash", "undelete", "undos") and brokers == 1:
        raise click.UsageError(f"--{workload} needs --brokers 2 or more")
    if not (_TESTS / "sim" / "command.py").exists():
        raise Refused("automq sim belongs to the source tree: run it from a checkout, after `make setup`")
    sys.path.insert(0, str(_TESTS))
    run = importlib.import_module("sim.command").run
    chosen = range(seed, seed + seeds)
    if not run(
        chosen,
        minutes=minutes,
        wall_minutes=wall_minutes,
        jobs=jobs,
        is_verbose=verbose,
        brokers=brokers,
        workload=f"copies {workload}".removesuffix(" plain") if copies else workload,
    ):
        raise click.exceptions.Exit(1)
