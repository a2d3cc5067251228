"""Mirrors the CSI controller's volumes and attachments into EC2."""

from contextlib import suppress
from typing import Any

from botocore.exceptions import ClientError

from e2e.aws.endpoints import EC2, client

DEVICE = "/dev/sd{letter}"
GIB = 1 << 30


class Ec2Volumes:
    """The CSI controller's `Cloud` for EC2: volumes and attachments appear there as the driver creates them."""

    def __init__(self, endpoint: str) -> None:
        self._ec2 = client("ec2", endpoint)

    def create_volume(self, name: str, size_bytes: int, zone: str) -> str:
        """Create a gp3 volume. EC2 supports only whole GiB."""
        tags = [{"Key": "CSIVolumeName", "Value": name}]
        volume: str = self._ec2.create_volume(
            AvailabilityZone=zone,
            Size=-(-size_bytes // GIB),
            VolumeType="gp3",
            TagSpecifications=[{"ResourceType": "volume", "Tags": tags}],
        )["VolumeId"]
        return volume

    def delete_volume(self, id: str) -> None:
        """Delete the volume."""
        self._ec2.delete_volume(VolumeId=id)

    def attach_volume(self, id: str, machine: str) -> None:
        """Attach the volume under the first free device name."""
        taken = {one["Device"] for volume in self._attached_to(machine) for one in volume["Attachments"]}
        device = next(name for letter in "fghijklmnopqrstuvwxyz" if (name := DEVICE.format(letter=letter)) not in taken)
        self._ec2.attach_volume(VolumeId=id, InstanceId=machine, Device=device)

    def detach_volume(self, id: str) -> None:
        """Detach the volume. The volume of a terminated instance is already detached."""
        for attachment in self._ec2.describe_volumes(VolumeIds=[id])["Volumes"][0]["Attachments"]:
            with suppress(ClientError):
                self._ec2.detach_volume(VolumeId=id, InstanceId=attachment["InstanceId"])

    def _attached_to(self, machine: str) -> Any:
        filters = [{"Name": "attachment.instance-id", "Values": [machine]}]
        return self._ec2.describe_volumes(Filters=filters)["Volumes"]


def machine_of(volume: str) -> str | None:
    """Return the instance to which EC2 says the volume is attached, or None."""
    attachments = client("ec2", EC2).describe_volumes(VolumeIds=[volume])["Volumes"][0]["Attachments"]
    return str(attachments[0]["InstanceId"]) if attachments else None


def force_detach(volume: str, machine: str | None, *, is_dry_run: bool = False) -> str:
    """Call DetachVolume with `Force`, as the operator does. Return EC2's error code, or '' if it succeeded."""
    try:
        client("ec2", EC2).detach_volume(VolumeId=volume, InstanceId=machine, Force=True, DryRun=is_dry_run)
    except ClientError as error:
        return str(error.response["Error"]["Code"])
    return ""
