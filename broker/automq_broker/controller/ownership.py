"""Keeps a process out of a cluster that it does not belong to, whether that cluster is running or stopped.

Access to the bucket is no proof of membership: a second deployment may name the bucket by mistake. So each controller
writes verifiers of its secrets into the head (`cluster.authentication.Secret.verifier`). A standalone broker has no
secret, and writes the id of its data directory instead. A starting process is admitted as follows:

- With a matching verifier, at once.
- With one of the other `Proofs`, once the cluster has stopped writing. Its own verifiers then replace the old ones.
  It waits because brokers with different secrets cannot work together, and it would displace the running ones.
- Otherwise never, however long the cluster has been stopped.

This also protects the WALs. A broker claims its WAL only after a controller has registered it, and an adopter only after
it has passed this check.

A head without verifiers has no owner yet, and belongs to its next controller. `automq restore`, the rescue of a lost
head and releases up to 0.3.0 write such heads.
"""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final
from uuid import UUID

from automq_broker.bucket_client.client import ObjectStore
from automq_broker.controller.config import ELECTION_S, ControllerConfig, Identity
from automq_broker.controller.log.head_store import HeadStore, MetadataLost
from automq_broker.controller.log.loader import load_state
from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.serde.head import Head
from automq_broker.objects.keys import before_wal_segment, parse_wal_claim_key, parse_wal_segment_key, wal_claim_key
from automq_broker.objects.wal_listings import Listing, wal_listings
from automq_broker.ports import NotFound
from automq_broker.wal.segments import decode_claim

_log = logging.getLogger("automq_broker.controller.ownership")

Verifiers = Callable[[str], Awaitable[tuple[str, ...]]]
"""Returns the verifiers of a process's current and previous secret, given the cluster id."""

_STANDALONE: Final = "none"
"""Among the verifiers of every standalone broker. It proves nothing."""
_STOPPED_AFTER_S: Final = 60.0
"""A cluster that writes nothing for this long counts as stopped. An election or a broker's restart takes less."""
_POLL_S: Final = 1.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Proofs:
    """What a process can show to prove that it belongs to a cluster."""

    verifiers: Verifiers | None = None
    """None for a standalone broker."""
    directory_id: str = ""
    """The random id of its data directory; empty if that cannot be written."""
    names_cluster: bool = False
    """Whether its configuration has a cluster id. The caller refuses a head with another id."""
    holds_bucket: bool = False
    """Whether the bucket is a part of its data directory."""
    disk_uuid: UUID | None = None
    """The id of its WAL volume. A WAL in the bucket proves nothing, because whoever names the bucket finds it."""


class OwnershipCheck:
    """Decides whether this process may use the cluster that a head describes.

    Without `proofs`, every head passes and keeps its verifiers. That is for commands which check in another way that no
    broker runs. `wal_store` is the bucket of this broker's WAL, if it has one.
    """

    def __init__(
        self,
        proofs: Proofs | None = None,
        wal_store: ObjectStore | None = None,
        report_status: Callable[[str], None] = lambda _: None,
    ) -> None:
        self._proofs = proofs
        self._wal_store = wal_store
        self._report_status = report_status
        self._ever_held: set[str] = set()
        """The verifiers of all secrets that this process has had. A controller may die before it notices a rotation."""
        self._has_registered_volume = False
        self._stopped_at = ""
        """The nonce of the head whose cluster was found stopped."""

    async def verifiers_after(self, base: Head) -> tuple[str, ...]:
        """Return the verifiers for a head that this process writes on top of `base`."""
        if (proofs := self._proofs) is None:
            return base.secret_verifiers
        own: tuple[str, ...]
        if proofs.verifiers is None:
            own = (_STANDALONE, proofs.directory_id) if proofs.directory_id else (_STANDALONE,)
        else:
            own = await proofs.verifiers(base.cluster_id)
        self._ever_held.update(each for each in own if each != _STANDALONE)
        return own

    async def silence_needed_s(self, head: Head) -> float:
        """Return how long `head` must stay unchanged before this process may use the cluster; infinite without a proof."""
        await self.verifiers_after(head)
        if (proofs := self._proofs) is None or not head.secret_verifiers or head.nonce == self._stopped_at:
            return 0.0
        if self._ever_held.intersection(head.secret_verifiers):
            return 0.0
        is_own_directory = proofs.holds_bucket or proofs.directory_id in head.secret_verifiers
        if not (proofs.names_cluster or is_own_directory or self._has_registered_volume):
            return math.inf
        if _STANDALONE in head.secret_verifiers:  # a standalone broker has no successor to wait for
            return 0.0 if head.is_released else head.expiry_s
        return max(_STOPPED_AFTER_S, head.expiry_s + ELECTION_S)

    async def admits(self, bucket: HeadStore, head: Head, identity: Identity) -> bool:
        """Return True if this process may use the cluster of `head` now. Otherwise wait, and return False.

        The caller must then read the head again. Changes nothing. Raises Refused if the cluster is running, or if this
        process has no proof. A process that cannot become the controller has no use for a stopped cluster, so it waits
        for a controller.
        """
        if head.controller.incarnation == identity.incarnation or not await self.silence_needed_s(head):
            return True
        if self._proofs is not None and (disk_uuid := self._proofs.disk_uuid) is not None:
            if _STANDALONE in head.secret_verifiers and identity.is_controller_of(head):
                return True  # the cluster's only broker has ended, since this process has its WAL
            try:
                nodes = (await load_state(bucket, head, ControllerConfig())).state.nodes
            except NotFound as missing:
                if await _has_changed(bucket, head):
                    return False
                raise MetadataLost(f"{missing}, and meta/head needs it") from missing
            if (node := nodes.get(identity.node_id)) is not None:
                self._has_registered_volume = node.volume.uuid == disk_uuid
            else:  # a rescue drops all registrations, but only a registered broker writes the cluster's id into its WAL
                self._has_registered_volume = not nodes and identity.wal_cluster_id == head.cluster_id
        if not (needed_s := await self.silence_needed_s(head)):
            return True
        await self._watch(bucket, head, needed_s, is_candidate=identity.is_candidate)
        return False

    async def _watch(self, bucket: HeadStore, head: Head, needed_s: float, *, is_candidate: bool) -> None:
        """Wait until the cluster has stopped, or a controller with this process's secret has written the head."""
        has_proof = math.isfinite(needed_s)
        if not has_proof:  # a running controller may be about to write the verifier of a rotated secret
            needed_s = 0.0 if head.is_released else head.expiry_s
        is_taking = has_proof and is_candidate
        until = f"the cluster has written nothing for {needed_s:g} s" if is_taking else "a controller has this one"
        if needed_s or not is_candidate:
            status = f"the cluster in the bucket has another inter-broker secret, waiting until {until}"
            self._report_status(status)
            _log.warning("%s cluster=%s", status, head.cluster_id)
        listings = await self._wal_listings(bucket, head)
        wals = await _wal_objects(listings)
        silent_s, changes = 0.0, 0
        while silent_s < needed_s or not is_candidate:
            await asyncio.sleep(_POLL_S)
            # SAFETY: polls are counted, not timed. During an outage of the bucket, a running cluster writes nothing either.
            silent_s += _POLL_S
            found = await bucket.read_head()
            if found is None or not await self.silence_needed_s(found.head):
                return
            if found.head.nonce != head.nonce:
                head, silent_s, changes = found.head, 0.0, changes + 1
            if changes > 1:  # the first write may have begun before the controller's secret was replaced
                raise self._running(head, f"node {head.controller.node_id} at {head.controller.endpoint} leads it")
        are_wals_written = not (await _wal_objects(listings)) <= wals
        if await _has_changed(bucket, head):
            return
        if are_wals_written:
            raise self._running(head, "its brokers write to their WALs")
        if not has_proof:
            raise Refused(
                f"the bucket belongs to the stopped cluster {head.cluster_id}, and {self._difference(head)}: check "
                f"s3.data.buckets. To take this cluster over, set automq.cluster.id={head.cluster_id}"
            )
        self._stopped_at = head.nonce

    async def _wal_listings(self, bucket: HeadStore, head: Head) -> list[tuple[ObjectStore, Listing]]:
        """Return listings that show every later write to a WAL. They skip what the cluster's brokers have trimmed."""
        nodes: list[NodeId] = []
        with suppress(NotFound):  # a running controller has replaced this head, which the caller is about to see
            state = (await load_state(bucket, head, ControllerConfig())).state
            nodes = [*state.nodes, *state.forgotten]
        listings: list[tuple[ObjectStore, Listing]] = []
        for store in filter(None, (bucket, self._wal_store)):
            trimmed = {node_id: await _last_trimmed_key(store, node_id) for node_id in nodes}
            listings += [(store, each) for each in wal_listings(trimmed)]
        return listings

    def _running(self, head: Head, evidence: str) -> Refused:
        return Refused(
            f"the bucket belongs to the running cluster {head.cluster_id} ({evidence}), and {self._difference(head)}: "
            "check s3.data.buckets, s3.wal.path and automq.inter.broker.secret.file"
        )

    def _difference(self, head: Head) -> str:
        has_secret = self._proofs is not None and self._proofs.verifiers is not None
        if _STANDALONE not in head.secret_verifiers:
            return "the inter-broker secrets differ" if has_secret else "this broker has no inter-broker secret"
        if has_secret:
            return "that broker is standalone, and has no inter-broker secret"
        return "this broker has neither its data directory nor its WAL volume"


async def _last_trimmed_key(store: ObjectStore, node_id: NodeId) -> str:
    """Return the key after which a node's WAL begins, or "" if it has no readable claim in this bucket."""
    key = wal_claim_key(node_id)
    try:
        claim = decode_claim(await store.get(key), key)
    except (NotFound, Corrupt):
        return ""
    oldest = claim.logs[0]
    return before_wal_segment(node_id, oldest.epoch, oldest.first)


async def _wal_objects(listings: Sequence[tuple[ObjectStore, Listing]]) -> set[tuple[str, str]]:
    """Return the keys and ETags of the claims and segments in these listings."""
    found: set[tuple[str, str]] = set()
    for store, (prefix, start_after) in listings:
        last = start_after
        while page := await store.list(prefix, last):
            last = page[-1].key
            found.update(
                (each.key, each.etag)
                for each in page
                if parse_wal_claim_key(each.key) is not None or parse_wal_segment_key(each.key) is not None
            )
    return found


async def _has_changed(bucket: HeadStore, head: Head) -> bool:
    found = await bucket.read_head()
    return found is None or found.head.nonce != head.nonce
