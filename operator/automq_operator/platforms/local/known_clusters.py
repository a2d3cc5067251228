"""Records which cluster id `automq up` has seen in each bucket, across runs.

SAFETY: a broker without a WAL on disk cannot tell a missing bucket from a new one, and would create a new cluster
there. The id also lets brokers take over their stopped cluster with a new inter-broker secret.
"""

import asyncio
import os
from contextlib import suppress

from automq_broker.contract.data_directory import cluster_id_in
from pydantic import TypeAdapter, ValidationError

from automq_operator.platforms.local.layout import Layout, write_whole

_IDS = TypeAdapter(dict[str, str])


class KnownClusters:
    """Stores the Kafka cluster id that `automq up` saw in each bucket, so a missing bucket is not taken for a new one.

    The ids are keyed by bucket URI. A different bucket means a new cluster, unless WAL files exist.
    """

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self._written: dict[str, str] = {}
        with suppress(FileNotFoundError, ValidationError):
            self._written = _IDS.validate_json(layout.clusters_file.read_bytes())
        self._seen = ""

    def expected_by(self, node_id: int) -> str:
        """Return the cluster id that this broker must find; "" if none is known or the broker's own settings name one."""
        if self._seen:
            return self._seen
        if self._layout.setting_of(node_id, "automq.cluster.id"):
            return ""
        bucket = self._bucket_of(node_id)
        return self._written.get(bucket) or self._of_the_logs(node_id) or self._in_own_bucket(bucket)

    def elsewhere(self) -> list[str]:
        """Return the buckets of earlier runs, unless this run's bucket is one of them or may be a moved or copied one."""
        bucket = self._bucket_of(1)
        return [] if bucket in self._written or os.path.isdir(bucket) else list(self._written)

    def _in_own_bucket(self, bucket: str) -> str:
        """Return the id of a cluster whose bucket is in this data directory, as after `automq serve`."""
        own = self._layout.data / "bucket"
        return cluster_id_in(own) if os.path.abspath(bucket) == str(own) else ""

    def _of_the_logs(self, node_id: int) -> str:
        """Return the id of the cluster that owns the WAL files in this directory, if that is certain.

        With an omitted or mistyped bucket, brokers that have a WAL are refused. A broker without a WAL would create a
        second cluster there, and the first cluster would refuse its new WAL forever.
        """
        clusters = set(self._written.values())
        if len(clusters) != 1 or self._layout.setting_of(node_id, "s3.wal.path"):
            return ""
        return clusters.pop() if any(self._layout.data.glob("brokers/*/wal/wal.bin")) else ""

    async def note(self, cluster_id: str) -> None:
        """Record the cluster id that the brokers report. A failed write is retried on a later call."""
        self._seen = cluster_id
        known = {**self._written, self._bucket_of(1): cluster_id}
        if known != self._written:
            with suppress(OSError):
                await asyncio.to_thread(write_whole, self._layout.clusters_file, _IDS.dump_json(known).decode())
                self._written = known

    def _bucket_of(self, node_id: int) -> str:
        return self._layout.setting_of(node_id, "s3.data.buckets") or self._layout.bucket
