"""The API version of the custom resources, and the one in which old resources may still be stored.

The API server applies and stores defaults when a resource is written. The operator therefore reads one version and
never needs to know in which one a resource was created (docs/decisions/0011-secure-defaults-in-v1alpha2.md).

SAFETY: no field inside `security` may get a default. The API server also applies defaults when it reads, so that would
change stored clusters, and turn ACLs on for clients that have none. Validation rules keep new clusters closed instead.
"""

from typing import Any, Final

from automq_operator.spec.listeners import Listener
from automq_operator.spec.security import Authorization, GeneratedAuthority, Security, TlsCertificate

VERSION: Final = "v1alpha2"
"""The only served version, in which resources are written."""
STORED_VERSION: Final = "v1alpha1"
"""It is not served. Its defaults are those of the models, without TLS, login or ACLs."""


def secure_defaults() -> dict[str, Any]:
    """Return the defaults of an AutoMQCluster in VERSION: TLS, SCRAM, and no access without an ACL."""
    listener = Listener(name="secure", tls=True, authentication=["ScramSha512"])
    security = Security(tls=TlsCertificate(generated=GeneratedAuthority()), authorization=Authorization())
    return {
        "listeners": [listener.model_dump(by_alias=True, exclude_none=True)],
        "security": security.model_dump(by_alias=True, exclude_none=True),
    }
