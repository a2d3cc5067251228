"""`automq cluster status`: a summary of the cluster's health."""

import json

import click

from automq_broker.commands.cluster.options import DEGRADED, client_options
from automq_broker.commands.common.admin_client import AdminClient
from automq_broker.commands.common.output import counted, echo, printable_json, time_text
from automq_broker.contract import admin
from automq_broker.contract.admin.impact import IMPACT, Failover, Impact
from automq_broker.contract.admin.restore import RestoredFrom
from automq_broker.contract.durability import MIN_INSYNC_CONFIG, TOPIC_CONFIG, Durability
from automq_broker.contract.durability_report import follower_texts
from automq_broker.contract.restore import RELEASE_COMMAND

_LABELS = {admin.BrokerStatus.ACTIVE: "Silent", admin.BrokerStatus.STOPPED: "Missing"}
_FAILOVERS_SHOWN = 5


@click.command(
    epilog="""\b
Examples:
  automq cluster status
  automq cluster status --json | jq .partitions_moving
  until automq cluster status; do sleep 1; done     wait until the cluster is healthy
  until automq cluster status --json | jq -e '.brokers.ACTIVE == 3'; do sleep 1; done     wait for three brokers
"""
)
@client_options
def command(client: AdminClient, as_json: bool) -> None:
    """Show a summary of the cluster's health.

    It includes what a failure affects, and the last failovers.

    Exits with status 0 if the cluster is healthy, and 3 if a broker is missing or unhealthy, a partition is moving or a
    recovery is in progress.

    A broker that died counts as missing until it restarts or you run `automq cluster forget`. A broker that was stopped
    gracefully does not, so check the --json output if you need a certain number of brokers.

    The command also checks each broker of `automq up`, or each --admin address, for a full WAL, denied bucket access
    and groups that cannot be loaded. A stalled WAL or a failing bucket counts if it lasts for 5 s. A broker that does
    not respond in time is listed, and counts as unhealthy once it is fenced.
    """
    cluster = client.send_request(admin.CLUSTER, admin.Cluster)
    impact = client.send_request(IMPACT, Impact)
    if as_json:
        both = cluster.model_dump(mode="json") | {"impact": impact.model_dump(mode="json")}
        click.echo(printable_json(json.dumps(both, indent=2, ensure_ascii=False)))
    else:
        echo(*_summary(cluster, impact))
    problems = client.problems()
    for url, problem in problems.items():
        echo(f"Problem     {url}: {problem}", err=as_json)
    for url in client.silent():
        echo(f"Silent      {url}: no response in time, so its health is unknown", err=as_json)
    if problems or _is_degraded(cluster) or impact.offline_partitions:
        raise SystemExit(DEGRADED)


def _is_degraded(cluster: admin.Cluster) -> bool:
    is_serving = set(cluster.brokers) <= {admin.BrokerStatus.ACTIVE, admin.BrokerStatus.STOPPED}
    is_offline = cluster.partitions_served < cluster.partitions
    return not is_serving or is_offline or bool(cluster.brokers_lost or cluster.partitions_moving)


def _summary(cluster: admin.Cluster, impact: Impact) -> list[str]:
    controller = cluster.controller
    active = f"broker {controller.node_id} at {controller.endpoint}, epoch {controller.epoch}"
    return [
        f"Cluster     {cluster.cluster_id}",
        f"Release     {cluster.release_number}, at broker {cluster.answered_by}",
        f"Controller  {active if controller.node_id is not None else 'not known yet'}",
        f"Brokers     {', '.join(f'{count} {name}' for name, count in cluster.brokers.items()) or 'none'}",
        *_affected(impact),
        f"Topics      {cluster.topics}",
        f"Partitions  {cluster.partitions}, {cluster.partitions_served} served, {cluster.partitions_moving} moving",
        f"Recoveries  {cluster.recoveries}",
        *_durability(cluster.durability),
        *(f"Copies      {each}" for each in follower_texts(cluster.durability.followers)),
        *_single_copies(impact),
        *_restore(cluster.restored_from),
        *_holds(cluster),
        *_upgrade(cluster),
        *_failovers(impact.failovers),
    ]


def _affected(impact: Impact) -> list[str]:
    """Return the lines about failed brokers, offline topics and waiting groups, and their runbooks."""
    lines = []
    for each in impact.brokers:
        lines.append((_LABELS.get(each.status, each.status.capitalize()), f"broker {each.node_id}: {each.cause}"))
        if each.partitions:
            lines.append(("", each.waiting_text))
    runbooks = dict.fromkeys(filter(None, (impact.runbook, *(each.runbook for each in impact.brokers))))
    lines += [*impact.details(), *(("Runbook", f"docs/runbooks/{name}.md") for name in runbooks)]
    return [f"{label:<12}{text}" for label, text in lines]


def _failovers(found: tuple[Failover, ...]) -> list[str]:
    lines = [
        f"Failover    {time_text(each.began_ms)} broker {each.node_id}: {each.cause}; "
        f"{counted(each.partitions, 'partition')} recovered {each.duration_ms / 1000:.1f} s later "
        f"by {each.recovered_by}"
        for each in found[:_FAILOVERS_SHOWN]
    ]
    more = len(found) - len(lines)
    return [*lines, f"Failover    and {more} earlier, which --json lists"] if more else lines


def _restore(found: RestoredFrom | None) -> list[str]:
    """Return the lines about a restored cluster's origin and its partitions without a broker."""
    if found is None:
        return []
    lines = [f"Restored    from point {found.point} of {found.source_cluster_id}, taken {time_text(found.point_ms)}"]
    if found.partitions_unplaced:
        why = (
            ". Regional topics need a second broker, a regional broker, or automq.durability=zonal"
            if found.lacks_regional_broker
            else ""
        )
        lines.append(f"Waiting     {found.partitions_unplaced} partitions have no broker yet{why}")
    return lines


def _single_copies(impact: Impact) -> list[str]:
    """Return the lines about topics that have one copy although new topics get two."""
    topics = impact.single_copy_topics
    if topics is None or not topics.total:
        return []
    return [
        f"One copy    {topics.text}",
        f"            set {MIN_INSYNC_CONFIG}=2 on a topic for a second copy, or {TOPIC_CONFIG}=zonal to keep one",
    ]


def _holds(cluster: admin.Cluster) -> list[str]:
    """Return a line about the cluster's holds, if it has any."""
    return [f"On hold     {', '.join(cluster.holds)}: see `{RELEASE_COMMAND}`"] if cluster.holds else []


def _upgrade(cluster: admin.Cluster) -> list[str]:
    """Return a line about what waits for the upgrade's last step, if anything does."""
    if not cluster.features_off:
        return []
    return [f"Upgrade     off until `automq cluster finish-upgrade`: {', '.join(cluster.features_off)}"]


def _durability(found: admin.ClusterDurability) -> list[str]:
    """Return a line about durability, if any topic is to be regional."""
    wanted = {found.default, *(topic.wanted for topic in found.internal.values())}
    if not found.is_regional_needed and Durability.REGIONAL not in wanted:
        return []
    only_zonal = f"; internal topics that are only zonal: {', '.join(found.only_zonal)}" if found.only_zonal else ""
    return [f"Durability  {found.default} by default{only_zonal}"]
