"""Translates the errors of the S3 client libraries into the broker's storage errors, without secrets in the messages.

The libraries are boto3 and obstore, and `ports.Bucket` defines the errors.

The original exceptions are dropped, not chained. Their texts contain signed requests, access key ids and whole response
bodies, which a traceback would print.
"""

import html
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from botocore import exceptions as boto
from obstore import exceptions as obs
from urllib3.exceptions import HTTPError

from automq_broker.kernel.errors import AutomqError, Corrupt
from automq_broker.ports import (
    BucketDenied,
    BucketMissing,
    BucketRateLimited,
    BucketUnavailable,
    NotFound,
    PreconditionFailed,
)

_STATUS = re.compile(r"status code: (\d{3})")
_CODE = re.compile(r"<Code>([A-Za-z0-9.]{1,80})</Code>")
_MESSAGE = re.compile(r"<Message>([^<]{1,300})</Message>")
_CERTIFICATE = re.compile(r"InvalidCertificate\(\s*(\w+)")
_INNERMOST = re.compile(r'(?:message|error): "([^"]{1,200})"')
_KEY_ID = re.compile(r"\b(?:AKIA|ASIA|AROA|AIDA)[A-Z0-9]{12,}\b")

_BARE_REDIRECT = "redirect without LOCATION"
"""obstore's text for a redirect to another region. It does not include the store's response."""

_BAD_CERTIFICATE = "InvalidCertificate"
_TRUST_HINT = (
    "the endpoint's certificate is checked against the first of these: caFile in the bucket URI, AWS_CA_BUNDLE, "
    "REQUESTS_CA_BUNDLE, SSL_CERT_FILE and the system's CAs"
)
_PROFILE_HINT = "it must begin with a profile such as [default], and be UTF-8 without a byte-order mark"
_FULL_HINT = (
    "the bucket is full: raise its quota or add storage; retention cannot free space, because it must write first. "
    "In a backup target, a lower --keep can"
)
_CONFLICTS = {"PreconditionFailed", "ConditionalRequestConflict"}
_TRANSIENT = {
    "BadDigest",
    "IncompleteBody",
    "InternalError",
    "InvalidPart",
    "NoSuchUpload",
    "OperationAborted",
    "RequestTimeout",
    "ServiceUnavailable",
    "SlowDown",
    "SlowDownRead",
    "SlowDownWrite",
    "Throttling",
    "ThrottlingException",
    "XAmzContentSHA256Mismatch",
}
"""Error codes that are retriable, although some stores send them with a 4xx status, even 404."""

_TRANSIENT_STATUS = {0, 408, 429, *range(500, 600)} - {501}
"""Retriable HTTP statuses. 0 means no response. 501 is excluded, because the store lacks the feature permanently."""

_NO_CREDENTIALS = (
    boto.NoCredentialsError,
    boto.PartialCredentialsError,
    boto.CredentialRetrievalError,
    boto.NoRegionError,
    boto.ProfileNotFound,
    boto.InvalidEndpointDiscoveryConfigurationError,
)


class UnnamedNotFound(NotFound):
    """Raised when S3 returns a 404 that does not say whether the bucket or the object is missing.

    This is the response to a HEAD, or a response from a proxy.
    """


class RegionRedirect(BucketDenied):
    """Raised when S3 responds with a redirect, as AWS does if the bucket is in another region."""


class MalformedAuthorization(BucketDenied):
    """Raised when S3 rejects a request's Authorization header, as MinIO does if it is signed for another region."""


class PartsRefused(BucketUnavailable):
    """Raised when S3 refuses to complete an upload from its parts, as R2 does if their sizes differ. Nothing was stored."""


_MISSING: dict[str, type[AutomqError]] = {"NoSuchKey": NotFound, "NoSuchBucket": BucketMissing}


@dataclass(frozen=True, slots=True, kw_only=True)
class ErrorResponse:
    """The status, code and message of an S3 error response, which are safe to show in logs and errors.

    `status` is 0 if there was no response.
    """

    status: int
    code: str
    message: str

    def __str__(self) -> str:
        words = (str(self.status) if self.status else "", self.code, self.message)
        return without_key_ids(" ".join(word for word in words if word))


def without_key_ids(text: str) -> str:
    """Return `text` with a placeholder for each access key id."""
    return _KEY_ID.sub("<access key id>", text)


@contextmanager
def translated(subject: str) -> Iterator[None]:
    """Translate any boto3 or obstore error inside the block into a port error that starts with `subject`."""
    try:
        yield
    except boto.ClientError as error:
        raise bucket_error(parse_boto_error(error), subject) from None
    except boto.BotoCoreError as error:
        reason = f"{subject}: {without_key_ids(str(error))}"
        if isinstance(error, boto.SSLError):
            raise BucketDenied(f"{reason}: {_TRUST_HINT}") from None
        if isinstance(error, boto.ConfigParseError):
            raise BucketDenied(f"{reason}: {_PROFILE_HINT}") from None
        if isinstance(error, _NO_CREDENTIALS):
            raise BucketDenied(reason) from None
        raise BucketUnavailable(reason) from None
    except HTTPError as error:  # boto3 lets some through while it reads a body, such as a damaged TLS record
        raise BucketUnavailable(f"{subject}: the response broke off: {type(error).__name__}") from None
    except (obs.BaseError, FileNotFoundError) as error:
        raise bucket_error(_parse_obstore_error(error), subject) from None


def bucket_error(response: ErrorResponse, subject: str) -> AutomqError:
    """Return the port error for an error response. ports.py says how callers handle each class."""
    text = f"{subject}: {response}"
    if response.code in _CONFLICTS or response.status == 412:
        return PreconditionFailed(text)
    is_full = response.code.endswith("QuotaExceeded") or response.status == 507  # like a full disk, even if it is a 403
    if (
        is_full
        or response.code in _TRANSIENT
        or (response.status in _TRANSIENT_STATUS and response.code != _BAD_CERTIFICATE)
    ):
        unavailable = PartsRefused if response.code == "InvalidPart" else BucketUnavailable
        kind = BucketRateLimited if response.status == 429 else unavailable
        return kind(f"{text}: {_FULL_HINT}" if is_full else text)
    if response.status == 404:
        return _MISSING.get(response.code, UnnamedNotFound)(text)
    if response.status == 409:
        return PreconditionFailed(text)
    if response.status == 416:
        return Corrupt(f"{text}: the object is shorter than its metadata says")
    denial = MalformedAuthorization if response.code == "AuthorizationHeaderMalformed" else BucketDenied
    return RegionRedirect(text) if 300 <= response.status < 400 else denial(text)


def parse_boto_error(error: boto.ClientError) -> ErrorResponse:
    """Return the response in one of boto3's errors."""
    found = error.response.get("Error", {})
    status = error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0)
    code = str(found.get("Code", ""))
    return ErrorResponse(
        status=status, code="" if code.isdigit() else code, message=str(found.get("Message", ""))[:300]
    )


def _parse_obstore_error(error: Exception) -> ErrorResponse:
    text = str(error)
    status, code, message = _STATUS.search(text), _CODE.search(text), _MESSAGE.search(text)
    if status is None and (certificate := _CERTIFICATE.search(text)) is not None:
        # A retry cannot fix a certificate, so this must not look like a temporary outage.
        return ErrorResponse(status=0, code=_BAD_CERTIFICATE, message=f"{certificate[1]}: {_TRUST_HINT}")
    if status is None and _BARE_REDIRECT in text:
        return ErrorResponse(status=301, code="PermanentRedirect", message="")
    return ErrorResponse(
        status=int(status[1]) if status else _status_of(error),
        code=code[1] if code else "",
        message=html.unescape(message[1]) if message else ("" if status else _transport_reason(text)),
    )


def _status_of(error: Exception) -> int:
    """Return the HTTP status that the exception's class implies, for responses without a body."""
    match error:
        case FileNotFoundError():
            return 404
        case obs.AlreadyExistsError() | obs.PreconditionError():
            return 412
        case obs.PermissionDeniedError():
            return 403
        case obs.UnauthenticatedError():
            return 401
        case _:
            return 0


def _transport_reason(text: str) -> str:
    """Return the error's first line without the request, and the innermost cause from the dump below it."""
    first, _, dump = text.partition("\n")
    causes = _INNERMOST.findall(dump)
    return ": ".join([first.rpartition(" - ")[2][:300], *causes[-1:]])
