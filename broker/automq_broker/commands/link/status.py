"""`automq link list`, `status` and `verify`."""

import time
from collections import Counter
from collections.abc import Mapping
from typing import Final

import click

from automq_broker.commands.common.output import age_text, counted, print_json, print_table, progress, size_text
from automq_broker.commands.link.client import (
    POLL_S,
    LinkClient,
    link_name,
    link_options,
    named,
    question,
    show_problems,
)
from automq_broker.contract import admin
from automq_broker.contract.admin import links as api
from automq_broker.contract.terminal import printable
from automq_broker.kernel.errors import Refused

NEEDS_ATTENTION: Final = 3
"""The exit code of `status` if the source cannot be used or got late writes, or a part of the link makes no progress."""

_MEASURING_S: Final = 12.0
_WHY_SKIPPED: Final = {
    api.BEFORE_START_TIME: "before the link's start time",
    api.DELETED_AT_SOURCE: "that the source has deleted",
    api.DELETED_HERE: "below the start of promoted topics, whose retention runs here",
    api.MISSED: "that the source deleted before they were copied",
    api.NEVER_COPIED: "of promoted partitions that no cut-over has copied",
    api.QUICK: "between the first and the last batches, because of --quick",
}


@click.command(
    "list",
    epilog="""\b
Examples:
  automq link list
""",
)
@link_options
def list_links(client: LinkClient, as_json: bool) -> None:
    """List the links."""
    found = client.send_request(admin.LINKS, api.Links)
    if as_json:
        print_json(found.model_dump(mode="json"))
    elif not found.links:
        click.echo("There are no links.")
    else:
        rows = (
            (
                each.name,
                each.bootstrap + (f" ({each.source_problem.reason})" if each.source_problem else ""),
                _counts(each.topic_states) + _alarm(each),
                _counts(each.group_states),
                *_progress_cells(each)[1:],
            )
            for each in found.links
        )
        print_table("", ("link", "source", "topics", "groups", "lag ", "behind ", "time left "), rows)


@click.command(
    short_help="Show the progress of a link's topics and groups.",
    epilog="""\b
Examples:
  automq link status old
""",
)
@link_name
@link_options
def status(client: LinkClient, name: str, as_json: bool) -> None:
    """Show each topic's state, progress, lag and estimated time, and the state of the groups.

    The exit code is 3 if the source cannot be used, a topic has a problem, a part of the link makes no progress, or the
    source got writes after a promotion.
    """
    deadline = time.monotonic() + _MEASURING_S
    found = client.status(name)
    while not _is_measured(found.link) and time.monotonic() < deadline:
        time.sleep(POLL_S)
        found = client.status(name)
    if as_json:
        print_json(found.model_dump(mode="json"))
    else:
        _show_status(found)
    if found.link.source_problem or found.link.measured_ms is None or _alarm(found.link):
        raise click.exceptions.Exit(NEEDS_ATTENTION)


def _is_measured(link: api.Link) -> bool:
    """Whether waiting would bring no further figures."""
    is_copying = any(link.topic_states.get(each) for each in (api.FOLLOWING, api.PAUSED, api.DRAINING))
    has_figures = link.progress is not None or link.lag_seconds is not None
    return link.measured_ms is not None and (has_figures or not is_copying)


def _alarm(link: api.Link) -> str:
    """Return a note for a link that needs attention although its source may answer, or ""."""
    if link.stalled:
        return " (stalled)"
    if link.stray_offsets:
        return " (stray writes)"
    return " (not all copied)" if any(each.reason != "Pending" for each in link.problems) else ""


def _show_status(found: api.LinkStatus) -> None:
    link = found.link
    paused = ", paused" if link.paused else ""
    click.echo(printable(f"Link {link.name} from {link.bootstrap} (cluster {link.source_cluster_id}){paused}"))
    click.echo(f"Topics: {_counts(link.topic_states)}. Groups: {_counts(link.group_states)}.\n")
    if found.topics:
        rows = ((t.name, t.state, t.partitions, *_progress_cells(t), _note(t)) for t in found.topics)
        print_table("", ("topic", "state", "partitions ", "copied ", "lag ", "behind ", "time left ", "note"), rows)
    if found.groups:
        print_table("", ("group", "state", "note"), ((each.name, each.state, each.message) for each in found.groups))
    show_problems("The source cannot be used:", [link.source_problem] if link.source_problem else [])
    linked = {each.name for each in found.topics}
    show_problems("Not copied:", [each for each in link.problems if each.subject not in linked])
    show_problems("No progress:", link.stalled)
    show_problems("Warnings:", link.warnings)
    if link.measured_ms is None:
        click.echo("The link could not be measured, so its progress is unknown.")


def _counts(states: Mapping[str, int]) -> str:
    return ", ".join(f"{count} {state}" for state, count in states.items()) or "none"


def _progress_cells(row: api.Link | api.LinkedTopic) -> tuple[str, str, str, str]:
    """Return the share that is copied, the lag in offsets, the lag in time, and the estimated time to catch up."""
    measured = row.progress
    if measured is None:
        return ("", "", "", "") if row.lag_seconds is None else ("?", "?", _duration(row.lag_seconds), "?")
    at_most, at_least = ("", "") if measured.is_current else ("at most ", "at least ")
    total, left_s = measured.copied_offsets + measured.lag_offsets, measured.remaining_seconds
    return (
        f"{at_most}{100 * measured.copied_offsets // total if total else 100}%",
        f"{at_least}{measured.lag_offsets}",
        _duration(measured.lag_seconds),
        "?" if left_s is None else _duration(left_s),
    )


def _duration(seconds: float) -> str:
    return f"{seconds:.1f} s" if 0 < seconds < 10 else age_text(1000 * seconds)


def _note(topic: api.LinkedTopic) -> str:
    notes = [f"{topic.reason}: {topic.message}" if topic.reason else topic.message]
    if topic.stray_offsets:
        notes.append(f"{counted(topic.stray_offsets, 'offset')} at the source after the cut")
    if topic.missed_offsets:
        notes.append(f"{counted(topic.missed_offsets, 'offset')} missed")
    if topic.dropped_configs:
        notes.append(f"configs not copied: {', '.join(topic.dropped_configs)}")
    return "; ".join(filter(None, notes))


@click.command(
    short_help="Check that the copy is complete and equals the source.",
    epilog="""\b
Examples:
  automq link verify old
  automq link verify old orders --quick
""",
)
@link_name
@click.argument("topics", metavar="[TOPIC]...", nargs=-1)
@click.option("--quick", is_flag=True, help="Compare only the first and the last batches of each partition.")
@link_options
def verify(client: LinkClient, name: str, topics: tuple[str, ...], quick: bool, as_json: bool) -> None:
    """Check that the copy is complete, and compare its batches with the source's by offset and checksum.

    This reads all records at both sides. The exit code is 1 if a batch differs, if a topic has failed or is not being
    copied, or if records are missing between the link's start and the source's end. A copy that lags gets 5 s to reach
    that end. The output says what was not compared.
    """
    parts: list[api.LinkVerified] = []
    with progress("comparing", is_shown=not as_json) as bar:
        while not parts or parts[-1].next is not None:
            after = (parts[-1].next if parts else None) or ""
            request = question(api.VerifyLinkRequest, link=name, topics=topics, full=not quick, after=after)
            parts.append(client.send_request(admin.VERIFY_LINK, api.LinkVerified, request))
            bar.advance(parts[-1].size_bytes)
    total = api.LinkVerified(
        partitions=sum(each.partitions for each in parts),
        batches=sum(each.batches for each in parts),
        size_bytes=sum(each.size_bytes for each in parts),
        skipped_batches=sum(each.skipped_batches for each in parts),
        skipped_offsets=sum((Counter(each.skipped_offsets) for each in parts), Counter[str]()),
        dropped_topics=parts[0].dropped_topics,
        differences=tuple(difference for each in parts for difference in each.differences),
    )
    if as_json:
        print_json(total.model_dump(mode="json"))
    else:
        _show_verified(total)
    if total.differences:
        raise Refused(f"the comparison found {counted(len(total.differences), 'problem')}")


def _show_verified(total: api.LinkVerified) -> None:
    equal = f"{counted(total.batches, 'batch')} ({size_text(total.size_bytes)})"
    click.echo(f"Equal at both sides: {equal} in {counted(total.partitions, 'partition')}.")
    click.echo("Not compared:")
    if total.skipped_batches:
        click.echo(f"  {counted(total.skipped_batches, 'batch')} that one side has compacted")
    for reason, count in total.skipped_offsets.items():
        click.echo(f"  {counted(count, 'offset')} {_WHY_SKIPPED.get(reason, f'[{reason}]')}")
    if total.dropped_topics:
        click.echo(f"  topics whose copies were dropped or deleted: {named(total.dropped_topics)}")
    click.echo("  records written during the comparison, configs, ACLs and the offsets of groups")
    show_problems("Problems:", total.differences)
