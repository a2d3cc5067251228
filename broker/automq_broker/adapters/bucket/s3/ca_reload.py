"""Recreates the S3 client (the obstore library) when its CA file changes, so that a rotated CA is trusted.

boto3 reads the CA file for each connection. obstore takes its content once, and would never trust a rotated CA.
"""

import logging
from collections.abc import Callable
from pathlib import Path
from threading import Lock

from obstore.exceptions import BaseError
from obstore.store import S3Store

from automq_broker.contract.text import read_text
from automq_broker.ports import BucketDenied

log = logging.getLogger("automq.broker")


class ReloadingStore:
    """A callable that returns an S3 client (obstore), which it recreates whenever the CA file changes.

    Thread-safe. Only the constructor raises BucketDenied.
    """

    def __init__(self, make: Callable[[bytes | None], S3Store], ca_file: Path | None) -> None:
        self._make = make
        self._ca_file = ca_file
        self._seen: tuple[int, int, int] | None = None
        self._problem = ""
        self._lock = Lock()
        if ca_file is None:
            self._store = make(None)
        else:
            self._load(ca_file)

    def __call__(self) -> S3Store:
        if self._ca_file is not None:
            with self._lock:
                self._reload(self._ca_file)
        return self._store

    def _reload(self, ca_file: Path) -> None:
        try:
            self._load(ca_file)
        except BucketDenied as error:
            if str(error) != self._problem:
                self._problem = str(error)
                log.error("the changed CA file of the bucket cannot be used", extra={"reason": self._problem})

    def _load(self, ca_file: Path) -> None:
        try:
            status = ca_file.stat()
            if (stamp := (status.st_mtime_ns, status.st_size, status.st_ino)) != self._seen:
                authorities, self._seen = read_text(ca_file, or_latin1=True).encode(), stamp
                self._store, self._problem = self._make(authorities), ""
        except OSError as error:
            raise BucketDenied(f"cannot read {ca_file}: {error.strerror}") from None
        except (ValueError, BaseError) as error:
            reason = str(error).partition("\n")[0]
            raise BucketDenied(f"cannot create an S3 client with the CA certificates in {ca_file}: {reason}") from None
