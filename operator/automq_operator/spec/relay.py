"""The AutoMQCluster settings that keep client traffic inside its zone: the clients' address ranges, and the relay."""

from typing import Annotated

from pydantic import Field

from automq_operator.spec.base import CIDR, ZONES_MAX, Part, Resources, Zone
from automq_operator.spec.storage import Bucket


class ZoneSubnets(Part):
    """The address ranges of the clients in one zone."""

    zone: Zone
    """Name of the zone, as in the nodes' label topology.kubernetes.io/zone."""
    cidrs: Annotated[list[Annotated[str, Field(pattern=CIDR, max_length=49)]], Field(min_length=1, max_length=100)]
    """IPv4 or IPv6 ranges, such as 10.0.32.0/19. They must not overlap those of another zone."""


class ClientZones(Part):
    """The address ranges from which brokers learn each client's zone. A change restarts no broker."""

    pod_ranges: bool = True
    """Whether to use each node's spec.podCIDRs for the node's zone.

    They are ignored if the network plugin gives the brokers addresses outside these ranges.
    """
    subnets: Annotated[
        list[ZoneSubnets],
        Field(
            max_length=ZONES_MAX,
            json_schema_extra={"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["zone"]},
        ),
    ] = []
    """Subnets by zone, for nodes without pod ranges (as with the Amazon VPC CNI) and for clients outside the pod network.

    A pod range that overlaps a subnet is ignored.
    """


class Relay(Part):
    """A relay in each broker's pod, which carries client connections to other zones through a bucket."""

    enabled: bool = True
    """Whether the relays run. A change triggers a rolling restart."""
    resources: Resources = {"requests": {"cpu": "250m", "memory": "768Mi"}, "limits": {"memory": "768Mi"}}
    """Resource requests and limits of the relay container. A third of the memory limit is used for client bytes."""
    s3: Bucket | None = None
    """A bucket for the relays' objects, which they access with the brokers' credentials. If unset, the data bucket is used.

    Set it if that bucket is versioned, because relays then send all bytes directly.
    """
