"""Reads the Secret that holds the inter-broker secret and certificate, and the admin token. Users may have edited it."""

import base64
import re
from typing import Final

from automq_operator import names
from automq_operator.kube import Object

_LENGTH_MIN: Final = 16
"""Brokers reject shorter secrets and tokens."""
_HEADER_TEXT: Final = re.compile(rb"[ -~]+")


def token_of(secret: Object | None) -> str:
    """Return the admin token that the operator sends to brokers, or "" if the Secret has no valid token."""
    # During a rotation only the previous token is known to every broker.
    return _token(secret or {}, names.PREVIOUS_TOKEN_KEY) or _token(secret or {}, names.TOKEN_KEY)


def unusable_keys(secret: Object) -> list[str]:
    """Return the keys that are missing or have values that brokers reject."""
    is_usable = {
        names.SECRET_KEY: len(_stripped(secret, names.SECRET_KEY)) >= _LENGTH_MIN,
        names.TOKEN_KEY: bool(_token(secret, names.TOKEN_KEY)),
    }
    return [key for key in is_usable if not is_usable[key]]


def has_certificate(secret: Object | None) -> bool:
    """Whether the Secret has a certificate for the inter-broker listener and the admin port, usable or not."""
    return all(_stripped(secret or {}, key) for key in (names.TLS_KEY, names.CA_KEY))


def trusted_in(secret: Object | None) -> str:
    """Return the CAs of the inter-broker listener and the admin port in PEM; "" if there are none."""
    return _stripped(secret or {}, names.CA_KEY).decode(errors="replace") + "\n" if has_certificate(secret) else ""


def is_owned_by(secret: Object, resource: Object) -> bool:
    """Whether Kubernetes would delete the Secret with this resource."""
    return any(each["uid"] == resource["metadata"]["uid"] for each in secret["metadata"].get("ownerReferences", ()))


def _token(secret: Object, key: str) -> str:
    text = _stripped(secret, key)
    return text.decode() if len(text) >= _LENGTH_MIN and _HEADER_TEXT.fullmatch(text) else ""


def _stripped(secret: Object, key: str) -> bytes:
    return base64.b64decode((secret.get("data") or {}).get(key, "")).strip()
