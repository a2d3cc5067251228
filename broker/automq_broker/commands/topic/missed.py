"""`automq topic missed`: lists the groups that have jumped over removed records, also after their undeletion."""

import click

from automq_broker.commands.common.kafka_client import Cluster, cluster_options, connection_options
from automq_broker.commands.common.output import echo, print_json
from automq_broker.commands.topic.removed import removed_records
from automq_broker.contract.terminal import shell_command


@click.command("missed", epilog="\b\nExamples:\n  automq topic missed orders")
@click.argument("name")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def command(cluster: Cluster, name: str, as_json: bool) -> None:
    """List the groups that have missed removed records.

    Each comes with the command that rewinds it. A group stays listed for the trash's time, or until it is rewound.
    """
    from automq_broker.commands.group.missed import missed_records, print_missed  # noqa: PLC0415 - commands start fast

    cluster = cluster.with_deadline()
    needs_undelete = bool(removed_records(cluster, cluster.admin(), name).partitions)
    found = missed_records(cluster, name)
    if as_json:
        print_json({"topic": name, "needs_undelete": needs_undelete, **found.as_json()})
        return
    if needs_undelete and found.groups:
        echo(
            f"First bring the records back: {shell_command('automq topic undelete', name, options=connection_options())}"
        )
    print_missed(found, if_none="No group's commits show that it has missed records that the topic still has.")
