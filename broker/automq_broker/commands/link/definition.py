"""`automq link check`, `create` and `delete`."""

import time
from collections.abc import Callable
from functools import wraps
from typing import Any, Final

import click

from automq_broker.commands.common.output import age_text, counted, print_json, print_table, size_text, time_text
from automq_broker.commands.common.patterns import patterns_option
from automq_broker.commands.common.times import TIME_HELP
from automq_broker.commands.link import values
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
from automq_broker.contract.terminal import printable, shell_word
from automq_broker.kernel.errors import Refused

_LINKING_S: Final = 20.0
"""How long `create` waits for the controller to link the topics."""
_OPTIONS: Final = {
    "bootstrap": "--source",
    "login": "--login",
    "topics": "--topics",
    "exclude_topics": "--exclude-topics",
    "groups": "--groups",
    "exclude_groups": "--exclude-groups",
    "acls": "--acls",
    "start_time_ms": "--from",
    "bytes_per_second": "--rate",
    "adopt": "--adopt",
}


def _settings(run: Callable[..., None]) -> Callable[..., None]:
    """Add NAME and a link's settings to a command, which receives them as `wanted`."""

    @link_name
    @click.option("--source", "bootstrap", metavar="HOST:PORT", required=True, help="Source brokers, comma-separated.")
    @click.option("--login", metavar="NAME", default="", help="Login for the source, in each broker's link.login.dir.")
    @patterns_option("--topics", "Copy topics whose whole name matches.", is_required=True)
    @patterns_option("--exclude-topics", "Leave out topics that match.")
    @patterns_option("--groups", "Also follow groups that have no offsets yet.")
    @patterns_option("--exclude-groups", "Copy no offsets of groups that match.")
    @click.option("--acls", is_flag=True, help="Copy the ACLs of these topics and groups, and of transactional ids.")
    @click.option(
        "--from",
        "start_time_ms",
        metavar="TIME",
        default="earliest",
        show_default=True,
        callback=values.start_time,
        help=f"Begin at this record timestamp, {TIME_HELP}. Compacted topics are copied whole.",
    )
    @click.option(
        "--rate", "bytes_per_second", metavar="RATE", callback=values.rate, help="Bytes per second, such as 100MB."
    )
    @click.option("--adopt", is_flag=True, help="Continue local topics of the same name. They stop accepting writes.")
    @wraps(run)
    def with_settings(**options: Any) -> None:
        fields = {name: options.pop(name) for name in api.WantedLink.model_fields if name in options}
        run(wanted=question(api.WantedLink, **fields), **options)

    return with_settings


def wanted_of(link: api.Link) -> api.WantedLink:
    """Return the settings of an existing link."""
    return api.WantedLink(**{name: getattr(link, name) for name in api.WantedLink.model_fields})


@click.command(
    short_help="Show what a link would copy, and how long it takes.",
    epilog="""\b
Examples:
  automq link check old --source kafka:9092 --topics 'orders.*'
""",
)
@_settings
@link_options
def check(client: LinkClient, wanted: api.WantedLink, as_json: bool) -> None:
    """Show what a link would copy, what it cannot copy, and how long it would take.

    It also warns about what could fail later, and about changes of clients' access. Nothing is changed. The exit
    code is 1 if something cannot be copied.
    """
    checked = client.send_request(admin.CHECK_LINK, api.LinkChecked, api.CheckLinkRequest(link=wanted))
    if as_json:
        print_json(checked.model_dump(mode="json"))
    else:
        _show_checked(wanted, checked)
    if checked.problems:
        raise Refused(f"the check found {counted(len(checked.problems), 'problem')}")


def _show_checked(wanted: api.WantedLink, checked: api.LinkChecked) -> None:
    click.echo(f"Source {wanted.bootstrap} is cluster {checked.source_cluster_id}.\n")
    if checked.topics:
        rows = (
            (
                t.name,
                t.partitions,
                t.offsets,
                "?" if t.size_bytes is None else size_text(t.size_bytes),
                ", ".join(t.dropped_configs),
            )
            for t in checked.topics
        )
        print_table("", ("topic", "partitions ", "offsets ", "size ", "configs not copied"), rows)
    partitions = counted(sum(each.partitions for each in checked.topics), "partition")
    click.echo(
        f"Would copy {counted(len(checked.topics), 'topic')} with {partitions}, about {size_text(checked.size_bytes)}."
    )
    if checked.bytes_per_second is not None and checked.seconds is not None:
        duration = f"about {age_text(1000 * checked.seconds)}" if checked.seconds >= 1 else "under a second"
        click.echo(f"That takes {duration} at {size_text(checked.bytes_per_second)}/s, {checked.rate_basis}.")
    if wanted.start_time_ms is not None:
        if skipped := [(each.name, each.skipped_offsets) for each in checked.topics if each.skipped_offsets]:
            click.echo()
            print_table("", ("topic", "offsets before the start time "), skipped)
        else:
            click.echo("The start time leaves out no records.")
        if whole := [each.name for each in checked.topics if each.is_compacted]:
            click.echo(f"Compacted topics are copied whole, whatever the start time: {named(whole)}.")
    if wanted.groups or checked.groups:
        click.echo(f"Would copy the offsets of {printable(named(checked.groups, 'group'))}.")
    if checked.acls is not None:
        click.echo(f"Would copy {counted(checked.acls, 'ACL')}.")
    if checked.fence_scope:
        click.echo(f"In a cut-over, {checked.fence_scope}.")
    show_problems("Cannot be copied:", checked.problems)
    show_problems("Warnings:", checked.warnings)


@click.command(
    epilog="""\b
Examples:
  automq link create old --source kafka:9092 --topics 'orders.*'
""",
)
@_settings
@click.option("--replace", is_flag=True, help="Replace all settings of the link. Omitted options are removed.")
@link_options
def create(client: LinkClient, wanted: api.WantedLink, replace: bool, as_json: bool) -> None:
    """Create a link, which begins to copy at once.

    Topics that appear at the source later are copied too.
    """
    before = client.send_request(admin.LINKS, api.Links)
    present = next((each for each in before.links if each.name == wanted.name), None)
    if present is not None:
        wanted = wanted.model_copy(update={"paused": present.paused})
        if wanted_of(present).model_dump() != wanted.model_dump() and not replace:
            raise Refused(f"link {wanted.name} exists with other settings: add --replace to change them")
    client.apply(api.LinksRequest(apply=(wanted,)))
    if present is not None:
        _show_changes(wanted_of(present), wanted, as_json=as_json)
    deadline = time.monotonic() + _LINKING_S
    while _is_linking((status := client.status(wanted.name)).link) and time.monotonic() < deadline:
        time.sleep(POLL_S)
    if as_json:
        print_json(status.model_dump(mode="json"))
        return
    topics = named([each.name for each in status.topics])
    click.echo(f"Link {wanted.name} copies {topics} from {wanted.bootstrap}. See `automq link status {wanted.name}`.")
    if not status.topics:
        click.echo(
            "Warning: no topic is linked yet. A pattern is a regular expression for a whole name, such as 'orders.*'."
        )
    show_problems("Not copied:", status.link.problems)
    show_problems("No progress:", status.link.stalled)
    show_problems("Warnings:", status.link.warnings)


def _show_changes(before: api.WantedLink, after: api.WantedLink, *, as_json: bool) -> None:
    """Print each setting that has changed. A removed option or pattern is a warning on standard error."""
    for name, option in _OPTIONS.items():
        old, new = getattr(before, name), getattr(after, name)
        if old == new:
            continue
        if isinstance(old, tuple):
            removed = tuple(each for each in old if each not in new)
        else:
            removed = (old,) if new == api.WantedLink.model_fields[name].default else ()
        if removed:
            text = (
                f"Warning: removed {_option_text(option, removed)}. --replace keeps only the options that you repeat."
            )
            click.echo(text, err=True)
        if not removed or (isinstance(new, tuple) and new):
            click.echo(f"Set {_option_text(option, new if isinstance(new, tuple) else (new,))}.", err=as_json)


def _option_text(option: str, given: tuple[Any, ...]) -> str:
    """Return an option with each of these values, as it is typed in a shell."""
    if option == "--from":
        given = tuple(map(time_text, given))
    return " ".join(option if each is True else f"{option} {shell_word(str(each))}" for each in given)


def _is_linking(link: api.Link) -> bool:
    return not link.paused and (link.measured_ms is None or any(each.reason == "Pending" for each in link.problems))


@click.command(
    epilog="""\b
Examples:
  automq link delete old
""",
)
@link_name
@click.option("--force", is_flag=True, help="Delete it even if groups lack their final offsets.")
@link_options
def delete(client: LinkClient, name: str, force: bool, as_json: bool) -> None:
    """Delete a link whose topics are all promoted or dropped.

    The topics stay, and so do the ACLs that fence the source. Groups that have not moved get their last offsets. The
    source is no longer watched for late writes.
    """
    client.status(name)
    client.apply(api.LinksRequest(delete=(name,), force=force))
    if as_json:
        print_json({"deleted": name})
    else:
        click.echo(f"Deleted link {name}.")
