"""Fetches the cluster metadata from the brokers, and picks the response to trust if they disagree.

Brokers with different bucket addresses may be two clusters.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from typing import Protocol

from automq_broker.contract import admin

from automq_operator.broker_api import Metadata
from automq_operator.manifests.cluster import Cluster
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.brokers.cluster_id import binding_id
from automq_operator.observe.brokers.stale_bucket import at_other_address
from automq_operator.observe.fields import is_ready
from automq_operator.observe.pods import brokers as pods


class MetadataSource(Protocol):
    """The interface for fetching the cluster metadata from a broker's admin API."""

    async def metadata(self, node_ids: Sequence[int]) -> Metadata | None:
        """Return the newest metadata that these brokers report, or None if none responds."""


async def answers_of(brokers: MetadataSource, node_ids: Sequence[int]) -> dict[int, Metadata]:
    """Return the metadata of each broker that responds, by node id."""
    responses = await asyncio.gather(*(brokers.metadata((each,)) for each in node_ids))
    return {node_id: each for node_id, each in zip(node_ids, responses, strict=True) if each is not None}


def unstuck(answers: Mapping[int, Metadata]) -> frozenset[int]:
    """Return the brokers that report that they have no failed or stalled takeover."""
    return frozenset(node_id for node_id, each in answers.items() if not each.cluster.is_takeover_stuck)


def unaccounted(snapshot: Snapshot, metadata: Metadata) -> set[int | None]:
    """Return the brokers whose pods are Ready although these metadata do not list them as active."""
    active = {each.node_id for each in metadata.brokers if each.status is admin.BrokerStatus.ACTIVE}
    return {pods.node_id_of(each) for each in snapshot.pods if is_ready(each)} - active


def chosen(snapshot: Snapshot, cluster: Cluster, answers: Mapping[int, Metadata]) -> Metadata | None:
    """Return the newest metadata of the expected cluster; those of another cluster only if no broker serves the expected
    one.
    """
    meant = _meant_id(snapshot, cluster, answers)
    return newest(each for each in answers.values() if each.cluster.cluster_id == meant) or newest(answers.values())


def astray(snapshot: Snapshot, cluster: Cluster, answers: Mapping[int, Metadata]) -> set[int]:
    """Return the brokers that serve a different cluster than expected."""
    meant = _meant_id(snapshot, cluster, answers)
    return {node_id for node_id, each in answers.items() if meant and each.cluster.cluster_id != meant}


def _meant_id(snapshot: Snapshot, cluster: Cluster, answers: Mapping[int, Metadata]) -> str:
    """Return the expected cluster id: the one that the resource is bound to, or else the one at the spec's bucket address."""
    if known := binding_id(snapshot, cluster):
        return known
    elsewhere = at_other_address(snapshot, cluster)
    there = newest(each for node_id, each in answers.items() if node_id not in elsewhere)
    return there.cluster.cluster_id if there else ""


def newest(answers: Iterable[Metadata]) -> Metadata | None:
    """Return the newest of these metadata, or None if there are none."""
    return max(answers, key=lambda each: each.age_order, default=None)
