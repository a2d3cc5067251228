"""The `automq` command's client for the brokers' admin HTTP API.

It picks a reachable broker, sends the token, and turns errors into one-line messages.
"""

import http.client
import json
import os
from collections.abc import Sequence
from contextlib import suppress
from functools import cached_property
from http import HTTPStatus
from pathlib import Path
from typing import NamedTuple, TypeVar
from urllib.parse import urlencode, urlsplit

from pydantic import ValidationError

from automq_broker.adapters.client_tls import client_context
from automq_broker.commands.common.local_cluster import local_cluster
from automq_broker.commands.common.stall_detection import persistent_problems
from automq_broker.contract import admin, readiness
from automq_broker.contract.local import DEFAULT_ADMIN_URL
from automq_broker.contract.text import read_text
from automq_broker.kernel.errors import Refused

A = TypeVar("A", bound=admin.Answer)

_TIMEOUT_S = 10.0
_NO_HTTP = " (check that this is the admin port, not the Kafka port, and whether it needs https)"
_PROBES_S = (1.0, 4.0)
_READY, _AWAKE, _ABSENT, _SILENT = range(4)
_BODY_BYTES_MAX = 64 << 20


class Unreachable(Refused):
    """Raised when a command cannot reach the admin HTTP API of any broker."""


class ErrorResponse(Refused):
    """Raised when the admin API rejects a call. `code` is one of `contract.admin.refusals`, or empty."""

    def __init__(self, message: str, code: str) -> None:
        super().__init__(message)
        self.code = code


class _Probe(NamedTuple):
    """The result of a broker's readiness check (/readyz), by which a command chooses the broker to call."""

    rank: int
    problem: str = ""


class AdminClient:
    """A blocking client for the brokers' admin HTTP API that calls the first reachable URL.

    Raises Refused with advice for the user.

    If `token_urls` is given, the token is sent only to those URLs.
    """

    def __init__(
        self,
        urls: Sequence[str],
        *,
        token: str = "",
        token_urls: Sequence[str] | None = None,
        ca_file: Path | None = None,
        timeout_s: float = _TIMEOUT_S,
    ) -> None:
        self._given = urls
        self._token = token
        self._token_urls = token_urls
        self._ca_file = ca_file
        self._timeout_s = timeout_s

    def send_request(self, call: admin.Call, model: type[A], question: admin.Question | None = None, **query: str) -> A:
        """Make an admin API call and return its response, parsed as `model`."""
        path = call.path + (f"?{urlencode(query)}" if query else "")
        body = None if question is None else question.model_dump_json(exclude_unset=True)
        status, content = self._send(call.method, path, body)
        try:
            value = json.loads(content)
            if status == 200:
                return model.model_validate(value)
            problem = admin.Problem.model_validate(value)
        except (ValueError, ValidationError) as error:
            raise Refused(f"{call.path}: HTTP {status} with a response that cannot be parsed") from error
        advice = f": {self._token_advice()}" if status == HTTPStatus.UNAUTHORIZED else ""
        raise ErrorResponse(problem.detail + advice, problem.code)

    def page(self, path: str) -> str:
        """Return the text of an admin page outside /v1, such as /metrics."""
        status, content = self._send("GET", path, None)
        if status != HTTPStatus.OK:
            raise Refused(f"{path}: HTTP {status}")
        return content.decode(errors="replace")

    def problems(self) -> dict[str, str]:
        """Return the local problems of the reachable brokers, by URL. The metadata does not record such problems."""
        reported = {url: probe.problem for url, probe in self._probes.items() if probe.problem}
        others = [url for url, probe in self._probes.items() if probe.rank == _READY and url not in reported]
        return reported | persistent_problems(
            others, lambda url: self._at(url, _PROBES_S[-1], self._ca_file).page("/status")
        )

    def silent(self) -> list[str]:
        """Return the URLs whose probe timed out, so that their health is unknown."""
        return [url for url, probe in self._probes.items() if probe.rank == _SILENT]

    def at_controller(self, *, timeout_s: float = _TIMEOUT_S) -> "AdminClient":
        """Return a client for the active controller. Raises Refused if it is not found.

        Tries each URL, and the controller's host with that URL's port, because all pods of a cluster use the same admin
        port. Pass a longer `timeout_s` for calls that do more than read the metadata.
        """
        controller, left, ca_file = None, list(reversed(self._urls)), self._ca_file
        seen = set(left)
        while left:
            url = left.pop()
            try:
                cluster = self._at(url, _TIMEOUT_S, ca_file).send_request(admin.CLUSTER, admin.Cluster)
            except Unreachable:
                continue
            controller = cluster.controller.node_id
            if controller == cluster.answered_by:
                return self._at(url, timeout_s, ca_file)
            if cluster.admin_tls and _parts_of(url)[0] == "http":
                # SAFETY: plaintext was accepted only on loopback. The token must not leave this machine without TLS.
                url, own = urlsplit(url)._replace(scheme="https").geturl(), Path(cluster.admin_tls.ca_file or "")
                ca_file = ca_file or (own if os.path.isfile(own) else None)
            left += {_beside(url, cluster.controller.endpoint)} - seen
            seen.update(left)
        where = (
            "no reachable broker knows which broker that is" if controller is None else f"that is broker {controller}"
        )
        raise Refused(f"only the controller can answer this: {where}; give its address with --admin")

    def with_timeout(self, timeout_s: float) -> "AdminClient":
        """Return a client for the same brokers, for calls that take longer than reading the metadata."""
        return AdminClient(
            self._given, token=self._token, token_urls=self._token_urls, ca_file=self._ca_file, timeout_s=timeout_s
        )

    def _at(self, url: str, timeout_s: float, ca_file: Path | None) -> "AdminClient":
        return AdminClient([url], token=self._token, token_urls=self._token_urls, ca_file=ca_file, timeout_s=timeout_s)

    def _token_advice(self) -> str:
        if self._token_urls:
            return f"give it with --token-file; the data directory's token is only for {', '.join(self._token_urls)}"
        return "give it with --token-file, or with --data the directory of `automq up`"

    @cached_property
    def _urls(self) -> list[str]:
        """The URLs in the order in which to try them.

        Ready brokers come first, because a starting broker has no metadata yet. Unresponsive brokers come last: a
        frozen broker costs a full timeout, and may apply a change when it resumes.
        """
        if len(self._given) == 1:
            return list(self._given)
        return sorted(self._given, key=lambda url: self._probes[url].rank)

    @cached_property
    def _probes(self) -> dict[str, _Probe]:
        for timeout_s in _PROBES_S:
            probes = {url: self._probe(url, timeout_s) for url in self._given}
            if any(each.rank < _ABSENT for each in probes.values()):
                break
        return probes

    def _probe(self, url: str, timeout_s: float) -> _Probe:
        client = AdminClient([url], ca_file=self._ca_file, timeout_s=timeout_s)
        try:
            status, content = client._send_to(url, "GET", "/readyz", None)
        except (OSError, http.client.HTTPException) as error:
            return _Probe(_SILENT if isinstance(error, TimeoutError) else _ABSENT)
        except Refused:
            return _Probe(_AWAKE)
        said = content.decode(errors="replace").strip()
        is_trouble = status in (HTTPStatus.OK, HTTPStatus.SERVICE_UNAVAILABLE) and readiness.is_trouble(said)
        return _Probe(_READY if status == HTTPStatus.OK else _AWAKE, said if is_trouble else "")

    def _send(self, method: str, path: str, body: str | None) -> tuple[int, bytes]:
        """Send a request and return the first response of any status.

        The next URL is tried only after a connection failure.
        """
        failures = []
        for url in tuple(self._urls):
            try:
                return self._send_to(url, method, path, body)
            except (OSError, http.client.HTTPException) as error:
                hint = _NO_HTTP if isinstance(error, (http.client.BadStatusLine, ConnectionResetError)) else ""
                failures.append(f"{url}: {error}{hint}")
                # Try this URL last from now on, so that a frozen broker costs one timeout and not one per request.
                self._urls.remove(url)
                self._urls.append(url)
        raise Unreachable(f"cannot reach any broker: {'; '.join(failures)}")

    def _send_to(self, url: str, method: str, path: str, body: str | None) -> tuple[int, bytes]:
        connection = self._connection(url)
        headers = {"Content-Type": "application/json", "Connection": "close"}
        if self._token and (self._token_urls is None or url in self._token_urls):
            headers["Authorization"] = f"Bearer {self._token}"
        try:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            return response.status, response.read(_BODY_BYTES_MAX)
        finally:
            connection.close()

    def _connection(self, url: str) -> http.client.HTTPConnection:
        scheme, host, port = _parts_of(url)
        if scheme == "http":
            return http.client.HTTPConnection(host, port, timeout=self._timeout_s)
        try:
            context = client_context(self._ca_file)
        except OSError as error:
            raise Refused(f"--ca-file: {error}") from error
        return http.client.HTTPSConnection(host, port, timeout=self._timeout_s, context=context)


def connect(*, urls: Sequence[str], token_file: Path | None, ca_file: Path | None, data: Path) -> AdminClient:
    """Return a client for `urls`, or else for the `automq up` cluster in `data`, or else for the default admin address."""
    local = local_cluster(data)
    urls = urls or (local.admin if local else (DEFAULT_ADMIN_URL,))
    if token_file or local is None:
        return AdminClient(urls, token=_read_token(token_file), ca_file=ca_file)
    urls = [_as_listed(url, local.admin) for url in urls]
    token = _read_token(Path(local.token_file)) if set(urls) & set(local.admin) else ""
    return AdminClient(urls, token=token, token_urls=local.admin, ca_file=ca_file)


def _parts_of(url: str) -> tuple[str, str, int | None]:
    """Return a URL's scheme, host and port. Raises Refused if it is invalid."""
    with suppress(ValueError):  # an invalid bracket, port or host label
        parts = urlsplit(url)
        if parts.scheme in ("http", "https") and parts.hostname:
            return parts.scheme, parts.hostname.encode("idna").decode(), parts.port
    raise Refused(f"{url!r} is not an admin API URL; use a URL such as {DEFAULT_ADMIN_URL}")


def _as_listed(url: str, listed: Sequence[str]) -> str:
    """Return the listed URL that `url` is a variant of, or else `url`. "localhost" itself could reach another process on
    ::1.
    """
    plain = url.rstrip("/").replace("://localhost:", "://127.0.0.1:")
    return plain if plain in listed else url


def _beside(url: str, endpoint: str) -> str:
    """Return `url` with its host replaced by that of `endpoint`, or unchanged if the endpoint is empty."""
    host = endpoint.rpartition(":")[0]
    parts = urlsplit(url)
    name = f"[{host}]" if ":" in host else host
    return parts._replace(netloc=f"{name}:{parts.port}" if parts.port else name).geturl() if host else url


def _read_token(path: Path | None) -> str:
    if path is None:
        return ""
    try:
        return read_text(path).encode().strip().decode("latin-1")  # HTTP headers are sent as Latin-1
    except OSError as error:
        raise Refused(f"cannot read the token in {path}: {error.strerror}") from error
