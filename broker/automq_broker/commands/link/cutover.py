"""`automq link promote`, `abort`, `failover` and `reverse`."""

import time
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import click

from automq_broker.commands.common.admin_client import Unreachable
from automq_broker.commands.common.data_option import refuse_missing_data
from automq_broker.commands.common.output import print_json
from automq_broker.commands.link import values
from automq_broker.commands.link.client import (
    POLL_S,
    LinkClient,
    finish,
    line_of,
    link_name,
    link_options,
    named,
    question,
    show_problems,
    topic_selection,
)
from automq_broker.commands.link.definition import wanted_of
from automq_broker.contract import admin
from automq_broker.contract.admin import links as api
from automq_broker.kernel.errors import Refused

_GRACE_S: Final = 30.0
"""How long a command waits beyond a cut-over's own timeout, which a new controller may need to notice."""

_NAMES_PER_REQUEST: Final = 200
_timeout = click.option(
    "--timeout",
    "timeout_s",
    metavar="DURATION",
    default="60s",
    show_default=True,
    callback=values.seconds,
    help="Give up after this time.",
)


@click.command(
    short_help="Cut over to this cluster without a loss.",
    epilog="""\b
Examples:
  automq link promote old orders --dry-run
  automq link promote old --all --producers-stopped
""",
)
@link_name
@topic_selection
@click.option("--dry-run", is_flag=True, help="Only check whether the cut-over could start.")
@click.option(
    "--producers-stopped",
    is_flag=True,
    help="Do not fence the source with ACLs. You state that no producer writes to the source directly.",
)
@_timeout
@click.option("--no-wait", is_flag=True, help="Return as soon as the cut-over has started.")
@link_options
def promote(
    client: LinkClient,
    *,
    name: str,
    selection: Mapping[str, Any],
    dry_run: bool,
    producers_stopped: bool,
    timeout_s: int,
    no_wait: bool,
    as_json: bool,
) -> None:
    """Cut over: stop writes at the source, copy the rest, and make the topics writable here.

    The topics are promoted together or not at all. If the copy is behind, the command first waits for it. Producers
    that use this cluster wait during the cut-over. A promotion cannot be undone.
    """
    request = question(
        api.PromoteRequest,
        link=name,
        **selection,
        dry_run=dry_run,
        producers_stopped=producers_stopped,
        timeout_seconds=timeout_s,
    )
    acted = _start(client, request, wait_s=0 if dry_run or no_wait else timeout_s)
    if dry_run:
        finish(acted, as_json, f"Ready to promote {named(acted.topics)}.", "the cut-over cannot start")
    elif no_wait or not acted.is_done:
        finish(acted, as_json, f"Started the cut-over of {named(acted.topics)}.", "the cut-over cannot start")
    else:
        began = time.monotonic()
        acted = _outcome(client, name, acted, timeout_s)
        done = f"Promoted {named(acted.topics)} in {time.monotonic() - began:.1f} s."
        finish(acted, as_json, done, "the topics were not promoted")


def _start(client: LinkClient, request: api.PromoteRequest, wait_s: float) -> api.LinkActed:
    """Ask for a cut-over, and ask again while the lag is its only problem."""
    deadline, is_announced = time.monotonic() + wait_s, False
    while True:
        acted = client.send_request(admin.PROMOTE_LINK, api.LinkActed, request)
        if {each.reason for each in acted.problems} != {"Lagging"} or time.monotonic() >= deadline:
            return acted
        if not is_announced:
            click.echo(f"Waiting for the copy. {line_of(acted.problems[0])}", err=True)
        is_announced = True
        time.sleep(1.0)


def _outcome(client: LinkClient, name: str, started: api.LinkActed, timeout_s: float) -> api.LinkActed:
    """Wait for the end of a cut-over or failover, and add a problem for each way in which topics were not promoted."""
    topics = _wait(client, name, started.topics, (api.DRAINING, api.FAILING_OVER), timeout_s + _GRACE_S)
    reasons = {
        (each.reason or each.state, each.message or f"still {each.state}")
        for each in topics
        if each.state != api.PROMOTED
    }
    if len(topics) < len(started.topics):
        reasons.add(("NotLinked", "a topic was deleted meanwhile"))
    problems = tuple(api.LinkProblem(subject="", reason=reason, message=message) for reason, message in sorted(reasons))
    return started.model_copy(update={"is_done": not problems, "problems": problems})


def _wait(
    client: LinkClient, name: str, names: Collection[str], busy: Collection[str], timeout_s: float
) -> list[api.LinkedTopic]:
    """Return the named topics once none is in a `busy` state, or at the timeout. Brokers may restart meanwhile."""
    deadline, wanted = time.monotonic() + timeout_s, set(names)
    while True:
        is_late = time.monotonic() >= deadline
        try:
            topics = [each for each in client.status(name).topics if each.name in wanted]
            if is_late or not any(each.state in busy for each in topics):
                return topics
        except Refused as refusal:
            if is_late:
                raise Unreachable(f"the outcome is unknown, see `automq link status {name}`: {refusal}") from refusal
        time.sleep(POLL_S)


@click.command(
    short_help="End running cut-overs.",
    epilog="""\b
Examples:
  automq link abort old orders
""",
)
@link_name
@click.argument("topics", metavar="[TOPIC]...", nargs=-1)
@link_options
def abort(client: LinkClient, name: str, topics: tuple[str, ...], as_json: bool) -> None:
    """End the running cut-overs of some topics, or of the whole link. The topics follow again, and the fence is lifted."""
    acted = client.change(name, "abort", topics=topics)
    finish(acted, as_json, f"Aborted for {named(acted.topics)}." if acted.topics else "No cut-over is running.")


@click.command(
    short_help="Make topics writable without the source.",
    epilog="""\b
Examples:
  automq link failover primary --all
  automq link failover primary --all --accept-loss
""",
)
@link_name
@topic_selection
@click.option("--accept-loss", is_flag=True, help="Carry out the failover. Without it, only the loss is shown.")
@link_options
def failover(client: LinkClient, name: str, selection: Mapping[str, Any], accept_loss: bool, as_json: bool) -> None:
    """Make topics writable without the source, which loses the records that were not copied.

    Open transactions are aborted. If no other topic follows, the link's groups can run here too. A failover cannot be
    undone, and never starts by itself.
    """
    request = question(api.FailoverRequest, link=name, **selection, accept_loss=accept_loss)
    acted = client.send_request(admin.FAILOVER_LINK, api.LinkActed, request)
    if acted.is_done:
        acted = _outcome(client, name, acted, _GRACE_S)
    if not as_json:
        show_problems("This failover:" if accept_loss else "A failover now:", acted.warnings)
        acted = acted.model_copy(update={"warnings": ()})
    if not accept_loss and not acted.problems:
        if as_json:
            print_json(acted.model_dump(mode="json"))
        raise Refused("nothing was changed: add --accept-loss to fail over")
    finish(acted, as_json, f"Failed over {named(acted.topics)}.", "the failover is not complete")


@click.command(
    short_help="Swap the roles of two AutoMQ clusters.",
    epilog="""\b
Examples:
  automq link reverse primary --source-admin http://primary:9644 --bootstrap standby:9092
""",
)
@link_name
@click.option(
    "--source-admin", metavar="URL", multiple=True, required=True, help="Admin API of the source. Can be repeated."
)
@click.option("--source-token-file", type=click.Path(path_type=Path), help="File with the source's admin token.")
@click.option("--source-ca-file", type=click.Path(path_type=Path), help="CA certificates for the source's admin API.")
@click.option(
    "--source-data",
    type=click.Path(path_type=Path),
    default=Path("data"),
    help="Data directory of the source, if `automq up` or `automq serve` runs it on this host.",
)
@click.option(
    "--bootstrap", metavar="HOST:PORT", required=True, help="This cluster's brokers, as the source reaches them."
)
@click.option("--login", metavar="NAME", default="", help="Login for this cluster, at the source's brokers.")
@_timeout
@link_options
def reverse(
    client: LinkClient,
    *,
    name: str,
    source_admin: tuple[str, ...],
    source_token_file: Path | None,
    source_ca_file: Path | None,
    source_data: Path,
    bootstrap: str,
    login: str,
    timeout_s: int,
    as_json: bool,
) -> None:
    """Swap the roles of two AutoMQ clusters: this one takes the writes, and the source becomes the copy.

    Run it against the cluster that has the link, also after a failover once the source is back. It stops writes at
    the source, promotes all topics, moves the groups, and moves the link to the source. Nothing is lost. If it is
    interrupted, run it again.
    """
    refuse_missing_data("source_data")
    old = LinkClient(source_admin, source_token_file, source_ca_file, source_data)
    status = client.status(name)
    if (found := old.send_request(admin.CLUSTER, admin.Cluster).cluster_id) != status.link.source_cluster_id:
        raise Refused(f"--source-admin is cluster {found}, but link {name} copies from {status.link.source_cluster_id}")
    names = tuple(each.name for each in status.topics)
    request = api.PromoteRequest(link=name, pattern=".*", producers_stopped=True, timeout_seconds=timeout_s)
    acted = _start(client, request.model_copy(update={"dry_run": True}), timeout_s)
    if not acted.problems:
        changed = {"bootstrap": bootstrap, "login": login, "start_time_ms": None, "adopt": False, "paused": False}
        back = question(api.WantedLink, **(dict(wanted_of(status.link)) | changed))
        # The groups must keep running at the source until they have moved, so the link there selects none at first.
        old.apply(api.LinksRequest(apply=(back.model_copy(update={"paused": True, "groups": ()}),)))
        names = _final_topics(client, name, timeout_s)
        acted = _swap(client, old, request, names)
        if acted.is_done:
            old.apply(api.LinksRequest(apply=(back,)))
            client.apply(api.LinksRequest(delete=(name,)))
    done = f"This cluster now takes the writes to {named(names)}. At the old source, link {name} copies them."
    finish(acted, as_json, done, "the roles were not swapped")


def _final_topics(client: LinkClient, name: str, timeout_s: float) -> tuple[str, ...]:
    """Return the link's topics once a new measurement finds none that has yet to be linked.

    The source's own link must exist by now, because it keeps clients from creating more.
    """
    deadline, earlier = time.monotonic() + timeout_s, client.status(name).link.measured_ms
    while time.monotonic() < deadline:
        time.sleep(POLL_S)
        status = client.status(name)
        link = status.link
        if (
            link.measured_ms != earlier
            and not link.source_problem
            and all(p.reason != "Pending" for p in link.problems)
        ):
            return tuple(each.name for each in status.topics)
    raise Refused(f"new topics of the source are not linked yet: see `automq link status {name}`, and run this again")


def _swap(client: LinkClient, old: LinkClient, request: api.PromoteRequest, names: Sequence[str]) -> api.LinkActed:
    """Stop writes at the old primary, promote here, and move the groups. Undo the first step if the second cannot follow."""
    name = request.link
    acted = demoted = _demote(old, name, names, request.timeout_seconds)
    if demoted.is_done:
        acted = _start(client, request, request.timeout_seconds)
    if acted.is_done:
        acted = _outcome(client, name, acted, request.timeout_seconds)
    if not acted.is_done:
        # SAFETY: the old primary takes writes again only if nothing here does, or can.
        client.change(name, "abort")
        if not any(each.state in (api.PROMOTED, api.FAILING_OVER) for each in client.status(name).topics):
            old.change(name, "abort")
            old.apply(api.LinksRequest(delete=(name,)))
        return acted
    moved = client.change(name, "move-group", all_groups=True)
    return moved.model_copy(update={"topics": tuple(names), "warnings": demoted.warnings})


def _demote(old: LinkClient, name: str, names: Sequence[str], timeout_s: float) -> api.LinkActed:
    chunks = [tuple(names[start : start + _NAMES_PER_REQUEST]) for start in range(0, len(names), _NAMES_PER_REQUEST)]
    deadline = time.monotonic() + timeout_s
    while True:
        parts = [
            old.send_request(admin.REVERSE_LINK, api.LinkActed, api.ReverseRequest(link=name, topics=each))
            for each in chunks
        ]
        problems = [problem for each in parts for problem in each.problems]
        is_done = all(each.is_done for each in parts)
        if not is_done and not problems and time.monotonic() >= deadline:
            message = "writes at the source did not end in time: a transaction is open, or a leader is down"
            problems.append(api.LinkProblem(subject="", reason="Timeout", message=message))
        if is_done or problems:
            warnings = tuple(warning for each in parts for warning in each.warnings)
            return api.LinkActed(is_done=is_done, problems=tuple(problems), warnings=warnings)
        time.sleep(POLL_S)
