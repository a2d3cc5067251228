"""What `automq group` does through the console's client, because librdkafka has no API for it or needs too many requests.

That is the lag of all groups, the causes of lag, and everything about share, Kafka Streams and Kafka Connect groups.
"""

import asyncio
import gc
import re
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from typing import Any, TypeVar

from automq_broker.commands.common.kafka_client import DEADLINE_S, OUT_OF_TIME, RETRY_S, TIMEOUT_S, Cluster
from automq_broker.console import lags
from automq_broker.console.kafka.client import Client
from automq_broker.kafka_client.properties import login_of, target_of
from automq_broker.kernel.errors import ClientFault, Refused, Retry
from automq_broker.wire.apis.k16_list_groups import ListedGroup, ListGroupsRequest
from automq_broker.wire.codes import ErrorCode

Q = TypeVar("Q")
Json = dict[str, Any]

_YOUNG_OBJECTS = 500_000
"""COST: responses about a large cluster have so many objects, which are not garbage."""
_RETRY_PAUSE_S = 0.25
_LAG_KEYS = ("lag", "lag_at_least")
_SECONDS_KEYS = ("lag_seconds", "lag_seconds_at_least")
_COORDINATOR_ERRORS = (
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
)


def summaries(cluster: Cluster) -> dict[str, Json]:
    """Return the rows of `automq group list` by group name, from the brokers that respond.

    Like all functions here, raises Refused.
    """
    rows = run_call(cluster, _listed, cluster.timeout_s(2 * TIMEOUT_S) / 2)
    return {row.group_id: _summary(row.group_id, row.group_state, row.group_type.lower()) for row in rows}


def summaries_with_lag(cluster: Cluster, timeout_s: float) -> tuple[dict[str, Json], bool]:
    """Return the same rows with their lag, and whether no group is missing."""
    found = run_call(cluster, _within(timeout_s, lags.listing), None)
    return {
        row["name"]: _summary(row["name"], row["state"], row["type"]) | {key: row[key] for key in _LAG_KEYS}
        for row in found["groups"]
    }, not found["notes"]


def _within(timeout_s: float, call: Callable[[Client, Q], Awaitable[Any]]) -> Callable[[Client, Q], Awaitable[Any]]:
    async def limited(client: Client, question: Q) -> Any:
        try:
            async with asyncio.timeout(timeout_s):
                return await call(client, question)
        except TimeoutError as error:
            raise Retry(f"a broker did not respond within {timeout_s:g} s") from error

    return limited


async def _listed(client: Client, timeout_s: float) -> list[ListedGroup]:
    """Return the groups of all brokers that respond in time. Raises Retry if none does."""

    async def listed_at(broker: Any) -> Any:
        with suppress(Retry, TimeoutError):
            async with asyncio.timeout(timeout_s):
                return await client.send_request(ListGroupsRequest(), (broker.host, broker.port))
        return None

    responses = await asyncio.gather(*map(listed_at, (await client.metadata([])).brokers))
    if not any(responses):
        raise Retry("no broker responds to ListGroups version 5")
    return [row for response in filter(None, responses) for row in response.groups]


def description(cluster: Cluster, name: str, timeout_s: float = DEADLINE_S) -> Json:
    """Return the output of `automq group describe --json`. For a share group, the offsets are its start offsets."""
    from automq_broker.console import groups  # noqa: PLC0415 - `automq group list` needs no pydantic

    try:
        request = groups.GroupRequest(group=name)
    except ValueError as error:
        raise Refused("the group id is too long, or is not valid text") from error
    group = run_call(cluster, _within(timeout_s, groups.describe), request)
    members, has_tasks = group["members"] or [], group["type"] == "streams"
    clients: dict[tuple[str, int], list[str]] = {}
    for member in () if has_tasks else members:
        for place in ((topic, index) for topic, indexes in member["assignment"] for index in indexes):
            clients.setdefault(place, []).append(member["client_id"])
    return {
        **_summary(name, group["state"], group["type"]),
        **{
            key: group[key]
            for key in (*_LAG_KEYS, *_SECONDS_KEYS, "trend", "causes", "notes", "dead_letters")
            if key in group
        },
        "members": [_member(each, has_tasks=has_tasks) for each in members],
        "partitions": [
            _partition(row, clients.get((row["topic"], row["partition"]), [])) for row in group["partitions"]
        ],
    }


def set_start_offsets(cluster: Cluster, name: str, topic: str, offsets: dict[int, int]) -> None:
    """Set the start offsets of a share group without members."""
    from automq_broker.console import groups  # noqa: PLC0415 - `automq group list` needs no pydantic

    run_call(cluster, groups.reset, groups.Reset(group=name, topic=topic, offsets=list(offsets.items()), is_share=True))


def _summary(name: str, state: str, protocol: str) -> Json:
    """Return a group's list row. States use librdkafka's spelling: NOT_READY for NotReady."""
    return {"group": name, "state": re.sub(r"\B(?=[A-Z])", "_", state).upper(), "protocol": protocol}


def _member(member: Json, *, has_tasks: bool) -> Json:
    row = {"client": member["client_id"], "host": member["host"], "member": member["id"]}
    return {**row, "tasks": dict(member["assignment"])} if has_tasks else row


def _partition(row: Json, clients: list[str]) -> Json:
    names = {"committed": "offset", "end": "end_offset"}
    return {names.get(key, key): value for key, value in row.items()} | {"client": ", ".join(sorted(clients)) or None}


def run_call(
    cluster: Cluster, call: Callable[[Client, Q], Awaitable[Any]], question: Q, *, is_retried: bool = False
) -> Any:
    """Run a call with the console's client, connected with the command's options.

    With `is_retried`, it is repeated for a while if a coordinator is moving or loading.
    """

    async def connected() -> Any:
        with closing(Client(target_of(cluster.bootstrap, cluster.properties), login_of(cluster.properties))) as client:
            async with asyncio.timeout(cluster.timeout_s(DEADLINE_S)):
                while True:
                    try:
                        return await call(client, question)
                    except (ClientFault, Retry) as error:
                        is_transient = isinstance(error, Retry) or error.code in _COORDINATOR_ERRORS
                        if not (is_retried and is_transient) or cluster.elapsed_s() >= RETRY_S:
                            raise
                    await asyncio.sleep(_RETRY_PAUSE_S)

    thresholds = gc.get_threshold()
    gc.set_threshold(_YOUNG_OBJECTS)
    try:
        return asyncio.run(connected())
    except TimeoutError as error:
        raise Refused(OUT_OF_TIME) from error
    except ClientFault as fault:
        raise Refused(f"{fault.message} ({ErrorCode(fault.code).name})") from fault
    except Retry as error:
        raise Refused(str(error)) from error
    finally:
        gc.set_threshold(*thresholds)
