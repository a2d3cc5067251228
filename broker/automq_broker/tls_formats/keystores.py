"""Converts PKCS12 and JKS keystores and truststores into the PEM that OpenSSL loads.

This module is imported only when such a file is used. All functions raise ValueError. The messages call the file "it",
because the caller puts the file name before them, and never contain a password.
"""

import re
import ssl
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding, PrivateFormat, pkcs12

from automq_broker.tls_formats import jks

_KEYSTORE_PASSWORD, _TRUSTSTORE_PASSWORD = "ssl.keystore.password", "ssl.truststore.password"
_KEY_BAG: Final = re.compile(re.escape(bytes.fromhex("060b2a864886f70d010c0a01")) + rb"[\x01\x02]")
"""The OIDs of keyBag and pkcs8ShroudedKeyBag (RFC 7292), which keytool and openssl leave unencrypted."""


def key_and_chain(data: bytes, password: str | None, key_password: str | None, *, encrypt_with: str) -> str:
    """Return a keystore's only private key, encrypted with `encrypt_with`, and its certificate chain as PEM."""
    read = _of_jks if data.startswith(jks.MAGIC) else _of_pkcs12
    try:
        key, chain = read(data, password, key_password)
    except ValueError:
        key, chain = read(data, _trimmed(password), _trimmed(key_password))
    encryption = serialization.BestAvailableEncryption(encrypt_with.encode())
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, encryption).decode() + _pem(chain)


def trusted_certificates(data: bytes, password: str | None) -> str:
    """Return a truststore's certificates as PEM.

    As in Java, a private key's certificate is trusted, but its issuers are not.
    """
    try:
        return _trusted(data, password)
    except ValueError:
        return _trusted(data, _trimmed(password))


def _trimmed(password: str | None) -> str | None:
    """Strip whitespace from a password, as Kafka does. A store is first tried with the password as written."""
    return password and password.strip()


def _trusted(data: bytes, password: str | None) -> str:
    if data.startswith(jks.MAGIC):
        entries = jks.read_entries(data, password, _TRUSTSTORE_PASSWORD)
        found = [der for entry in entries for der in entry.certificates[:1]]
    else:
        _, own, others = _open_pkcs12(data, password, _TRUSTSTORE_PASSWORD)
        for issuer in _chain(own, others)[1:] if own is not None else ():
            others.remove(issuer)  # an issuer that is also trusted on its own appears in the store twice
        found = [each.public_bytes(Encoding.DER) for each in (own, *others) if each is not None]
    if not found:
        raise ValueError("it holds no certificate")
    return _pem(found)


def _of_jks(data: bytes, password: str | None, key_password: str | None) -> tuple[PrivateKeyTypes, list[bytes]]:
    entries = jks.read_entries(data, password, _KEYSTORE_PASSWORD)
    keys = [(entry.protected_key, entry.certificates) for entry in entries if entry.protected_key is not None]
    _need_one_key(len(keys))
    ((protected, chain),) = keys
    key = jks.recover_key(protected, key_password or password or "")
    if key is None and key_password:
        raise ValueError("ssl.key.password is wrong")
    if key is None:
        raise ValueError(f"{'ssl.key.password' if password else _KEYSTORE_PASSWORD} is not set, and its key needs it")
    try:
        return serialization.load_der_private_key(key, None), chain
    except UnsupportedAlgorithm as error:
        raise ValueError("its private key is of a kind that is not supported") from error


def _of_pkcs12(data: bytes, password: str | None, key_password: str | None) -> tuple[PrivateKeyTypes, list[bytes]]:
    hint = (
        ""
        if key_password in (None, password)
        else " (in PKCS12 it must open the key too: ssl.key.password is not used)"
    )
    key, own, others = _open_pkcs12(data, password, _KEYSTORE_PASSWORD, hint)
    # The library returns the first key and does not report others.
    _need_one_key(0 if key is None else max(1, len(_KEY_BAG.findall(data))))
    if key is None or own is None:
        raise ValueError("it holds no certificate for its private key")
    return key, [each.public_bytes(Encoding.DER) for each in _chain(own, others)]


def _open_pkcs12(
    data: bytes, password: str | None, setting: str, hint: str = ""
) -> tuple[PrivateKeyTypes | None, x509.Certificate | None, list[x509.Certificate]]:
    try:
        return pkcs12.load_key_and_certificates(data, password.encode(errors="replace") if password else None)
    except (UnsupportedAlgorithm, x509.InvalidVersion) as error:
        raise ValueError("it holds a key or a certificate of a kind that is not supported") from error
    except ValueError as error:
        if _is_cut_short(data):
            raise ValueError("it is cut short") from error
        cause = f"is wrong{hint}, or the file is damaged" if password else "is not set, and the file needs it"
        raise ValueError(f"{setting} {cause}") from error


def _is_cut_short(der: bytes) -> bool:
    """Whether the data is shorter than its leading DER length says."""
    start = 2 + (der[1] & 0x7F)
    return len(der) < start + int.from_bytes(der[2:start], "big")


def _need_one_key(count: int) -> None:
    if count == 0:
        raise ValueError("it holds no private key")
    if count > 1:
        raise ValueError(f"it holds {count} private keys: keep only the one for this listener")


def _chain(own: x509.Certificate, others: list[x509.Certificate]) -> list[x509.Certificate]:
    """Return a certificate followed by its issuers.

    A store is unordered, and may hold CAs that are not part of the chain.
    """
    chain = [own]
    while chain[-1].issuer != chain[-1].subject:
        issuer = next((each for each in others if each.subject == chain[-1].issuer and each not in chain), None)
        if issuer is None:
            break
        chain.append(issuer)
    return chain


def _pem(certificates: list[bytes]) -> str:
    return "".join(map(ssl.DER_cert_to_PEM_cert, certificates))
