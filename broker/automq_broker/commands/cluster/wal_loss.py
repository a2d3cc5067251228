"""`automq cluster accept-wal-loss`: continue without the WAL of one broker, or without those of a whole zone."""

import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import click
from rich.table import Table

from automq_broker.commands.cluster.options import client_options, table
from automq_broker.commands.common.admin_client import AdminClient, ErrorResponse, Unreachable
from automq_broker.commands.common.kafka_client import Cluster, cluster_options, is_given
from automq_broker.commands.common.local_cluster import running_cluster
from automq_broker.commands.common.output import confirm, console, echo, print_json
from automq_broker.commands.group import ahead
from automq_broker.contract import admin
from automq_broker.contract.admin import refusals
from automq_broker.contract.durability import Durability
from automq_broker.contract.offset_gaps import CONSUMER_ADVICE, GAP_OFFSETS
from automq_broker.kernel.errors import Refused
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS

_OPENING_S = 30.0
"""How long to wait for other brokers to open the partitions, which include the groups' coordinators."""
_SAVING_S = 600.0
"""How long to wait for a follower to upload its copy, which can have gigabytes after an outage of the bucket."""
_REQUEST_S = 60.0
_POLL_S = 0.5
_WARNING = (
    "Warning: a broker that is only cut off may still acknowledge records to the clients that reach it, until it learns "
    "of this decision or its WAL is full. Those records are lost too. If you can, stop its machine or those clients "
    "first."
)


@click.command(
    "accept-wal-loss",
    epilog="""\b
Examples:
  automq cluster accept-wal-loss 3     show what would be lost, and ask
  automq cluster accept-wal-loss 3 --yes --json
  automq cluster accept-wal-loss --zone eu-central-1a --bootstrap-server localhost:9092
""",
)
@click.argument("node", type=click.IntRange(0, admin.NODE_ID_MAX), required=False)
@click.option("--zone", help="Give up the zonal WALs of all brokers whose broker.rack is this zone, instead of NODE's.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@cluster_options
@client_options
def accept_wal_loss(
    client: AdminClient, cluster: Cluster, as_json: bool, node: int | None, zone: str | None, yes: bool
) -> None:
    """Continue without the WAL of a broker or a zone.

    Every record that the brokers acknowledged but had not uploaded from their write-ahead logs (WALs) is lost from its
    partition. The command shows the affected offsets and asks for confirmation. It needs no proof that the brokers are
    dead, and a broker that is only cut off may still acknowledge records.

    If a broker's follower still serves, the command first waits until it has saved its copy. The copied partitions then
    lose nothing, unless that copy is incomplete.

    The cluster rejects the volumes permanently, and the brokers can start on new ones. Keep the volumes: `automq wal
    export` recovers their records into another topic.

    New records skip the lost offsets. During an unfinished upgrade they reuse them, and the command lists the groups to
    reset, or prints the command that does.
    """
    if (node is None) == (zone is None):
        raise click.UsageError("give either NODE or --zone")
    known = _brokers(client, node)
    chosen = _in_zone(known, zone) if zone is not None else [broker_with_id(known, node)]
    owners = {each.node_id for each in chosen}
    at_stake = [each for each in _partitions(client) if each.owner in owners]
    if not yes:
        _show_what_is_lost(chosen, at_stake)
    echo(_WARNING, err=True)
    if not yes:
        confirm(f"Discard the records that exist only in {'this WAL' if len(chosen) == 1 else 'these WALs'}?")
    followers = {each.owner: each.follower for each in at_stake if each.follower is not None}
    accepted: list[admin.WalLossAccepted] = []
    try:
        for broker in chosen:
            accepted.append(_accept(client, broker, followers.get(broker.node_id)))
    finally:
        # A later refusal does not undo the earlier brokers' losses, and a repeated command no longer lists them.
        if accepted:
            _report(client, cluster, accepted, zone, saved=_saved(at_stake, accepted), as_json=as_json)


def _brokers(client: AdminClient, node: int | None) -> Sequence[admin.Broker]:
    try:
        return client.send_request(admin.BROKERS, admin.Brokers).brokers
    except Unreachable as error:
        if node is None:
            raise
        raise Refused(
            f"{error}. If no broker can start because every WAL is permanently lost, start once with `automq "
            f"serve --accept-wal-loss` or `automq up --set {node}:automq.accept.wal.loss=true`"
        ) from error


def broker_with_id(known: Sequence[admin.Broker], node: int | None) -> admin.Broker:
    """Return the broker that has this node id. Raises Refused."""
    broker = next((each for each in known if each.node_id == node), None)
    if broker is None:
        raise Refused(f"no broker {node} is registered")
    return broker


def _in_zone(known: Sequence[admin.Broker], zone: str) -> list[admin.Broker]:
    """Return the zone's brokers on whose zonal WALs partitions depend. Raises Refused unless the whole zone is down."""
    there = [each for each in known if zone and each.rack == zone]
    if not there:
        zones = ", ".join(sorted({each.rack for each in known} - {""}))
        raise Refused(f"no broker is in zone {zone!r}; {f'the zones are {zones}' if zones else 'no broker has a rack'}")
    if active := [each for each in there if each.status is admin.BrokerStatus.ACTIVE]:
        raise Refused(
            f"zone {zone} still has ACTIVE brokers ({_ids(active)}), so nothing was changed. If only some of its "
            "brokers are lost, name each by its id"
        )
    needed = [each for each in there if each.partitions_open]
    if not needed:
        raise Refused(f"no partition depends on a WAL in zone {zone}, so nothing was changed")
    on_disk = [each for each in needed if not each.is_wal_in_bucket]
    if not on_disk:
        raise Refused(
            f"zone {zone} has WALs that are in the bucket and not lost (brokers {_ids(needed)}), so nothing was "
            "changed. The operator or `automq up` takes them over; without either, run `automq adopt`"
        )
    zonal = [each for each in on_disk if each.durability is not Durability.REGIONAL]
    if not zonal:
        raise Refused(
            f"zone {zone} has WALs on regional disks, which another zone can read (brokers {_ids(on_disk)}), so "
            "nothing was changed. To give one up nevertheless, name its broker by its id"
        )
    return zonal


def _ids(brokers: Iterable[admin.Broker | admin.WalLossAccepted]) -> str:
    return ", ".join(str(each.node_id) for each in brokers)


def _show_what_is_lost(chosen: Sequence[admin.Broker], at_stake: Sequence[admin.Partition]) -> None:
    for each in chosen:
        volume = f"volume {each.volume_uuid} ({each.volume_handle})"
        echo(f"Broker {each.node_id} is {each.status}; its write-ahead log is {volume}.", err=True)
    copied = Counter((each.owner, each.follower) for each in at_stake if each.follower is not None)
    for (owner, follower), count in sorted(copied.items()):
        echo(
            f"Broker {follower} has a copy of {count} of broker {owner}'s partitions, and saves it first. They are not "
            "listed here, and lose records only if that copy is incomplete or its broker fails.",
            err=True,
        )
    console(is_error=True).print(_losses((each.owner, each) for each in at_stake if each.follower is None))


def _saved(at_stake: Iterable[admin.Partition], accepted: Sequence[admin.WalLossAccepted]) -> int:
    """Count the partitions that had a copy and were not lost. Those of a broker with an incomplete list are left out."""
    owners = {answer.node_id for answer in accepted if answer.total == len(answer.lost)}
    lost = {(each.topic, each.partition) for answer in accepted for each in answer.lost}
    copied = (each for each in at_stake if each.follower is not None and each.owner in owners)
    return sum((each.topic, each.partition) not in lost for each in copied)


def _partitions(client: AdminClient) -> Iterator[admin.Partition]:
    after: str | None = ""
    while after is not None:
        page = client.send_request(admin.PARTITIONS, admin.Partitions, after=after)
        yield from page.partitions
        after = page.next


def _losses(partitions: Iterable[tuple[int | None, admin.Partition | admin.LostBehind]]) -> Table | str:
    ordered = sorted(partitions, key=lambda each: (each[1].topic, each[1].partition))
    rows = [(f"{each.topic}-{each.partition}", each.committed_end, owner) for owner, each in ordered]
    return table(("Partition", "Lost from offset", "Broker"), rows) if rows else "No partition depends on it."


def _check_follower_serves(client: AdminClient, follower_id: int, leader_id: int) -> None:
    """Raise Refused if the follower no longer serves.

    SAFETY: the controller does not wait for a fenced follower, which may be dead. But the user agreed to a list without
    its partitions, and it may return with its copy.
    """
    follower = broker_with_id(_brokers(client, None), follower_id)
    if follower.status is not admin.BrokerStatus.ACTIVE:
        raise Refused(
            f"broker {follower_id}, which has the copy of broker {leader_id}'s records, is now {follower.status}, so this "
            "WAL was not given up. Wait for it to return, or repeat the command to see what is lost without it"
        )


def _accept(client: AdminClient, broker: admin.Broker, follower_id: int | None) -> admin.WalLossAccepted:
    question = admin.AcceptWalLossRequest(
        node_id=broker.node_id,
        broker_epoch=broker.broker_epoch,
        volume_uuid=broker.volume_uuid,
        volume_handle=broker.volume_handle,
    )
    slow_client, ends_at = client.with_timeout(_REQUEST_S), time.monotonic() + _SAVING_S
    while True:
        if follower_id is not None:
            _check_follower_serves(client, follower_id, broker.node_id)
        try:
            return slow_client.send_request(admin.ACCEPT_WAL_LOSS, admin.WalLossAccepted, question)
        except ErrorResponse as refusal:
            if refusal.code != refusals.SAVING_COPY:
                raise
            if time.monotonic() >= ends_at:
                raise Refused(f"{refusal}, so this WAL was not given up. Check that follower's log") from refusal
            echo(f"Waiting: {refusal}.", err=True)
        time.sleep(_POLL_S)


def _report(
    client: AdminClient,
    cluster: Cluster,
    accepted: Sequence[admin.WalLossAccepted],
    zone: str | None,
    *,
    saved: int,
    as_json: bool,
) -> None:
    """Print the lost offsets, the groups to reset and the next steps."""
    lost = [(answer.node_id, each) for answer in accepted for each in answer.lost]
    reusing = (each for _, each in lost if each.continues_at is None and each.topic not in INTERNAL_TOPICS)
    limits = {(each.topic, each.partition): each.committed_end for each in reusing}
    unlisted = sum(each.total for each in accepted) - len(lost)
    if as_json:
        found = _groups(client, cluster, limits)
        answers = [each.model_dump(mode="json") for each in accepted]
        about: dict[str, Any] = answers[0] if zone is None else {"zone": zone, "brokers": answers}
        print_json(about | {"partitions_saved": saved, "groups": found and found.as_json()})
        return
    whose = f"broker {_ids(accepted)}'s WAL" if len(accepted) == 1 else f"the WALs of brokers {_ids(accepted)}"
    echo(f"Accepted the loss of {whose}.")
    if saved:
        echo(f"Partitions that were saved from their copy, and lost nothing: {saved}.")
    console().print(_losses(lost))
    if unlisted:
        echo(f"and {unlisted} more, which the search for groups leaves out")
    if any(each.continues_at is not None for _, each in lost):
        echo("", f"New records skip at least {GAP_OFFSETS} offsets, so consumers miss none of them.", CONSUMER_ADVICE)
    if limits:
        found = _groups(client, cluster, limits)
        echo("", *(found.lines() if found else ()))
        echo(f"To list the groups to reset{' again' if found else ''}: {ahead.search_command(limits)}")
    if lost:
        echo("", "Keep the volumes. `automq wal export --to-topic TOPIC` recovers their records once they can be read.")


def _groups(client: AdminClient, cluster: Cluster, limits: ahead.Limits) -> ahead.Findings | None:
    """Search for the groups to reset. Return None if no Kafka address is known to belong to this cluster."""
    if not limits:
        return ahead.Findings([], [], [])
    if not is_given("bootstrap_server") and not is_given("command_config"):
        given = click.get_current_context().params
        local = None if given["urls"] else running_cluster(given["data"])
        if local is None:
            return None
        cluster = Cluster(local.bootstrap, {})
    try:
        _wait_until_open(client)
        return ahead.search(cluster, limits)
    except Refused as error:
        echo(f"Warning: cannot list the groups to reset: {error}", err=True)
        return None


def _wait_until_open(client: AdminClient) -> None:
    ends_at = time.monotonic() + _OPENING_S
    while time.monotonic() < ends_at:
        summary = client.send_request(admin.CLUSTER, admin.Cluster)
        if summary.partitions_open == summary.partitions:
            return
        time.sleep(_POLL_S)
