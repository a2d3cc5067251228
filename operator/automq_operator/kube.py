"""The operator's interface to the Kubernetes API: resource kinds, calls on plain dictionaries, and errors.

Every delete has a uid precondition, and every patch tests a resourceVersion or a uid. A call that is late, repeated, or
sent by an operator that has lost its Lease therefore gets ConflictError instead of changing another object.
"""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final, Protocol

Object = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Kind:
    """A Kubernetes resource kind, with the parts of its API path."""

    api_version: str
    kind: str
    plural: str
    is_namespaced: bool = True

    @property
    def group(self) -> str:
        """The API group; "" for the core group."""
        return self.api_version.rpartition("/")[0]


POD: Final = Kind("v1", "Pod", "pods")
SERVICE: Final = Kind("v1", "Service", "services")
CONFIG_MAP: Final = Kind("v1", "ConfigMap", "configmaps")
SECRET: Final = Kind("v1", "Secret", "secrets")
SERVICE_ACCOUNT: Final = Kind("v1", "ServiceAccount", "serviceaccounts")
CLAIM: Final = Kind("v1", "PersistentVolumeClaim", "persistentvolumeclaims")
VOLUME: Final = Kind("v1", "PersistentVolume", "persistentvolumes", is_namespaced=False)
NAMESPACE: Final = Kind("v1", "Namespace", "namespaces", is_namespaced=False)
NODE: Final = Kind("v1", "Node", "nodes", is_namespaced=False)
EVENT: Final = Kind("events.k8s.io/v1", "Event", "events")
STATEFUL_SET: Final = Kind("apps/v1", "StatefulSet", "statefulsets")
DEPLOYMENT: Final = Kind("apps/v1", "Deployment", "deployments")
CRON_JOB: Final = Kind("batch/v1", "CronJob", "cronjobs")
JOB: Final = Kind("batch/v1", "Job", "jobs")
DISRUPTION_BUDGET: Final = Kind("policy/v1", "PodDisruptionBudget", "poddisruptionbudgets")
NETWORK_POLICY: Final = Kind("networking.k8s.io/v1", "NetworkPolicy", "networkpolicies")
ATTACHMENT: Final = Kind("storage.k8s.io/v1", "VolumeAttachment", "volumeattachments", is_namespaced=False)
LEASE: Final = Kind("coordination.k8s.io/v1", "Lease", "leases")
POD_MONITOR: Final = Kind("monitoring.coreos.com/v1", "PodMonitor", "podmonitors")
CERTIFICATE: Final = Kind("cert-manager.io/v1", "Certificate", "certificates")
TLS_ROUTE: Final = Kind("gateway.networking.k8s.io/v1", "TLSRoute", "tlsroutes")
TLS_ROUTE_VERSIONS: Final = (TLS_ROUTE, Kind("gateway.networking.k8s.io/v1alpha2", "TLSRoute", "tlsroutes"))
"""In order of preference. The Gateway API serves v1 from 1.5 on, and v1alpha2 in its experimental channel before that."""
AUTOSCALER: Final = Kind("autoscaling/v2", "HorizontalPodAutoscaler", "horizontalpodautoscalers")
CLUSTER: Final = Kind("automq.io/v1alpha2", "AutoMQCluster", "automqclusters")
TOPIC: Final = Kind("automq.io/v1alpha2", "AutoMQTopic", "automqtopics")
USER: Final = Kind("automq.io/v1alpha2", "AutoMQUser", "automqusers")
LINK: Final = Kind("automq.io/v1alpha2", "AutoMQLink", "automqlinks")

ENTITY_KINDS: Final = (TOPIC, USER, LINK)
"""The entity kinds: custom resources that describe something inside a cluster, and name that cluster in a label."""
APPLICATION_KINDS: Final = (TOPIC, USER)
"""The entity kinds that application namespaces may have."""

MANIFEST_KINDS: Final = (
    SERVICE_ACCOUNT,
    CONFIG_MAP,
    SERVICE,
    NETWORK_POLICY,
    DISRUPTION_BUDGET,
    STATEFUL_SET,
)
"""The kinds that every cluster's manifests contain. Optional features add others, such as DEPLOYMENT and CRON_JOB."""

KINDS: Final = {
    each.kind: each
    for each in (
        *MANIFEST_KINDS,
        DEPLOYMENT,
        CRON_JOB,
        JOB,
        POD,
        SECRET,
        CLAIM,
        VOLUME,
        NODE,
        EVENT,
        ATTACHMENT,
        LEASE,
        POD_MONITOR,
        CERTIFICATE,
        TLS_ROUTE,
        AUTOSCALER,
        CLUSTER,
        TOPIC,
        USER,
        LINK,
        NAMESPACE,
    )
}


class Change(StrEnum):
    """The type of a Kubernetes watch event."""

    ADDED = "ADDED"
    MODIFIED = "MODIFIED"
    DELETED = "DELETED"
    BOOKMARK = "BOOKMARK"
    """No object changed. The event's object has only a resourceVersion."""


class KubeError(Exception):
    """Raised when a Kubernetes API call fails.

    The message comes from the API server.
    """

    reason = "Kube"
    """The reason in conditions. Each subclass has its own."""


class NotFoundError(KubeError):
    """Raised when a Kubernetes object or its kind does not exist."""

    reason = "NotFound"


class ConflictError(KubeError):
    """Raised when a Kubernetes write fails because the object was replaced, has changed, or already exists.

    The caller must read it again.
    """

    reason = "Conflict"


class ForbiddenError(KubeError):
    """Raised when the operator's ServiceAccount is not permitted to make a Kubernetes API call."""

    reason = "Forbidden"


class InvalidError(KubeError):
    """Raised when the Kubernetes API server rejects an object as invalid."""

    reason = "Invalid"


class UnavailableError(KubeError):
    """Raised when a Kubernetes API call times out, or the API server asks for a retry.

    The call may or may not have taken effect.
    """

    reason = "Unavailable"


class KubeApi(Protocol):
    """The interface for the Kubernetes API calls that the operator makes.

    Calls may run concurrently.

    A read times out after some seconds. A write may take as long as admission does.
    """

    async def list_all(self, kind: Kind, namespace: str = "", selector: str = "", fields: str = "") -> list[Object]:
        """List the objects that match the label and field selectors; in all namespaces if `namespace` is empty."""

    async def list_from(self, kind: Kind, namespace: str = "", selector: str = "") -> tuple[list[Object], str]:
        """List the matching objects, and also return the resourceVersion from which a watch can start."""

    def watch(self, kind: Kind, namespace: str, selector: str, version: str) -> AsyncIterator[tuple[Change, Object]]:
        """Yield the events after `version` until the API server ends the watch, after about a minute.

        The caller resumes from the last event's version. Raises UnavailableError if the connection breaks or the
        version is too old; the caller must then list again.
        """

    async def get(self, kind: Kind, namespace: str, name: str) -> Object:
        """Read one object from the API server."""

    async def create(self, kind: Kind, obj: Object) -> Object:
        """Create an object. Raises ConflictError if it exists."""

    async def apply(self, kind: Kind, obj: Object) -> Object:
        """Apply an object server-side, forcing ownership of every field that it sets."""

    async def patch(self, kind: Kind, namespace: str, name: str, operations: list[Object], part: str = "") -> Object:
        """Apply a JSON patch (RFC 6902) to an object or its subresource `part`. A failed test raises ConflictError."""

    async def replace(self, kind: Kind, obj: Object) -> Object:
        """Replace the whole object. Its resourceVersion must be current."""

    async def delete(self, kind: Kind, namespace: str, name: str, uid: str, grace_s: int | None = None) -> None:
        """Delete the object if it has this uid. A missing object is not an error."""

    async def may(self, verb: str, kind: Kind, namespace: str = "", part: str = "") -> bool:
        """Whether the ServiceAccount has this permission on a kind or its subresource `part`, by a SelfSubjectAccessReview."""

    async def knows(self, kind: Kind) -> bool:
        """Whether the API server serves this kind."""

    async def takes_new(self, kind: Kind) -> bool:
        """Whether objects of this kind can be created.

        False while the CRD, and all its objects with it, is being deleted.
        """
