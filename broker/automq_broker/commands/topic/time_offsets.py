"""Turns a time into offsets, for the commands that delete, skip or undo records by it."""

from collections.abc import Iterable
from typing import Any

from automq_broker.commands.common.kafka_client import Cluster
from automq_broker.commands.common.output import echo
from automq_broker.commands.common.partitions import offsets_at
from automq_broker.kernel.errors import Refused, Retry


def offsets_at_time(
    cluster: Cluster, admin: Any, topic: str, partitions: Iterable[int], time_ms: int, *, instead: str
) -> dict[int, int]:
    """Return each partition's first offset from a time on, or its end offset.

    Raises Refused if records without a timestamp leave that open. `instead` names the option that takes offsets.
    """
    from automq_broker.commands.group.non_consumer_groups import run_call  # noqa: PLC0415 - commands start fast
    from automq_broker.console import untimed  # noqa: PLC0415

    numbers = list(partitions)
    if not numbers:
        return {}
    starts = offsets_at(cluster, admin, topic, numbers, "earliest")
    cuts = offsets_at(cluster, admin, topic, numbers, time_ms)
    older = {number: range(starts[number], cuts[number]) for number in numbers}
    if not any(older.values()):
        return cuts
    try:
        reason = run_call(cluster, lambda client, spans: untimed.refusal(client, topic, spans), older, is_retried=True)
    except Refused as failure:
        if isinstance(failure.__cause__, Retry | TimeoutError):
            raise
        # The user may not read the topic, or the console's client lacks the login.
        echo(f"warning: records without a timestamp count as older, because none can be read: {failure}", err=True)
        return cuts
    if reason is not None:
        raise Refused(f"{reason}; use {instead}")
    return cuts
