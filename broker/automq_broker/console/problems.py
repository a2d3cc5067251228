"""Detects cluster problems, such as a broker that is down, for the web console to show with advice and a runbook."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from automq_broker.console.values import Json
from automq_broker.contract import metrics
from automq_broker.contract.admin import BrokerStatus, Cluster
from automq_broker.contract.admin.impact import FailedBroker, Impact, listed
from automq_broker.contract.admin.links import FAILED, Link

ADVICE: Final = {
    "AutoMQNoController": "Check that the brokers can reach the bucket. One of them will then become the controller.",
    "AutoMQMovesStuck": "Clients retry in the meantime. The Activity page shows which broker each move is waiting for.",
    "AutoMQBrokerDown": "Check its process and its logs. Acknowledged records are safe in its WAL or in the bucket.",
    "AutoMQBrokerNotReady": "Its partitions reopen once it has replayed its WAL. Check its logs if this takes minutes.",
    "AutoMQBrokerFenced": "The broker is unfenced on its next heartbeat. If it is dead, the operator recovers its WAL.",
    "AutoMQRecoveryStuck": "Its partitions reopen elsewhere once its WAL is uploaded. Investigate if this takes minutes.",
    "AutoMQFailoverNotReady": "After a node failure, partitions could stay offline.",
    "AutoMQWalNearlyFull": "Uploads are not keeping up. Check the bucket and the connection to it, or add brokers.",
    "AutoMQBrokerSaturated": "Clients are waiting for this broker. Add brokers, or give it more of that resource.",
    "AutoMQBucketTrouble": "Check the bucket's endpoint and the broker's credentials.",
    "AutoMQGroupsNotLoaded": "The broker's logs name the partition that cannot be loaded.",
    "AutoMQLinkTopicFailed": "The Links page has the reasons. The link's other topics are still copied.",
    "AutoMQLinkSourceUnreachable": "Check the source and the link's login. The link continues when the source answers.",
    "AutoMQLinkStalled": "The link's page names the part and its last error.",
    "AutoMQLinkStrayWrites": "Find the producer that still writes to the source. Its records are not copied.",
}
"""Advice by runbook name."""

_NAMED_MAX: Final = 12
_STATES: Final = {
    BrokerStatus.RECOVERING: "is starting",
    BrokerStatus.ACTIVE: "may be down",
    BrokerStatus.FENCED: "is fenced",
    BrokerStatus.RESCUING: "is failing over",
    BrokerStatus.STOPPED: "is down",
}
_RESOURCES: Final = {metrics.PROCESSING: "processing capacity", metrics.WAL: "WAL throughput"}


class Problem(NamedTuple):
    """A cluster problem that the web console shows, with a summary, advice and the name of its runbook."""

    summary: str
    advice: str
    runbook: str
    details: Sequence[str] = ()


def problems(cluster: Cluster, impact: Impact, loads: Mapping[int, Json | None]) -> list[Problem]:
    """Return the current problems.

    `loads` holds the report of each broker that was queried, or None if it did not respond.
    """
    affected = [_failed(each) for each in impact.brokers if each.partitions or each.status != BrokerStatus.RECOVERING]
    if impact.offline_partitions:
        summary = f"No leader for {impact.offline_partitions} of {cluster.partitions} partitions"
        is_moving = impact.runbook == "AutoMQMovesStuck"
        advice = ADVICE[impact.runbook] if is_moving else "Their producers and consumers retry until they have one."
        affected.append(
            Problem(summary, advice, impact.runbook, [f"{label} {text}" for label, text in impact.details()])
        )
    failed = {each.node_id for each in impact.brokers}
    found = [
        (runbook, f"Broker {node_id} {what}")
        for node_id, load in loads.items()
        if load is not None or node_id not in failed
        for runbook, what in _of_load(load)
    ]
    if cluster.controller.node_id is None:
        found.append(("AutoMQNoController", "No controller is active"))
    return affected + [Problem(summary, ADVICE[runbook], runbook) for runbook, summary in found]


def link_problems(links: Sequence[Link]) -> list[Problem]:
    """Return the current problems of links. A paused link does not need its source."""
    found = []
    for link in links:
        if failed := link.topic_states.get(FAILED):
            found.append(("AutoMQLinkTopicFailed", f"Link {link.name} has stopped copying {failed} of its topics"))
        if link.source_problem is not None and not link.paused:
            found.append(("AutoMQLinkSourceUnreachable", f"Link {link.name} cannot use its source"))
        if link.stalled or (not failed and any(each.reason != "Pending" for each in link.problems)):
            found.append(("AutoMQLinkStalled", f"A part of link {link.name} makes no progress"))
        if link.stray_offsets:
            found.append(("AutoMQLinkStrayWrites", f"The source of link {link.name} has records beyond the cut-over"))
    return [Problem(summary, ADVICE[runbook], runbook) for runbook, summary in found]


def failover_warnings(report: Json) -> list[Problem]:
    """Return a warning for each gap in the operator's report of failover readiness."""
    runbook = "AutoMQFailoverNotReady"
    return [
        Problem(
            f"Unattended failover is not ready for {_named(gap['node_ids'])}",
            f"{ADVICE[runbook]} {gap['message'][:1].upper()}{gap['message'][1:].removesuffix('.')}.",
            runbook,
        )
        for gap in report["gaps"]
    ]


def _named(node_ids: Sequence[int]) -> str:
    return f"broker{'s' if len(node_ids) > 1 else ''} {listed(node_ids[:_NAMED_MAX], len(node_ids))}"


def _failed(broker: FailedBroker) -> Problem:
    summary = f"Broker {broker.node_id} {_STATES[broker.status]}: {broker.cause}"
    return Problem(summary, ADVICE[broker.runbook], broker.runbook, [broker.waiting_text] if broker.partitions else [])


def _of_load(load: Json | None) -> Iterator[tuple[str, str]]:
    if load is None:
        yield "AutoMQBrokerDown", "does not respond"
        return
    if load["is_full"]:
        yield "AutoMQWalNearlyFull", "has a full WAL, which blocks its producers"
    elif load["is_slowing"]:
        yield "AutoMQWalNearlyFull", "is throttling its producers"
    if resource := load.get("saturated"):
        yield "AutoMQBrokerSaturated", f"is at the limit of its {_RESOURCES.get(resource, resource)}"
    if error := load["troubles"]["bucket"]:
        yield "AutoMQBucketTrouble", f"has a problem with the bucket: {error}"
    if error := load["troubles"]["groups"]:
        yield "AutoMQGroupsNotLoaded", f"cannot serve all its groups: {error}"
