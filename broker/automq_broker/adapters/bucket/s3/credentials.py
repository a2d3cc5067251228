"""Provides the AWS credentials for S3 requests, and renews them in the background.

- A request gets the cached keys at once, as long as they are valid. A slow credential service must not delay it.
- A lookup runs on its own thread, one at a time. It starts when the keys are about to expire, or after S3 has denied a
  request. If it fails, the cached keys stay in use.
- Only a request without valid keys waits for a lookup, and gets its error.

Each lookup runs the whole credential chain again. botocore reads a profile's file only once, so keys that are rotated in
a file (a mounted Secret, a profile) would otherwise never reach a running process.
"""

import logging
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from threading import Event, Lock, Thread
from typing import Any

from botocore.credentials import Credentials, ReadOnlyCredentials, RefreshableCredentials
from botocore.exceptions import BotoCoreError, ClientError, CredentialRetrievalError, NoCredentialsError
from botocore.parsers import ResponseParserError

from automq_broker.adapters.bucket.s3.credential_services import CredentialServiceUnavailable, is_outage
from automq_broker.adapters.bucket.s3.errors import parse_boto_error, translated, without_key_ids
from automq_broker.ports import BucketDenied

log = logging.getLogger("automq.broker")

_FRESH = timedelta(minutes=4)
"""The lifetime that obstore is told. Below five minutes, it asks again after 0.1 s."""
_LOOKUP_INTERVAL_S = 10.0
"""Minimum seconds between lookups while the keys are valid. A denial may be about permissions, and last for days."""
_EXPIRY_MARGIN_S = 10
"""Keys count as expired this much earlier, because a request needs time to arrive."""
_DENIED_WAIT_S = 2.0
"""How long a denied request waits for the lookup that it has started, so that its retry has the new keys."""


class _Keys:
    """The result of a lookup. The constructor may call a credential service; the properties never do."""

    def __init__(self, found: Credentials) -> None:
        self.frozen = _checked(found.get_frozen_credentials())
        self._temporary = found if isinstance(found, RefreshableCredentials) else None
        self._came_expired = self._expires_within(_EXPIRY_MARGIN_S)

    @property
    def is_valid(self) -> bool:
        """If a service issues keys that look expired, this machine's clock may be wrong. S3 then decides."""
        return self._came_expired or not self._expires_within(_EXPIRY_MARGIN_S)

    @property
    def is_due(self) -> bool:
        """Whether the keys should be renewed. botocore chooses that time from their lifetime."""
        return self._expires_within(None)

    def _expires_within(self, seconds: int | None) -> bool:
        return self._temporary is not None and self._temporary.refresh_needed(seconds)


@dataclass(slots=True)
class _Lookup:
    """One run of the credential chain. `outcome` is final once `ended` is set."""

    ended: Event = field(default_factory=Event)
    outcome: _Keys | BotoCoreError = field(default_factory=NoCredentialsError)


class RenewedCredentials(Credentials):
    """A thread-safe AWS credential provider, which boto3 and obstore share. `find` runs the credential chain.

    The constructor raises NoCredentialsError if the chain finds nothing, and botocore's errors for a wrong configuration.
    It leaves an outage of a credential service to the requests, whose callers wait as they do for the bucket.
    """

    def __init__(self, find: Callable[[], Credentials | None], clock: Callable[[], float] = time.monotonic) -> None:
        self._find = find
        self._clock = clock
        self._keys: _Keys | None = None
        self._lookup: _Lookup | None = None
        self._next_lookup_s = clock()
        self._lock = Lock()
        self._unused: Credentials | None = None
        """What the constructor has found. The first lookup takes its keys."""
        with suppress(CredentialServiceUnavailable), _retrieving():
            self._unused = self._found()

    def __repr__(self) -> str:
        return "RenewedCredentials(…)"

    def load_credentials(self) -> "RenewedCredentials":
        """Return self: botocore's provider interface."""
        return self

    def get_deferred_property(self, property_name: str) -> Callable[[], str | None]:
        """Return a lazy getter, which botocore uses for the account id."""
        return lambda: getattr(self.get_frozen_credentials(), property_name, None)

    def get_frozen_credentials(self) -> ReadOnlyCredentials:
        """Return a consistent key id, secret and token. Without valid keys, wait for a lookup and raise its error."""
        with self._lock:
            keys = self._keys
            if keys is not None and keys.is_valid:
                if keys.is_due:
                    self._renew()
                return keys.frozen
            lookup = self._lookup or self._start_lookup()
        lookup.ended.wait()
        if isinstance(lookup.outcome, BotoCoreError):
            raise lookup.outcome
        return lookup.outcome.frozen

    def __call__(self) -> Any:
        """Return the keys that `tried` has provided, in obstore's format. obstore blocks all requests during this call."""
        frozen = self.get_frozen_credentials() if self._keys is None else self._keys.frozen
        return {
            "access_key_id": frozen.access_key,
            "secret_access_key": frozen.secret_key,
            "token": frozen.token,
            "expires_at": datetime.now(UTC) + _FRESH,
        }

    @contextmanager
    def tried(self, subject: str) -> Iterator[None]:
        """Wrap a request: provide valid keys before it, and look them up again if it is denied.

        Raises BucketUnavailable or BucketDenied if there are none. obstore would report both cases as a denial.
        """
        with translated(subject):
            self.get_frozen_credentials()
        try:
            yield
        except BucketDenied:
            with self._lock:
                lookup = self._renew()
            if lookup is not None:
                lookup.ended.wait(_DENIED_WAIT_S)
            raise

    def _renew(self) -> _Lookup | None:
        """Start a lookup and return it, unless one is running or was made recently. The caller holds the lock."""
        if self._lookup is not None or self._clock() < self._next_lookup_s:
            return None
        self._next_lookup_s = self._clock() + _LOOKUP_INTERVAL_S
        return self._start_lookup()

    def _start_lookup(self) -> _Lookup:
        lookup = _Lookup()
        Thread(target=self._look_up, args=(lookup,), name="aws-credentials", daemon=True).start()
        self._lookup = lookup
        return lookup

    def _look_up(self, lookup: _Lookup) -> None:
        try:
            with _retrieving():
                lookup.outcome = _Keys(self._unused or self._found())
        except BotoCoreError as error:
            lookup.outcome = error
            if self._keys is not None and self._keys.is_valid:
                log.warning("the AWS credentials cannot be renewed", extra={"reason": without_key_ids(str(error))})
        finally:
            with self._lock:
                if isinstance(lookup.outcome, _Keys):
                    self._keys = lookup.outcome
                self._unused = None
                self._lookup = None
            lookup.ended.set()

    def _found(self) -> Credentials:
        if (found := self._find()) is None:
            raise NoCredentialsError
        return found


def _checked(keys: ReadOnlyCredentials) -> ReadOnlyCredentials:
    """Raise ValueError for keys that are invalid in a header: obstore would panic, and boto3 would quote them in its error."""
    if not (isinstance(keys.access_key, str) and isinstance(keys.secret_key, str)):
        raise ValueError("the access key id or the secret key is missing")
    if not (keys.access_key + (keys.token or "")).isprintable():
        raise ValueError("the key id or session token has a line break or an invisible character")
    return keys


@contextmanager
def _retrieving() -> Iterator[None]:
    """Raise CredentialServiceUnavailable for an outage, and another BotoCoreError for any other failure of the chain.

    The chain lets raw errors through, which would otherwise terminate the broker:

    - OSError: a token file or a program is missing.
    - ValueError: a program printed no JSON.
    - RuntimeError: the new keys have already expired.
    - KeyError, TypeError, AttributeError: an unexpected response, such as a proxy's page or a null.
    """
    try:
        yield
    except CredentialServiceUnavailable:
        raise
    except (BotoCoreError, ClientError) as error:
        if is_outage(error):
            raise CredentialServiceUnavailable(reason=error) from None
        if isinstance(error, ClientError):
            raise CredentialRetrievalError(provider="the chain", error_msg=str(parse_boto_error(error))) from None
        raise
    except (OSError, ValueError, RuntimeError, KeyError, TypeError, AttributeError) as error:
        raise CredentialRetrievalError(provider="the chain", error_msg=f"{type(error).__name__}: {error}") from None
    except ResponseParserError:  # its text quotes the response, which may contain a secret
        raise CredentialRetrievalError(provider="STS", error_msg="the response is not XML") from None
