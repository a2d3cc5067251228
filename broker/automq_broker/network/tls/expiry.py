"""Reads the expiry time of a PEM certificate.

Python's `ssl` reports it only for a peer's certificate, and brokers with PEM files do not load `cryptography`.
"""

import base64
import re
from datetime import datetime

from automq_broker.tls_formats.distinguished_name import der_elements

_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----([^-]+)-----END")
_SEQUENCE = 0x30
_UTC_TIME = 0x17


def expiry_of(pem: bytes) -> datetime:
    """Return the expiry time of the first certificate. Raises ValueError or IndexError."""
    (_, body, _), *_ = der_elements(base64.b64decode(_CERTIFICATE.findall(pem)[0]))
    (_, signed, _), *_ = der_elements(body)
    _algorithm, _issuer, validity, *_ = (content for tag, content, _ in der_elements(signed) if tag == _SEQUENCE)
    _, (tag, text, _) = der_elements(validity)
    year = "%y" if tag == _UTC_TIME else "%Y"
    return datetime.strptime(text.decode(), f"{year}%m%d%H%M%S%z")
