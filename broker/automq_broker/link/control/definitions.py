"""Creates, changes and deletes links."""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Final

from automq_broker.contract.admin import links as api
from automq_broker.kernel.errors import ClientFault, Refused
from automq_broker.kernel.regex import compiled
from automq_broker.link.control import readers
from automq_broker.link.control.context import Context, all_groups, listed, problem, source_problem
from automq_broker.link.rules.notes import Notes
from automq_broker.link.source import Source, SourceError, SourceMetadata
from automq_broker.metadata import features, links, restored
from automq_broker.metadata.commands import CATCH_UP
from automq_broker.metadata.links import EARLIEST, DeleteLink, Link, PutLink, TopicState

audit = logging.getLogger("automq.audit")

SOURCE_TIMEOUT_S: Final = 15.0
"""The time that one admin call gives the source. The operator's timeout for a POST is 20 s."""


class LinkRefused(Refused):
    """Raised when a link cannot be created or changed as requested."""

    def __init__(self, reason: str, message: str, *, code: str = "") -> None:
        super().__init__(message)
        self.problem = problem("", reason, message, code=code)


async def apply(context: Context, request: api.LinksRequest) -> api.LinksChanged:
    """Apply the request. Raises Retry or NotMine if the outcome is unknown; the request may then be repeated."""
    await context.metadata.submit(CATCH_UP)
    refused: dict[str, api.LinkProblem] = {}
    for name in request.delete:
        try:
            await _delete(context, name, force=request.force)
        except LinkRefused as error:
            refused[name] = error.problem
    for wanted in request.apply:
        try:
            await _put(context, wanted)
        except LinkRefused as error:
            refused[wanted.name] = error.problem
    return api.LinksChanged(refused=refused)


def link_of(context: Context, wanted: api.WantedLink) -> Link:
    """Return the stored link with the wanted settings, or a new link. Raises LinkRefused for an invalid pattern."""
    if not wanted.topics:
        raise LinkRefused("InvalidLink", "a link needs at least one pattern of topics")
    for pattern in (*wanted.topics, *wanted.exclude_topics, *wanted.groups, *wanted.exclude_groups):
        try:
            compiled(pattern)
        except ValueError as wrong:
            raise LinkRefused("InvalidLink", f"{pattern!r} is not a valid regular expression: {wrong}") from wrong
    present = links.link_named(context.metadata.state, wanted.name)
    return replace(
        present or Link(name=wanted.name, bootstrap="", created_ms=context.clock.now_ms()),
        bootstrap=wanted.bootstrap,
        login=wanted.login,
        topics=wanted.topics,
        excluded_topics=wanted.exclude_topics,
        groups=wanted.groups,
        excluded_groups=wanted.exclude_groups,
        copies_acls=wanted.acls,
        from_ms=EARLIEST if wanted.start_time_ms is None else wanted.start_time_ms,
        bytes_per_second=wanted.bytes_per_second,
        is_paused=wanted.paused or restored.is_link_held(context.metadata.state, wanted.name),
        adopts=wanted.adopt,
    )


@contextlib.asynccontextmanager
async def connected(context: Context, link: Link) -> AsyncIterator[tuple[Source, SourceMetadata]]:
    """Connect to a link's address, and check which cluster is there. Errors of the source become LinkRefused."""
    try:
        source = context.leaders.sources.open(link.bootstrap, link.login)
    except Refused as wrong:
        raise LinkRefused("InvalidLink", str(wrong)) from wrong
    try:
        async with asyncio.timeout(SOURCE_TIMEOUT_S):
            metadata = await source.metadata()
            if metadata.cluster_id == context.metadata.state.cluster_id:
                raise LinkRefused("SourceIsSelf", f"{link.bootstrap} is this cluster itself, or has its cluster id")
            if link.source_cluster_id not in ("", metadata.cluster_id):
                raise LinkRefused(
                    "SourceIsOtherCluster",
                    f"{link.bootstrap} is cluster {metadata.cluster_id}, but link {link.name} copies from cluster "
                    f"{link.source_cluster_id}: use another link name for another source",
                )
            yield source, metadata
    except (SourceError, TimeoutError) as error:
        found = source_problem(error)
        message = f"the source {link.bootstrap} cannot be used: {found.message}"
        raise LinkRefused(found.reason, message, code=found.code) from error
    finally:
        source.close()


async def store(context: Context, link: Link) -> None:
    """Store a link that was derived from the stored one, if it differs. Raises NotMine if that has changed since."""
    if link != links.link_named(context.metadata.state, link.name):
        await context.metadata.submit(PutLink(link=replace(link, version=link.version + 1)))
        audit.info("link stored", extra={"link": link.name, "source": link.bootstrap, "by": "(admin token)"})


def missing_transactions(context: Context) -> api.LinkProblem | None:
    """Return the problem of a cluster whose transaction.version is too low for links."""
    if features.transaction_version(context.metadata.state):
        return None
    return problem(
        "", "FeatureDisabled", "links need transactions: run `automq cluster finish-upgrade` against this cluster"
    )


async def _put(context: Context, wanted: api.WantedLink) -> None:
    link = link_of(context, wanted)
    present = links.link_named(context.metadata.state, link.name)
    if present is None and len(links.all_links(context.metadata.state)) >= api.LINKS_MAX:
        raise LinkRefused("InvalidLink", f"a cluster can have at most {api.LINKS_MAX} links")
    if present is None or present.bootstrap != link.bootstrap:
        async with connected(context, link) as (_, source):
            # Two of our clusters can issue the same producer ids, so batches are forwarded only to other brokers.
            link = replace(link, source_cluster_id=source.cluster_id, forwards=not source.is_automq)
    if (missing := missing_transactions(context)) is not None:
        raise LinkRefused(missing.reason, missing.message)
    deselected = [] if present is None else await _deselected_groups(context, present, link)
    try:
        await store(context, link)
    except ClientFault as fault:
        raise LinkRefused("InvalidLink", str(fault)) from fault
    noted = Notes.GROUPS_DESELECTED.of(context.metadata.state, link.name)
    selected = [each for each in noted if not link.excludes_group(each)]
    if deselected or selected:
        notes = dict.fromkeys(deselected, "the link no longer selects it")
        await context.metadata.submit(Notes.GROUPS_DESELECTED.changing(link.name, notes, selected))


async def _deselected_groups(context: Context, before: Link, after: Link) -> list[str]:
    """Return the groups that the link follows now, and that its new patterns exclude."""
    if (before.groups, before.excluded_groups) == (after.groups, after.excluded_groups):
        return []
    groups = (await context.groups.report(before.name)).groups
    return [each.name for each in groups if each.state == api.FOLLOWED and after.excludes_group(each.name)]


async def _delete(context: Context, name: str, *, force: bool) -> None:
    if (link := links.link_named(context.metadata.state, name)) is None:
        return
    if waiting := [each.name for each in context.topics(name) if each.row.state is not TopicState.PROMOTED]:
        raise LinkRefused(
            "TopicsNotPromoted", f"link {name} still has {listed(waiting)}: promote, fail over or drop them first"
        )
    problems = await _move_groups(context, link)
    if problems and not force:
        raise LinkRefused(problems[0].reason, f"{problems[0].message}. --force deletes link {name} regardless")
    await context.metadata.submit(DeleteLink(name=name))
    for notes in Notes:
        if keys := notes.of(context.metadata.state, name):
            await context.metadata.submit(notes.changing(name, {}, keys))
    audit.info("link deleted", extra={"link": name, "by": "(admin token)"})


async def _move_groups(context: Context, link: Link) -> list[api.LinkProblem]:
    """Copy the final offsets that groups have not got yet, and return a problem if some are still missing."""
    topics = readers.with_source_offsets(context.topics(link.name))
    if not topics or not link.copies_groups:
        return []
    source = context.leaders.source_of(link)
    late = Notes.LATE_COMMITS.of(context.metadata.state, link.name)  # only `move-group` takes late commits
    groups = {each.name for each in (await context.groups.report(link.name)).groups}
    try:
        async with asyncio.timeout(SOURCE_TIMEOUT_S):
            groups |= await readers.copied(source, link, await all_groups(source), topics)  # the newest groups too
            obstacles = await context.groups.move(link.name, sorted(groups - late.keys()))
            stayed = await readers.among(source, obstacles, topics)
            behind = [f"{each} ({obstacles[each]})" for each in stayed.known | stayed.possible]
    except (SourceError, TimeoutError) as error:
        found = source_problem(error)
        return [problem("", found.reason, f"the groups' final offsets cannot be copied: {found.message}")]
    message = f"the final offsets of these groups cannot be copied: {listed(sorted(behind))}"
    return [problem("", "GroupNotReady", message)] if behind else []
