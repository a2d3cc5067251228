"""Placement and adopter queries for tests that kill nodes."""

from typing import Any

from e2e.cluster.kubectl import Kubectl
from e2e.support.brokers import status

ALONE: dict[str, Any] = {
    "podAntiAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [
            {
                "topologyKey": "kubernetes.io/hostname",
                "labelSelector": {"matchLabels": {"app.kubernetes.io/component": "broker"}},
            }
        ]
    }
}
"""One broker per node, as in production: a replacement cannot be scheduled beside the survivor, but an adopter can."""
RARE_UPLOADS = {"s3.wal.upload.interval.ms": "600000"}
FULL_WAL = RARE_UPLOADS | {"s3.wal.upload.threshold": str(500 << 20)}
"""Broker settings under which the records of `Load.fill` stay in the WAL."""


def adopters(kubectl: Kubectl) -> list[str]:
    """Return the adopters' pods."""
    return [pod["metadata"]["name"] for pod in kubectl.list("pods", "--selector=app.kubernetes.io/component=adopter")]


def adopted(kubectl: Kubectl) -> bool:
    """Whether the operator reports a WAL that an adopter uploaded."""
    stages = [stage["name"] for one in status(kubectl).get("recoveries", []) for stage in one["stages"]]
    return any("drain" in stage for stage in stages)
