"""Acquires controller leadership and commits metadata by conditional writes of the metadata's root object in S3.

That object is the head. A compare-and-swap advances it one commit at a time.

Election needs no shared clock. A candidate watches the head's ETag with its own monotonic clock, and tries epoch + 1 if
the ETag did not change for the active controller's session timeout. An attempt is always safe, because the
compare-and-swap decides.
"""

import logging
from collections.abc import Sequence
from dataclasses import replace
from random import Random
from typing import Protocol

from automq_broker.contract.restore import UNFINISHED_RESTORE
from automq_broker.controller.config import ControllerConfig, Identity, KnownController
from automq_broker.controller.log.head_store import ConfirmedHead, HeadConflict, HeadStore, MetadataLost
from automq_broker.controller.log.snapshots import StoredSnapshot
from automq_broker.controller.ownership import OwnershipCheck
from automq_broker.kernel.errors import Refused
from automq_broker.metadata import features
from automq_broker.metadata.records import Record
from automq_broker.metadata.serde.head import Head, new_cluster_id
from automq_broker.metadata.serde.record_codec import encode_batch
from automq_broker.metadata.state import State
from automq_broker.objects.keys import (
    DATA_PREFIX,
    DELTA_PREFIX,
    PRODUCERS_PREFIX,
    RESTORE_KEY,
    SNAPSHOT_PREFIX,
    WAL_PREFIX,
    delta_key,
)
from automq_broker.ports import Clock, NotFound

_log = logging.getLogger("automq_broker.controller.leadership")

_MISSES_BEFORE_ERROR = 3
"""The number of failed loads of the same head before the metadata is reported as lost."""

_SMALL_DELTAS_MAX = 64
"""The most deltas that `log.deletions` adds between two snapshots. COST: each load and each read-back fetches them all."""


class BucketChecks(Protocol):
    """The checks of the bucket before a starting process first writes the head. They raise Refused."""

    async def before_create(self) -> None:
        """Check an empty prefix."""

    async def before_first_term(self, bucket: HeadStore, found: ConfirmedHead, state: State) -> None:
        """Check a head that no running controller has confirmed to this process. `state` is the head's."""


class ControllerLeadership:
    """Acquires, uses and releases controller leadership for one broker, by conditional writes of one S3 object.

    That object is the head. The process is the active controller from `take` until `commit` raises Overtaken.
    """

    def __init__(
        self,
        bucket: HeadStore,
        clock: Clock,
        identity: Identity,
        config: ControllerConfig,
        rng: Random,
        ownership: OwnershipCheck,
        checks: BucketChecks | None,
    ) -> None:
        self._bucket = bucket
        self._clock = clock
        self._identity = identity
        self._config = config
        self._rng = rng
        self.ownership = ownership
        self.checks = checks
        self._nonces = 0
        self._clusters = {"the WAL": identity.wal_cluster_id, "this broker": identity.named_cluster_id}
        """The expected cluster id by its source; empty if unknown.

        A broker without one adopts the first id that it sees.
        """
        self._missing_at = ("", 0)
        self._base: ConfirmedHead | None = None
        self.head: Head | None = None
        """The last head that was seen, whichever controller wrote it."""
        self._heard_of: KnownController | None = None
        self.committed_at = 0.0
        self.commits_since_snapshot = 0
        self.bytes_since_snapshot = 0

    async def commit(
        self, records: Sequence[Record], snapshot: StoredSnapshot | None, *, needs_delta: bool = False
    ) -> bytes:
        """Durably add `records` and a stored snapshot to the head, and return the batch as stored.

        Without records the commit only renews leadership. With `needs_delta`, no batch stays inside the head. Raises
        Overtaken.
        """
        base = self._own_base()
        head = await self._next(base.head)
        batch = b""
        if records:
            batch = encode_batch(head.seq, records)
            head = replace(head, inline=head.inline + batch)
        if snapshot is not None:
            head = snapshot.put_under(head)
            self.commits_since_snapshot = self.bytes_since_snapshot = 0
        if len(head.inline) > (0 if needs_delta else self._config.inline_bytes_max):
            key = delta_key(head.seq, head.nonce)
            await self._bucket.put(key, [head.inline])
            head = replace(head, deltas=(*head.deltas, key), inline=b"")
        self._took(await self._bucket.swap_head(head, base))
        self.commits_since_snapshot += bool(records)
        self.bytes_since_snapshot += len(batch)
        return batch

    async def wait_until_writable(self) -> None:
        """Wait until a store that limits the writes of a key accepts the next commit."""
        await self._bucket.head_pacer.wait()

    async def release(self) -> None:
        """Release leadership, so that candidates need not wait for the session timeout."""
        base = self._own_base()
        self._took(await self._bucket.swap_head(replace(await self._next(base.head), is_released=True), base))

    def see(self, head: Head) -> None:
        """Record a head that was read. Raises Refused if it belongs to another cluster."""
        if self._identity.remembered_cluster_id not in ("", head.cluster_id):
            raise self._wrong_directory(f"cluster {head.cluster_id}")
        for what, expected in self._clusters.items():
            if expected and expected != head.cluster_id:
                raise Refused(f"the bucket prefix belongs to cluster {head.cluster_id}, {what} to cluster {expected}")
        self._clusters["this broker"] = head.cluster_id
        self.head = head

    def _wrong_directory(self, content: str) -> Refused:
        return Refused(
            f"the data directory belongs to cluster {self._identity.remembered_cluster_id}, but the bucket prefix "
            f"holds {content}: check s3.data.buckets. For another cluster, use a new automq.data.dir"
        )

    def leave(self, found: ConfirmedHead) -> None:
        """Record that leadership was lost to `found`. Only `take` regains it."""
        self._base = None
        self.head = found.head

    def yield_to(self, later: KnownController) -> None:
        """Step down, if leading, because another broker has seen a newer head."""
        self._base = None
        self._heard_of = later

    @property
    def controller(self) -> KnownController | None:
        """The newest controller that was read from the head or reported by a peer."""
        head, heard_of = self.head, self._heard_of
        if head is None or (heard_of is not None and heard_of.epoch > head.epoch):
            return heard_of
        return KnownController.of(head)

    def new_nonce(self) -> str:
        """Return a nonce that no other head, delta or snapshot has had: the incarnation and a counter."""
        self._nonces += 1
        return f"{self._identity.incarnation.hex}{self._nonces:x}"

    @property
    def own_head(self) -> Head:
        """The last head that this controller committed."""
        return self._own_base().head

    @property
    def is_snapshot_due(self) -> bool:
        """Whether enough was committed on top of the last snapshot."""
        full_deltas = self.bytes_since_snapshot // max(1, self._config.inline_bytes_max)
        return (
            self.commits_since_snapshot >= self._config.snapshot_commits
            or self.bytes_since_snapshot >= self._config.snapshot_bytes
            or len(self.own_head.deltas) - full_deltas >= _SMALL_DELTAS_MAX
        )

    def _own_base(self) -> ConfirmedHead:
        assert self._base is not None, "only the active controller commits"
        return self._base

    def _took(self, confirmed: ConfirmedHead) -> None:
        self._base = confirmed
        self.head = confirmed.head
        self.committed_at = self._clock.monotonic()

    async def _next(self, base: Head) -> Head:
        return replace(
            base,
            controller=self._identity.as_controller(),
            seq=base.seq + 1,
            clock=self._clock.saved() or base.clock,
            nonce=self.new_nonce(),
            renew_s=self._config.renew_interval_s,
            is_released=False,
            secret_verifiers=await self.ownership.verifiers_after(base),
        )

    def missed(self, head: Head, missing: NotFound | MetadataLost) -> None:
        """Log that an object which `head` references is missing or corrupt: either the head is stale, or metadata is lost.

        Objects are deleted only after a later head stops referencing them, so an unchanged head proves the loss. The
        caller keeps waiting even then, so that the process survives while the bucket is being restored.
        """
        nonce, times = self._missing_at
        self._missing_at = head.nonce, times + 1 if nonce == head.nonce else 1
        what = missing.what if isinstance(missing, MetadataLost) else str(missing)
        if self._missing_at[1] < _MISSES_BEFORE_ERROR:
            _log.info("metadata changed during the load, retrying missing=%s", what)
        else:
            _log.error(
                "metadata are lost, waiting for a restore or rescue reason=%s",
                MetadataLost(f"{what}, and meta/head needs it"),
            )

    async def take(self, found: ConfirmedHead, commits: int, size_bytes: int) -> bool:
        """Try to become the controller after `found`; return False if another candidate won.

        The caller must have loaded the state at `found`. `commits` and `size_bytes` measure the log since the last
        snapshot.
        """
        head = await self._next(found.head)
        try:
            self._took(await self._bucket.swap_head(replace(head, epoch=head.epoch + 1), found))
        except HeadConflict as other:
            _log.info("election lost reason=%s", other)
            return False
        self.commits_since_snapshot = commits
        self.bytes_since_snapshot = size_bytes
        _log.info("controller elected node=%d epoch=%d seq=%d", self._identity.node_id, head.epoch + 1, head.seq)
        return True

    def may_stand(self, head: Head, silent_s: float) -> bool:
        """Whether this process may try to succeed the controller of `head`: it released, is this node's earlier process, or
        timed out.
        """
        if not self._identity.is_candidate:
            return False
        return head.is_released or self._identity.is_controller_of(head) or silent_s >= self.session_s(head)

    def session_s(self, head: Head) -> float:
        """Return the seconds for which `head` must be unchanged before its controller has timed out."""
        return max(self._config.session_s, head.expiry_s)

    async def create(self) -> None:
        """Write the first head of a new cluster.

        In a race, all brokers use the winner's. Raises Refused for a non-candidate.
        """
        if not self._identity.is_candidate:
            raise Refused("the bucket prefix holds no cluster: wrong bucket or prefix?")
        await self._check_prefix_is_empty()
        if self.checks is not None:
            await self.checks.before_create()
        head = Head(
            cluster_id=new_cluster_id(self._rng.randbytes(16)),
            epoch=0,
            controller=self._identity.as_controller(),
            seq=1,
            nonce=self.new_nonce(),
            renew_s=self._config.renew_interval_s,
            is_released=True,
            inline=encode_batch(1, [features.of_new_cluster()]),
        )
        head = replace(head, secret_verifiers=await self.ownership.verifiers_after(head))
        try:
            await self._bucket.swap_head(head, None)
        except HeadConflict as other:
            _log.info("cluster created by another broker reason=%s", other)
        else:
            _log.info("cluster created cluster_id=%s", head.cluster_id)

    async def _check_prefix_is_empty(self) -> None:
        """Refuse to create a head beside existing objects: it would orphan them, and garbage collection would delete them."""
        if self._base is not None or self.head is not None:
            raise MetadataLost("the object meta/head was deleted by someone else")
        if self._identity.wal_cluster_id:
            raise Refused(
                f"the WAL belongs to cluster {self._identity.wal_cluster_id}, but the bucket prefix holds no cluster: "
                "wrong bucket or prefix? If its head was lost, `automq rescue` rebuilds it"
            )
        if self._identity.named_cluster_id:
            raise Refused(
                f"automq.cluster.id is {self._identity.named_cluster_id}, but the bucket prefix holds no cluster: "
                "wrong bucket or prefix, or a directory that is not mounted?"
            )
        if self._identity.remembered_cluster_id:
            raise self._wrong_directory("no cluster")
        if await self._bucket.list(RESTORE_KEY):
            raise Refused(UNFINISHED_RESTORE)
        for prefix in (DELTA_PREFIX, SNAPSHOT_PREFIX, DATA_PREFIX, WAL_PREFIX, PRODUCERS_PREFIX):
            if page := await self._bucket.list(prefix):
                if await self._bucket.read_head() is not None:
                    return  # another process has just created the cluster and is already writing
                raise Refused(
                    f"the bucket prefix has objects ({page[0].key}, ...) but no head: it was lost, or this is not a "
                    "prefix for a new cluster; `automq rescue` rebuilds a lost head"
                )
