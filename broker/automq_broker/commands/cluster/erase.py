"""`automq cluster erase`: erases deleted records now, and optionally waits for the checked result."""

import contextlib
import time
import uuid

import click

from automq_broker.commands.cluster.options import DEGRADED, client_options, show
from automq_broker.commands.common.admin_client import AdminClient
from automq_broker.commands.common.output import counted
from automq_broker.commands.common.patterns import patterns_option
from automq_broker.contract import admin
from automq_broker.contract.admin.erasure import EraseRequest, Erasure
from automq_broker.kernel.errors import Refused

_POLL_S = 0.5
_ELECTION_S = 60.0
"""How long the command looks for a new controller."""


@click.command(
    epilog="""\b
Examples:
  automq cluster erase --topics customers --wait
"""
)
@click.option(
    "--wait",
    "is_waiting",
    is_flag=True,
    help="Wait for the result. Exits with status 3, and says why, if deleted records may remain.",
)
@patterns_option("--topics", "Erase only topics whose whole name matches.")
@patterns_option("--exclude-topics", "Leave matching topics as they are.")
@client_options
def erase(
    client: AdminClient, as_json: bool, is_waiting: bool, topics: tuple[str, ...], exclude_topics: tuple[str, ...]
) -> None:
    """Erase deleted records from the bucket and the WALs now.

    Brokers otherwise do this within automq.erasure.deadline.ms. The command covers purged topics, purged and expired
    records, and replaced values and expired tombstones of compacted topics. It leaves and names what can still be brought
    back: the trash, removed records and restore points.
    """
    # SAFETY: `topics` is always sent. A controller of release 0.5.0 then refuses, instead of destroying what can be undone.
    request = EraseRequest(erasure=uuid.uuid4(), topics=topics, exclude_topics=exclude_topics)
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
    show(answer, as_json, *_summary(answer, request))
    if answer.is_finished and answer.problems:
        raise SystemExit(DEGRADED)


def _summary(answer: Erasure, request: EraseRequest) -> list[str]:
    if not answer.is_finished:
        return ["The erasure has started. Only `automq cluster erase --wait` reports a result."]
    if answer.problems:
        lines = ["Deleted records may remain:", *(f"- {each}" for each in answer.problems)]
    else:
        objects = counted(answer.objects_deleted, "object")
        lines = [f"Deleted records are erased from the bucket and the WALs ({objects} deleted)."]
        if request.topics or request.exclude_topics:
            lines.append("Topics that were not selected may keep deleted records.")
        lines.append("Copies in backups, in other clusters and in the tables of former topics are not checked.")
    if answer.table_topics:
        lines.append(f"The Iceberg tables of these topics are not checked: {', '.join(answer.table_topics)}.")
    lines += (
        f"No topic matches --topics {each}. Check it, unless you have purged the topic."
        for each in answer.unmatched_patterns
    )
    return lines
