"""`automq cluster release-holds`: lets a restored or rescued cluster start the work that is on hold."""

from collections.abc import Collection, Iterator, Sequence

import click

from automq_broker.commands.cluster.options import client_options, show
from automq_broker.commands.common.admin_client import AdminClient
from automq_broker.commands.common.output import confirm, counted, echo
from automq_broker.contract import admin
from automq_broker.contract.admin.restore import ClusterHolds, ReleaseClusterHoldsRequest, ReleaseEffects
from automq_broker.contract.restore import FORECAST_S, Hold

_NAMED_MAX = 20


@click.command(
    "release-holds",
    epilog="""\b
Examples:
  automq cluster release-holds
  automq cluster release-holds --only retention --yes
""",
)
@click.option(
    "--only",
    "names",
    type=click.Choice([hold.value for hold in Hold]),
    multiple=True,
    help="Release only this hold. Can be repeated.",
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@client_options
def release_holds(client: AdminClient, as_json: bool, names: tuple[str, ...], yes: bool) -> None:
    """Start retention, links and tables after a recovery.

    The command shows what that deletes and starts, and asks first. Release links and tables only if this cluster replaces
    the original one, because they write to the same source clusters and tables.
    """
    request = ReleaseClusterHoldsRequest(holds=tuple(hold for hold in Hold if hold in names or not names))
    found = client.with_timeout(2 * FORECAST_S).send_request(admin.RELEASE_EFFECTS, ReleaseEffects)
    effects = list(_effects(found, request.holds))
    if effects:
        echo(*effects, err=True)
        if not yes:
            confirm("Release the holds?")
    answer = client.send_request(admin.RELEASE_CLUSTER_HOLDS, ClusterHolds, request)
    remaining = f"Still on hold: {', '.join(answer.holds)}." if answer.holds else "No hold remains."
    show(answer, as_json, f"Released: {', '.join(hold.value for hold in request.holds)}. {remaining}")


def _effects(found: ReleaseEffects, holds: Collection[Hold]) -> Iterator[str]:
    """Yield a line for each thing that the release of these holds deletes or starts."""
    if Hold.RETENTION in holds:
        if found.records:
            yield f"Retention deletes up to {counted(found.records, 'record')}:"
            yield from (f"  {each.topic}: {each.records}" for each in found.topics[:_NAMED_MAX])
            if rest := found.records - sum(each.records for each in found.topics[:_NAMED_MAX]):
                yield f"  other topics: {rest}"
        if found.compacted_topics:
            yield f"Compaction removes the older values of each key in {counted(found.compacted_topics, 'topic')}."
        if found.purged:
            yield f"These topics are purged from the trash: {_some(found.purged)}."
    if Hold.LINKS in holds and found.links:
        yield f"These links resume: {_some(found.links)}."
    if Hold.TABLES in holds and found.tables:
        yield f"Table workers write to the tables of {counted(found.tables, 'topic')}."


def _some(names: Sequence[str]) -> str:
    return ", ".join(names[:_NAMED_MAX]) + (" and more" if len(names) > _NAMED_MAX else "")
