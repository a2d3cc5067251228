"""The storage section of the AutoMQCluster spec: the bucket and its credentials."""

from typing import Annotated, ClassVar, Final, Self

from pydantic import Field, model_validator

from automq_operator.spec.base import (
    AZURE_ACCOUNT,
    AZURE_CONTAINER,
    BUCKET,
    ENDPOINT,
    GCS_BUCKET,
    HTTPS_ENDPOINT,
    KEY,
    PREFIX,
    ObjectName,
    Part,
    with_rules,
)

HAS_ONE_STORE: Final = "(has(self.s3) ? 1 : 0) + (has(self.azure) ? 1 : 0) + (has(self.gcs) ? 1 : 0) == 1"
_FIXED: Final = (
    "cannot be changed: the data would stay behind; if no broker could start, delete the resource and apply it again"
)


class SecretKey(Part):
    """A key of a Secret in the resource's namespace."""

    name: ObjectName
    """Name of the Secret."""
    key: Annotated[str, Field(pattern=KEY, max_length=253)] = "credentials"
    """Key in the Secret."""


class Bucket(Part):
    """A bucket in S3 or an S3-compatible service."""

    bucket: Annotated[str, Field(pattern=BUCKET)]
    """Name of the bucket."""
    prefix: Annotated[str, Field(pattern=PREFIX, max_length=512)] = ""
    """Key prefix for all of the cluster's objects. Each cluster needs its own bucket or prefix."""
    region: Annotated[str, Field(pattern=r"^[a-z0-9-]+$", max_length=64)] | None = None
    """Region of the bucket. If unset, the pods' AWS_REGION is used."""
    endpoint: Annotated[str, Field(pattern=ENDPOINT, max_length=512)] | None = None
    """URL of an S3-compatible service, which must support conditional writes. If unset, AWS S3 is used."""
    path_style: bool = False
    """Whether to use path-style URLs, with the bucket name in the path. Many S3-compatible services need this."""


class S3(Bucket):
    """The bucket that stores the cluster's records and metadata."""

    credentials_secret: SecretKey | None = None
    """A Secret key with an AWS shared credentials file, which is mounted into the pods.

    If unset, the pods use their own identity (IRSA, EKS Pod Identity or the node's role).
    """
    ca_secret: ObjectName | None = None
    """A Secret whose ca.crt has the CA certificates to trust for the endpoint, instead of the system's.

    It also applies to wal.s3 and relay.s3 if they have an endpoint.
    """

    model_config = with_rules(
        (
            "self.bucket == oldSelf.bucket",
            "storage.s3.bucket cannot be changed: the data would stay behind; if no broker could start, "
            "delete the resource and apply it again",
        ),
        ("self.prefix == oldSelf.prefix", "storage.s3.prefix cannot be changed: the data would stay behind"),
    )


class _Store(Part):
    """The fields that Azure Blob Storage and Google Cloud Storage have in common."""

    prefix: Annotated[str, Field(pattern=PREFIX, max_length=512)] = ""
    """Name prefix for all of the cluster's objects. Each cluster needs its own bucket, container or prefix."""
    endpoint: Annotated[str, Field(pattern=HTTPS_ENDPOINT, max_length=512)] | None = None
    """URL of the service, such as a private endpoint. If unset, the public cloud is used."""
    ca_secret: ObjectName | None = None
    """A Secret whose ca.crt has the CA certificates to trust for the endpoint."""


class Azure(_Store):
    """The container in Azure Blob Storage that stores the cluster's records and metadata."""

    account: Annotated[str, Field(pattern=AZURE_ACCOUNT, max_length=24)]
    """Name of the storage account, which must not have a hierarchical namespace."""
    container: Annotated[str, Field(pattern=AZURE_CONTAINER, min_length=3, max_length=63)]
    """Name of the container."""
    credentials_secret: SecretKey | None = None
    """A Secret key with an account key, a SAS token or a connection string, which is mounted into the pods.

    If unset, the pods use workload identity, whose pod label and ServiceAccount annotation go into brokers.template.
    """

    model_config = with_rules(
        (
            "self.account == oldSelf.account && self.container == oldSelf.container && self.prefix == oldSelf.prefix",
            f"the account, container and prefix of storage.azure {_FIXED}",
        ),
    )


class Gcs(_Store):
    """The bucket in Google Cloud Storage that stores the cluster's records and metadata."""

    bucket: Annotated[str, Field(pattern=GCS_BUCKET, max_length=222)]
    """Name of the bucket."""
    credentials_secret: SecretKey | None = None
    """A Secret key with a service account's JSON key, which is mounted into the pods.

    If unset, the pods use the workload identity of their ServiceAccount.
    """

    model_config = with_rules(
        (
            "self.bucket == oldSelf.bucket && self.prefix == oldSelf.prefix",
            f"the bucket and prefix of storage.gcs {_FIXED}",
        ),
    )


class Storage(Part):
    """The object store that holds the cluster's records and metadata. Exactly one of its fields must be set."""

    s3: S3 | None = None
    """A bucket in S3 or an S3-compatible service."""
    azure: Azure | None = None
    """A container in Azure Blob Storage."""
    gcs: Gcs | None = None
    """A bucket in Google Cloud Storage. This is a preview."""

    @property
    def store(self) -> S3 | Azure | Gcs:
        """The field that is set."""
        found = self.s3 or self.azure or self.gcs
        assert found is not None
        return found

    @model_validator(mode="after")
    def _has_one_store(self) -> Self:
        if sum(each is not None for each in (self.s3, self.azure, self.gcs)) != 1:
            raise ValueError(self.ONE_STORE)
        return self

    ONE_STORE: ClassVar[str] = "storage needs exactly one of s3, azure and gcs"
    model_config = with_rules(
        (HAS_ONE_STORE, ONE_STORE),
        ("has(self.s3) == has(oldSelf.s3) && has(self.gcs) == has(oldSelf.gcs)", f"the kind of storage {_FIXED}"),
    )
