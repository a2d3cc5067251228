"""Finds and prints the records that each group has missed while they were removed, for `topic undelete` and `topic missed`."""

import time
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from automq_broker.commands.common.kafka_client import RETRY_S, Cluster, connection_options
from automq_broker.commands.common.output import counted, echo, print_table
from automq_broker.commands.group.non_consumer_groups import run_call
from automq_broker.console import former_offsets
from automq_broker.contract.removed_resource import RemovedOffsets, RemovedRecords
from automq_broker.contract.terminal import shell_word
from automq_broker.kernel.errors import Refused

_POLL_S: Final = 0.5
_ROWS_MAX: Final = 20


class MissedRecords(NamedTuple):
    """The groups of `console.former_offsets.missed`. `notes` says why groups may be missing from them."""

    groups: list[dict[str, Any]]
    notes: list[str]

    def as_json(self) -> dict[str, Any]:
        """Return the result for --json."""
        return self._asdict()


def missed_records(cluster: Cluster, topic: str, removed: Sequence[RemovedOffsets] | None = None) -> MissedRecords:
    """Return what each group has or may have missed of these offsets, or of the whole topic. Raises Refused.

    While a broker cannot answer for its groups, it asks again for some time.
    """
    cluster = cluster.with_deadline()
    request = former_offsets.Missed(topic=topic, partitions=removed, options=connection_options())
    answer = run_call(cluster, former_offsets.missed, request)
    while answer["is_partial"] and cluster.elapsed_s() < RETRY_S / 2:
        time.sleep(_POLL_S)
        answer = run_call(cluster, former_offsets.missed, request)
    return MissedRecords(answer["groups"], answer["notes"])


def missed_before_undeletion(cluster: Cluster, removed: RemovedRecords) -> MissedRecords:
    """Return what each group has or may have missed of these records. A failure becomes a note, so the undeletion goes on.

    ORDER: call this before the undeletion. Afterwards, a commit that passes those offsets leaves no trace.
    """
    try:
        return missed_records(cluster, removed.topic, removed.partitions)
    except Refused as refused:
        return MissedRecords([], [str(refused)])


def print_missed(
    found: MissedRecords, if_none: str = "No group with committed offsets has missed these records."
) -> None:
    """Print each group's missed offsets, and the command that rewinds it."""
    for group in found.groups:
        rows = group["partitions"]
        verb = "has passed" if any(each["has_jumped"] for each in rows) else "may have passed"
        amount = counted(sum(each["records_max"] for each in rows), "removed record")
        echo(f"Group {shell_word(group['group'])} {verb} up to {amount} in {counted(len(rows), 'partition')}.")
        if len(rows) <= _ROWS_MAX:
            cells = (
                (each["partition"], each["start_offset"], each["end_offset"] - 1, each["committed"]) for each in rows
            )
            print_table("", ("partition ", "first offset ", "last offset ", "committed "), cells)
        echo("To read them, stop its consumers and run:", f"  {group['command']}")
    if found.groups:
        echo("A rewound group also repeats the records that it has read since.")
    elif not found.notes:
        echo(if_none)
    for note in found.notes:
        echo(f"Groups may be missing from this list: {note}.")
