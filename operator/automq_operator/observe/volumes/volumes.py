"""Determines the broker, zones and current pod of each WAL volume from the PVCs and PVs.

The results are `world.Volume` records.
"""

from collections.abc import Mapping, Sequence

from automq_operator import names
from automq_operator.kube import Object
from automq_operator.observe.fields import node_name, seconds
from automq_operator.observe.pods.containers import ended_in_order
from automq_operator.observe.volumes.attachments import attachment_errors, by_volume
from automq_operator.observe.volumes.exclusive import EBS_DRIVERS, driver_of, handle_of, is_exclusive
from automq_operator.observe.volumes.topology import is_unrestricted, zones_of
from automq_operator.quantity import size_bytes
from automq_operator.world import Volume


def volumes_of(
    claims: list[Object],
    pods: list[Object],
    persistent: list[Object] | None,
    ghosts: Mapping[str, str],
    departed: Sequence[Object] = (),
    *,
    size: int,
    attachments: Sequence[Object],
    regional_zones: Sequence[str] = (),
) -> tuple[Volume, ...]:
    """Return each broker's volume with its holder.

    `ghosts` has the uids of attachments to dead nodes, by PV. `departed` are deleted pods, in the order of their
    deletion. `size` is the desired size in bytes. A PV that is restricted to no zone gets `regional_zones`: the
    cluster's zones if its volumes are declared regional.
    """
    left_clean = {claim: ended_in_order(pod) for pod in departed for claim in claims_of(pod)}
    attached = by_volume(attachments)
    errors = attachment_errors(attachments)
    by_name = {each["metadata"]["name"]: each for each in persistent or ()}
    holders = {
        claim: pod["metadata"]["uid"]
        for pod in pods
        if pod["spec"].get("nodeName") and pod.get("status", {}).get("phase") not in ("Succeeded", "Failed")
        for claim in claims_of(pod)
    }
    found = []
    for claim in claims:
        name = claim["metadata"]["name"]
        node_id = name.rpartition("-")[2]
        if not name.startswith(f"{names.CLAIM}-") or not node_id.isdigit():
            continue
        bound = claim.get("spec", {}).get("volumeName", "")
        is_deleted = "deletionTimestamp" in claim["metadata"]
        disk, attachment = by_name.get(bound, {}), attached.get(bound, {"metadata": {}, "spec": {}})
        is_disk_deleted = "deletionTimestamp" in disk.get("metadata", {})
        found.append(
            Volume(
                name=name,
                node_id=int(node_id),
                zones=tuple(regional_zones) if is_unrestricted(disk) else zones_of(disk),
                # The pod that uses the PVC waits for as long as the volume is attached to a dead node.
                holder=ghosts.get(bound) or holders.get(name),
                uid=claim["metadata"]["uid"],
                was_left_clean=left_clean.get(name, False),
                is_growing=is_growing(claim, size),
                is_going=is_deleted or is_disk_deleted,
                deleted_disk=bound if is_disk_deleted and not is_deleted else "",
                has_disk=bool(bound),
                disk=bound,
                host=node_name(attachment),
                error=errors.get(bound, ""),
                driver=driver_of(disk),
                handle=handle_of(disk),
                is_exclusive=is_exclusive(disk),
                can_force_detach=driver_of(disk) in EBS_DRIVERS,
                detaching_since=seconds(attachment["metadata"].get("deletionTimestamp")) or None,
            )
        )
    return tuple(sorted(found, key=lambda each: each.node_id))


def is_growing(claim: Object, size: int) -> bool:
    """Whether the PVC's capacity is below the desired size. The kubelet updates it last, after resizing the file system."""
    has = claim.get("status", {}).get("capacity", {}).get("storage")
    return has is not None and size_bytes(has) < size


def claims_of(pod: Object) -> list[str]:
    """Return the names of the PVCs that a pod uses."""
    found = (each.get("persistentVolumeClaim") for each in pod.get("spec", {}).get("volumes") or ())
    return [str(each["claimName"]) for each in found if each]
