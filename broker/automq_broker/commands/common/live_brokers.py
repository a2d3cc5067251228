"""Checks that no broker still responds on its inter-broker listener, before a repair that requires dead brokers.

A broker that is cut off from the bucket looks dead there, although it still acknowledges records. No response does not
prove that a broker is dead.

The command's settings may be older than the brokers' change to TLS. So a broker that does not respond in plaintext is
also called with TLS. The reverse would let anyone on the network downgrade the call, and gives only a warning.
"""

import asyncio
import ssl
from collections.abc import Iterable
from random import Random

from automq_broker.adapters.credentials.secret_files import SecretFiles
from automq_broker.adapters.peers import WirePeers
from automq_broker.assembly.inter_broker import caller_tls
from automq_broker.kernel.errors import Refused
from automq_broker.metadata.rows import NodeRow
from automq_broker.settings import Settings


class ProbeUnavailable(Refused):
    """Raised when a command cannot check whether brokers are alive, as it lacks their secret or their TLS settings."""


async def refuse_live_brokers(settings: Settings, cluster_id: str, nodes: Iterable[NodeRow]) -> None:
    """Raise Refused if one of `nodes` responds, or ProbeUnavailable.

    A clone with its own secret does not detect the original.
    """
    try:
        if (listener := settings.inter_broker_listener) is None:
            return
        secrets, tls = SecretFiles(settings.cluster.inter_broker_secret_file or ""), caller_tls(settings)
    except Refused as refused:
        raise ProbeUnavailable(str(refused)) from refused
    # Probe stopped brokers too: the metadata may come from a backup.
    known = {node.node_id: node for node in nodes}
    addresses = [address for node in known.values() if (address := node.address(listener))]
    for context in (tls,) if tls else (None, _unverified_tls):
        peers = WirePeers(
            node_id=settings.node.node_id,
            cluster_id=lambda: cluster_id,
            shared_secrets=secrets,
            rng=Random(),
            tls=context,
            allows_plaintext=settings.cluster.allows_plaintext,
        )
        answers = await asyncio.gather(*map(peers.node_at, addresses))
        for address, node_id in zip(addresses, answers, strict=True):
            if node_id in known:
                raise Refused(f"broker {node_id} is alive: it answers at {address}. Stop it first")
    for node in known.values():
        for each in node.endpoints:
            if each.listener == listener and each.security_protocol.endswith("SSL") != (tls is not None):
                raise ProbeUnavailable(
                    f"broker {node.node_id} last used {each.security_protocol} on listener {listener}, "
                    "and these settings do not. Use the brokers' current configuration"
                )


def _unverified_tls() -> ssl.SSLContext:
    """Return a context that accepts any certificate. As in plaintext, the inter-broker secret authenticates the broker."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context
