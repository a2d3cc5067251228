"""Keeps a starting broker apart from brokers that are too old for it, and brings an old cluster to the required levels.

1. Before it may become the controller, `refuse_older_brokers` compares the release of every running broker.
2. Before it registers, `raise_required` has the controller store the levels of `features.REQUIRED`.

Only a broker that responds counts as running. The registration of a crashed one must not keep its data from opening.
"""

import asyncio
import logging

from automq_broker.contract import release
from automq_broker.contract.durability import COPY_LEVEL, FEATURE
from automq_broker.controller.channel import ControllerLink
from automq_broker.controller.config import ClusterConfig, Identity
from automq_broker.kernel.errors import Refused, Retry
from automq_broker.metadata import durability, features
from automq_broker.metadata.rows import NodeStatus
from automq_broker.metadata.state import State
from automq_broker.ports import Metadata, PeerDenied, PeerUnavailable
from automq_broker.wire.apis.k20005_describe_nodes import DescribeNodesRequest, DescribeNodesResponse

_log = logging.getLogger("automq_broker.controller.levels")


async def refuse_older_brokers(state: State, identity: Identity, link: ControllerLink, config: ClusterConfig) -> None:
    """Raise Refused if another broker runs a release that is too old."""
    if features.keeps_older_releases_out(state):
        return

    async def check(node_id: int, endpoint: str) -> None:
        try:
            response = await link.call_other(endpoint, DescribeNodesRequest(), config.grace_s)
        except (PeerUnavailable, PeerDenied):
            return
        if release.is_too_old(number := _release_of(response)):
            too_old[node_id] = number

    too_old: dict[int, str] = {}
    endpoints = {
        node.node_id: node.address(identity.listener)
        for node in state.nodes.values()
        if node.node_id != identity.node_id and node.status is not NodeStatus.STOPPED
    }
    await asyncio.gather(*(check(node_id, endpoint) for node_id, endpoint in endpoints.items() if endpoint))
    if too_old:
        node_id, number = min(too_old.items())
        raise Refused(
            f"broker {node_id} runs {release.name_of(number)}, and {release.NUMBER} runs only beside "
            f"{release.OLDEST_BESIDE} or later. Stop all brokers, and then start them with this release"
        )


def _release_of(response: DescribeNodesResponse) -> str:
    """Return the responding broker's release. 0.5.0 is the first that supports second copies."""
    highest = {each.name: each.highest for each in response.controller_features}
    supports_copies = highest.get(FEATURE, 0) >= COPY_LEVEL
    return response.release or (release.LAST_WITHOUT_NUMBER if supports_copies else "")


async def raise_required(metadata: Metadata) -> None:
    """Store the required levels, and the defaults that go with them. Waits until a controller responds."""
    while True:
        state = metadata.state
        # ORDER: the levels are last, because what must precede them is found only while they are low.
        due = durability.outdated_default(state) or features.raising_required(state)
        if due is None:
            return
        try:
            await metadata.submit(due)
        except Retry as later:
            _log.info("waiting for a controller to raise the feature levels reason=%s", later)
            await asyncio.sleep(later.delay_s)
