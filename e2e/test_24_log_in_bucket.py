"""WALs in a bucket: no volume is created or moved, and a broker of any zone can take over for any other."""

import time

import pytest

from e2e.cluster import layout, local, waiting
from e2e.cluster.kubectl import Kubectl
from e2e.conftest import Figure, Orders
from e2e.csi.disks import Disks, Volume
from e2e.support import budgets
from e2e.support.brokers import brokers, has_ready, id_of, kill_node, status
from e2e.support.load import LoadOn
from e2e.support.log_in_bucket import LOG_IN_BUCKET
from e2e.support.node_kill import ALONE, RARE_UPLOADS, adopted

pytestmark = pytest.mark.usefixtures("cloud_delays", "operator")


def test_dead_brokers_wal_is_taken_over_in_another_zone_without_a_volume(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure, disks: Disks
) -> None:
    volumes, began = disks.all(Volume), time.monotonic()
    by_the_operator = {"automq.takeover.enable": "false"}  # test_29_pools.py has the takeover by a survivor
    spec = {"template": {"affinity": ALONE}, "config": RARE_UPLOADS | by_the_operator}
    clients = load(orders(brokers=spec, **LOG_IN_BUCKET))
    figure("log in the bucket: resource applied -> records in all partitions", time.monotonic() - began)
    assert kubectl.list("pvc") == []
    pod, place = next((pod, place) for pod, place in brokers(kubectl).items() if place.startswith("b"))
    clients.fill(64, broker=id_of(pod, kubectl))

    victim = layout.node(place)
    other = next(one for one in layout.NODES if one.zone == victim.zone and one != victim)
    kubectl.run("cordon", other.name)  # otherwise the broker's next pod might recover the WAL itself first
    killed = kill_node(kubectl, victim)
    local.vouch_dead(victim)
    tainted = time.monotonic()
    took = clients.writable_after(killed, seconds=budgets.TAKEN_OVER)
    figure("log in the bucket: node killed -> everything is writable", took, most=budgets.TAKEN_OVER_IN_BUCKET)
    figure("of these after the taint", took - (tainted - killed))
    waiting.until(lambda: adopted(kubectl), "the recovery is reported", seconds=budgets.TAKEN_OVER)
    kubectl.run("uncordon", other.name)
    waiting.until(lambda: has_ready(kubectl, 3), "three brokers are healthy", seconds=budgets.CLUSTER_READY)
    for stage in status(kubectl)["recoveries"][-1]["stages"]:
        figure(f"of these: {stage['name']}", stage["seconds"])
    assert brokers(kubectl)[pod] == other.name
    clients.judge()
    assert kubectl.list("pvc") == []
    assert disks.all(Volume) == volumes
