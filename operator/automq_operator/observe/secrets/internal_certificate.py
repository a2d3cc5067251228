"""Reads the certificate of the inter-broker listener and the admin port, and its CA, from the internal Secret.

The CA signs this one certificate, and its key is discarded. The two last ten years, so brokers stay connected during any
outage of the operator. They are replaced together with the inter-broker secret (observe.secrets.rotation).

The Secret's ca.crt has the certificate's CA first. During a rotation, the next or the previous CA follows.
"""

from datetime import UTC, datetime
from typing import Final

from cryptography import x509

from automq_operator import names
from automq_operator.kube import Object
from automq_operator.manifests.certificates import internal_subject
from automq_operator.manifests.cluster import Cluster
from automq_operator.observe.secrets.certificates import (
    BadSecretError,
    certificates_in,
    key_id,
    key_of,
    names_of,
    passed,
    signer_id,
    value,
)

DAYS: Final = 3650
_RENEWED_AT: Final = 2 / 3


def authorities(secret: Object | None) -> tuple[x509.Certificate, ...]:
    """Return the trusted CAs; none if they are missing or unreadable."""
    try:
        return certificates_in(secret or {}, names.CA_KEY, 0)
    except BadSecretError:
        return ()


def has_successor(secret: Object | None) -> bool:
    """Whether the Secret has the certificate that a rotation will put in use."""
    return secret is not None and bool(value(secret, names.NEXT_TLS_KEY))


def problem_of(secret: Object, cluster: Cluster, now: float) -> str:
    """Return why brokers would reject the certificate in this Secret, or ""."""
    try:
        own, authority = certificates_in(secret, names.TLS_KEY, 1)[0], certificates_in(secret, names.CA_KEY, 1)[0]
        key_of(own, secret, names.TLS_KEY)
        is_trusted = signer_id(own) == key_id(authority)
    except (BadSecretError, x509.ExtensionNotFound) as error:
        return f"the brokers' certificate cannot be used: {error}"
    if not is_trusted:
        return f"{names.CA_KEY} is not the CA of the brokers' certificate"
    if names_of(own)[0] != set(internal_subject(cluster).dns):
        return "the brokers' certificate is for another cluster"
    return "the brokers' certificate has expired" if passed(own, datetime.fromtimestamp(now, UTC)) >= 1 else ""


def is_old(secret: Object | None, now: float) -> bool:
    """Whether two thirds of the CA's lifetime are over."""
    return any(passed(each, datetime.fromtimestamp(now, UTC)) >= _RENEWED_AT for each in authorities(secret)[:1])
