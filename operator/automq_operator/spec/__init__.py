"""The specs of AutoMQCluster (`cluster`), AutoMQTopic (`topic`), AutoMQUser (`user`) and AutoMQLink (`link`).

The CRDs and the reference pages are generated from these models, and their docstrings become the field descriptions.
Rules that span several fields are CEL expressions, which the API server checks before it stores a resource. A rule with
`oldSelf` compares with the stored version. Kubernetes' own types (affinity, tolerations and so on) are passed through
unchanged, and the API server validates them as part of the pods.
"""

from typing import Final

from automq_operator.spec.autoscaling import Autoscaling
from automq_operator.spec.base import REPLICAS_MAX, FreeForm
from automq_operator.spec.brokers import Brokers, Template
from automq_operator.spec.cluster import AutoMQClusterSpec
from automq_operator.spec.disruption import Disruption, MaintenanceWindow
from automq_operator.spec.failover import Failover, FailoverProof
from automq_operator.spec.link import AutoMQLinkSpec
from automq_operator.spec.listeners import Advertised, Listener
from automq_operator.spec.relay import ClientZones, Relay
from automq_operator.spec.second_pool import SecondPool
from automq_operator.spec.security import GeneratedAuthority, IssuerRef, Security, TlsCertificate
from automq_operator.spec.storage import S3, Azure, Bucket, Gcs, Storage
from automq_operator.spec.tables import Tables
from automq_operator.spec.topic import AutoMQTopicSpec
from automq_operator.spec.user import AutoMQUserSpec
from automq_operator.spec.versions import STORED_VERSION, VERSION, secure_defaults
from automq_operator.spec.wal import Wal

GROUP: Final = "automq.io"
KIND: Final = "AutoMQCluster"

__all__ = [
    "GROUP",
    "KIND",
    "REPLICAS_MAX",
    "S3",
    "STORED_VERSION",
    "VERSION",
    "Advertised",
    "AutoMQClusterSpec",
    "AutoMQLinkSpec",
    "AutoMQTopicSpec",
    "AutoMQUserSpec",
    "Autoscaling",
    "Azure",
    "Brokers",
    "Bucket",
    "ClientZones",
    "Disruption",
    "Failover",
    "FailoverProof",
    "FreeForm",
    "Gcs",
    "GeneratedAuthority",
    "IssuerRef",
    "Listener",
    "MaintenanceWindow",
    "Relay",
    "SecondPool",
    "Security",
    "Storage",
    "Tables",
    "Template",
    "TlsCertificate",
    "Wal",
    "secure_defaults",
]
