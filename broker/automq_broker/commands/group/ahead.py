"""`automq group ahead`: finds the groups that have read beyond given offsets, as after the accepted loss of a WAL.

Until an upgrade is finished, new records reuse the lost offsets, and such a group would skip them. The search uses the
console's client, because librdkafka has no API for the offsets of share and streams groups.
"""

import re
import time
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from automq_broker.commands.common.kafka_client import RETRY_S, Cluster, cluster_options, is_given
from automq_broker.commands.common.output import echo, print_json
from automq_broker.contract.terminal import shell_command, shell_word
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.kernel.errors import Refused

if TYPE_CHECKING:
    from automq_broker.console.kafka.client import Client

Limits = Mapping[tuple[str, int], int]
"""The first lost offset, by topic and partition."""

_POLL_S = 0.5
_LIMIT = re.compile(r"([a-zA-Z0-9._-]{1,249}):([0-9]{1,9}):([0-9]{1,18})")


class Reset(NamedTuple):
    """A group's offset in one partition, and the lower offset to which it must be reset."""

    group: str
    topic: str
    partition: int
    offset: int
    to: int


class Findings(NamedTuple):
    """The result of a search. `gaps` says why groups may be missing from it."""

    resets: list[Reset]
    running: list[str]
    """The groups with members that read one of the partitions. Members may have read more than they have committed."""
    gaps: list[str]

    def as_json(self) -> dict[str, Any]:
        """Return the findings for --json."""
        resets = [each._asdict() | {"command": reset_command(each)} for each in self.resets]
        return {"resets": resets, "running": self.running, "gaps": self.gaps}

    def lines(self) -> list[str]:
        """Return the findings for people."""
        lines = ["No group has committed an offset that new records reuse."]
        if self.resets:
            lines = ["These groups are beyond the lost offsets and would skip new records. Stop them, then run:"]
            lines += [f"  {reset_command(each)}" for each in self.resets]
        if self.running:
            names = ", ".join(map(shell_word, self.running))
            lines += [f"Members of these groups may have read more than they have committed: {names}."]
            lines += ["Stop them and check again."]
        return lines + [f"The list may be incomplete: {each}." for each in self.gaps]


@click.command(
    "ahead",
    epilog="""\b
Examples:
  automq group ahead orders:0:1500 orders:3:980
""",
)
@click.argument("limits", nargs=-1, required=True, metavar="TOPIC:PARTITION:OFFSET...")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def command(cluster: Cluster, limits: tuple[str, ...], as_json: bool) -> None:
    """List the groups that have read beyond given offsets.

    `automq cluster accept-wal-loss` prints this command if new records reuse lost offsets. It changes
    nothing, and prints the commands that reset the groups. Exits with status 1 if a coordinator did not respond.
    """
    found = search(cluster, dict(map(_parsed, limits)))
    if as_json:
        print_json(found.as_json())
    else:
        echo(*found.lines())
    if found.gaps:
        raise Refused("some coordinators did not list their groups; see `automq cluster status`")


def _parsed(text: str) -> tuple[tuple[str, int], int]:
    found = _LIMIT.fullmatch(text)
    if found is None:
        raise click.UsageError(f"{text!r} is not TOPIC:PARTITION:OFFSET")
    return (found[1], int(found[2])), int(found[3])


def search(cluster: Cluster, limits: Limits) -> Findings:
    """Compare the offsets of all groups that the user may see with `limits`. Raises Refused."""
    from automq_broker.commands.group.non_consumer_groups import run_call  # noqa: PLC0415 - commands start fast

    cluster = cluster.with_deadline()
    while True:
        found: Findings = run_call(cluster, _search_once, limits)
        if not found.gaps or cluster.elapsed_s() >= RETRY_S:
            return found
        time.sleep(_POLL_S)


async def _search_once(client: "Client", limits: Limits) -> Findings:
    import asyncio  # noqa: PLC0415 - commands start fast

    from automq_broker.console.lags import list_at  # noqa: PLC0415
    from automq_broker.console.offset_gaps import gaps_of  # noqa: PLC0415

    skipped = await gaps_of(client, (topic for topic, _ in limits))
    safe = {key for key, gaps in skipped.items() if any(limits.get(key, -1) in range(*each) for each in gaps)}
    limits = {key: offset for key, offset in limits.items() if key not in safe}
    metadata = await client.metadata([GROUPS_TOPIC])
    found = Findings([], [], [])
    if offline := sum(row.leader_id < 0 for topic in metadata.topics for row in topic.partitions):
        found.gaps.append(f"{offline} partitions of {GROUPS_TOPIC} have no leader")
    lists = await asyncio.gather(*(list_at(client, (broker.host, broker.port)) for broker in metadata.brokers))
    for broker, listed in zip(metadata.brokers, lists, strict=True):
        if listed.note or len(listed.committed) < len(listed.groups):
            found.gaps.append(f"broker {broker.node_id}: {listed.note or 'the offsets of some groups cannot be read'}")
        for row in listed.groups:
            offsets = {key: at.offset for key, at in listed.committed.get(row.group_id, {}).items() if key in limits}
            found.resets.extend(
                Reset(row.group_id, *key, offset, limits[key])
                for key, offset in offsets.items()
                if offset > limits[key]
            )
            if offsets and row.group_state not in ("Empty", "Dead"):
                found.running.append(row.group_id)
    return Findings(sorted(found.resets), sorted(found.running), found.gaps)


def reset_command(reset: Reset) -> str:
    """Return the shell command that carries out a reset."""
    options = ["--topic", reset.topic, "--partition", str(reset.partition), "--to", str(reset.to), "--execute"]
    return _command("reset-offsets", options, [reset.group])


def search_command(limits: Limits) -> str:
    """Return the shell command that runs the search."""
    return _command("ahead", [], [f"{topic}:{index}:{offset}" for (topic, index), offset in sorted(limits.items())])


def _command(name: str, options: Sequence[str], arguments: Sequence[str]) -> str:
    """Build an `automq group` command with the connection options of the running command."""
    given = click.get_current_context().params
    words = list(options)
    for each in filter(is_given, ("bootstrap_server", "command_config")):
        words += [f"--{each.replace('_', '-')}", str(given[each])]
    return shell_command(f"automq group {name}", *arguments, options=words)
