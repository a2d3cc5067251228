"""`automq cluster`: commands that show and manage a cluster through the admin API. `configs` is a Kafka client."""

import click

from automq_broker.contract.lazy_command import LazyCommand

_SUBCOMMANDS = (
    ("accept-wal-loss", "wal_loss:accept_wal_loss", "Continue without the WAL of a broker or a zone."),
    ("announce-stop", "actions:announce_stop", "Announce that all brokers are about to stop."),
    ("brokers", "views:brokers", "List brokers with their status and partitions."),
    ("configs", "configs:command", "Show or change cluster, broker and group configs."),
    ("decisions", "views:decisions", "List a broker's recent decisions, newest first."),
    ("drain", "actions:drain", "Move all partitions off a broker."),
    ("erase", "erase:erase", "Erase deleted records from the bucket and the WALs now."),
    ("fence", "actions:fence", "Fence a broker until its next heartbeat."),
    ("finish-upgrade", "actions:finish_upgrade", "Raise all feature levels after an upgrade."),
    ("forget", "actions:forget", "Remove a stopped broker from the broker list."),
    ("moves", "views:moves", "List pending partition moves and what blocks them."),
    ("rebalance", "actions:rebalance", "Balance partitions between the brokers now."),
    ("recoveries", "views:recoveries", "List dead brokers whose WAL is being recovered."),
    ("release-holds", "release_holds:release_holds", "Start retention, links and tables after a recovery."),
    ("status", "status:command", "Show a summary of the cluster's health."),
    ("sweep-orphans", "actions:sweep_orphans", "Delete orphaned objects from the bucket."),
)


@click.group(
    commands=[LazyCommand(name, f"{__name__}.{path}", summary) for name, path, summary in _SUBCOMMANDS],
    epilog="""\b
Examples:
  automq cluster status                     the `automq up` cluster on ./data, or a broker on 127.0.0.1:9644
  automq cluster brokers --json
  automq cluster configs --broker 1         a Kafka client, like `automq topic`
  automq cluster drain 3 --wait             move all partitions off broker 3
  automq cluster rebalance --dry-run        show the moves that would balance the load
  automq cluster moves --admin https://broker-0:9644 --token-file token --ca-file ca.pem
""",
)
def command() -> None:
    """Show and manage a cluster through the admin API."""
