"""`automq cluster status`: a summary of the cluster's health."""

import click

from automq_broker.commands.cluster.options import DEGRADED, client_options, show
from automq_broker.commands.common.admin_client import AdminClient
from automq_broker.commands.common.output import echo, time_text
from automq_broker.contract import admin
from automq_broker.contract.admin.restore import RestoredFrom
from automq_broker.contract.durability import Durability
from automq_broker.contract.durability_report import follower_texts
from automq_broker.contract.restore import RELEASE_COMMAND

_STATUS_PROBLEMS = {
    admin.BrokerStatus.RECOVERING: "it is replaying its WAL",
    admin.BrokerStatus.FENCED: "the controller gets no heartbeat from it",
    admin.BrokerStatus.RESCUING: "its WAL is being recovered",
}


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

    Exits with status 0 if the cluster is healthy, and 3 if a broker is missing or unhealthy, a partition is moving or a
    recovery is in progress.

    A broker that died counts as missing until it restarts or you run `automq cluster forget`. A broker that was stopped
    gracefully does not, so check the --json output if you need a certain number of brokers.

    The command also checks each broker of `automq up`, or each --admin address, for a full WAL, denied bucket access
    and groups that cannot be loaded. A stalled WAL or a failing bucket counts if it lasts for 5 s. A broker that does
    not respond in time is listed, and counts as unhealthy once it is fenced.
    """
    cluster = client.send_request(admin.CLUSTER, admin.Cluster)
    is_healthy = set(cluster.brokers) <= {admin.BrokerStatus.ACTIVE, admin.BrokerStatus.STOPPED}
    controller = cluster.controller
    active = f"broker {controller.node_id} at {controller.endpoint}, epoch {controller.epoch}"
    show(
        cluster,
        as_json,
        f"Cluster     {cluster.cluster_id}",
        f"Controller  {active if controller.node_id is not None else 'not known yet'}",
        f"Brokers     {', '.join(f'{count} {name}' for name, count in cluster.brokers.items()) or 'none'}",
        *(() if is_healthy or as_json else _unhealthy_brokers(client)),
        *(f"Missing     broker {node_id}: it died and has not restarted" for node_id in cluster.brokers_lost),
        f"Topics      {cluster.topics}",
        f"Partitions  {cluster.partitions}, {cluster.partitions_served} served, {cluster.partitions_moving} moving",
        f"Recoveries  {cluster.recoveries}",
        *_durability(cluster.durability),
        *(f"Copies      {each}" for each in follower_texts(cluster.durability.followers)),
        *_restore(cluster.restored_from),
        *_holds(cluster),
        *_upgrade(cluster),
    )
    problems = client.problems()
    for url, problem in problems.items():
        echo(f"Problem     {url}: {problem}", err=as_json)
    for url in client.silent():
        echo(f"Silent      {url}: no response in time, so its health is unknown", err=as_json)
    if problems or not is_healthy or cluster.brokers_lost or cluster.partitions_moving or cluster.recoveries:
        raise SystemExit(DEGRADED)


def _unhealthy_brokers(client: AdminClient) -> list[str]:
    return [
        f"{each.status.capitalize():<12}broker {each.node_id}: {_STATUS_PROBLEMS[each.status]}"
        for each in client.send_request(admin.BROKERS, admin.Brokers).brokers
        if each.status in _STATUS_PROBLEMS
    ]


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
