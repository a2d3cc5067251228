"""Builds the obstore clients for Azure Blob Storage or GCS, and builds them again when their credentials or CAs change.

Retries are disabled. The engine decides what to retry, and a successful conditional write that the library repeats would
appear to have failed.
"""

import logging
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from threading import Lock
from typing import Any

from obstore.exceptions import BaseError
from obstore.store import AzureStore, GCSStore

from automq_broker.adapters.bucket.azure_gcs import credentials
from automq_broker.adapters.bucket.azure_gcs.location import AzureLocation, GcsLocation
from automq_broker.contract.text import read_text
from automq_broker.ports import BucketDenied

log = logging.getLogger("automq.broker")

Client = AzureStore | GCSStore

_CONNECT_TIMEOUT_S = 5
_CONTROL_TIMEOUT_S = 30


@dataclass(frozen=True, slots=True)
class Clients:
    """The client for small requests (`control`), and the one for object data, which has its own timeout and connections."""

    control: Client
    data: Client


class ReloadingClients:
    """A thread-safe callable that returns the clients for the current content of the credentials file and the CA file.

    Only the constructor raises BucketDenied. If a file becomes unusable later, the old clients stay in use.
    """

    def __init__(self, location: AzureLocation | GcsLocation, data_timeout_s: float) -> None:
        self._location = location
        self._data_timeout_s = data_timeout_s
        self._credentials_file = credentials.credentials_file_of(location)
        self._files = [each for each in (self._credentials_file, location.ca_file) if each is not None]
        self._lock = Lock()
        self._seen = self._stamps()
        self._clients = self._build()

    def __call__(self) -> Clients:
        with self._lock:
            if (stamps := self._stamps()) != self._seen:
                self._seen = stamps
                try:
                    self._clients = self._build()
                except BucketDenied as error:
                    log.error("a changed credentials or CA file of the bucket cannot be used", extra={"reason": error})
            return self._clients

    def _stamps(self) -> list[tuple[int, ...]]:
        return [_stamp(each) for each in self._files]

    def _build(self) -> Clients:
        location = self._location
        options: dict[str, Any] = {
            "allow_http": location.endpoint.startswith("http://"),
            "allow_invalid_certificates": location.insecure,
            "connect_timeout": timedelta(seconds=_CONNECT_TIMEOUT_S),
            "default_content_type": "application/octet-stream",
        }
        if location.ca_file is not None:
            options["root_certificate"] = _read(location.ca_file, or_latin1=True)
        config = self._config()
        try:
            return Clients(
                control=self._client(config, options, _CONTROL_TIMEOUT_S),
                data=self._client(config, options, self._data_timeout_s),
            )
        except (ValueError, BaseError):  # the text may quote a secret
            files = " or ".join(map(str, self._files)) or "gcloud's credentials file, or an AZURE_ or GOOGLE_ variable"
            raise BucketDenied(f"cannot create a client for {location.name}: {files} is not valid") from None

    def _config(self) -> dict[str, Any]:
        """Return the store's options. Options that are left out would be taken from the environment."""
        location, path = self._location, self._credentials_file
        if isinstance(location, GcsLocation):
            login = {} if path is None else credentials.gcs_secret(path, _read(path))
            return {"base_url": location.endpoint, "skip_signature": False, **login}
        login = credentials.azure_identity() if path is None else credentials.azure_secret(path, _read(path))
        fixed = {"use_emulator": False, "skip_signature": False}
        return {"account_name": location.account, "endpoint": location.endpoint, **fixed, **login}

    def _client(self, config: Any, options: Mapping[str, Any], timeout_s: float) -> Client:
        store = GCSStore if isinstance(self._location, GcsLocation) else AzureStore
        timed: Any = {**options, "timeout": timedelta(seconds=timeout_s)}
        return store(self._location.bucket, config=config, client_options=timed, retry_config={"max_retries": 0})


def check_credentials_file(location: AzureLocation | GcsLocation) -> None:
    """Raise BucketDenied if the location names a file with unusable credentials. It connects to nothing."""
    if (path := location.credentials_file) is not None:
        parse = credentials.gcs_secret if isinstance(location, GcsLocation) else credentials.azure_secret
        parse(path, _read(path))


def _stamp(path: Path) -> tuple[int, ...]:
    try:
        status = path.stat()
    except OSError:
        return ()
    return status.st_mtime_ns, status.st_ctime_ns, status.st_size, status.st_ino


def _read(path: Path, *, or_latin1: bool = False) -> bytes:
    try:
        return read_text(path, or_latin1=or_latin1).encode()
    except OSError as error:
        raise BucketDenied(f"cannot read {path}: {error.strerror}") from None
