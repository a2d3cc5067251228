"""Simulates one seed: takes its options and returns its outcome."""

import asyncio
import gc
import logging
from collections.abc import Callable
from typing import Any

from sim.cluster.run import ClusterRun
from sim.copies.run import CopiedGroupsRun, CopiedTransactionsRun, CopiesRun
from sim.environment.loop import SeededLoop, run_seeded
from sim.groups.run import GroupsRun
from sim.links.run import LinkRun
from sim.options import Options
from sim.points.importer import ImportsRun
from sim.points.run import PointsRun
from sim.pools import PoolsRun
from sim.run import Outcome, Run
from sim.trace import Trace
from sim.transactions.run import TransactionRun
from sim.trash.run import ClusterTrashRun, StandaloneTrashRun
from sim.undelete import ClusterUndeleteRun, StandaloneUndeleteRun
from sim.undos.run import ClusterUndosRun, StandaloneUndosRun
from sim.wal_losses import WalLossRun
from sim.world import World

_RUNS = {
    "plain": ClusterRun,
    "transactions": TransactionRun,
    "groups": GroupsRun,
    "links": LinkRun,
    "points": PointsRun,
    "imports": ImportsRun,
    "pools": PoolsRun,
    "trash": ClusterTrashRun,
    "undelete": ClusterUndeleteRun,
    "undos": ClusterUndosRun,
    "copies": CopiesRun,
    "copies transactions": CopiedTransactionsRun,
    "copies groups": CopiedGroupsRun,
}


def simulate(options: Options, *, show: Callable[[str], None] | None = None, world_of: Any = World) -> Outcome:
    """Run a seed. The same options give the same trace, also in another interpreter with the same hash seed."""
    logger = logging.getLogger()
    level = logger.level
    logger.setLevel(logging.CRITICAL + 1)
    trace = Trace(show)
    gc.disable()  # finalizers would run at times that the seed does not determine
    try:
        return run_seeded(lambda: _outcome(options, trace, world_of), options.seed)
    except RuntimeError as stuck:  # the loop detected a deadlock or a busy loop
        return Outcome(
            options=options,
            violation=f"I15: {stuck}",
            digest=trace.digest(),
            faults=list(trace.faults),
            recent=list(trace.recent),
            counts={"faults": 0},
        )
    finally:
        gc.enable()
        logger.setLevel(level)


async def _outcome(options: Options, trace: Trace, world_of: Any) -> Outcome:
    if options.cluster is not None:
        outcome = await _RUNS[options.workload](options, trace).outcome()
        loop = asyncio.get_running_loop()
        assert isinstance(loop, SeededLoop)
        loop.thaw_all()
        return outcome
    if options.workload == "trash":
        return await StandaloneTrashRun(options, trace).outcome()
    if options.workload == "undelete":
        return await StandaloneUndeleteRun(options, trace).outcome()
    if options.workload == "undos":
        return await StandaloneUndosRun(options, trace).outcome()
    if options.workload == "wal loss":
        return await WalLossRun(options, trace).outcome()
    return await Run(options, trace, world_of).outcome()
