"""The `automq cluster` subcommands that show health, brokers, partition moves, WAL recoveries and the decision log."""

import time

import click
from rich.text import Text

from automq_broker.commands.cluster.options import DEGRADED, client_options, show, table
from automq_broker.commands.common.admin_client import AdminClient
from automq_broker.commands.common.output import echo, time_text
from automq_broker.contract import admin
from automq_broker.contract.admin.restore import RestoredFrom
from automq_broker.contract.durability import Durability
from automq_broker.contract.durability_report import follower_texts
from automq_broker.contract.restore import RELEASE_COMMAND
from automq_broker.kernel.addresses import host_and_port

_STATUS_STYLES = {
    admin.BrokerStatus.ACTIVE: "green",
    admin.BrokerStatus.RECOVERING: "yellow",
    admin.BrokerStatus.FENCED: "yellow",
    admin.BrokerStatus.RESCUING: "red",
    admin.BrokerStatus.STOPPED: "dim",
}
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
def status(client: AdminClient, as_json: bool) -> None:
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


@click.command(
    epilog="""\b
Examples:
  automq cluster brokers
  automq cluster brokers --json | jq '.brokers[] | select(.status != "ACTIVE")'
"""
)
@client_options
def brokers(client: AdminClient, as_json: bool) -> None:
    """List brokers with their status and partitions."""
    found = client.send_request(admin.BROKERS, admin.Brokers)
    has_two_pools = len({each.durability for each in found.brokers}) > 1
    rows = [
        (
            each.node_id,
            Text.assemble((each.status, _STATUS_STYLES[each.status]), " (draining)" if each.is_cordoned else ""),
            each.broker_epoch,
            each.rack or "-",
            f"{each.partitions_open}/{each.partitions_assigned}",
            "given up" if not each.volume_uuid.int else "clean" if each.is_clean else "in use",
            each.volume_handle,
            ", ".join(host_and_port(at.host, at.port) for at in each.endpoints),
            *((each.durability,) if has_two_pools else ()),
        )
        for each in found.brokers
    ]
    columns = ("Broker", "Status", "Epoch", "Zone", "Open/Assigned", "WAL", "Volume", "Endpoints")
    show(found, as_json, table((*columns, "Durability") if has_two_pools else columns, rows))


@click.command(
    epilog="""\b
Examples:
  automq cluster moves
  automq cluster moves --json | jq .total
"""
)
@client_options
def moves(client: AdminClient, as_json: bool) -> None:
    """List pending partition moves and what blocks them."""
    found = client.send_request(admin.MOVES, admin.Moves)
    rows = [
        (f"{each.topic}-{each.partition}", "-" if each.source is None else each.source, each.target, each.reason)
        for each in found.moves
    ]
    more = found.total - len(found.moves)
    show(
        found,
        as_json,
        table(("Partition", "From", "To", "Waits for"), rows) if rows else "No partitions are moving.",
        *([f"and {more} more"] if more else []),
    )


@click.command(
    epilog="""\b
Examples:
  automq cluster recoveries
  automq cluster recoveries --json | jq '.recoveries[] | {node_id, partitions_left}'
"""
)
@client_options
def recoveries(client: AdminClient, as_json: bool) -> None:
    """List dead brokers whose WAL is being recovered."""
    found = client.send_request(admin.RECOVERIES, admin.Recoveries)
    rows = [
        (each.node_id, each.rack or "-", each.broker_epoch, each.partitions_left, each.volume_handle)
        for each in found.recoveries
    ]
    columns = ("Broker", "Zone", "Adopter's epoch", "Partitions left", "Volume")
    show(found, as_json, table(columns, rows) if rows else "Nothing is being recovered.")


@click.command(
    epilog="""\b
Examples:
  automq cluster decisions
  automq cluster decisions --admin http://broker-0:9644     the decisions of this broker
"""
)
@client_options
def decisions(client: AdminClient, as_json: bool) -> None:
    """List a broker's recent decisions, newest first."""
    found = client.send_request(admin.DECISIONS, admin.Decisions)
    rows = [
        (time.strftime("%H:%M:%S", time.localtime(each.at_ms / 1000)), each.subject, each.decision, each.reason)
        for each in found.decisions
    ]
    show(found, as_json, table(("Time", "About", "Decision", "Reason"), rows) if rows else "No recent decisions.")


VIEWS = (status, brokers, moves, recoveries, decisions)
