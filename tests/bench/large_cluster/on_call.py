"""The commands and console pages that someone on call opens, on a healthy cluster and while a broker is dead."""

import asyncio
import json
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from functools import partial
from statistics import median

from automq_broker.contract.admin.impact import IMPACT
from console.visiting import Visit

from bench.cluster import TOKEN
from bench.large_cluster.connection import PASSWORD, USER
from bench.large_cluster.setup import LargeCluster
from bench.outcome import Demand

_DEGRADED = 3
"""The exit code of `automq cluster status` while partitions are offline."""


async def on_call(large: LargeCluster) -> None:
    """Ask who uses what, and why a group is slow."""
    visit = Visit(large.brokers[0].admin_port).signed_in(user=USER, password=PASSWORD)
    group = next(iter(large.client.groups.values()))[0]
    kafka = ("--bootstrap-server", large.brokers[0].bootstrap)
    actions = {
        "automq group list": partial(_command, "group", "list", *kafka),
        "automq group describe": partial(_command, "group", "describe", group, *kafka),
        "automq cost --by prefix": partial(_command, "cost", "--by", "prefix", *_admin_options(large)),
        "automq acl list": partial(_command, "acl", "list", *kafka),
        "automq transaction find-hanging": partial(_command, "transaction", "find-hanging", *kafka),
        "the console's Groups page": partial(visit.ask, "groups"),
        "the console's page of a group": partial(visit.ask, "group", group=group),
        "the console's Usage page": partial(visit.ask, "cluster", view="cost"),
    }
    await _time(large, actions | _overview(large, visit, exit_code=0))


async def failure(large: LargeCluster) -> None:
    """Ask what is affected while the last broker is dead, and then start it again."""
    *survivors, dead = large.brokers
    visit = Visit(survivors[0].admin_port).signed_in(user=USER, password=PASSWORD)
    await large.probe_only(len(survivors))
    dead.kill()
    large.brokers_killed += 1
    await _until_offline(large, is_offline=True)
    actions = _overview(large, visit, exit_code=_DEGRADED)
    await _time(large, {f"{title}, with a dead broker": action for title, action in actions.items()})
    dead.start()
    await _until_offline(large, is_offline=False)
    await large.probe_only(len(large.brokers))


def _overview(large: LargeCluster, visit: Visit, *, exit_code: int) -> dict[str, Callable[[], object]]:
    return {
        "automq cluster status": partial(_command, "cluster", "status", *_admin_options(large), exit_code=exit_code),
        "the console's Overview": partial(visit.ask, "cluster", view="overview"),
    }


async def _time(large: LargeCluster, actions: Mapping[str, Callable[[], object]]) -> None:
    for title, action in actions.items():
        seconds = []
        async with large.measuring(title):
            for _ in range(large.bench.rounds):
                began = time.monotonic()
                action()
                seconds.append(time.monotonic() - began)
        rounds = "rounds " + ", ".join(f"{each:.2f}" for each in seconds)
        large.report(f"duration: {title}", median(seconds), "s", Demand(must=2, is_least=False), rounds)


def _command(*words: str, exit_code: int = 0) -> None:
    ended = subprocess.run([sys.executable, "-m", "automq_broker", *words], capture_output=True, check=False)
    assert ended.returncode == exit_code, ended.stderr


def _admin_options(large: LargeCluster) -> tuple[str, ...]:
    token_file = large.brokers[0].settings["automq.admin.token.file"]
    return "--admin", f"http://127.0.0.1:{large.brokers[0].admin_port}", "--token-file", token_file


async def _until_offline(large: LargeCluster, *, is_offline: bool) -> None:
    visit = Visit(large.brokers[0].admin_port, f"Bearer {TOKEN}")
    while bool(json.loads(visit.request("GET", IMPACT.path)[1])["offline_partitions"]) != is_offline:
        await asyncio.sleep(1)
