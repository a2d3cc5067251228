"""Translates between AutoMQUsers' uids and the owners that a cluster stores, and adopts the users of a restored cluster.

The operator deletes a user whose owner has no resource. A restored cluster has inherited the owners of its source, whose
resources may be lost or not applied yet. There, an owner is the uid with a suffix from the cluster id. An owner without
that suffix is inherited: its user is never deleted, and passes to the resource that has the user's name.
"""

import hashlib
import re
from collections.abc import Iterable, Sequence
from typing import Final

from automq_broker.contract import admin

from automq_operator.act.context import Brokers
from automq_operator.entities.users import actions
from automq_operator.kube import Object

_OWNER: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}(-r[0-9a-f]{8})?")


class UserOwners:
    """Sends one reconcile's users to a cluster. Its callers see only uids as owners, and no inherited owners."""

    def __init__(self, cluster: Object, brokers: Brokers, answering: Sequence[int]) -> None:
        status = cluster["status"]
        self._brokers = brokers
        self._answering = answering
        self.cluster_id = str(status["clusterId"])
        self._suffix = f"-r{hashlib.sha256(self.cluster_id.encode()).hexdigest()[:8]}" if "restore" in status else ""
        self.inherited: dict[str, str] = {}
        """The inherited owners by user name, as of the last response."""

    async def read_inherited(self) -> None:
        """Fill `inherited`. This costs a request only in a restored cluster."""
        if self._suffix:
            await self.apply((), ())

    async def apply(
        self, users: Iterable[admin.WantedUser], gone: Sequence[str]
    ) -> tuple[dict[str, str], dict[str, str]]:
        """See act.users.apply."""
        stored = [each.model_copy(update={"owner": each.owner + self._suffix}) for each in users]
        for each in stored:
            if each.name in self.inherited and not each.is_rights_only:
                await actions.take_over(self._brokers, self._answering, each, self.inherited[each.name])
        conflicts, owners = await actions.apply(
            self._brokers, self._answering, stored, [uid + self._suffix for uid in gone]
        )
        self.inherited = {name: owner for owner, name in owners.items() if self._is_inherited(owner)}
        own = {owner: name for owner, name in owners.items() if name not in self.inherited}
        return self._by_uid(conflicts), self._by_uid(own)

    def _is_inherited(self, owner: str) -> bool:
        return not owner.endswith(self._suffix) and _OWNER.fullmatch(owner) is not None

    def _by_uid(self, by_owner: dict[str, str]) -> dict[str, str]:
        return {owner.removesuffix(self._suffix): value for owner, value in by_owner.items()}
