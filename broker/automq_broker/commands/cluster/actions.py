"""The `automq cluster` subcommands that change the cluster: drain, rebalance, fence and others."""

import time

import click

from automq_broker.commands.cluster.options import DEGRADED, client_options, show, table
from automq_broker.commands.cluster.wal_loss import broker_with_id
from automq_broker.commands.common.admin_client import AdminClient
from automq_broker.commands.common.output import confirm, console, echo, size_text
from automq_broker.contract import admin
from automq_broker.kernel.errors import Refused

_POLL_S = 0.5
_POLLS_BEFORE_NOTICE = 20
_SWEEP_TIMEOUT_S = 330.0
"""Longer than the controller's own timeout for listing the whole bucket."""


@click.command(
    epilog="""\b
Examples:
  automq cluster drain 3 --wait
  automq cluster drain 3 --wait --permanent
  automq cluster drain 3 --cancel
"""
)
@click.argument("node", type=click.IntRange(0, admin.NODE_ID_MAX))
@click.option(
    "--wait",
    "is_waiting",
    is_flag=True,
    help="Wait until the broker has no partitions, and no copies that another broker can take. Exits with status 1 if "
    "the drain is cancelled.",
)
@click.option(
    "--permanent",
    "is_permanent",
    is_flag=True,
    help="The broker leaves for good, so writes do not wait for its return. Its next start or --cancel undoes that.",
)
@click.option(
    "--cancel", "is_cancelled", is_flag=True, help="Cancel the drain, so that the broker can get partitions again."
)
@client_options
def drain(
    client: AdminClient, as_json: bool, node: int, is_waiting: bool, is_permanent: bool, is_cancelled: bool
) -> None:
    """Move all partitions off a broker.

    Broker NODE is also cordoned: it gets no new partitions until the drain is cancelled.
    """
    if is_permanent and is_cancelled:
        raise click.UsageError("--permanent and --cancel exclude each other")
    question = admin.DrainRequest(node_id=node, is_cancelled=is_cancelled)
    if is_permanent:  # release 0.5.0 refuses the field, even if it is false
        question = question.model_copy(update={"is_permanent": True})
    answer = client.send_request(admin.DRAIN, admin.Drained, question)
    first = answer
    status = admin.BrokerStatus.ACTIVE
    polls = 0
    while is_waiting and not is_cancelled and (answer.partitions_left or answer.copies_left):
        time.sleep(_POLL_S)
        # Only poll while partitions move. Repeating the drain request would undo a --cancel from elsewhere.
        broker = _broker(client, node)
        if not broker.is_cordoned:
            raise Refused(
                f"the drain of broker {node} was cancelled; {broker.partitions_open} partitions are open there"
            )
        if broker.status not in (status, admin.BrokerStatus.ACTIVE) and broker.partitions_open:
            echo(
                f"still waiting: broker {node} is {broker.status}; its {broker.partitions_open} open partitions "
                "move when it is active again or its WAL is recovered",
                err=True,
            )
        status = broker.status
        if broker.copies_to_move and polls == _POLLS_BEFORE_NOTICE:
            echo(f"still waiting: broker {node} holds copies for {broker.copies_to_move} of the leaders", err=True)
        polls += 1
        if broker.partitions_assigned or not broker.partitions_open:
            answer = client.send_request(admin.DRAIN, admin.Drained, question)
    show(
        answer,
        as_json,
        f"Broker {node}: {first.reason}.",
        f"{answer.partitions_left} of its partitions are still open there.",
    )


@click.command(
    epilog="""\b
Examples:
  automq cluster rebalance --dry-run
  automq cluster rebalance
"""
)
@click.option(
    "--dry-run", "is_dry_run", is_flag=True, help="Only show the planned moves, and why other partitions stay."
)
@client_options
def rebalance(client: AdminClient, as_json: bool, is_dry_run: bool) -> None:
    """Balance partitions between the brokers now.

    Balances incoming bytes, outgoing bytes, leader counts and each topic's zones. The controller also does this
    automatically.
    """
    question = admin.BalanceRequest(is_dry_run=is_dry_run)
    answer = client.at_controller().send_request(admin.BALANCE, admin.Balanced, question)
    moves = [(f"{each.topic}-{each.partition}", each.source, each.target, each.reason) for each in answer.moves]
    rest = [(each.subject, each.reason) for each in answer.not_moved]
    show(
        answer,
        as_json,
        table(("Partition", "From", "To", "Why"), moves) if moves else "No moves are planned.",
        *(["", table(("Skipped", "Why"), rest)] if rest else []),
        *(["", "More moves would help. Run the command again when these have finished."] if answer.is_full else []),
    )


@click.command(
    epilog="""\b
Examples:
  automq cluster fence 3
"""
)
@click.argument("node", type=click.IntRange(0, admin.NODE_ID_MAX))
@client_options
def fence(client: AdminClient, as_json: bool, node: int) -> None:
    """Fence a broker until its next heartbeat.

    While broker NODE is fenced, it is out of service and its commits are rejected.
    """
    epoch = _broker(client, node).broker_epoch
    answer = client.send_request(admin.FENCE, admin.Done, admin.FenceRequest(node_id=node, broker_epoch=epoch))
    show(answer, as_json, f"Broker {node} is {answer.status} at epoch {epoch}.")


@click.command(
    epilog="""\b
Examples:
  automq cluster forget 3
"""
)
@click.argument("node", type=click.IntRange(0, admin.NODE_ID_MAX))
@client_options
def forget(client: AdminClient, as_json: bool, node: int) -> None:
    """Remove a stopped broker from the broker list.

    Broker NODE must have stopped permanently, and no partition may depend on it. It reappears if it starts again, on
    its old volume or a new one.
    """
    answer = client.send_request(admin.FORGET, admin.Forgotten, admin.ForgetRequest(node_id=node))
    show(answer, as_json, f"Broker {node} is forgotten.")


@click.command(
    "announce-stop",
    epilog="""\b
Examples:
  automq cluster announce-stop --seconds 120
  automq cluster announce-stop --seconds 0     cancel the announcement
""",
)
@click.option(
    "--seconds",
    type=click.IntRange(0, admin.STOP_SECONDS_MAX),
    default=60,
    show_default=True,
    help="How long the announcement is valid. 0 cancels it.",
)
@client_options
def announce_stop(client: AdminClient, as_json: bool, seconds: int) -> None:
    """Announce that all brokers are about to stop.

    Brokers that stop within the given time keep their partitions instead of handing them over. After the first broker
    restarts, the others have one minute to follow. Then the running brokers take over the partitions of the missing
    ones.
    """
    question = admin.StopClusterRequest(seconds=seconds)
    answer = client.send_request(admin.STOP_CLUSTER, admin.ClusterStopping, question)
    summary = f"Brokers that are stopped within {seconds} s keep their partitions."
    show(answer, as_json, summary if answer.until_ms else "Brokers that are stopped hand their partitions over.")


@click.command(
    "sweep-orphans",
    epilog="""\b
Examples:
  automq cluster sweep-orphans --dry-run
  automq cluster sweep-orphans
""",
)
@click.option("--dry-run", "is_dry_run", is_flag=True, help="Only show the orphans.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@client_options
def sweep_orphans(client: AdminClient, as_json: bool, is_dry_run: bool, yes: bool) -> None:
    """Delete orphaned objects from the bucket.

    An orphan is an object that the metadata does not reference and that can no longer be committed. The controller
    deletes orphans automatically unless there are unusually many. This command shows their number and size and asks for
    confirmation. If more orphans exist by the time of the deletion, nothing is deleted.
    """
    controller = client.at_controller(timeout_s=_SWEEP_TIMEOUT_S)
    found = controller.send_request(admin.SWEEP, admin.Swept, admin.SweepRequest())
    summary = f"Found {found.orphans} orphans ({size_text(found.size_bytes)}) and {found.live_objects} live objects."
    if is_dry_run or not found.orphans:
        show(found, as_json, summary)
        return
    if not yes:
        console(is_error=True).print(summary)
        confirm("Delete the orphans?")
    consent = admin.SweepRequest(orphans=found.orphans, size_bytes=found.size_bytes)
    answer = controller.send_request(admin.SWEEP, admin.Swept, consent)
    show(
        answer, as_json, f"{answer.deleted} orphans deleted." if not answer.held_back else f"Kept: {answer.held_back}."
    )
    if answer.held_back:
        raise SystemExit(DEGRADED)


def _broker(client: AdminClient, node: int) -> admin.Broker:
    return broker_with_id(client.send_request(admin.BROKERS, admin.Brokers).brokers, node)


@click.command(
    name="finish-upgrade",
    epilog="""\b
Examples:
  automq cluster finish-upgrade
  automq cluster finish-upgrade --yes --json
""",
)
@click.option("--allow-plaintext", is_flag=True, help="Start second copies without TLS although clients use it.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@client_options
def finish_upgrade(client: AdminClient, as_json: bool, allow_plaintext: bool, yes: bool) -> None:
    """Raise all feature levels after an upgrade.

    Run this when every broker has the new release. It turns on what `automq cluster status` lists as off, including
    Kafka's features. An earlier release that lacks one of the new levels then refuses to start.
    """
    cluster = client.send_request(admin.CLUSTER, admin.Cluster)
    raised = ", ".join(f"{name}={level}" for name, level in sorted(cluster.features_available.items()))
    gained = ", ".join(cluster.features_off)
    if raised and not yes:
        confirm(
            f"This turns on {gained}. Raise {raised}? An earlier release that lacks one of these levels cannot start again."
        )
    request = admin.FeaturesRequest(levels=cluster.features_available)
    if allow_plaintext:  # otherwise the field stays unset, because release 0.5.0 refuses it
        request = admin.FeaturesRequest(levels=request.levels, allows_plaintext=True)
    answer = client.send_request(admin.FEATURES, admin.Features, request)
    show(answer, as_json, f"Raised {raised}. Now on: {gained}." if raised else "All feature levels are already raised.")
