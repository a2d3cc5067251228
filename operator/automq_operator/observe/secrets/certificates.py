"""Reads a cluster's own CA and its brokers' certificate from their Secrets, and finds which renewal is due.

A CA is replaced in two steps, so that no client meets a CA that it does not trust. The successor is created and trusted
after two thirds of the CA's lifetime, and signs after three quarters. All times come from the certificates. The
annotation names.ROTATE_CA requests the same steps at once, each a single time.
"""

import base64
import binascii
from dataclasses import dataclass
from datetime import UTC, datetime
from enum import StrEnum
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from automq_operator import names
from automq_operator.kube import Object
from automq_operator.manifests.certificates import SubjectAltNames, subject
from automq_operator.manifests.cluster import Cluster
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.world import StaleObject

KEY: Final = "ca.key"
NEXT_KEY: Final = "next.key"
NEXT: Final = "next.crt"
FORMER: Final = "former.crt"
"""The keys of the CA's Secret besides ca.crt: the CA's key, the successor, and earlier CAs that are still trusted."""

_SUCCESSOR_AT: Final = 2 / 3
_SWITCH_AT: Final = 1 / 12
"""The successor's age at the switch, as a fraction of a CA's lifetime. Two thirds plus a twelfth are three quarters."""
_RENEWED_AT: Final = 2 / 3


class BadSecretError(Exception):
    """Raised when a CA or certificate Secret does not hold what the operator wrote into it.

    The message says what is wrong.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class Authority:
    """A cluster's CA certificates: the one that signs, its successor, and earlier ones that are still trusted."""

    signing: x509.Certificate
    successor: x509.Certificate | None = None
    former: tuple[x509.Certificate, ...] = ()
    rotation: str = ""
    """The value of names.ROTATE_CA that was carried out last, or its `refusal`."""

    @property
    def trusted(self) -> str:
        """All trusted CA certificates, in PEM."""
        found = [self.signing, *([self.successor] if self.successor else []), *self.former]
        return "".join(pem(each) for each in found)


class RenewalStep(StrEnum):
    """The next action in replacing a cluster's CA, such as creating a new CA, signing with it or dropping the old one.

    Each value is the reason that is shown to users.
    """

    SUCCESSOR = "its CA needs a successor"
    SWITCH = "the successor signs from now on"
    FORGET = "a former CA has expired"
    NEW = "its CA has expired"
    RETIRE = "former CAs are no longer trusted"
    NOTE = f"{names.ROTATE_CA} asks for a successor, which already exists"
    UNPREPARED = f"{names.ROTATE_CA} found no successor to switch to and rotated nothing: begin with prepare"
    UNKNOWN = f"{names.ROTATE_CA} must be prepare, switch or retire"


def read_authority(secret: Object) -> Authority:
    """Parse the CA's Secret. Raises BadSecretError."""
    return Authority(
        signing=_able_to_sign(secret, names.CA_KEY, KEY),
        successor=_able_to_sign(secret, NEXT, NEXT_KEY) if value(secret, NEXT) else None,
        former=certificates_in(secret, FORMER, 0),
        rotation=value(secret, names.ROTATION_KEY).decode(errors="replace"),
    )


def _able_to_sign(secret: Object, name: str, key_name: str) -> x509.Certificate:
    """Return a CA certificate after checking its key. SAFETY: every client rejects what is signed with a different key."""
    certificate, *others = certificates_in(secret, name, 1)
    if others:
        raise BadSecretError(f"{name} holds more than one certificate")
    if not any(isinstance(each.value, x509.SubjectKeyIdentifier) for each in certificate.extensions):
        raise BadSecretError(f"{name} has no subject key identifier")
    key_of(certificate, secret, key_name)
    return certificate


def key_of(certificate: x509.Certificate, secret: Object, name: str) -> ec.EllipticCurvePrivateKey:
    """The certificate's private key, which the Secret holds under this name. Raises BadSecretError."""
    try:
        key = load_pem_private_key(value(secret, name), password=None)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise BadSecretError(f"{name} holds no key: {error}") from error
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise BadSecretError(f"{name} has a key type that the operator does not create")
    if key.public_key() != certificate.public_key():
        raise BadSecretError(f"{name} is not the key of its certificate")
    return key


def trusted_by_clients(secret: Object | None) -> str:
    """Return the trusted CAs in PEM, or "" if the Secret is missing or unreadable."""
    try:
        return read_authority(secret).trusted if secret is not None else ""
    except BadSecretError:
        return ""


def due(authority: Authority, now: float, wanted: str) -> RenewalStep | None:
    """Return the next renewal step, or None if none is due. `wanted` is the value of names.ROTATE_CA."""
    return _due_by_age(authority, now) or requested(authority, wanted)


def requested(authority: Authority, wanted: str) -> RenewalStep | None:
    """The step that the annotation asks for, unless it was carried out."""
    if wanted in ("", authority.rotation):
        return None
    if authority.rotation == refusal(wanted):
        return RenewalStep.UNPREPARED
    is_unswitched = authority.rotation == refusal("switch") and not authority.former
    steps = {
        "prepare": RenewalStep.NOTE if authority.successor else RenewalStep.SUCCESSOR,
        "switch": RenewalStep.SWITCH if authority.successor else RenewalStep.UNPREPARED,
        "retire": RenewalStep.UNPREPARED if is_unswitched else RenewalStep.RETIRE,
    }
    return steps.get(wanted, RenewalStep.UNKNOWN)


def refusal(wanted: str) -> str:
    """Return the record of a refused request.

    SAFETY: without it, a leftover annotation would switch early to a later successor.
    """
    return f"{wanted} refused"


def _due_by_age(authority: Authority, now: float) -> RenewalStep | None:
    at = datetime.fromtimestamp(now, UTC)
    if authority.successor is not None:
        if passed(authority.successor, at) >= _SWITCH_AT or at >= authority.signing.not_valid_after_utc:
            return RenewalStep.SWITCH
    elif at >= authority.signing.not_valid_after_utc:
        return RenewalStep.NEW
    elif passed(authority.signing, at) >= _SUCCESSOR_AT:
        return RenewalStep.SUCCESSOR
    return RenewalStep.FORGET if any(each.not_valid_after_utc <= at for each in authority.former) else None


def passed(certificate: x509.Certificate, at: datetime) -> float:
    """Return the fraction of a certificate's lifetime that has passed."""
    whole = certificate.not_valid_after_utc - certificate.not_valid_before_utc
    return (at - certificate.not_valid_before_utc) / whole if whole else 1.0


def stale_certificates(snapshot: Snapshot, cluster: Cluster, now: float) -> list[StaleObject]:
    """Return the Secrets that need a write, the CA's before the certificate's."""
    why = _why_authority(snapshot.authority, now, snapshot.annotation(names.ROTATE_CA))
    name = names.authority_secret(cluster.name)
    reason = why
    if not reason and snapshot.authority is not None and names.may_be_pruned(snapshot.authority):
        reason = "Argo CD must not prune it"
    found = [StaleObject(kind="Secret", name=name, why=reason)] if reason else []
    is_changing = why not in ("", RenewalStep.NOTE, RenewalStep.UNPREPARED, RenewalStep.UNKNOWN)
    why = "its CA changes" if is_changing else _why_certificate(snapshot, subject(cluster), now)
    name = names.certificate_secret(cluster.name)
    return [*found, StaleObject(kind="Secret", name=name, why=why)] if why else found


def _why_authority(secret: Object | None, now: float, wanted: str) -> str:
    if secret is None:
        return "it is missing"
    try:
        return str(due(read_authority(secret), now, wanted) or "")
    except BadSecretError as error:
        return f"it cannot be used: {error}"


def _why_certificate(snapshot: Snapshot, about: SubjectAltNames, now: float) -> str:
    assert snapshot.authority is not None
    authority, secret = read_authority(snapshot.authority), snapshot.certificate
    if secret is None:
        return "it is missing"
    try:
        own = certificates_in(secret, names.TLS_KEY, 1)[0]
        key_of(own, secret, names.TLS_KEY)
    except BadSecretError as error:
        return f"it cannot be used: {error}"
    if why := why_renewed(own, authority, now):
        return why
    if names_of(own) != (frozenset(about.dns), frozenset(about.addresses)):
        return "the brokers have other names"
    return "" if value(secret, names.CA_KEY) == authority.trusted.encode() else "the trusted CAs have changed"


def why_renewed(certificate: x509.Certificate, authority: Authority, now: float) -> str:
    """Return why a broker or user certificate must be replaced, or ""."""
    if key_id(authority.signing) != signer_id(certificate):
        return "another CA signs now"
    is_old = passed(certificate, datetime.fromtimestamp(now, UTC)) >= _RENEWED_AT
    return "two thirds of its lifetime are over" if is_old else ""


def names_of(certificate: x509.Certificate) -> tuple[frozenset[str], frozenset[str]]:
    """Return the certificate's DNS names and IP addresses."""
    try:
        found = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return frozenset(), frozenset()
    addresses = map(str, found.get_values_for_type(x509.IPAddress))
    return frozenset(found.get_values_for_type(x509.DNSName)), frozenset(addresses)


def names_in(secret: Object | None) -> set[str]:
    """Return the SANs of the brokers' certificate in this Secret; empty if it is unreadable."""
    try:
        dns, addresses = names_of(certificates_in(secret or {}, names.TLS_KEY, 1)[0])
    except BadSecretError:
        return set()
    return {*dns, *addresses}


def key_id(authority: x509.Certificate) -> bytes:
    """Return the CA's subject key identifier."""
    return authority.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value.digest


def signer_id(certificate: x509.Certificate) -> bytes | None:
    """Return the key identifier of the certificate's CA; None if it has none."""
    try:
        found = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier)
    except x509.ExtensionNotFound:
        return None
    return found.value.key_identifier


def pem(certificate: x509.Certificate) -> str:
    """Encode a certificate as PEM."""
    return certificate.public_bytes(Encoding.PEM).decode()


def value(secret: Object, key: str) -> bytes:
    """Return the decoded value of a Secret's key; empty if it is absent. Raises BadSecretError."""
    try:
        return base64.b64decode((secret.get("data") or {}).get(key, ""))
    except binascii.Error as error:
        raise BadSecretError(f"{key}: {error}") from error


def certificates_in(secret: Object, key: str, least: int) -> tuple[x509.Certificate, ...]:
    """Parse the certificates under a Secret's key. Raises BadSecretError, also if there are fewer than `least`."""
    text = value(secret, key)
    try:
        found = tuple(x509.load_pem_x509_certificates(text)) if text else ()
    except ValueError as error:
        raise BadSecretError(f"{key} holds no certificate: {error}") from error
    if len(found) < least:
        raise BadSecretError(f"{key} is missing")
    return found
