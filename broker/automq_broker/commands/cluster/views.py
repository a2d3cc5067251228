"""The `automq cluster` subcommands that show brokers, partition moves, WAL recoveries and the decision log."""

import click
from rich.text import Text

from automq_broker.commands.cluster.options import client_options, show, table
from automq_broker.commands.common.admin_client import AdminClient
from automq_broker.commands.common.output import time_text
from automq_broker.contract import admin
from automq_broker.kernel.addresses import host_and_port

_STATUS_STYLES = {
    admin.BrokerStatus.ACTIVE: "green",
    admin.BrokerStatus.RECOVERING: "yellow",
    admin.BrokerStatus.FENCED: "yellow",
    admin.BrokerStatus.RESCUING: "red",
    admin.BrokerStatus.STOPPED: "dim",
}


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
    rows = [(time_text(each.at_ms), each.subject, each.decision, each.reason) for each in found.decisions]
    show(found, as_json, table(("Time", "About", "Decision", "Reason"), rows) if rows else "No recent decisions.")
