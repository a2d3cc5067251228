"""The API versions of the custom resources. They have the same fields and rules, and differ only in two defaults.

The API server applies and stores defaults when a resource is written. The operator therefore reads one version and
never needs to know in which one a resource was created (docs/decisions/0011-secure-defaults-in-v1alpha2.md).

SAFETY: no field inside `security` may get a default. The API server also applies defaults when it reads, so that would
change stored clusters, and turn ACLs on for clients that have none. Validation rules keep new clusters closed instead.
"""

from typing import Any, Final

from automq_operator.spec.listeners import Listener
from automq_operator.spec.security import Authorization, GeneratedAuthority, Security, TlsCertificate

VERSION: Final = "v1alpha2"
"""The storage version, which the operator also uses."""
DEPRECATED_VERSION: Final = "v1alpha1"
"""Its defaults are those of the models, without TLS, login or ACLs. The rules refuse them in a new resource."""


def secure_defaults() -> dict[str, Any]:
    """Return the defaults of an AutoMQCluster in VERSION: TLS, SCRAM, and no access without an ACL."""
    listener = Listener(name="secure", tls=True, authentication=["ScramSha512"])
    security = Security(tls=TlsCertificate(generated=GeneratedAuthority()), authorization=Authorization())
    return {
        "listeners": [listener.model_dump(by_alias=True, exclude_none=True)],
        "security": security.model_dump(by_alias=True, exclude_none=True),
    }
