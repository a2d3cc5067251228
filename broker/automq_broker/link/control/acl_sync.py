"""Copies the ACLs of a link's topics and groups, and those that producers need, from the source.

The link removes only rules that it made. It keeps those that protect what already runs here, so cleaning up the source
after a migration locks no client out. The rules of a fence are never copied.
"""

import logging
from collections.abc import Collection, Iterable
from typing import Final

from automq_broker.link.control import fence, readers
from automq_broker.link.control.context import Context
from automq_broker.link.source import IncompleteGroupList
from automq_broker.metadata import keyspaces, links
from automq_broker.metadata.links import Link, TopicState
from automq_broker.security.acls import EVERY, Acl, Kind, Operation, Pattern

audit = logging.getLogger("automq.audit")

NOT_ENFORCED: Final = (
    "this cluster has no authorizer (authorizer.class.name), so every client may read and write everything"
)


def selected_acls(link: Link, acls: Iterable[Acl], topics: Collection[str], groups: Collection[str]) -> set[Acl]:
    """Return the source's ACLs that the link copies, given the names of its topics and of its groups at the source."""

    def is_selected(acl: Acl) -> bool:
        if acl.kind == Kind.TOPIC:
            return _covers_any(acl, topics)
        if acl.kind == Kind.GROUP:
            return link.matches_group(acl.name) or _covers_any(acl, groups)
        is_idempotent_write = acl.kind == Kind.CLUSTER and acl.operation == Operation.IDEMPOTENT_WRITE
        return acl.kind == Kind.TRANSACTIONAL_ID or is_idempotent_write

    return set(filter(is_selected, acls))


async def sync_acls(context: Context, link: Link) -> None:
    """Add and remove local ACLs to match the source's, unless all topics are promoted. Raises what `TRANSIENT` lists."""
    topics = context.topics(link.name)
    copied = {each.name for each in topics if each.row.state is not TopicState.PROMOTED}
    if not copied:
        return
    source = context.leaders.source_of(link)
    try:
        listed, is_complete = await source.list_groups() if link.copies_groups else [], True
    except IncompleteGroupList as error:
        listed, is_complete = list(error.groups), False
    others = await readers.unnamed(source, link, listed, {each.name for each in topics})
    groups = {*filter(link.matches_group, listed), *others.known}
    is_complete = is_complete and not others.possible
    found = await source.acls()
    # SAFETY: the rows name the fence's rules only if no cut-over began or ended during the read.
    if found is None or [each.row.attempt for each in context.topics(link.name)] != [t.row.attempt for t in topics]:
        return
    state = context.metadata.state
    allows, denies = fence.own_rules(topics)
    wanted = selected_acls(link, found, copied, groups).difference(allows, denies)
    present, made = keyspaces.ACLS.read(state), keyspaces.LINK_ACLS.of(link.name)
    added = sorted((acl for acl in wanted if acl not in present), key=Acl.text)
    promoted = {each.name for each in topics} - copied
    moved = links.moved_groups(state, link.name)
    # SAFETY: a rule that the source still has may cover a group that is missing from an incomplete list.
    kept = wanted if is_complete else wanted | {acl for acl in found if acl.kind == Kind.GROUP}
    removed = [acl for acl in sorted(made.read(state)) if acl not in kept and not _is_in_use(acl, promoted, moved)]
    if not added and not removed:
        return
    # ORDER: a rule is recorded for as long as it exists, so a crash never leaves one that the link does not know.
    await context.metadata.submit(made.command(dict.fromkeys(added)))
    await context.metadata.submit(keyspaces.ACLS.command(dict.fromkeys(added, ""), removed))
    await context.metadata.submit(made.command(deletes=removed))
    changes = {"added": list(map(Acl.text, added)), "removed": list(map(Acl.text, removed))}
    audit.info("ACLs copied", extra={**changes, "by": f"(link {link.name})"})


def _is_in_use(acl: Acl, promoted: Collection[str], moved: Collection[str]) -> bool:
    if acl.kind in (Kind.TOPIC, Kind.GROUP):
        return _covers_any(acl, promoted if acl.kind == Kind.TOPIC else moved)
    return bool(promoted)


def _covers_any(acl: Acl, names: Collection[str]) -> bool:
    if acl.pattern == Pattern.PREFIXED:
        return any(name.startswith(acl.name) for name in names)
    return bool(names) if acl.name == EVERY else acl.name in names
