"""Translation of the Java clients' properties, above all trust stores and key stores, to librdkafka's.

All errors are Refused.
"""

import re
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from automq_broker.kernel.errors import Refused
from automq_broker.tls_formats import jks, pem

_PLACEHOLDER: Final = re.compile(r"\$\{[^}:]+:[^}]*\}")
_VERBATIM: Final = ("password", "secret")
"""Suffixes of keys whose values keep trailing blanks. Other values are trimmed, as in the Java clients."""


def trimmed(key: str, value: str) -> str:
    """Return a property's value as the Java clients use it."""
    return value.rstrip("" if key.endswith(_VERBATIM) else " \t")


def check_placeholders(given: dict[str, str]) -> None:
    """Refuse values that a Java config provider would fill in."""
    if given.get("config.providers") and (keys := [key for key in given if _PLACEHOLDER.search(given[key])]):
        raise Refused(f"config.providers are Java classes; replace ${{...}} with the value in {', '.join(keys)}")


def translate_trust_store(given: dict[str, str]) -> None:
    """Replace Java's trust store properties with `ssl.ca.pem`."""
    if text := given.get("ssl.truststore.certificates"):
        with _reading("ssl.truststore.certificates"):
            given["ssl.ca.pem"] = _required(text, "CERTIFICATE")
    is_pem = given.get("ssl.truststore.type", "").upper() == "PEM"
    location = given.get("ssl.truststore.location")
    # A file shared by both kinds of client may name a Java trust store in addition to librdkafka's keys.
    if not location or (not is_pem and given.keys() & {"ssl.ca.location", "ssl.ca.pem"}):
        return
    with _reading(f"ssl.truststore.location={location}"):
        data = Path(location).read_bytes()
        if pem.is_store(data):
            from automq_broker.tls_formats.keystores import trusted_certificates  # noqa: PLC0415 - needs cryptography

            given["ssl.ca.pem"] = trusted_certificates(data, given.get("ssl.truststore.password"))
        else:
            given["ssl.ca.pem"] = _required(pem.text_of(data), "CERTIFICATE")
    given.pop("ssl.ca.location", None)


def translate_key_store(given: dict[str, str]) -> None:
    """Replace Java's key store properties with `ssl.key.pem` and `ssl.certificate.pem`."""
    if key := given.get("ssl.keystore.key"):
        given["ssl.key.pem"] = pem.normalised(key)
    if chain := given.get("ssl.keystore.certificate.chain"):
        given["ssl.certificate.pem"] = pem.normalised(chain)
    location, password = given.pop("ssl.keystore.location", ""), given.pop("ssl.keystore.password", None)
    if not location:
        return
    with _reading(f"ssl.keystore.location={location}"):
        data = Path(location).read_bytes()
        if not pem.is_store(data):
            text = pem.normalised(pem.text_of(data))
        elif find_spec("cryptography") is None and not data.startswith(jks.MAGIC):  # librdkafka reads most PKCS12 files
            given.update({"ssl.keystore.location": location, "ssl.keystore.password": password or ""})
            return
        else:
            from automq_broker.tls_formats.keystores import key_and_chain  # noqa: PLC0415 - needs cryptography

            key_password, given["ssl.key.password"] = given.get("ssl.key.password"), secrets.token_hex(32)
            text = key_and_chain(data, password, key_password, encrypt_with=given["ssl.key.password"])
        if "PRIVATE KEY-----" not in text:
            raise ValueError("it holds no private key")
        given["ssl.key.pem"], given["ssl.certificate.pem"] = text, _required(text, "CERTIFICATE")
    for name in ("ssl.key.location", "ssl.certificate.location"):
        given.pop(name, None)


def _required(text: str, label: str) -> str:
    if found := pem.blocks(text, label):
        return found
    raise ValueError(f"it holds no {label.lower()} in PEM (ASCII or UTF-8), PKCS12 or JKS")


@contextmanager
def _reading(what: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise Refused(f"cannot read {what}: {error.strerror}") from error
    except ValueError as error:
        raise Refused(f"{what} cannot be used for TLS: {error}") from error
    except ModuleNotFoundError as missing:
        raise Refused(f"{what} is a Java store, which needs a package: pip install cryptography") from missing
