"""Reads the login to a source cluster: a `client.properties` for the Java clients or librdkafka, and the files it names.

File F of the login NAME is `DIRECTORY/NAME/F` or `DIRECTORY/NAME.F`. A path in the properties counts only by its last
part. So a file that was written for another machine works unchanged, and a login cannot read other files of the broker.

SAFETY: no error quotes a password, a key or a token.
"""

import asyncio
import hashlib
import math
import re
import ssl
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path, PureWindowsPath
from typing import Final
from urllib.parse import unquote, urlsplit

from automq_broker.adapters.source.msk import AWS_MSK_IAM, IamTokens, wants_iam
from automq_broker.adapters.source.oauth import ClientCredentials, TokenFile
from automq_broker.contract.text import NotUtf8Error, decode_text
from automq_broker.kafka_client import java_properties
from automq_broker.kafka_client.properties import login_of, mechanism_of, protocol_of, tls_of
from automq_broker.kafka_client.sasl import MECHANISMS, Login
from automq_broker.kernel.errors import ClientFault, Refused
from automq_broker.kernel.properties import check_pem_is_whole, parse_properties
from automq_broker.kernel.spelling import nearest
from automq_broker.link.source import LoginFilesMissing, SourceLoginFailed
from automq_broker.security.jaas import parse_jaas
from automq_broker.security.oauth import OAUTHBEARER

_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]*")
_MAIN_FILE: Final = "client.properties"
_FILE_BYTES_MAX: Final = 1 << 20
_CHECK_S: Final = 2.0
"""How long the files are assumed to be unchanged."""
_TRUST_LOCATIONS: Final = ("ssl.truststore.location", "ssl.ca.location")
_KEY_LOCATIONS: Final = ("ssl.keystore.location", "ssl.certificate.location", "ssl.key.location")
_SECURITY_KEYS: Final = ("security.protocol", "sasl.mechanism", "sasl.jaas.config", *_TRUST_LOCATIONS, *_KEY_LOCATIONS)
_OAUTH_KEYS: Final = {
    "url": ("sasl.oauthbearer.token.endpoint.url", "oauth.token.endpoint.uri"),
    "id": (
        "sasl.oauthbearer.client.credentials.client.id",
        "sasl.oauthbearer.client.id",
        "clientId",
        "oauth.client.id",
    ),
    "secret": (
        "sasl.oauthbearer.client.credentials.client.secret",
        "sasl.oauthbearer.client.secret",
        "clientSecret",
        "oauth.client.secret",
    ),
    "scope": ("sasl.oauthbearer.scope", "scope", "oauth.scope"),
}
"""The names of each OAuth setting, as a property or a JAAS option, in Kafka, librdkafka and Strimzi's OAuth client."""


@dataclass(frozen=True, slots=True)
class Credentials:
    """The TLS context and the SASL login of new connections. The default is plaintext without a login."""

    tls: ssl.SSLContext | None = None
    sasl: Login | ClientCredentials | TokenFile | None = field(default=None, repr=False)
    iam: IamTokens | None = None
    """Set instead of `sasl` for a login with AWS IAM. `tls` then verifies host names."""

    async def login(self, host: str) -> Login | None:
        """Return the SASL login of a new connection to `host`. Raises SourceLoginFailed."""
        if self.iam is not None:
            return await self.iam.login(host)
        return self.sasl if self.sasl is None or isinstance(self.sasl, Login) else await self.sasl.login()

    def rejected(self, fault: ClientFault) -> ClientFault:
        """Make the next login use a new token, because the source has rejected this one. Return the error to report."""
        if isinstance(self.sasl, ClientCredentials):
            self.sasl.forget_token()
        return fault if self.iam is None else ClientFault(fault.code, self.iam.rejected(str(fault)))


class LoginFiles:
    """The credentials in one login's files, which follow changes of the files."""

    def __init__(self, directory: Path | None, name: str, iam_hosts: Sequence[str] = ()) -> None:
        """An empty name means plaintext without a login. Raises Refused for an invalid name.

        `iam_hosts` are the patterns of the hosts that may get an IAM token although their names are not MSK's.
        """
        if name and not _NAME.fullmatch(name):
            raise Refused(f"{name!r} is not a login name; use letters, digits, - and _, without a directory or suffix")
        self._directory = directory
        self._name = name
        self._iam_hosts = iam_hosts
        self._credentials = Credentials()
        self._digests: dict[str, bytes] = {}
        self._valid_until = -math.inf if name else math.inf
        self._lock = asyncio.Lock()

    @property
    def uses_iam(self) -> bool:
        """Whether the files asked for a login with AWS IAM when they were last read."""
        return self._credentials.iam is not None

    async def current(self) -> Credentials:
        """Return the same object for as long as the files are unchanged. Raises SourceLoginFailed."""
        loop = asyncio.get_running_loop()
        async with self._lock:
            if loop.time() >= self._valid_until:
                await asyncio.to_thread(self._refresh)
                self._valid_until = loop.time() + _CHECK_S
        return self._credentials

    def _refresh(self) -> None:
        if self._directory is None:
            raise SourceLoginFailed(f"the login {self._name} does not exist: automq.link.login.dir is not set")
        files = _Files(self._directory, self._name)
        try:
            if files.find(_MAIN_FILE) is None:
                raise LoginFilesMissing(
                    f"the login {self._name} does not exist: {self._directory} has neither {self._name}/{_MAIN_FILE} "
                    f"nor {self._name}.properties"
                )
            if not self._digests or not files.have(self._digests):
                self._credentials, self._digests = _credentials(files, self._iam_hosts), files.digests
        except Refused as refused:
            raise SourceLoginFailed(f"the login {self._name} cannot be used: {refused}") from None
        except NotUtf8Error as error:
            raise SourceLoginFailed(f"the login {self._name} cannot use {error.filename}: {error.strerror}") from None
        except OSError as error:
            raise SourceLoginFailed(f"the login {self._name} cannot be read: {error.strerror}") from None


class _Files:
    """Finds and reads the files of one login, and notes a digest of each file that it has read."""

    def __init__(self, directory: Path, login: str) -> None:
        self._directory = directory
        self._login = login
        self.digests: dict[str, bytes] = {}

    def find(self, location: str) -> Path | None:
        name, prefix = PureWindowsPath(location).name, f"{self._login}."
        candidates = [f"{self._login}/{name}", prefix + name, *([name] if name.startswith(prefix) else [])]
        if name == _MAIN_FILE:
            candidates.append(f"{prefix}properties")
        return next((path for each in candidates if (path := self._directory / each).is_file()), None)

    def path(self, location: str) -> Path:
        if (path := self.find(location)) is None:
            name = PureWindowsPath(location).name
            raise Refused(f"it names the file {name}, but has neither {self._login}/{name} nor {self._login}.{name}")
        return path

    def read(self, location: str) -> bytes:
        with self.path(location).open("rb") as file:
            data = file.read(_FILE_BYTES_MAX + 1)
        if len(data) > _FILE_BYTES_MAX:
            raise Refused(f"{PureWindowsPath(location).name} is larger than {_FILE_BYTES_MAX} bytes")
        self.digests[location] = hashlib.sha256(data).digest()
        return data

    def have(self, digests: Mapping[str, bytes]) -> bool:
        """Whether all these files exist and have these digests."""
        return all(self.find(each) and hashlib.sha256(self.read(each)).digest() == digests[each] for each in digests)

    def resolve(self, given: dict[str, str], keys: tuple[str, ...]) -> None:
        """Replace the locations in `given` with the paths of the login's files."""
        for key in keys:
            if location := given.get(key):
                self.read(location)
                given[key] = str(self.path(location))


def _credentials(files: _Files, iam_hosts: Sequence[str]) -> Credentials:
    properties = parse_properties(decode_text(files.read(_MAIN_FILE), str(files.path(_MAIN_FILE)), or_latin1=True))
    for each in properties:
        check_pem_is_whole(each)
    given = {each.key: java_properties.trimmed(each.key, each.value) for each in properties}
    java_properties.check_placeholders(given)
    _check_spelling(given)
    protocol = protocol_of(given)
    if protocol.endswith("SSL"):
        files.resolve(given, _TRUST_LOCATIONS + _KEY_LOCATIONS)
        java_properties.translate_trust_store(given)
        java_properties.translate_key_store(given)
    tls = tls_of(given)
    if not wants_iam(mechanism_of(given), given):
        return Credentials(tls, _sasl(given, files) if protocol.startswith("SASL") else None)
    if protocol != "SASL_SSL":
        raise Refused("a login with AWS IAM needs security.protocol=SASL_SSL")
    if tls is None or not tls.check_hostname:
        raise Refused("a login with AWS IAM must verify host names; remove ssl.endpoint.identification.algorithm")
    return Credentials(tls, iam=IamTokens(_jaas_options(given), iam_hosts))


def _jaas_options(given: Mapping[str, str]) -> dict[str, str]:
    return parse_jaas(given["sasl.jaas.config"]).options if given.get("sasl.jaas.config") else {}


def _check_spelling(given: Mapping[str, str]) -> None:
    """Refuse a misspelt security property, which would silently turn off TLS or the login."""
    missing = set(_SECURITY_KEYS) - given.keys()
    for key in given.keys() - {*_SECURITY_KEYS, "sasl.mechanisms"}:
        if meant := nearest(key, missing, cutoff=0.92):
            raise Refused(f"no client has the property {key}; did you mean {meant}?")


def _sasl(given: Mapping[str, str], files: _Files) -> Login | ClientCredentials | TokenFile | None:
    mechanism = mechanism_of(given)
    if mechanism not in (*MECHANISMS, OAUTHBEARER):
        raise Refused(f"sasl.mechanism must be one of {', '.join(MECHANISMS)}, {OAUTHBEARER} and {AWS_MSK_IAM}")
    options = _jaas_options(given)
    if mechanism == OAUTHBEARER:
        return _oauth(given, options, files)
    if options.get("tokenauth", "").lower() == "true":
        raise Refused("a link cannot log in with a delegation token (tokenauth=true)")
    return login_of({**given, **{f"sasl.{key}": options[key] for key in ("username", "password") if key in options}})


def _oauth(given: Mapping[str, str], options: dict[str, str], files: _Files) -> ClientCredentials | TokenFile:
    both = {**options, **given}
    found = {what: next((both[key] for key in keys if both.get(key)), "") for what, keys in _OAUTH_KEYS.items()}
    pairs = [each.strip().partition("=")[::2] for each in given.get("sasl.oauthbearer.extensions", "").split(",")]
    pairs += [(key.removeprefix("extension_"), value) for key, value in options.items() if key.startswith("extension_")]
    extensions = tuple(pair for pair in pairs if pair[0])
    try:
        url = urlsplit(found["url"])
    except ValueError:
        raise Refused("sasl.oauthbearer.token.endpoint.url is not a URL") from None
    if location := (unquote(url.path) if url.scheme == "file" else options.get("oauth.access.token.location")):
        return TokenFile(files.path(location), extensions)
    if url.scheme not in ("http", "https") or not url.hostname or "@" in url.netloc:
        raise Refused("sasl.oauthbearer.token.endpoint.url must be an https, http or file URL without a user name")
    if not (found["id"] and found["secret"]):
        raise Refused("OAuth needs the options clientId and clientSecret in sasl.jaas.config, or a token file")
    trust = {key.removeprefix("oauth."): value for key, value in options.items()}
    trust.setdefault("ssl.truststore.location", given.get("https.ca.location", ""))
    files.resolve(trust, ("ssl.truststore.location",))
    java_properties.translate_trust_store(trust)
    return ClientCredentials(
        url=found["url"],
        client_id=found["id"],
        secret=found["secret"],
        scope=found["scope"],
        ca_pem=trust.get("ssl.ca.pem", ""),
        extensions=extensions,
    )
