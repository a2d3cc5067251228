"""Reads VolumeAttachments: where each PV is attached, and the CSI driver's attach and detach errors."""

from collections.abc import Sequence

from automq_operator.kube import Object
from automq_operator.observe.fields import seconds


def volume_of(attachment: Object) -> str:
    """Return the name of the attachment's PV."""
    return str(attachment["spec"].get("source", {}).get("persistentVolumeName", ""))


def by_volume(attachments: Sequence[Object]) -> dict[str, Object]:
    """Return each PV's attachment: the latest that succeeded, or else the first that was requested.

    The API allows a volume to have two attachments, for example after a failed detach.
    """
    found: dict[str, Object] = {}
    for each in attachments:
        other = found.get(volume_of(each))
        found[volume_of(each)] = each if other is None else max(other, each, key=_rank)
    return found


def _rank(attachment: Object) -> tuple[bool, float]:
    made = seconds(attachment["metadata"].get("creationTimestamp"))
    return (True, made) if attachment.get("status", {}).get("attached") else (False, -made)


def attachment_errors(attachments: Sequence[Object]) -> dict[str, str]:
    """Return attach and detach errors by PV. A detach error takes precedence, since it is why the next attach fails."""
    return {
        volume_of(each): f"{field} at node {each['spec']['nodeName']}: {str(error.get('message', ''))[:500]}"
        for field in ("attachError", "detachError")
        for each in attachments
        if (error := each.get("status", {}).get(field))
    }
