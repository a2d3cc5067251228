"""What is wrong right now, each with the first thing to do and its page in docs/runbooks."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from automq_broker.console.values import Json
from automq_broker.contract import metrics
from automq_broker.contract.admin import Broker, BrokerStatus, Cluster

ADVICE: Final = {
    "AutoMQNoController": "Check that the brokers can reach the bucket; one of them then takes the role.",
    "AutoMQMovesStuck": "Clients retry meanwhile. The Decisions page shows which broker each move waits for.",
    "AutoMQBrokerDown": "Look at its process and its log. Acknowledged records are safe in its write-ahead log or the bucket.",
    "AutoMQBrokerFenced": "Its next heartbeat lifts this. If it is dead, the operator has its log taken over.",
    "AutoMQRecoveryStuck": "Its partitions reopen on other brokers when the log is in the bucket. Act if this takes minutes.",
    "AutoMQWalFull": "Producers wait until uploads make room. Check the bucket and the network to it.",
    "AutoMQProducersSlowed": "Uploads do not keep up. Check the bucket, or add brokers.",
    "AutoMQBrokerSaturated": "Clients wait for this broker. Add brokers, or give it more of that resource.",
    "AutoMQBucketTrouble": "Check the bucket's endpoint and the broker's credentials.",
    "AutoMQGroupsNotLoaded": "The broker's log names the partition that cannot be loaded.",
}
"""By runbook."""

_RESOURCES: Final = {metrics.PROCESSING: "processing capacity", metrics.WAL: "WAL throughput"}


class Problem(NamedTuple):
    """One thing that is wrong."""

    summary: str
    advice: str
    runbook: str


def problems(cluster: Cluster, brokers: Sequence[Broker], loads: Mapping[int, Json | None]) -> list[Problem]:
    """`loads` has the brokers that were asked for a report, with None where none came."""
    found = [
        (runbook, f"Broker {broker.node_id} {what}")
        for broker in brokers
        for runbook, what in _of_broker(broker, cluster, loads)
    ]
    if cluster.controller.node_id is None:
        found.append(("AutoMQNoController", "No controller is active"))
    if unserved := cluster.partitions - (cluster.partitions_served or 0):
        found.append(("AutoMQMovesStuck", f"No leader for {unserved} of {cluster.partitions} partitions"))
    return [Problem(summary, ADVICE[runbook], runbook) for runbook, summary in found]


def _of_broker(broker: Broker, cluster: Cluster, loads: Mapping[int, Json | None]) -> Iterator[tuple[str, str]]:
    load = loads.get(broker.node_id)
    if broker.status is BrokerStatus.FENCED:
        yield "AutoMQBrokerFenced", "is fenced: the controller does not hear its heartbeats"
    elif broker.status is BrokerStatus.RESCUING:
        yield "AutoMQRecoveryStuck", "died: its write-ahead log is being taken over"
    elif broker.node_id in cluster.brokers_lost:
        yield "AutoMQBrokerDown", "died and has not been started again"
    elif broker.node_id in loads and load is None:
        yield "AutoMQBrokerDown", "does not answer"
    if load is not None:
        yield from _of_load(load)


def _of_load(load: Json) -> Iterator[tuple[str, str]]:
    if load["is_full"]:
        yield "AutoMQWalFull", "has a full write-ahead log"
    elif load["is_slowing"]:
        yield "AutoMQProducersSlowed", "slows its producers down"
    if resource := load.get("saturated"):  # older brokers do not report it
        yield "AutoMQBrokerSaturated", f"is at the limit of its {_RESOURCES.get(resource, resource)}"
    if trouble := load["troubles"]["bucket"]:
        yield "AutoMQBucketTrouble", f"has trouble with the bucket: {trouble}"
    if trouble := load["troubles"]["groups"]:
        yield "AutoMQGroupsNotLoaded", f"cannot serve all its groups: {trouble}"
