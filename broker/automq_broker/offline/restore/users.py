"""Gives a restored cluster the newest users and ACLs that its source knows, so that no revoked access comes back."""

from random import Random

from automq_broker.metadata import keyspaces, links
from automq_broker.metadata.state import State
from automq_broker.offline.last_state import last_state
from automq_broker.ports import Bucket


async def take_newest_users(state: State, source: Bucket, source_cluster_id: str, rng: Random) -> None:
    """Replace the users, ACLs, quotas and delegation tokens of a restored cluster's state.

    SAFETY: they are replaced as a whole. A mixture could lack a later DENY rule, or leave a resource without any ACL.
    """
    newest = await last_state(source, source_cluster_id, rng)
    if newest is None:
        return
    of_links = (keyspaces.LINK_ACLS.of(link.name) for link in links.all_links(state))
    for keyspace in (*keyspaces.OF_USERS, *of_links):
        stored = keyspace.as_text()
        state.replay(stored.record(stored.read(newest), deletes=stored.read(state)))
