"""Access tokens for the OAUTHBEARER login to a source: from a file, or by the client credentials grant (RFC 6749)."""

import asyncio
import contextlib
import json
import math
import re
from base64 import b64encode
from dataclasses import dataclass, field
from http.client import HTTPException
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlencode, urlsplit

from automq_broker.adapters.http_get import http_get
from automq_broker.contract.text import read_text
from automq_broker.kafka_client.sasl import Login
from automq_broker.link.source import SourceLoginFailed
from automq_broker.security.oauth import OAUTHBEARER
from automq_broker.tls_formats import pem

_TOKEN: Final = re.compile(r"[A-Za-z0-9._~+/-]+=*")
_BYTES_MAX: Final = 1 << 20
_TIMEOUT_S: Final = 5.0
_DEFAULT_LIFETIME_S: Final = 60.0
_ERRORS: Final = ("invalid_request", "invalid_client", "invalid_grant", "unauthorized_client", "invalid_scope")
"""The error codes that may be shown. Other text of the issuer could repeat the secret."""


@dataclass(frozen=True, slots=True)
class TokenFile:
    """An access token in a file that another program renews. The file is read for each new connection."""

    path: Path
    extensions: tuple[tuple[str, str], ...]

    async def login(self) -> Login:
        """Return a login with the file's token. Raises SourceLoginFailed."""
        try:
            token = (await asyncio.to_thread(read_text, self.path, bytes_max=_BYTES_MAX)).strip()
        except OSError as error:
            raise SourceLoginFailed(f"the token file {self.path} cannot be read: {error.strerror}") from None
        if not _TOKEN.fullmatch(token):
            raise SourceLoginFailed(f"the token file {self.path} must hold one access token and nothing else")
        return Login(OAUTHBEARER, "", token, self.extensions)


@dataclass(slots=True, kw_only=True)
class ClientCredentials:
    """Gets access tokens from an issuer, and uses each for half of its lifetime."""

    url: str
    client_id: str
    secret: str = field(repr=False)
    scope: str
    ca_pem: str
    extensions: tuple[tuple[str, str], ...]
    _token: str = field(default="", repr=False)
    _renew_at: float = -math.inf
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def login(self) -> Login:
        """Return a login with a valid token. Raises SourceLoginFailed."""
        async with self._lock:
            if (now := asyncio.get_running_loop().time()) >= self._renew_at:
                self._token, lifetime_s = await asyncio.to_thread(self._request)
                self._renew_at = now + lifetime_s / 2
        return Login(OAUTHBEARER, "", self._token, self.extensions)

    def forget_token(self) -> None:
        """Make the next login get a new token, because the source has rejected this one."""
        self._renew_at = -math.inf

    def _request(self) -> tuple[str, float]:
        issuer = f"the token endpoint at {urlsplit(self.url).netloc}"
        try:
            status, answer = self._post()
        except (OSError, HTTPException) as error:
            cause = error if isinstance(error, OSError) else "it does not speak HTTP"
            raise SourceLoginFailed(f"{issuer} does not respond: {cause}") from None
        if status != 200:
            code = f" ({answer['error']})" if answer.get("error") in _ERRORS else ""
            raise SourceLoginFailed(f"{issuer} refuses the client {self.client_id} with status {status}{code}")
        token, lifetime_s = answer.get("access_token"), answer.get("expires_in")
        if not isinstance(token, str) or not _TOKEN.fullmatch(token):
            raise SourceLoginFailed(f"{issuer} answers without an access token")
        return token, lifetime_s if isinstance(lifetime_s, int | float) else _DEFAULT_LIFETIME_S

    def _post(self) -> tuple[int, dict[str, Any]]:
        form = {"grant_type": "client_credentials"} | ({"scope": self.scope} if self.scope else {})
        basic = b64encode(f"{self.client_id}:{self.secret}".encode(errors="replace")).decode()
        headers = {"Authorization": f"Basic {basic}", "Accept": "application/json"}
        with (
            pem.as_file(self.ca_pem) if self.ca_pem else contextlib.nullcontext() as ca_file,
            http_get(
                self.url, ca_file=ca_file, timeout_s=_TIMEOUT_S, headers=headers, form=urlencode(form).encode()
            ) as response,
        ):
            status, body = response.status, response.read(_BYTES_MAX)
        try:
            answer = json.loads(body)
        except (ValueError, RecursionError):
            answer = None
        return status, answer if isinstance(answer, dict) else {}
