"""Works out an AutoMQUser's current password or certificate from its Secret, including rotation and renewal."""

import re
from typing import Final

from cryptography import x509

from automq_operator import names
from automq_operator.act.signing import KeyPair
from automq_operator.entities.users.secrets import CERTIFICATE_ERRORS, text_of
from automq_operator.kube import Object
from automq_operator.manifests.client_secret import (
    CERTIFICATE,
    KEY,
    PASSWORD,
    PREVIOUS_PASSWORD,
    REPLACED_AT,
    Passwords,
)
from automq_operator.observe.secrets.certificates import Authority, BadSecretError, key_of, value, why_renewed
from automq_operator.spec import AutoMQUserSpec
from automq_operator.spec.user import ServiceAccountRef

_COMMON_NAME: Final = re.compile(r"[A-Za-z0-9._@-]{1,64}")
"""Names that fit in an X.509 common name and need no escaping in a distinguished name."""
_SECONDS: Final = re.compile(r"[0-9]{1,12}")


def principal_name(namespace: str, resource_name: str, spec: AutoMQUserSpec) -> str:
    """Return the user's principal name. Raises ValueError if the name does not suit the authentication type."""
    if spec.authentication.type == "ServiceAccount":
        account = spec.authentication.service_account or ServiceAccountRef(name=resource_name)
        if spec.username:
            raise ValueError("a user of type ServiceAccount has no username: set authentication.serviceAccount")
        return names.service_account_user(account.namespace or namespace, account.name)
    name = spec.username or resource_name
    if spec.authentication.type != "Tls":
        return name
    if not _COMMON_NAME.fullmatch(name):
        raise ValueError("the name of a user of type Tls has at most 64 letters, digits and ._@-")
    return f"CN={name}"


def passwords_after(secret: Object | None, password: str, now: float, overlap_s: int) -> Passwords:
    """Return `password`, together with the previous password for `overlap_s` after its replacement."""
    previous, replaced_at = text_of(secret, PASSWORD), int(now)
    if previous == password:
        noted = text_of(secret, REPLACED_AT)
        previous, replaced_at = text_of(secret, PREVIOUS_PASSWORD), int(noted) if _SECONDS.fullmatch(noted) else 0
    is_valid = overlap_s > 0 and now < replaced_at + overlap_s  # the clock may be behind the one that noted the time
    return Passwords(password, previous, replaced_at) if is_valid else Passwords(password)


def kept_certificate(secret: Object | None, authority: Authority, now: float) -> KeyPair | None:
    """Return the Secret's key and certificate, or None if they are missing, damaged or due for renewal."""
    pair = KeyPair(value(secret or {}, KEY), value(secret or {}, CERTIFICATE))
    try:
        certificate = x509.load_pem_x509_certificate(pair.certificate)
        key_of(certificate, secret or {}, KEY)
        return None if why_renewed(certificate, authority, now) else pair
    except (*CERTIFICATE_ERRORS, BadSecretError):
        return None
