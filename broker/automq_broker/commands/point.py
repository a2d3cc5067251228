"""`automq point`: takes, lists, extends and deletes restore points through the admin API."""

import click

from automq_broker.commands.cluster.options import client_options, show, table
from automq_broker.commands.common.admin_client import AdminClient
from automq_broker.commands.common.output import age_text, confirm, size_text, time_text
from automq_broker.commands.common.points import keep_ms, take_point
from automq_broker.contract import admin
from automq_broker.contract.admin import points as api
from automq_broker.contract.admin.values import COUNT_MAX
from automq_broker.kernel.errors import Refused

_number = click.argument("number", type=click.IntRange(1, COUNT_MAX))


@click.group(
    epilog="""\b
Examples:
  automq point take --keep 7d
  automq point list
  automq point delete 12
"""
)
def command() -> None:
    """Take, list and delete restore points."""


@command.command(
    epilog="""\b
Examples:
  automq point take
  automq point take --keep 7d --admin https://broker-0:9644 --token-file token
"""
)
@click.option(
    "--keep",
    type=keep_ms,
    default="24h",
    show_default=True,
    metavar="DURATION",
    help="Time until the point expires, such as 90m, 36h or 7d.",
)
@client_options
def take(client: AdminClient, as_json: bool, keep: int) -> None:
    """Take a restore point of the running cluster.

    The point has everything that was acknowledged before this command, and each transaction completely or not at all.
    It is stored in the cluster's own bucket. `automq backup` copies it to another.
    """
    point = take_point(client, keep)
    show(point, as_json, f"Took restore point {point.number}. It expires at {time_text(point.expires_ms)}.")


@command.command(
    "list",
    epilog="""\b
Examples:
  automq point list --json
""",
)
@client_options
def list_points(client: AdminClient, as_json: bool) -> None:
    """List the restore points and the bytes that only they keep."""
    answer = client.send_request(admin.POINTS, api.Points)
    if not answer.points:
        show(answer, as_json, "The cluster has no restore points.")
        return
    rows = [
        (
            each.number,
            time_text(each.created_ms),
            age_text(each.age_ms),
            time_text(each.expires_ms),
            size_text(each.exclusive_bytes),
        )
        for each in answer.points
    ]
    total = f"Together the points keep {size_text(answer.pinned_bytes)} that would otherwise be deleted."
    show(answer, as_json, table(("point", "taken", "age", "expires", "only this point keeps"), rows), total)


@command.command(
    epilog="""\b
Examples:
  automq point keep 12 --for 7d
"""
)
@_number
@click.option("--for", "duration", type=keep_ms, required=True, metavar="DURATION", help="Time from now, such as 36h.")
@client_options
def keep(client: AdminClient, as_json: bool, number: int, duration: int) -> None:
    """Postpone the expiry of restore point NUMBER."""
    request = api.KeepPointRequest(number=number, keep_ms=duration)
    point = client.send_request(admin.KEEP_POINT, api.RestorePoint, request)
    show(point, as_json, f"Restore point {number} expires at {time_text(point.expires_ms)}.")


@command.command(
    epilog="""\b
Examples:
  automq point delete 12 --yes
"""
)
@_number
@click.option("--yes", "is_confirmed", is_flag=True, help="Do not ask for confirmation.")
@client_options
def delete(client: AdminClient, as_json: bool, number: int, is_confirmed: bool) -> None:
    """Delete restore point NUMBER. Its backups stay."""
    if not is_confirmed:
        confirm(f"Delete restore point {number}? This cannot be undone.")
    answer = client.send_request(admin.DELETE_POINT, api.PointDeleted, api.DeletePointRequest(number=number))
    if not answer.is_changed:
        raise Refused(f"the cluster has no restore point {number}")
    show(answer, as_json, f"Deleted restore point {number}.")
