"""Java's names of TLS cipher suites, translated to OpenSSL's."""

import re
from collections.abc import Iterable
from typing import Final

_JAVA_NAME: Final = re.compile(
    r"TLS_(?P<exchange>ECDHE_ECDSA|ECDHE_RSA|DHE_RSA|RSA)_WITH_"
    r"(?:AES_(?P<bits>128|256)_(?P<mode>GCM|CBC)_(?P<hash>SHA\d*)|CHACHA20_POLY1305_SHA256)"
)
_OF_TLS_13: Final = ("TLS_AES_", "TLS_CHACHA20_")


def openssl_ciphers(suites: Iterable[str]) -> str:
    """Return OpenSSL's cipher list for TLS 1.2, which is empty if all suites belong to TLS 1.3.

    OpenSSL skips names that it does not know.
    """
    return ":".join(_translated(each) for each in suites if not each.startswith(_OF_TLS_13))


def _translated(suite: str) -> str:
    parts = _JAVA_NAME.fullmatch(suite)
    if parts is None:
        return suite
    exchange = "" if parts["exchange"] == "RSA" else parts["exchange"].replace("_", "-") + "-"
    if parts["bits"] is None:
        return f"{exchange}CHACHA20-POLY1305"
    return f"{exchange}AES{parts['bits']}-{'GCM-' if parts['mode'] == 'GCM' else ''}{parts['hash']}"
