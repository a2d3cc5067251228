"""The backup and restore sections of the AutoMQCluster spec."""

from typing import Annotated, ClassVar, Final, Literal

from pydantic import ConfigDict, Field

from automq_operator.spec.base import SCHEDULE, FreeForm, ObjectName, Part, Resources, with_rules
from automq_operator.spec.storage import HAS_ONE_STORE, S3, Azure, Gcs, SecretKey, Storage

_CHANGEABLE: Final = ConfigDict(json_schema_extra=None)
"""Removes the inherited rules that keep a cluster's own bucket from being changed."""


class BackupS3(S3):
    """A bucket in S3 or an S3-compatible service."""

    ca_secret: ObjectName | None = None
    """A Secret whose ca.crt has the CA certificates to trust for the endpoint, instead of the system's."""

    model_config = _CHANGEABLE


class BackupAzure(Azure):
    """A container in Azure Blob Storage."""

    credentials_secret: SecretKey | None = None
    """A Secret key with an account key, a SAS token or a connection string. If unset, the pod uses workload identity."""

    model_config = _CHANGEABLE


class BackupGcs(Gcs):
    """A bucket in Google Cloud Storage."""

    model_config = _CHANGEABLE


class BackupStorage(Storage):
    """An object store that holds backups. Exactly one of its fields must be set."""

    s3: BackupS3 | None = None
    """A bucket in S3 or an S3-compatible service."""
    azure: BackupAzure | None = None
    """A container in Azure Blob Storage."""
    gcs: BackupGcs | None = None
    """A bucket in Google Cloud Storage. This is a preview."""

    ONE_STORE: ClassVar[str] = "exactly one of s3, azure and gcs must be set"
    model_config = with_rules((HAS_ONE_STORE, ONE_STORE))


class JobServiceAccount(Part):
    """A Job's ServiceAccount. It identifies the pod to the cloud provider. No Kubernetes API token is mounted."""

    annotations: Annotated[dict[str, str], Field(max_length=50)] = {}
    """Annotations of the ServiceAccount, such as eks.amazonaws.com/role-arn."""


class JobTemplate(Part):
    """Additions to a Job's pod template."""

    labels: Annotated[dict[str, str], Field(max_length=50)] = {}
    """Labels of the pod. The operator's own labels take precedence."""
    annotations: Annotated[dict[str, str], Field(max_length=50)] = {}
    """Annotations of the pod."""
    env: Annotated[list[FreeForm], Field(max_length=100)] = []
    """Environment variables of the container, as in a pod spec."""
    node_selector: Annotated[dict[str, str], Field(max_length=50)] = {}
    """Node selector, as in a pod spec."""
    tolerations: Annotated[list[FreeForm], Field(max_length=50)] = []
    """Tolerations, as in a pod spec."""
    resources: Resources = {"requests": {"cpu": "250m", "memory": "512Mi"}, "limits": {"memory": "1Gi"}}
    """Resource requests and limits of the container."""
    service_account: JobServiceAccount = JobServiceAccount()
    """The pod's own ServiceAccount, named CLUSTER-backup or CLUSTER-restore.

    Its identity is used for each of the two buckets that has no credentialsSecret.
    """


class Backup(Part):
    """A schedule for backups, or for restore points alone."""

    schedule: Annotated[str, Field(pattern=SCHEDULE, max_length=200)]
    """When a run starts, in UTC: five cron fields such as "0 2 * * *", or @hourly, @daily, @weekly or @monthly."""
    target: BackupStorage | None = None
    """Where backups are copied to. It must be empty or hold this cluster's backups.

    If unset, each run only takes a restore point, which does not survive the loss of the cluster's bucket.
    """
    keep: Annotated[int, Field(ge=1, le=1000)] = 7
    """The number of backups to keep in the target."""
    keep_hours: Annotated[int, Field(ge=1, le=8784)] = 48
    """Without a target, the hours after which each restore point expires. A cluster has at most 100 points."""
    template: JobTemplate = JobTemplate()
    """Additions to the pod template of the CronJob."""


class Restore(Part):
    """The restore point or backup from which a new cluster is created."""

    source: BackupStorage
    """A backup target, or another cluster's bucket. It is only read."""
    point: Annotated[int, Field(ge=0)] | None = None
    """The number of the point or backup. If unset, the newest is restored."""
    topics: Annotated[
        list[Annotated[str, Field(pattern=r"^[A-Za-z0-9._-]+$", max_length=249)]], Field(max_length=1000)
    ] = []
    """The names of the topics to restore. If empty, all are restored."""
    accept_loss: bool = False
    """Whether to leave out the records of damaged objects."""
    no_gap: bool = False
    """For a clone: whether new records get the offsets that follow the point's."""
    release: Annotated[
        list[Literal["retention", "links", "tables"]],
        Field(max_length=3, json_schema_extra={"x-kubernetes-list-type": "set"}),
    ] = []
    """The holds to release. A restored cluster starts with retention, links and table workers on hold.

    A release cannot be undone.
    """
    template: JobTemplate = JobTemplate()
    """Additions to the pod template of the Job."""
