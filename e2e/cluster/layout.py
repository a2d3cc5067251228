"""The layout of the local cluster: its nodes, zones and addresses.

All networks are in private network namespaces. The host has one address on the nodes' network, so that kubectl and the
tests can reach the API server and pods directly.
"""

from dataclasses import dataclass
from typing import Final

REGION: Final = "eu-central-1"
ZONES: Final = (f"{REGION}a", f"{REGION}b")
THIRD_ZONE: Final = f"{REGION}c"
"""A zone whose nodes run only on request."""
ALL_ZONES: Final = (*ZONES, THIRD_ZONE)
INSTANCE_TYPE: Final = "m6i.large"
"""The instance type in the nodes' labels and in EC2."""

NETWORK: Final = "10.77.0"
"""The nodes' network, a /24."""
CONTROL_PLANE_IP: Final = f"{NETWORK}.1"
MACHINE_IP: Final = f"{NETWORK}.254"
API_SERVER: Final = f"https://{CONTROL_PLANE_IP}:6443"
REGISTRY_PORT: Final = 5001
REGISTRY: Final = f"{CONTROL_PLANE_IP}:{REGISTRY_PORT}"
"""The image registry, which runs only on request (registry.py)."""

POD_NETWORK: Final = "10.78.0.0/16"
SERVICE_NETWORK: Final = "10.79.0.0/24"
API_SERVICE_IP: Final = "10.79.0.1"
DNS_SERVICE_IP: Final = "10.79.0.10"

CONTROL_PLANE_NAMESPACE: Final = "amq-e2e"
BRIDGE: Final = "amq0"
MACHINE_LINK: Final = "amq-e2e"
"""The host's end of the veth pair to the bridge. It is deleted with the namespace."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    """One machine of the cluster. `index` gives it its addresses."""

    name: str
    zone: str
    index: int

    @property
    def ip(self) -> str:
        """The node's address on the nodes' network."""
        return f"{NETWORK}.{10 + self.index}"

    @property
    def pod_network(self) -> str:
        """The /24 of the node's pods."""
        return f"10.78.{self.index}.0/24"

    @property
    def namespace(self) -> str:
        """The name of the node's network namespace and control groups."""
        return f"{CONTROL_PLANE_NAMESPACE}-{self.name}"

    @property
    def link(self) -> str:
        """The bridge's end of the node's veth pair."""
        return f"amq-{self.name}"


NODES: Final = (
    Node(name="a1", zone=ZONES[0], index=1),
    Node(name="a2", zone=ZONES[0], index=2),
    Node(name="b1", zone=ZONES[1], index=3),
    Node(name="b2", zone=ZONES[1], index=4),
)
"""The nodes that always belong to the cluster."""
THIRD_ZONE_NODES: Final = (Node(name="c1", zone=THIRD_ZONE, index=5), Node(name="c2", zone=THIRD_ZONE, index=6))
ALL_NODES: Final = (*NODES, *THIRD_ZONE_NODES)


def node(name: str) -> Node:
    """Return the node of that name. Raises KeyError with the valid names."""
    for one in ALL_NODES:
        if one.name == name:
            return one
    raise KeyError(f"no node {name!r}; there are {', '.join(one.name for one in ALL_NODES)}")
