"""`automq cluster erase`: erases deleted records now, and optionally waits for the checked result."""

import contextlib
import time
import uuid

import click

from automq_broker.commands.cluster.options import DEGRADED, client_options, show
from automq_broker.commands.common.admin_client import AdminClient
from automq_broker.commands.common.output import counted
from automq_broker.contract import admin
from automq_broker.contract.admin.erasure import EraseRequest, Erasure
from automq_broker.kernel.errors import Refused

_POLL_S = 0.5
_ELECTION_S = 60.0
"""How long the command looks for a new controller."""


@click.command(
    epilog="""\b
Examples:
  automq cluster erase --wait
"""
)
@click.option(
    "--wait",
    "is_waiting",
    is_flag=True,
    help="Wait for the result. Exits with status 3, and says why, if deleted records may remain.",
)
@click.option(
    "--exclude-topics",
    metavar="REGEX",
    multiple=True,
    help="Accept the records that matching topics must keep.",
)
@client_options
def erase(client: AdminClient, as_json: bool, is_waiting: bool, exclude_topics: tuple[str, ...]) -> None:
    """Erase deleted records from the bucket and the WALs now.

    Brokers otherwise do this within automq.erasure.deadline.ms. The command covers purged topics, records below a
    partition's start offset, which then cannot be undeleted, and replaced values and expired tombstones of compacted
    topics. It does not purge the trash or delete restore points, but names the points that keep deleted records.
    """
    request = EraseRequest(erasure=uuid.uuid4())
    if exclude_topics:  # brokers of earlier releases refuse a request that has this field
        request = EraseRequest(erasure=request.erasure, exclude_topics=exclude_topics)
    controller = client.at_controller()
    answer = controller.send_request(admin.ERASE, Erasure, request)
    step, answered_at = "", time.monotonic()
    while is_waiting and not answer.is_finished:
        time.sleep(_POLL_S)
        try:
            answer = controller.send_request(admin.ERASE, Erasure, request)
            answered_at = time.monotonic()
        except Refused:
            if time.monotonic() - answered_at > _ELECTION_S:
                raise
            with contextlib.suppress(Refused):
                controller = client.at_controller()
        if answer.step not in ("", step):
            step = answer.step
            click.echo(f"{step[0].upper()}{step[1:]} ...", err=True)
    show(answer, as_json, *_summary(answer, exclude_topics))
    if answer.is_finished and answer.problems:
        raise SystemExit(DEGRADED)


def _summary(answer: Erasure, exclude_topics: tuple[str, ...]) -> list[str]:
    if not answer.is_finished:
        lines = ["The erasure has started. Only `automq cluster erase --wait` reports a result."]
    elif answer.problems:
        lines = ["Deleted records may remain:", *(f"- {each}" for each in answer.problems)]
    else:
        objects = counted(answer.objects_deleted, "object")
        lines = [f"Deleted records are erased from the bucket and the WALs ({objects} deleted)."]
        lines.append("Copies in Iceberg tables, backups and other clusters are not checked.")
        if exclude_topics:
            lines.append("The excluded topics may keep deleted records.")
    if answer.trashed_topics:
        unnamed = answer.trashed_topics - len(answer.trashed_names)
        names = ", ".join(answer.trashed_names) + (f" and {unnamed} more" if unnamed else "")
        lines.append(f"Topics in the trash are not erased: {names}. To erase them, run `automq topic purge` first.")
    return lines
