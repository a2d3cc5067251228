"""Builds TLS contexts from keystores and truststores, and reloads them so that each handshake uses the current files."""

import contextlib
import logging
import os
import secrets
import ssl
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Literal

from automq_broker.contract.text import is_utf16
from automq_broker.kernel.errors import Refused
from automq_broker.network.tls.expiry import expiry_of
from automq_broker.tls_formats import pem
from automq_broker.tls_formats.cipher_suites import openssl_ciphers

log = logging.getLogger("automq.front.tls")

_VERSIONS = {"TLSv1.2": ssl.TLSVersion.TLSv1_2, "TLSv1.3": ssl.TLSVersion.TLSv1_3}
_CLIENT_AUTH = {"required": ssl.CERT_REQUIRED, "requested": ssl.CERT_OPTIONAL, "none": ssl.CERT_NONE}


@dataclass(frozen=True, slots=True, kw_only=True)
class TlsFiles:
    """The TLS settings of one listener, with keys and certificates as PEM, PKCS12 or JKS files or as PEM text.

    Either `key_file` is set, or `key_text` and `chain_text`.
    """

    key_file: str | None = None
    key_text: str | None = field(default=None, repr=False)
    chain_text: str | None = None
    key_password: str | None = field(default=None, repr=False)
    keystore_password: str | None = field(default=None, repr=False)
    trust_file: str | None = None
    trust_text: str | None = None
    truststore_password: str | None = field(default=None, repr=False)
    client_auth: Literal["required", "requested", "none"] = "none"
    versions: tuple[str, ...] = ("TLSv1.2", "TLSv1.3")
    ciphers: tuple[str, ...] = ()


class ReloadingContext:
    """A listener's TLS context, which is rebuilt when its files change.

    Call the object to get the context, and `reload_if_changed` to check the files. If a changed file cannot be used,
    that is logged once and the old context stays in use. Only the constructor raises Refused.
    """

    def __init__(
        self, listener: str, files: TlsFiles, build: Callable[[str, TlsFiles], ssl.SSLContext] | None = None
    ) -> None:
        self._build = build or build_context
        self._listener = listener
        self._files = files
        self._seen = self._stamps(_stamp)
        self._context = self._build(listener, files)
        self._unreported_expiry = self._expiry()
        self.reloads_total = 0
        self.failures_total = 0

    def __call__(self) -> ssl.SSLContext:
        return self._context

    def newest(self) -> ssl.SSLContext:
        """Reload changed files and return the current context."""
        self.reload_if_changed()
        return self._context

    def reload_if_changed(self) -> bool:
        """Rebuild the context if a file has changed, and return whether a new one is in use.

        Logs an expired certificate once.
        """
        is_new = self._reload()
        if self._unreported_expiry is not None and self._unreported_expiry.timestamp() < time.time():
            about = {"listener": self._listener, "not_after": self._unreported_expiry.isoformat()}
            log.error("the listener's certificate has expired: renew it", extra=about)
            self._unreported_expiry = None
        return is_new

    def _expiry(self) -> datetime | None:
        """Return the expiry time of the listener's certificate.

        Returns None for client contexts, which share the listener's files, and for an unreadable date, which must not
        stop the listener.
        """
        if self._build is build_context:
            with contextlib.suppress(OSError, ValueError, IndexError), _key_as_pem(self._files) as (path, _):
                return expiry_of(Path(path).read_bytes())
        return None

    def _reload(self) -> bool:
        if self._stamps(_stamp) == self._seen or (stamps := self._stamps(_stamp_if_readable)) == self._seen:
            return False
        self._seen = stamps
        try:
            self._context = self._build(self._listener, self._files)
        except Refused as error:
            self.failures_total += 1
            log.error("changed TLS files cannot be used, the old ones stay", extra={"reason": str(error)})
            return False
        self._unreported_expiry = self._expiry()
        self.reloads_total += 1
        log.info("TLS files reloaded", extra={"listener": self._listener})
        return True

    def _stamps(self, stamp: Callable[[str], object]) -> tuple[object, ...]:
        return tuple(stamp(path) for path in (self._files.key_file, self._files.trust_file) if path is not None)


def _stamp(path: str) -> tuple[int, int, int] | None:
    """Return a fingerprint that changes with the file, even if a mounted Secret swaps a symbolic link.

    None if it is missing.
    """
    try:
        status = os.stat(path)
    except OSError:
        return None
    return status.st_mtime_ns, status.st_size, status.st_ino


def _stamp_if_readable(path: str) -> tuple[int, int, int] | None:
    """Like `_stamp`, but an unreadable file counts as missing, so that it is retried: a chown may follow its copy."""
    try:
        os.close(os.open(path, os.O_RDONLY | os.O_NONBLOCK))
    except OSError:
        return None
    return _stamp(path)


def build_context(listener: str, files: TlsFiles) -> ssl.SSLContext:
    """Build a listener's server context. Raises Refused with one line that names the listener and the file."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = min((_VERSIONS[v] for v in files.versions), default=ssl.TLSVersion.TLSv1_2)
    context.maximum_version = max((_VERSIONS[v] for v in files.versions), default=ssl.TLSVersion.TLSv1_3)
    # The Kafka protocol needs neither compression nor renegotiation, and both have a history of vulnerabilities.
    context.options |= ssl.OP_NO_COMPRESSION | ssl.OP_NO_RENEGOTIATION
    _load(listener, "ssl.cipher.suites", lambda: _limit_ciphers(context, files))
    _load(listener, files.key_file or "ssl.keystore.key", lambda: _show_own_certificate(context, files))
    context.verify_mode = _CLIENT_AUTH[files.client_auth]
    if files.client_auth != "none":
        _load_truststore(listener, context, files)
        # A resumed session presents no certificate, and in TLS 1.3 it gets a new ticket, so it could outlive the
        # certificate's expiry.
        context.num_tickets = 0
    return context


def _limit_ciphers(context: ssl.SSLContext, files: TlsFiles) -> None:
    if ciphers := openssl_ciphers(files.ciphers):
        context.set_ciphers(ciphers)
    elif files.ciphers:
        if context.maximum_version < ssl.TLSVersion.TLSv1_3:
            raise ValueError("it has only suites of TLS 1.3, which is not in ssl.enabled.protocols")
        context.minimum_version = ssl.TLSVersion.TLSv1_3


def build_caller_context(listener: str, files: TlsFiles) -> ssl.SSLContext:
    """Build the client context for connections to this listener on other brokers. Raises Refused.

    Without a truststore it trusts the system's CAs.
    """
    if files.trust_file or files.trust_text:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        _load_truststore(listener, context, files)
    else:
        context = ssl.create_default_context()
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # as with a truststore; Python 3.13 turns it on
    if files.key_file or files.client_auth == "required":
        _load(listener, files.key_file or "ssl.keystore.key", lambda: _show_own_certificate(context, files))
    return context


def build_console_context(listener: str, files: TlsFiles) -> ssl.SSLContext:
    """Build the console's client context, which trusts the listener's own chain and truststore.

    It never presents the broker's certificate, which may belong to a super user.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    _load(listener, files.key_file or "ssl.keystore.certificate.chain", lambda: _trust_own_chain(context, files))
    if files.trust_file or files.trust_text:
        _load_truststore(listener, context, files)
    return context


def _show_own_certificate(context: ssl.SSLContext, files: TlsFiles) -> None:
    with _key_as_pem(files) as (path, password):
        try:
            context.load_cert_chain(path, password=password)
        except ssl.SSLError:
            _check_halves(Path(path).read_bytes())
            raise


def _check_halves(data: bytes) -> None:
    """Raise a clear ValueError if a file has only a key or only a certificate. OpenSSL reports just "PEM lib" for that."""
    has_key, has_certificate = b"PRIVATE KEY-----" in data, b"CERTIFICATE-----" in data
    if has_key != has_certificate:
        missing = "certificate" if has_key else "private key"
        raise ValueError(f"it holds no {missing}: key and certificate chain belong in one file")


def _trust_own_chain(context: ssl.SSLContext, files: TlsFiles) -> None:
    with _key_as_pem(files) as (path, _):
        context.load_verify_locations(cafile=path, cadata=pem.blocks(files.chain_text or "", "CERTIFICATE") or None)


def _load_truststore(listener: str, context: ssl.SSLContext, files: TlsFiles) -> None:
    _load(listener, files.trust_file or "ssl.truststore.certificates", lambda: _trust(context, files))


def _trust(context: ssl.SSLContext, files: TlsFiles) -> None:
    data = b"" if files.trust_file is None else Path(files.trust_file).read_bytes()
    if pem.is_store(data):
        from automq_broker.tls_formats.keystores import trusted_certificates  # noqa: PLC0415

        text = trusted_certificates(data, files.truststore_password)
    else:
        text = pem.text_of(data)
    # In Java a chain may end at any certificate of the store, not only at a root.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    with pem.as_file(f"{text}\n{files.trust_text or ''}") as path:
        context.load_verify_locations(cafile=path)


def _load(listener: str, what: str, step: Callable[[], None]) -> None:
    try:
        step()
    except ssl.SSLError as error:
        # An SSLError that OpenSSL itself did not raise has no `reason`.
        reason = getattr(error, "reason", None) or error.args[-1]
        if Path(what).is_file() and is_utf16(Path(what).read_bytes()):
            reason = "it is saved in UTF-16: save it in UTF-8"
        raise Refused(f"listener {listener}: {what} cannot be used for TLS: {reason}") from error
    except OSError as error:
        raise Refused(f"listener {listener}: cannot read {what}: {error.strerror or error}") from error
    except ValueError as error:
        raise Refused(f"listener {listener}: {what} cannot be used for TLS: {error}") from error


@contextlib.contextmanager
def _key_as_pem(files: TlsFiles) -> Iterator[tuple[str, str]]:
    """Yield the path and password of a PEM file with the key and its chain, because OpenSSL loads keys only from files."""
    # Without a password OpenSSL would prompt on the terminal. An empty password makes it fail instead.
    password = files.key_password or ""
    if files.key_file is None:
        text = f"{files.key_text}\n{files.chain_text}\n"
    elif pem.is_store(data := Path(files.key_file).read_bytes()):
        from automq_broker.tls_formats.keystores import key_and_chain  # noqa: PLC0415

        password = secrets.token_hex(32)
        text = key_and_chain(data, files.keystore_password, files.key_password, encrypt_with=password)
    elif pem.is_normalised(text := pem.text_of(data)):
        yield files.key_file, password
        return
    with pem.as_file(text) as path:
        yield path, password
