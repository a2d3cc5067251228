"""The AutoMQCluster settings for confirming that a broker is dead and for recovering its WAL."""

from typing import Annotated, Literal

from pydantic import Field

from automq_operator.spec.base import Part


class FailoverProof(Part):
    """How the operator confirms that an unresponsive node is dead, for failovers that are not unattended."""

    cloud_api: Literal["None", "EC2"] = "None"
    """EC2: the node counts as dead if two checks 10 s apart show its instance as stopped or terminated. The operator's own
    identity needs ec2:DescribeInstances and ec2:DescribeVolumes.

    None: the operator relies on Kubernetes, and on an administrator who taints the node out-of-service.
    """
    region: Annotated[str, Field(pattern=r"^[a-z0-9-]+$", max_length=64)] | None = None
    """AWS region of the nodes. If unset, it is derived from their zone."""


class Failover(Part):
    """How the operator recovers a failed broker."""

    unattended: bool = True
    """If true, a broker that has been silent for 12 s loses its pod and its WAL volume without proof of death, provided
    that the volume's driver attaches it to only one node at a time (EBS, GCE Persistent Disk, Azure Disk). No record is
    lost if the broker still runs. If false, the failover of a volume waits for proof.
    """
    restart_grace_seconds: Annotated[int, Field(ge=0, le=3600)] = 60
    """Seconds to wait for an exited broker container to restart before the operator recovers its WAL elsewhere.

    Lower values start the recovery sooner, also for brokers that would have restarted. Does not apply if the node is
    confirmed dead.
    """
    silence_seconds: Annotated[int, Field(ge=5, le=86400)] = 30
    """With wal.type S3: seconds for which a broker may be fenced before the operator takes over its WAL without proof of
    death.

    No record is lost if the broker still runs; it only restarts. For WALs on volumes, see unattended.
    """
    max_concurrent: Annotated[int, Field(ge=1, le=50)] = 2
    """Maximum number of WALs that are recovered at the same time. At most one runs per zone."""
    proof: FailoverProof = FailoverProof()
    """How the operator confirms that an unresponsive node is dead."""
