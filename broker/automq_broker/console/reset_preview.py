"""The web console's API call that previews an offset reset. `groups.reset_plan` has the rules."""

import time
from typing import Literal

from automq_broker.concurrency.time_slicer import TimeSlicer
from automq_broker.console import lags, topics, untimed
from automq_broker.console.groups import GroupRequest, coordinator_of, current
from automq_broker.console.kafka.client import Client, TopicPartition
from automq_broker.console.values import ROW_COST, Json, Name, Offset, TopicName
from automq_broker.groups import reset_plan
from automq_broker.kernel import times
from automq_broker.kernel.errors import Refused, Retry


class Preview(GroupRequest):
    """A web console request for the effect of a reset. `to` names the field that has the target, or an end of the log."""

    topic: TopicName
    to: Literal["start", "end", "at_time", "offset"]
    time: Name = ""
    offset: Offset = 0


async def preview(client: Client, request: Preview) -> Json:
    """Return the `moves` of a reset, and the fields that the call `reset-offsets` needs to apply exactly those."""
    now_ms = time.time_ns() // 1_000_000
    time_ms = _time_ms(request.time, now_ms) if request.to == "at_time" else None
    group, committed = await current(client, await coordinator_of(client, request.group), request.group)
    described = await topics.partitions(client, topics.Partitions(topic=request.topic, time_ms=time_ms))
    moves, warnings, older, slicer = [], [], {}, TimeSlicer()
    for row in described["partitions"]:
        if row["end"] is None or (time_ms is not None and row["at_time"] is None):
            raise Retry(f"partition {row['partition']} has no leader; try again")
        log = reset_plan.Log(row["partition"], row["start"], row["end"], row.get("gaps", ()))
        if request.to == "offset":
            after = reset_plan.nearest_offset(log, request.offset, now_ms)
            if warning := reset_plan.clamp_warning(log, request.offset):
                warnings.append(warning)
        else:
            after = row[request.to]
        older[log.partition] = range(log.start, after)
        position = committed.get(TopicPartition(request.topic, log.partition))
        moves.append(reset_plan.move(log, None if position is None else position.offset, after)._asdict())
        await slicer.spend(2 * ROW_COST)
    if time_ms is not None and (reason := await untimed.refusal(client, request.topic, older)):
        raise Refused(f"{reason}; reset to an offset")
    return {
        "moves": moves,
        "warnings": warnings,
        "time": None if time_ms is None else times.utc_text(time_ms),
        "is_share": lags.is_share(group),
    }


def _time_ms(text: str, now_ms: int) -> int:
    try:
        return times.parse(text, now_ms)
    except ValueError as error:
        raise Refused(str(error)) from None
