"""Generates keys and X.509 certificates: for a cluster's own CA, and for the brokers and users that it signs."""

from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from typing import Final, NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from automq_operator.kube import Object
from automq_operator.manifests.certificates import SubjectAltNames
from automq_operator.observe.secrets.certificates import KEY, key_of, pem, read_authority

_SKEW: Final = timedelta(minutes=5)
"""How far the clients' clocks may be behind."""


class KeyPair(NamedTuple):
    """A private key and its certificate, in PEM."""

    key: bytes
    certificate: bytes


def make_authority(organization: str, now: float, days: int) -> KeyPair:
    """Create a self-signed CA."""
    key, certificate = _authority(organization, now, days)
    return KeyPair(_pem(key), pem(certificate).encode())


def _authority(organization: str, now: float, days: int) -> tuple[ec.EllipticCurvePrivateKey, x509.Certificate]:
    key = ec.generate_private_key(ec.SECP256R1())
    # Two CAs of one cluster get different names, because some clients look up the issuer by name.
    stamp = datetime.fromtimestamp(now, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    name = x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, organization[:64]),
            x509.NameAttribute(NameOID.COMMON_NAME, f"authority of {stamp}"),
        ]
    )
    builder = _builder(name, key, now, timedelta(days=days)).issuer_name(name)
    usage = _usage(is_authority=True)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    return key, builder.add_extension(usage, critical=True).sign(key, hashes.SHA256())


def sign(signer: Object, common_name: str, hosts: SubjectAltNames | None, now: float, days: int) -> KeyPair:
    """Create a key and a certificate, signed by the CA in the Secret `signer`. Raises BadSecretError.

    SAFETY: without `hosts` the certificate is valid only for clients, so that no user can pose as a broker.
    """
    authority = read_authority(signer).signing
    return _signed(authority, key_of(authority, signer, KEY), common_name, hosts, now=now, days=days)


def self_contained(
    organization: str, common_name: str, hosts: SubjectAltNames, now: float, days: int
) -> tuple[KeyPair, bytes]:
    """Return a key with its certificate, and the certificate of a new CA whose key is discarded after this signature."""
    key, authority = _authority(organization, now, days)
    return _signed(authority, key, common_name, hosts, now=now, days=days), pem(authority).encode()


def _signed(
    authority: x509.Certificate,
    authority_key: ec.EllipticCurvePrivateKey,
    common_name: str,
    hosts: SubjectAltNames | None,
    *,
    now: float,
    days: int,
) -> KeyPair:
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
    issuer = authority.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    uses = [*([ExtendedKeyUsageOID.SERVER_AUTH] if hosts else []), ExtendedKeyUsageOID.CLIENT_AUTH]
    builder = (
        _builder(name, key, now, timedelta(days=days))
        .issuer_name(authority.subject)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_usage(is_authority=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(uses), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(issuer), critical=False)
    )
    if hosts is not None:
        vouched = [*map(x509.DNSName, hosts.dns), *(x509.IPAddress(ip_address(each)) for each in hosts.addresses)]
        builder = builder.add_extension(x509.SubjectAlternativeName(vouched), critical=False)
    return KeyPair(_pem(key), pem(builder.sign(authority_key, hashes.SHA256())).encode())


def _builder(name: x509.Name, key: ec.EllipticCurvePrivateKey, now: float, life: timedelta) -> x509.CertificateBuilder:
    at = datetime.fromtimestamp(int(now), UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(at - _SKEW)
        .not_valid_after(at + life)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _usage(*, is_authority: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not is_authority,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    encoding, plain = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    return key.private_bytes(serialization.Encoding.PEM, encoding, plain)
