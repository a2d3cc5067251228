"""The WAL section of the AutoMQCluster spec: a volume for each broker, or a bucket."""

from typing import Annotated, Literal

from pydantic import Field

from automq_operator.spec.base import ObjectName, Part, with_rules
from automq_operator.spec.storage import Bucket


class WalRetain(Part):
    """What happens to WAL volumes that no broker uses any more."""

    when_scaled: Literal["DeleteWhenClean", "Retain"] = "DeleteWhenClean"
    """What happens to a volume after a scale-in.

    DeleteWhenClean deletes it once the metadata shows that all its records are in the bucket.
    """


class Wal(Part):
    """The write-ahead log (WAL) of each broker. It holds acknowledged records until they are uploaded to the bucket."""

    type: Literal["EBS", "S3"] = "EBS"
    """EBS: a network volume that survives its node and is attached to one node at a time (CSI, ReadWriteOncePod).

    S3: no volume. Brokers can run anywhere and fail over to any zone, but each acknowledgement waits for a PUT, which
    takes a few hundred milliseconds.
    """
    s3: Bucket | None = None
    """For type S3: a separate bucket for the WALs, such as a faster one, accessed with the same credentials.

    If unset, the data bucket is used.
    """
    storage_class_name: ObjectName | None = None
    """StorageClass of the volumes.

    If unset, the default class is used. Its volumeBindingMode should be WaitForFirstConsumer.
    """
    durability: Literal["zonal", "regional"] | None = None
    """regional declares that the StorageClass replicates each write across zones, as Azure's ZRS disks and Google's
    regional disks do. The pool's brokers then count as regional. If unset, volumes are zonal.

    It cannot be changed. The condition FailoverReady reports a volume that contradicts it.
    """
    size: Annotated[str, Field(pattern=r"^[1-9][0-9]*(Gi|Ti)$")] = "10Gi"
    """Size of each volume. A larger WAL outlasts a longer bucket outage. It can only grow, and the StorageClass must allow
    expansion.

    For type S3, it is the maximum amount of data that may wait for upload.
    """
    volume_mode: Literal["Filesystem", "Block"] = "Filesystem"
    """Volume mode. Block uses a raw device and is experimental: the container runtime must enable
    device_ownership_from_security_context.
    """
    iops: Annotated[int, Field(ge=100, le=256000)] = 3000
    """Write operations per second that the volume sustains. Brokers stay below this. gp3 includes 3000 at no extra cost."""
    throughput: Annotated[int, Field(ge=1, le=4000)] = 125
    """Throughput in MiB per second that the volume sustains. Brokers stay below this. gp3 includes 125 at no extra cost."""
    retain: WalRetain = WalRetain()
    """What happens to WAL volumes that no broker uses any more."""

    model_config = with_rules(
        ("self.type == oldSelf.type", "wal.type cannot be changed; add a secondPool with the other type"),
        (
            "self.type != 'S3' || (!has(self.storageClassName) && self.volumeMode == 'Filesystem' && "
            "self.iops == 3000 && self.throughput == 125 && self.retain.whenScaled == 'DeleteWhenClean')",
            "with wal.type S3 there is no volume: storageClassName, volumeMode, iops, throughput and retain "
            "do not apply",
        ),
        (
            "self.type != 'S3' || !has(self.durability)",
            "wal.durability describes volumes; a WAL in S3 is always regional",
        ),
        (
            "(has(self.durability) && self.durability == 'regional') == "
            "(has(oldSelf.durability) && oldSelf.durability == 'regional')",
            "wal.durability cannot be changed: a rolling restart would gather all partitions on one broker; "
            "delete the resource and apply it again, which keeps the data",
        ),
        ("self.type == 'S3' || !has(self.s3)", "wal.s3 needs wal.type S3"),
        (
            "has(self.s3) == has(oldSelf.s3) && (!has(self.s3) || "
            "(self.s3.bucket == oldSelf.s3.bucket && self.s3.prefix == oldSelf.s3.prefix))",
            "wal.s3 cannot be moved: records that are waiting for upload would stay behind",
        ),
        ("self.volumeMode == oldSelf.volumeMode", "wal.volumeMode cannot be changed"),
        (
            "has(self.storageClassName) == has(oldSelf.storageClassName) && "
            "(!has(self.storageClassName) || self.storageClassName == oldSelf.storageClassName)",
            "wal.storageClassName cannot be changed; if no volume could be created, delete the resource and "
            "apply it again",
        ),
        (
            "!quantity(self.size).isLessThan(quantity(oldSelf.size))",
            "wal.size may only grow; if no volume could be created, delete the resource and apply it again",
        ),
    )
