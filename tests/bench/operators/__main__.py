"""`make bench-operator`: runs `automq-operator run` on clusters in their desired state, against a fake API server over
HTTP.

    make bench-operator                                    # 50 clusters of 6 brokers, 3 minutes; about 5 in all
    make bench-operator ARGS="--clusters 10 --minutes 1"
    make bench-operator ARGS="--clusters 1 --topics 1000 --users 200"

Prints memory, CPU, the requests to the API server and to brokers, and the time that a restarted operator needs to
reconcile every cluster. The fake API server runs in another process, whose CPU time is not counted.
"""

import argparse
import json
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

import yaml

from bench.operators.api import EC2_PATH, Served, serve
from bench.operators.clusters import add_claims, joined, settled
from bench.operators.measured import Operator, start

_READY_S = 300.0
_WARM_S = 75.0
"""Long enough for each once-a-minute request to have been sent once; the start is counted separately."""


def _serve(clusters: int, brokers: int, topics: int, users: int) -> None:
    api = Served(now=time.time())
    api.start()
    worlds = [settled(number, brokers, is_closed=users > 0) for number in range(clusters)]
    add_claims(worlds[0], topics, users)
    found = joined(worlds, api)
    print(serve(api, found), flush=True)
    sys.stdin.read()


def _kubeconfig(port: int, path: Path) -> Path:
    cluster = {"name": "twin", "cluster": {"server": f"http://127.0.0.1:{port}"}}
    user = {"name": "operator", "user": {"token": "operator"}}
    context = {"name": "twin", "context": {"cluster": "twin", "user": "operator", "namespace": "default"}}
    path.write_text(
        yaml.safe_dump({"clusters": [cluster], "users": [user], "contexts": [context], "current-context": "twin"})
    )
    return path


def _counts(port: int) -> dict[str, int]:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/counts", timeout=10) as answer:
        found: dict[str, int] = json.load(answer)
        return found


def _rest(operator: Operator, port: int, minutes: float) -> None:
    """Print the operator's resource use while it is idle."""
    before, cpu, began = _counts(port), operator.cpu_s(), time.monotonic()
    highest = 0.0
    while time.monotonic() - began < minutes * 60:
        time.sleep(1.0)
        highest = max(highest, operator.rss_mib())
    took = time.monotonic() - began
    share = (operator.cpu_s() - cpu) / took
    print(f"memory (RSS)                      {highest:8.0f} MiB")
    print(f"CPU                               {share:8.2%} of a core")
    after = _counts(port)
    by_cost: dict[str, float] = {}
    for key in sorted(after):
        per_minute = (after[key] - before.get(key, 0)) * 60 / took
        cost = key.partition(" ")[0]
        by_cost[cost] = by_cost.get(cost, 0.0) + per_minute
    for cost, what in _COSTS.items():
        print(f"{what:33} {by_cost.get(cost, 0.0):8.1f} a minute")
    told = {key: after[key] - before.get(key, 0) for key in after if after[key] != before.get(key, 0)}
    print(f"all that was asked in {took:.0f} s: {json.dumps(told, sort_keys=True)}")


_COSTS = {
    "write": "writes, but for the Lease",
    "lease": "renewals of the Lease",
    "read": "objects read",
    "list": "lists",
    "watch": "watches begun",
    "review": "reviews of rights",
    "discovery": "questions for kinds",
    "ec2": "dry runs at EC2",
    "broker": "questions to brokers",
}


def main() -> int:
    """Run the benchmark. The exit code is 1 if the operator does not shut down cleanly."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--clusters", type=int, default=50)
    parser.add_argument("--brokers", type=int, default=6, help="of each cluster")
    parser.add_argument("--topics", type=int, default=0, help="AutoMQTopics of the first cluster")
    parser.add_argument("--users", type=int, default=0, help="AutoMQUsers of the first cluster")
    parser.add_argument("--warm-up", type=float, default=_WARM_S, help="seconds between all Ready and the measurement")
    parser.add_argument("--minutes", type=float, default=3.0)
    parser.add_argument("--serve", action="store_true", help=argparse.SUPPRESS)
    given = parser.parse_args()
    if given.serve:
        _serve(given.clusters, given.brokers, given.topics, given.users)
        return 0
    words = ["--serve", *sys.argv[1:]]
    with (
        tempfile.TemporaryDirectory(prefix="automq-operators-") as directory,
        subprocess.Popen(
            [sys.executable, "-m", "bench.operators", *words], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        ) as twin,
    ):
        assert twin.stdout is not None
        port = int(twin.stdout.readline())
        print(f"{given.clusters} clusters of {given.brokers} brokers, {given.minutes:g} minutes")
        code = _measure(port, Path(directory), given.clusters, given.minutes, given.warm_up)
        twin.terminate()
    return code


def _measure(port: int, directory: Path, clusters: int, minutes: float, warm_s: float) -> int:
    kubeconfig, log = _kubeconfig(port, directory / "kubeconfig"), directory / "operator.log"
    ec2_url = f"http://127.0.0.1:{port}{EC2_PATH}"
    first = start(kubeconfig, log, ec2_url)
    try:
        print(f"first start: planned for all after{first.planned_after(clusters):8.1f} s", flush=True)
        while unready := _counts(port)["unready"]:
            if time.monotonic() - first.started_at > _READY_S:
                raise RuntimeError(f"{unready} topics and users are not Ready:\n{log.read_text()[-4000:]}")
            time.sleep(1.0)
        print(f"topics and users Ready after      {time.monotonic() - first.started_at:8.1f} s", flush=True)
        time.sleep(warm_s)
        _rest(first, port, minutes)
    finally:
        codes = [first.stop()]
    again = start(kubeconfig, log, ec2_url)
    print(f"restarted: planned for all after  {again.planned_after(clusters):8.1f} s", flush=True)
    codes.append(again.stop())
    if any(codes):
        print(log.read_text()[-4000:])
    return int(any(codes))


if __name__ == "__main__":
    sys.exit(main())
