"""The files in which the operator tells a pod which Kubernetes volume holds its WAL.

They are keys of the pod's ConfigMap. Each is named after one pod's UID, so a later pod, whose PVC may be bound to a
clone, never reads the file of an earlier one. Releases up to 0.3.0 ignore them.
"""

import hashlib
from typing import Final

CONFIG_DIR: Final = "/etc/automq/config"
FILE_PREFIX: Final = "volume-of-"


def file_name(pod_uid: str) -> str:
    """Return the name of a pod's file in CONFIG_DIR."""
    return FILE_PREFIX + pod_uid


def durability_file_name(id_file_name: str) -> str:
    """Return the name of the file beside a pod's, which has the volume's real durability if it is declared regional."""
    return f"{id_file_name}.durability"


def volume_id(*, pv_uid: str, driver: str, handle: str) -> str:
    """Return the content of such a file. Brokers store it in the metadata, so its form must never change.

    A CSI handle can be a name that a later disk reuses, so the PV's UID is part of it. The handle is hashed, because
    a ConfigMap has little room for each broker.
    """
    return f"{pv_uid}/{hashlib.sha256(f'{driver}^{handle}'.encode()).hexdigest()[:16]}"
