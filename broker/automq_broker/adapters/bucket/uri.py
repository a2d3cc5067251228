"""Parses a bucket URI and opens the bucket.

    ./data/bucket, /var/lib/bucket, file:///var/lib/bucket        a directory
    s3://bucket/prefix?region=eu-west-1&endpoint=https://…        an S3 bucket
    0@s3://bucket?region=…&endpoint=…&pathStyle=true              the same in AutoMQ's syntax, with a bucket id
    az://container/prefix?account=name                            an Azure Blob container
    gs://bucket/prefix                                            a GCS bucket

A URI must not contain credentials, because URIs are logged and displayed. They come from the file that
`credentialsFile` names. Without it, S3 uses boto3's default chain (environment, profile, web identity, container,
instance), whatever `authType` says, and the other stores use workload identity.
"""

import os
import re
from dataclasses import dataclass
from difflib import get_close_matches
from pathlib import Path
from typing import Any
from urllib.parse import SplitResult, parse_qsl, unquote, urlsplit

from automq_broker.adapters.bucket.azure_gcs.location import AzureLocation, GcsLocation
from automq_broker.adapters.bucket.directory.bucket import DirectoryBucket
from automq_broker.adapters.bucket.s3.location import ENCRYPTIONS, S3Location
from automq_broker.adapters.process.io_threads import OBJECT_CONCURRENCY, BucketConcurrency
from automq_broker.contract.text import is_utf16
from automq_broker.kernel.errors import Refused
from automq_broker.ports import Bucket

_BUCKET_ID = re.compile(r"(-?\d+)@(.*)", re.DOTALL)
_SCHEME_TYPO = re.compile(r"(?:s3a?|az|gs|file|https?)(?::(?!//)|//)", re.IGNORECASE)
"""Typos such as s3:/bucket or s3//bucket. Read as a path, they would silently put all data in a new local directory."""
_BUCKET_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{1,253}[A-Za-z0-9]")
_DIRECTORY_BUCKETS = ("--x-s3", "--xa-s3")
"""Name suffixes that AWS reserves for directory buckets and their access points."""
_AZURE_ACCOUNT = re.compile(r"[a-z0-9]{3,24}")
_AZURE_CONTAINER = re.compile(r"(?=.{3,63}$)[a-z0-9]+(?:-[a-z0-9]+)*")
_GCS_BUCKET = re.compile(r"[a-z0-9][a-z0-9._-]{1,220}[a-z0-9]")
_ENDPOINT_WITH_PATH = re.compile(r"https?://(?P<host>[\w.-]+|\[[0-9a-f:]+\])(?::\d{1,5})?(?:/[\w.-]+)*/?", re.ASCII)
_LOOPBACK = re.compile(r"localhost|127(?:\.\d+){3}|\[::1\]")
_SECRET_KEYS = {
    *("accesskey", "secretkey", "accesskeyid", "secretaccesskey", "sessiontoken", "token", "password"),
    *("accountkey", "sastoken", "sig"),
}
_FORMS = "a path, file:///path, s3://bucket, az://container?account=name and gs://bucket"
_AUTH_TYPES = ("instance", "static")

QUERY_KEYS = {
    "region": "region of the bucket; default: boto3's (AWS_REGION, the profile)",
    "endpoint": "URL of an S3-compatible service; default: AWS",
    "pathStyle": "true: put the bucket's name in the path, not in the host name; default false",
    "sse": "server-side encryption: AES256, aws:kms or aws:kms:dsse; default: the bucket's own",
    "kmsKeyId": "key for sse=aws:kms; default: the account's",
    "credentialsFile": "AWS credentials file whose profile `default` is used; default: boto3's default chain",
    "caFile": "PEM file with the certificate authorities to trust instead of the system's",
    "insecure": "true: do not verify the endpoint's certificate (for tests only); default false",
    "authType": "accepted because AutoMQ writes it (instance, static); boto3's default chain is used either way",
}
"""Every query key of s3:// with its meaning; the configuration page is generated from it."""

GCS_QUERY_KEYS = {
    "credentialsFile": "file with the secret, which is read again when it changes; default: workload identity",
    "endpoint": "URL of the service; default: the public cloud's",
    "caFile": "PEM file with certificate authorities to trust besides the system's",
    "insecure": "true: allow http:// beyond loopback, and do not verify certificates (for tests only); default false",
}
AZURE_QUERY_KEYS = {"account": "name of the storage account; required, and only for az://", **GCS_QUERY_KEYS}


@dataclass(frozen=True, slots=True, kw_only=True)
class DirectoryLocation:
    """The path of a local directory that is used in place of an S3 bucket."""

    path: Path


def parse_bucket_uri(uri: str) -> DirectoryLocation | S3Location | AzureLocation | GcsLocation:
    """Parse a bucket URI. Relative paths stay relative to the working directory.

    Raises Refused with one line that says what is wrong and what is allowed. The message never repeats a secret.
    """
    numbered = _BUCKET_ID.fullmatch(uri.strip())
    plain = numbered[2] if numbered else uri.strip()
    if re.search(r",\s*-?\d+@\w+://", plain):
        raise Refused("several buckets in one URI: this program keeps its data in one bucket")
    scheme = plain.partition("://")[0].lower() if "://" in plain else ""
    if _SCHEME_TYPO.match(plain):
        shown = plain.partition("?")[0]  # a query may hold credentials
        form = f"{plain[:2].lower() if plain[:2].lower() in ('az', 'gs') else 's3'}://bucket"
        raise Refused(f"bucket URI {shown!r}: write {form} or file:///path; a directory of that name is ./{shown}")
    match scheme:
        case "" if plain:
            return DirectoryLocation(path=Path(plain).expanduser())
        case "file":
            return _parse_file(plain)
        case "s3":
            return _parse_s3(plain)
        case "az" | "gs":
            return _parse_azure_or_gcs(urlsplit(plain))
        case "":
            raise Refused(f"an empty bucket URI; allowed are {_FORMS}")
        case _:
            raise Refused(f"bucket URI with the scheme {scheme!r}; allowed are {_FORMS}")


def open_bucket(uri: str, lanes: BucketConcurrency = OBJECT_CONCURRENCY, *, hashes_puts: bool = True) -> Bucket:
    """Open the bucket that `uri` names. A directory is created; a remote bucket is not contacted yet.

    boto3 and obstore are imported only if needed. Raises Refused for a bad URI, and BucketDenied without credentials.

    Without `hashes_puts`, S3 cannot verify what it receives, so the caller must check what it reads back.
    """
    location = parse_bucket_uri(uri)
    if isinstance(location, DirectoryLocation):
        return DirectoryBucket(location.path)
    if not isinstance(location, S3Location):
        from automq_broker.adapters.bucket.azure_gcs.bucket import AzureGcsBucket  # noqa: PLC0415 - loads obstore

        return AzureGcsBucket(location, lanes)
    from automq_broker.adapters.bucket.s3.bucket import open_s3_bucket  # noqa: PLC0415 - 40 MiB that a directory never needs

    return open_s3_bucket(location, lanes=lanes, hashes_puts=hashes_puts)


def _parse_file(uri: str) -> DirectoryLocation:
    parts = urlsplit(uri)
    if parts.netloc not in ("", "localhost"):
        raise Refused(f"file URI with a host; for a relative path write the path alone, else file:///{parts.netloc}…")
    if parts.query or parts.fragment:
        raise Refused("a file URI takes no options after ? or #")
    if not parts.path.strip("/"):
        raise Refused("file URI without a path")
    return DirectoryLocation(path=Path(unquote(parts.path)))


def _parse_s3(uri: str) -> S3Location:
    parts = urlsplit(uri)
    if "@" in parts.netloc:
        raise Refused("credentials in a bucket URI: give them by environment, profile or role instead")
    if not _BUCKET_NAME.fullmatch(parts.netloc):
        raise Refused(f"s3 URI with the bucket name {parts.netloc!r}: 3 or more letters, digits, dots or hyphens")
    if parts.netloc.endswith(_DIRECTORY_BUCKETS):
        raise Refused(
            f"s3://{parts.netloc} is a directory bucket (S3 Express One Zone): it lists keys without an order, "
            "so nothing could be found again. Name a general purpose bucket"
        )
    prefix = _prefix(parts)
    options = _options(parts.query, QUERY_KEYS, "by environment, profile or role")
    _choice(options, "authType", _AUTH_TYPES)
    if options.get("kmsKeyId") and not options.get("sse", "").startswith("aws:kms"):
        raise Refused("kmsKeyId in the bucket URI needs sse=aws:kms")
    endpoint = options.get("endpoint")
    if endpoint is not None and not re.match(r"https?://[^/@?#]+/?$", endpoint):
        raise Refused(f"endpoint={endpoint!r} in the bucket URI: http://host:port or https://host:port is allowed")
    return S3Location(
        bucket=parts.netloc,
        prefix=prefix,
        region=options.get("region"),
        endpoint=endpoint.rstrip("/") if endpoint else None,
        path_style=_flag(options, "pathStyle"),
        sse=_choice(options, "sse", ENCRYPTIONS),
        kms_key_id=options.get("kmsKeyId"),
        credentials_file=_existing("credentialsFile", options.get("credentialsFile")),
        ca_file=_readable(options.get("caFile")),
        insecure=_flag(options, "insecure"),
    )


def _parse_azure_or_gcs(parts: SplitResult) -> AzureLocation | GcsLocation:
    is_azure = parts.scheme == "az"
    if "@" in parts.netloc:
        raise Refused(f"@ in a bucket URI: credentials go into credentialsFile; allowed are {_FORMS}")
    options = _options(parts.query, AZURE_QUERY_KEYS if is_azure else GCS_QUERY_KEYS, "in credentialsFile")
    prefix = _prefix(parts)
    if not prefix.isprintable():
        raise Refused(f"{parts.scheme} URI with the prefix {prefix!r}: no control characters")
    common: dict[str, Any] = {
        "bucket": parts.netloc,
        "prefix": prefix,
        "credentials_file": _existing("credentialsFile", options.get("credentialsFile")),
        "ca_file": _readable(options.get("caFile")),
        "insecure": _flag(options, "insecure"),
    }
    if not is_azure:
        if not _GCS_BUCKET.fullmatch(parts.netloc):
            raise Refused(f"gs URI with the bucket name {parts.netloc!r}: 3 or more of a-z, 0-9, dots, _ or hyphens")
        return GcsLocation(endpoint=_protected_endpoint(options, "https://storage.googleapis.com"), **common)
    if not _AZURE_CONTAINER.fullmatch(parts.netloc):
        raise Refused(
            f"az URI with the container name {parts.netloc!r}: 3 to 63 of a-z, 0-9 and single hyphens, "
            "as in az://container?account=name"
        )
    if not _AZURE_ACCOUNT.fullmatch(account := options.get("account", "")):
        raise Refused("an az URI needs the storage account, 3 to 24 of a-z and 0-9: az://container?account=name")
    endpoint = _protected_endpoint(options, f"https://{account}.blob.core.windows.net")
    return AzureLocation(account=account, endpoint=endpoint, **common)


def _protected_endpoint(options: dict[str, str], default: str) -> str:
    """Return the endpoint of Azure or GCS. It needs TLS, because requests carry bearer tokens and no checksums."""
    endpoint = options.get("endpoint", default)
    if (found := _ENDPOINT_WITH_PATH.fullmatch(endpoint)) is None:
        raise Refused("endpoint in the bucket URI: https://host:port/path is allowed, without a user or a query")
    if endpoint.startswith("http://"):
        if "credentialsFile" not in options:
            raise Refused(
                "an http:// endpoint needs credentialsFile: tokens of workload identity are sent only over TLS"
            )
        if not (_LOOPBACK.fullmatch(found["host"]) or _flag(options, "insecure")):
            raise Refused(
                f"endpoint={endpoint!r} in the bucket URI: only TLS protects data on its way to this store. "
                "Use https://, or add insecure=true for a test"
            )
    return endpoint.rstrip("/")


def _prefix(parts: SplitResult) -> str:
    prefix = unquote(parts.path).strip("/")
    if any(part in ("", ".", "..") for part in prefix.split("/")) and prefix:
        raise Refused(f"{parts.scheme} URI with the prefix {prefix!r}: no empty parts, no dots")
    return prefix


def _options(query: str, allowed: dict[str, str], credentials_hint: str) -> dict[str, str]:
    options: dict[str, str] = {}
    for key, value in parse_qsl(query, keep_blank_values=True):
        if key.lower().replace("_", "").replace("-", "") in _SECRET_KEYS:
            raise Refused(f"{key} in a bucket URI: give credentials {credentials_hint} instead")
        if key not in allowed:
            raise Refused(
                f"unknown {key!r} in the bucket URI; {_nearest(key, allowed)}allowed are {', '.join(allowed)}"
            )
        if key in options:
            raise Refused(f"{key} appears twice in the bucket URI")
        if not value:
            raise Refused(f"{key} in the bucket URI has no value: {allowed[key]}")
        options[key] = value
    return options


def _nearest(key: str, allowed: dict[str, str]) -> str:
    by_lower = {known.lower(): known for known in allowed}
    found = get_close_matches(key.lower(), by_lower, n=1)
    return f"did you mean {by_lower[found[0]]!r}? " if found else ""


def _flag(options: dict[str, str], key: str) -> bool:
    value = options.get(key, "false").lower()
    if value not in ("true", "false"):
        raise Refused(f"{key}={value!r} in the bucket URI: true and false are allowed")
    return value == "true"


def _choice(options: dict[str, str], key: str, allowed: tuple[str, ...]) -> str | None:
    value = options.get(key)
    if value is not None and value not in allowed:
        raise Refused(f"{key}={value!r} in the bucket URI: allowed are {', '.join(allowed)}")
    return value


def _existing(key: str, value: str | None) -> Path | None:
    if value is None:
        return None
    path = Path(value).expanduser()
    if not os.path.isfile(path):
        # The value of credentialsFile may be the secret itself, by mistake.
        raise Refused(f"{key if key == 'credentialsFile' else f'{key}={value!r}'} in the bucket URI: no such file")
    return path


def _readable(value: str | None) -> Path | None:
    path = _existing("caFile", value)
    if path is not None and is_utf16(path.read_bytes()):
        raise Refused(f"caFile={value!r} in the bucket URI is saved in UTF-16: save it in UTF-8")
    return path
