"""Checks that no broker still responds on its inter-broker listener, before a repair that requires dead brokers.

A broker that is cut off from the bucket looks dead there, although it still acknowledges records. No response does not
prove that a broker is dead.
"""

import asyncio
from collections.abc import Iterable
from random import Random

from automq_broker.adapters.credentials.secret_files import SecretFiles
from automq_broker.adapters.peers import WirePeers
from automq_broker.assembly.inter_broker import caller_tls
from automq_broker.kernel.errors import Refused
from automq_broker.metadata.rows import NodeRow
from automq_broker.settings import Settings


class ProbeUnavailable(Refused):
    """Raised when a command cannot check whether brokers are alive, as it lacks the inter-broker secret or certificate."""


async def refuse_live_brokers(settings: Settings, cluster_id: str, nodes: Iterable[NodeRow]) -> None:
    """Raise Refused if one of `nodes` responds, or ProbeUnavailable.

    A clone with its own secret does not detect the original.
    """
    try:
        if (listener := settings.inter_broker_listener) is None:
            return
        peers = WirePeers(
            node_id=settings.node.node_id,
            cluster_id=lambda: cluster_id,
            shared_secrets=SecretFiles(settings.cluster.inter_broker_secret_file or ""),
            rng=Random(),
            tls=caller_tls(settings),
            allows_plaintext=settings.cluster.allows_plaintext,
        )
    except Refused as refused:
        raise ProbeUnavailable(str(refused)) from refused
    # Probe stopped brokers too: the metadata may come from a backup.
    addresses = {node.node_id: address for node in nodes if (address := node.address(listener))}
    answers = await asyncio.gather(*map(peers.node_at, addresses.values()))
    for address, node_id in zip(addresses.values(), answers, strict=True):
        if node_id in addresses:
            raise Refused(f"broker {node_id} is alive: it answers at {address}. Stop it first")
