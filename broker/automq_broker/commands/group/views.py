"""Collects the state, members, offsets and lag of consumer groups for the `automq group` command.

The console's client (`non_consumer_groups`) gets all types of groups and the causes of lag. librdkafka waits for coordinators
that move, and serves the logins and the versions of Kafka that the console's client does not support.

Timeouts are applied here and not through `request_timeout`, because librdkafka 2.16 aborts the process if it finds a
coordinator after that timeout.
"""

import time
import warnings
from collections.abc import Iterable
from concurrent.futures import Future
from contextlib import suppress
from itertools import groupby
from operator import itemgetter
from typing import Any, NamedTuple

from automq_broker.commands.common.kafka_client import RETRY_S, TIMEOUT_S, Cluster, explain, library, translating_errors
from automq_broker.commands.common.offset_gaps import gaps_between
from automq_broker.commands.common.output import echo
from automq_broker.commands.common.partitions import leaders_in, offsets_at
from automq_broker.commands.common.retry import is_transient, with_retries
from automq_broker.commands.group.coordinator_client import CoordinatorClient
from automq_broker.groups.lag import Lag, Problem, figure, lag_of, problem_fields, total
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.kernel.errors import ClientFault, Refused
from automq_broker.wire.codes import ErrorCode

OTHER = "other"
"""The protocol shown for a group whose type could not be determined."""
NOT_SERVED = "not_served"
"""Key of the partitions in a description whose end offset is unknown because they have no leader."""
_FIRST_ATTEMPT_S = 5.0
"""The console's client goes first, because librdkafka starts by getting all topics."""
_PAUSE_S = 0.5
_NO_SECONDS = figure("lag_seconds", None, is_whole=False)
_UNKNOWN = "UNKNOWN"
"""An unknown group state. librdkafka also reports the states Assigning and Reconciling this way."""
_NOT_A_CONSUMER_GROUP = ("GROUP_ID_NOT_FOUND", "_INVALID_ARG")
"""The errors with which librdkafka describes a group of another type, such as a Kafka Connect group."""


class Positions(NamedTuple):
    """A group's offsets by topic and partition: its committed offsets, or the start offsets of a share group."""

    offsets: dict[tuple[str, int], int]
    is_share: bool
    exists: bool


class _Listed(NamedTuple):
    """The list rows of the groups that librdkafka found, by name. `gap` says why groups may be missing, or is empty."""

    rows: dict[str, dict[str, str]]
    gap: str


def summaries(cluster: Cluster) -> tuple[list[dict[str, Any]], str]:
    """Return each group's name, state, protocol and lag, and why groups may be missing ("" if the list is complete)."""
    from automq_broker.commands.group import non_consumer_groups  # noqa: PLC0415 - commands start fast

    library()  # it is needed as soon as a coordinator moves
    with suppress(Refused):
        found, is_complete = non_consumer_groups.summaries_with_lag(cluster, _FIRST_ATTEMPT_S)
        if is_complete:
            return [found[name] for name in sorted(found)], ""
    rows, gap = _listed(cluster, cluster.admin())
    if gap or any(row["state"] == _UNKNOWN for row in rows.values()):
        rows = _completed(cluster, rows)
    try:
        found, _ = non_consumer_groups.summaries_with_lag(cluster, TIMEOUT_S) if rows else ({}, True)
    except Refused as reason:
        found = {}
        echo(f"automq: the lags are unknown: {reason}; try `automq group describe`", err=True)
    return [found.get(name) or {**rows[name], **total(())} for name in sorted(rows)], gap


def description(cluster: Cluster, name: str) -> dict[str, Any]:
    """Return a group's summary, members and partitions. Raises Refused if the group does not exist."""
    from automq_broker.commands.group import non_consumer_groups  # noqa: PLC0415 - commands start fast

    with suppress(Refused):
        found = non_consumer_groups.description(cluster, name, _FIRST_ATTEMPT_S)
        if all(row["end_offset"] is not None for row in found["partitions"]):
            return found
    admin = CoordinatorClient(cluster)
    described = _describe_consumer_group(cluster, admin, name)
    if described is None:
        if (other := _other_group(cluster, admin, name)) is None:
            raise Refused(
                f"no group {name!r}; `automq group list` shows the existing groups, and `undo-reset` restores one"
            )
        return other
    with translating_errors(cluster):
        group = described.result()
    with suppress(Refused):
        return _with_causes(cluster, name)
    owners = {
        (place.topic, place.partition): member.client_id
        for member in group.members
        for place in (member.assignment.topic_partitions if member.assignment else ())
    }
    members = [{"client": each.client_id, "host": each.host, "member": each.member_id} for each in group.members]
    summary = _summary(group)
    if summary["state"] == _UNKNOWN:
        summary = _completed(cluster, {name: summary})[name]
    return {**summary, "members": members, **_partitions(cluster, admin, name, owners)}


def _with_causes(cluster: Cluster, name: str) -> dict[str, Any]:
    """Describe a group through the console's client, waiting for a move or failover of its partitions."""
    from automq_broker.commands.group import non_consumer_groups  # noqa: PLC0415 - commands start fast

    while True:
        group = non_consumer_groups.description(cluster, name)
        offline = [
            (row["topic"], row["partition"]) for row in group["partitions"] if row.get("problem") == Problem.NO_LEADER
        ]
        if not offline or cluster.elapsed_s() >= RETRY_S:
            return group | _not_served(offline)
        time.sleep(_PAUSE_S)


def positions(cluster: Cluster, admin: CoordinatorClient, name: str) -> Positions:
    """Return the offsets of a group of any type. The group need not exist."""
    is_consumer_group = _describe_consumer_group(cluster, admin, name) is not None
    other = None if is_consumer_group else _other_group(cluster, admin, name)
    if other is not None and other["protocol"] == "share":
        starts = {(row["topic"], row["partition"]): row["offset"] for row in other["partitions"]}
        return Positions(starts, is_share=True, exists=True)
    offsets = _committed(cluster, admin, name)
    return Positions(offsets, is_share=False, exists=bool(offsets or other or is_consumer_group))


def _describe_consumer_group(cluster: Cluster, admin: CoordinatorClient, name: str) -> "Future[Any] | None":
    """Ask a group's coordinator to describe it, and return the completed future, which may hold a permanent error.

    Return None if the coordinator has no consumer group of that name. Raises Refused if it is unavailable.
    """
    try:
        described = with_retries(cluster, admin, lambda timeout_s: _describe_once(admin, name, timeout_s))
    except Refused as reason:
        raise _unavailable(name) from reason
    if (error := described.exception()) is not None:
        return None if error.args[0].name() in _NOT_A_CONSUMER_GROUP else described
    return None if described.result().state.name == "DEAD" else described


def _describe_once(admin: CoordinatorClient, name: str, timeout_s: float) -> "Future[Any]":
    """Describe a group and return the completed future. Raises TimeoutError or the error if that is transient."""
    described: Future[Any] = admin.describe_consumer_groups([name])[name]
    try:
        error = described.exception(timeout_s)
    except TimeoutError:
        admin.forget_coordinators()
        raise
    if error is not None and is_transient(error.args[0]):
        raise error
    return described


def _unavailable(name: str) -> Refused:
    return Refused(
        f"group {name!r} cannot be looked up while a coordinator is unavailable or cannot load; see "
        "`automq cluster status`"
    )


def _other_group(cluster: Cluster, admin: CoordinatorClient, name: str) -> dict[str, Any] | None:
    """Describe a group that is not a consumer group. Return None if it does not exist."""
    from automq_broker.commands.group import non_consumer_groups  # noqa: PLC0415 - commands start fast

    try:
        group = non_consumer_groups.description(cluster, name)
    except Refused as reason:
        if isinstance(reason.__cause__, ClientFault) and reason.__cause__.code == ErrorCode.GROUP_ID_NOT_FOUND:
            return None
        # The console's client may lack support for this login or this Kafka version.
        rows, gap = _listed(cluster, admin)
        if name not in rows:
            if gap:
                raise _unavailable(name) from reason
            return None
        if _completed(cluster, rows)[name]["protocol"] != OTHER:
            raise
        return {**rows[name], "members": [], **_partitions(cluster, admin, name, {})}
    without_end = [(row["topic"], row["partition"]) for row in group["partitions"] if row["end_offset"] is None]
    existing = _leaders(cluster, admin, map(itemgetter(0), without_end)) if without_end else {}
    return group | _not_served(each for each in without_end if each in existing)


def _committed(cluster: Cluster, admin: CoordinatorClient, name: str) -> dict[tuple[str, int], int]:
    """Return the committed offsets by topic and partition."""
    from confluent_kafka import ConsumerGroupTopicPartitions, KafkaException  # noqa: PLC0415 - an optional extra

    def fetched(timeout_s: float) -> Any:
        # librdkafka 2.16 crashes if OffsetFetch returns NOT_COORDINATOR, so check the coordinator with a describe
        # request first.
        _describe_once(admin, name, timeout_s)
        requested = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(name)])
        places = requested[name].result(cluster.timeout_s(timeout_s)).topic_partitions
        if error := next((place.error for place in places if place.error is not None), None):
            raise KafkaException(error)
        return places

    places = with_retries(cluster, admin, fetched)
    return {(place.topic, place.partition): place.offset for place in places if place.offset >= 0}


def _partitions(
    cluster: Cluster, admin: CoordinatorClient, name: str, owners: dict[tuple[str, int], str]
) -> dict[str, Any]:
    """Return the partition rows under "partitions", and partitions without a leader under NOT_SERVED."""
    offsets = _committed(cluster, admin, name)
    leaders = _leaders(cluster, admin, {topic for topic, _ in (*offsets, *owners)})
    ends = _ends_of_served(cluster, admin, list(leaders))
    starts = _offsets(cluster, admin, list(ends), "earliest")
    # A reset can put an offset into the last part of a gap, so the span from the log's start counts too.
    spans = [
        (key[0], first, ends[key])
        for key in sorted(offsets)
        if key in ends
        for first in (offsets[key], starts.get(key, 0))
    ]
    gaps = {
        topic: gaps_between(cluster, admin, topic, (each[1:] for each in own))
        for topic, own in groupby(spans, key=itemgetter(0))
    }
    rows, lags = [], []
    for key in sorted({*offsets, *owners, *leaders}):
        lag = Lag(None, Problem.NO_TOPIC)  # a member keeps a deleted topic until it rejoins, which may take minutes
        if key in leaders:
            lag = lag_of(
                offsets.get(key), starts.get(key), ends.get(key), gaps[key[0]][key[1]] if key[0] in gaps else ()
            )
        lags.append(lag)
        rows.append(
            {
                "topic": key[0],
                "partition": key[1],
                "offset": offsets.get(key),
                "end_offset": ends.get(key),
                "lag": lag.records,
                **_NO_SECONDS,
                "member": owners.get(key),
                **problem_fields(lag),
                "client": owners.get(key),
            }
        )
    return {
        **total(lags),
        **_NO_SECONDS,
        "trend": None,
        "causes": [],
        "notes": ["the causes of lag are not available from this cluster, or with this login"],
        "partitions": rows,
        **_not_served(place for place in leaders if place not in ends),
    }


def _not_served(places: Iterable[tuple[str, int]]) -> dict[str, list[str]]:
    names = [f"{topic}-{number}" for topic, number in places]
    return {NOT_SERVED: names} if names else {}


def _leaders(cluster: Cluster, admin: Any, names: Iterable[str]) -> dict[tuple[str, int], int]:
    """Return the leader of each partition of these topics, if they exist, in order. -1 means no leader."""
    with translating_errors(cluster):
        topics = admin.list_topics(timeout=cluster.timeout_s()).topics
    return {
        (topic, number): leader
        for topic in sorted(topics.keys() & names)
        for number, leader in leaders_in(topics[topic]).items()
    }


def _ends_of_served(cluster: Cluster, admin: Any, places: list[tuple[str, int]]) -> dict[tuple[str, int], int]:
    """Return the end offsets, waiting for a move or failover. Partitions that still have no leader are omitted."""
    try:
        return _offsets(cluster, admin, places, "latest")
    except Refused:
        leaders = _leaders(cluster, admin, map(itemgetter(0), places))
        if min(leaders.values(), default=0) >= 0:
            raise
        return _offsets(cluster, admin, [place for place, leader in leaders.items() if leader >= 0], "latest")


def _offsets(cluster: Cluster, admin: Any, places: list[tuple[str, int]], where: str) -> dict[tuple[str, int], int]:
    return {
        (topic, number): offset
        for topic, own in groupby(places, key=itemgetter(0))
        for number, offset in offsets_at(cluster, admin, topic, map(itemgetter(1), own), where).items()
    }


def _summary(group: Any) -> dict[str, str]:
    """Return a consumer group's list row. Old client libraries do not report the protocol."""
    kind = getattr(group, "type", None)
    return {"group": group.group_id, "state": group.state.name, "protocol": "" if kind is None else kind.name.lower()}


def _completed(cluster: Cluster, rows: dict[str, dict[str, str]]) -> dict[str, dict[str, str]]:
    """Add the groups, types and states that the console's client finds. If it cannot connect, the rows stay unchanged."""
    from automq_broker.commands.group import non_consumer_groups  # noqa: PLC0415 - commands start fast

    try:
        found = non_consumer_groups.summaries(cluster)
    except Refused as reason:
        echo(f"automq: the types or states of some groups are unknown: {reason}", err=True)
        return rows
    return found | {name: row for name, row in rows.items() if row["state"] != _UNKNOWN or name not in found}


def _listed(cluster: Cluster, admin: Any) -> _Listed:
    """List the groups, retrying until the list is complete. Otherwise return the last list that was received."""
    last = _Listed({}, "")

    def attempt(timeout_s: float) -> _Listed:
        nonlocal last
        # The brokers respond at different times, so all of them may omit a group that moves meanwhile.
        before = _coordinators(admin, timeout_s)
        found = admin.list_consumer_groups().result(cluster.timeout_s(timeout_s))
        last = _Listed({each.group_id: _summary(each) for each in found.valid}, "")
        if min(before.values(), default=0) < 0:  # Kafka and release 0.3 return no error for these
            return last._replace(gap=f"partitions of {GROUPS_TOPIC} have no leader")
        if found.errors:
            return last._replace(gap=explain(cluster, found.errors[0]))
        others = _all_names(admin, cluster.timeout_s(timeout_s)) - last.rows.keys()
        last.rows.update({name: {"group": name, "state": _UNKNOWN, "protocol": OTHER} for name in others})
        if _coordinators(admin, cluster.timeout_s(timeout_s)) != before:
            return last._replace(gap="groups are moving between brokers")
        return last

    try:
        return with_retries(cluster, admin, attempt, lambda listed: not listed.gap)
    except Refused as reason:
        return last._replace(gap=str(reason))


def _all_names(admin: Any, timeout_s: float) -> set[str]:
    """Return all group names.

    Only librdkafka's deprecated call lists streams, share and Connect groups, and it gives no type or state.
    """
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        return {each.id for each in admin.list_groups(timeout=timeout_s)}


def _coordinators(admin: Any, timeout_s: float) -> dict[int, int]:
    """Return the leader of each partition of `__consumer_offsets`. -1 means no leader."""
    topic = admin.list_topics(timeout=timeout_s).topics.get(GROUPS_TOPIC)
    return {} if topic is None else {number: each.leader for number, each in topic.partitions.items()}
