"""The Kubernetes that the tests run on: the one in KUBECONFIG, else kind if Docker runs, else the local cluster.

AUTOMQ_E2E_PLATFORM=local (or kind) overrides the detection. On a given cluster the tests only create and delete
namespaces, and tests with node faults are skipped. They are also skipped on kind, whose volumes stay on their nodes.
The local cluster runs everything.
"""

import os
from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum
from urllib.parse import parse_qs, urlsplit

from e2e.aws.endpoints import ACCESS_KEY, EC2, S3, SECRET_KEY
from e2e.aws.services import FIRST_BUCKET
from e2e.build.binaries import found
from e2e.cluster import pki
from e2e.cluster.kubectl import Kubectl
from e2e.cluster.layout import REGION
from e2e.images import images
from e2e.kind import cluster as kind

NO_EC2 = "http://127.0.0.1:9"
"""The EC2 endpoint on clusters without the fake. Nothing listens there in the operator's pod."""


class Ground(StrEnum):
    """The type of a platform."""

    GIVEN = "given"
    KIND = "kind"
    LOCAL = "local"


@dataclass(frozen=True, slots=True, kw_only=True)
class Platform:
    """A cluster and the cloud beside it. `bucket` makes the URI of an empty prefix from its name."""

    kubectl: Kubectl
    is_ours: bool
    broker_image: str
    operator_image: str
    tools_image: str
    storage_class: str
    access_key: str
    secret_key: str
    bucket: Callable[[str], str]

    def values(self) -> dict[str, str]:
        """What every manifest may refer to."""
        names = ("broker_image", "operator_image", "tools_image", "storage_class", "access_key", "secret_key")
        return {name: getattr(self, name) for name in names}

    def operator_environment(self) -> list[dict[str, str]]:
        """Return the chart's `extraEnv`, which keeps the operator from calling AWS or an instance metadata service."""
        variables = {
            "AWS_ENDPOINT_URL_EC2": EC2 if self.is_ours else NO_EC2,
            "AWS_ACCESS_KEY_ID": ACCESS_KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        return [{"name": name, "value": value} for name, value in variables.items()]

    def bucket_fields(self, name: str) -> dict[str, str]:
        """Return the bucket's URI as fields of an AutoMQCluster manifest."""
        uri = urlsplit(self.bucket(name))
        options = {key: values[0] for key, values in parse_qs(uri.query).items()}
        return {
            "bucket_name": uri.netloc,
            "bucket_prefix": uri.path.strip("/"),
            "region": options["region"],
            "endpoint": options["endpoint"],
        }


class NotTold(Exception):
    """A given cluster needs settings that are missing; the message names them."""


GIVEN = {
    "broker_image": ("AUTOMQ_E2E_BROKER_IMAGE", "the broker's image, as its nodes can pull it"),
    "operator_image": ("AUTOMQ_E2E_OPERATOR_IMAGE", "the operator's image, likewise"),
    "tools_image": ("AUTOMQ_E2E_TOOLS_IMAGE", "an image with python3, kcat and curl"),
    "storage_class": ("AUTOMQ_E2E_STORAGE_CLASS", "a storage class with WaitForFirstConsumer, as gp3"),
    "bucket": ("AUTOMQ_E2E_BUCKET", "s3://NAME/PREFIX?OPTIONS, of which the tests use a folder each"),
    "access_key": ("AWS_ACCESS_KEY_ID", "a key of that bucket"),
    "secret_key": ("AWS_SECRET_ACCESS_KEY", "its secret"),
}
"""The environment variable and the description of each setting of a given cluster, by field."""


def chosen() -> Ground:
    """Return the platform type of this run. Raises ValueError if AUTOMQ_E2E_PLATFORM is invalid."""
    if wanted := os.environ.get("AUTOMQ_E2E_PLATFORM"):
        return Ground(wanted)
    if os.environ.get("KUBECONFIG"):
        return Ground.GIVEN
    return Ground.KIND if kind.can_run() else Ground.LOCAL


def given() -> Platform:
    """The cluster of KUBECONFIG. Raises NotTold."""
    missing = [f"{name} ({what})" for name, what in GIVEN.values() if not os.environ.get(name)]
    if missing:
        raise NotTold("KUBECONFIG is set, so its cluster is used; set also " + ", ".join(missing))
    reported = {field: os.environ[name] for field, (name, _) in GIVEN.items()}
    uri, _, options = reported.pop("bucket").partition("?")
    return Platform(
        kubectl=Kubectl(os.environ["KUBECONFIG"], program=found("kubectl")),
        is_ours=False,
        bucket=lambda name: f"{uri.rstrip('/')}/{name}?{options}",
        **reported,
    )


def on_kind() -> Platform:
    """The cluster of kind, which must be up."""
    return Platform(
        kubectl=kind.kubectl(),
        is_ours=False,
        broker_image=kind.broker_image(),
        operator_image=kind.operator_image(),
        tools_image=kind.tools_image(),
        storage_class=kind.STORAGE_CLASS,
        access_key=ACCESS_KEY,
        secret_key=SECRET_KEY,
        bucket=lambda name: f"s3://{kind.BUCKET}/{name}?endpoint={kind.S3}&region={REGION}&pathStyle=true",
    )


def ours() -> Platform:
    """The local cluster, which must be up."""
    return Platform(
        kubectl=Kubectl(pki.kubeconfig("admin")),
        is_ours=True,
        broker_image=images.broker().name,
        operator_image=images.operator().name,
        tools_image=images.tools().name,
        storage_class="gp3",
        access_key=ACCESS_KEY,
        secret_key=SECRET_KEY,
        bucket=lambda name: f"s3://{FIRST_BUCKET}/{name}?endpoint={S3}&region={REGION}&pathStyle=true",
    )
