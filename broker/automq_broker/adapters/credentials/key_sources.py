"""The places from which signing keys (JWKS, RFC 7517) are fetched: a configured URL, or an issuer's discovery document.

SAFETY: no redirect is followed, and size and time are limited. Only a configured URL can be a file or receive a token.
"""

import http.client
import json
import logging
import re
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Protocol
from urllib.parse import unquote, urlsplit

from joserfc import errors
from joserfc.jwk import Key, KeySet, import_key

from automq_broker.adapters.http_get import http_get
from automq_broker.contract.text import read_text

log = logging.getLogger("automq.front")

_BYTES_MAX: Final = 1 << 20
_FETCH_TIMEOUT_S: Final = 10.0


class KeySource(Protocol):
    """The interface for fetching an issuer's signing keys."""

    @property
    def url(self) -> str:
        """The URL by which messages name this source."""

    def fetch(self) -> KeySet:
        """Return the keys. Raises OSError, HTTPException, ValueError and JoseError. COST: blocks the thread."""


@dataclass(frozen=True, slots=True)
class KeysAtUrl:
    """The keys at a URL from the static configuration. Without `ca_file`, the system's CAs are trusted."""

    url: str
    ca_file: str | None
    token_file: str | None = None
    """Holds a bearer token for `url`. It is read for each fetch, because the kubelet replaces it."""

    def fetch(self) -> KeySet:
        """See `KeySource.fetch`."""
        if self.url.startswith("file:"):
            return _parsed_keys(_file_content(self.url))
        headers = {} if self.token_file is None else {"Authorization": f"Bearer {read_token(self.token_file)}"}
        return _parsed_keys(_downloaded(self.url, self.ca_file, headers))


@dataclass(frozen=True, slots=True)
class DiscoveredKeys:
    """The keys of the public issuer `url`, found by OpenID Connect Discovery. The system's CAs are trusted."""

    url: str

    def fetch(self) -> KeySet:
        """See `KeySource.fetch`."""
        document = json.loads(_downloaded(f"{self.url.rstrip('/')}/.well-known/openid-configuration", None, {}))
        if not isinstance(document, dict) or document.get("issuer") != self.url:
            raise ValueError("the discovery document is not that of this issuer")
        keys_url = document.get("jwks_uri")
        if not isinstance(keys_url, str) or not keys_url.startswith("https://"):
            raise ValueError("the discovery document has no https jwks_uri")
        return _parsed_keys(_downloaded(keys_url, None, {}))


def read_token(token_file: str) -> str:
    """Return the token in a file. Raises OSError, and ValueError without the file's content."""
    token = read_text(Path(token_file)).strip()
    if not re.fullmatch(r"[!-~]+", token):
        raise ValueError(f"{token_file} holds no token")
    return token


def _parsed_keys(body: bytes) -> KeySet:
    keys = json.loads(body)
    if not isinstance(keys, dict) or not isinstance(keys.get("keys"), list):
        raise ValueError("the response is not a JSON Web Key Set")
    usable = [key for each in keys["keys"] if _is_for_signatures(each) and (key := _imported(each)) is not None]
    if not usable:
        raise ValueError("it has no usable key for signatures")
    return KeySet(usable)


def _file_content(url: str) -> bytes:
    with open(unquote(urlsplit(url).path), "rb") as file:
        body = file.read(_BYTES_MAX + 1)
    if len(body) > _BYTES_MAX:
        raise ValueError(f"the file is larger than {_BYTES_MAX >> 20} MiB")
    return body


def _downloaded(url: str, ca_file: str | None, headers: Mapping[str, str]) -> bytes:
    ends_at = time.monotonic() + _FETCH_TIMEOUT_S
    with http_get(url, ca_file=ca_file, timeout_s=_FETCH_TIMEOUT_S, headers=headers) as response:
        if response.status != http.client.OK:
            raise ValueError(f"the issuer returned status {response.status}")
        body = b""
        while piece := response.read1(_BYTES_MAX):
            body += piece
            if len(body) > _BYTES_MAX or time.monotonic() > ends_at:
                raise ValueError("the response is too long, or takes too long")
    return body


def _imported(published: dict[str, Any]) -> Key | None:
    """Import a key, or return None if it is unreadable: tokens may be signed with the other keys (RFC 7517, section 5)."""
    try:
        return import_key(published)
    except (errors.JoseError, ValueError, TypeError, KeyError) as error:  # KeyError: a curve that joserfc lacks
        log.warning(
            "ignoring an unreadable key of the OAuth issuer", extra={"kid": published.get("kid"), "reason": repr(error)}
        )
        return None


def _is_for_signatures(key: object) -> bool:
    return isinstance(key, dict) and key.get("kty") in ("RSA", "EC") and key.get("use", "sig") == "sig"
