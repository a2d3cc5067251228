"""Builds the two clients of an S3 bucket: boto3 for control requests and obstore for object data.

boto3 resolves credentials (environment, profile, web identity, container, instance). obstore gets its credentials from
the same object, so a rotated role, token or key reaches both clients. `options` resolves what the location
leaves unset, and both clients get the result.

Retries are disabled in both clients. The engine decides what to retry, and a successful conditional write that a
library repeats would appear to have failed.
"""

import os
import re
from dataclasses import dataclass, field
from datetime import timedelta
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import boto3
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.loaders import Loader, create_loader
from botocore.session import Session, get_session
from obstore.store import S3Store

from automq_broker.adapters.bucket.s3.ca_reload import ReloadingStore
from automq_broker.adapters.bucket.s3.credential_services import limit_waits
from automq_broker.adapters.bucket.s3.credentials import RenewedCredentials
from automq_broker.adapters.bucket.s3.errors import translated
from automq_broker.adapters.bucket.s3.location import S3Location
from automq_broker.adapters.bucket.s3.options import addressing, resolve
from automq_broker.adapters.bucket.s3.region import region_of_environment
from automq_broker.adapters.process.io_threads import OBJECT_CONCURRENCY

if TYPE_CHECKING:
    from mypy_boto3_s3 import S3Client

CONTENT_TYPE = "application/octet-stream"
"""SAFETY: if a PUT without a content type breaks off after its headers, SeaweedFS 4.18 stores an empty object, even with a
checksum.
"""
_CONNECT_TIMEOUT_S = 5
_READ_TIMEOUT_S = 30
_METHODS_OF_A_FILE = ("assume-role", "assume-role-with-web-identity", "shared-credentials-file", "custom-process")


@dataclass(frozen=True, slots=True, kw_only=True)
class S3Clients:
    """The two S3 clients of a bucket: boto3 for control requests (`control`) and obstore for object data (`data`).

    Both are thread-safe and hide credentials in repr.
    """

    control: "S3Client"
    data: ReloadingStore
    credentials: RenewedCredentials
    location: S3Location = field(repr=False)
    """The resolved options, which both clients use."""
    endpoint: str
    """For messages: the URL that requests go to, without any user or password in it."""


def make_clients(
    location: S3Location,
    *,
    connections: int,
    data_timeout_s: float = OBJECT_CONCURRENCY.timeout_s,
    hashes_puts: bool = True,
) -> S3Clients:
    """Build both clients, without contacting the bucket.

    Raises BucketDenied if the credential chain finds nothing. The message names the sources that were searched.
    """
    with translated(f"s3://{location.bucket}"):
        core = get_session()
        loader = _loader(core.get_config_variable("data_path"))
        core.register_component("data_loader", loader)
        named_region = location.region or region_of_environment()
        credentials = RenewedCredentials(partial(_found_by_chain, loader, named_region, location.credentials_file))
        core.register_component("credential_provider", credentials)
        resolved = resolve(location, core)
        make_data_client = partial(_make_data_client, credentials, resolved, data_timeout_s, hashes_puts)
        return S3Clients(
            control=_make_control(core, resolved, connections),
            data=ReloadingStore(make_data_client, resolved.ca_file),
            credentials=credentials,
            location=resolved,
            endpoint=re.sub("//.*@", "//", str(resolved.endpoint)),
        )


@cache
def _loader(data_path: str | None) -> Loader:
    """Return a shared botocore loader. COST: each session would parse and keep megabytes of AWS service descriptions."""
    return create_loader(data_path)


def _found_by_chain(loader: Loader, region: str | None, file: Path | None) -> Credentials | None:
    """Resolve credentials in a new session, because a session reads its files only once.

    SAFETY: with `file`, only its default profile counts. If that has no credentials, the process's own identity must not
    be used in their place.
    """
    core = get_session()
    core.register_component("data_loader", loader)
    if region is not None:
        core.set_config_variable("region", region)
    if file is not None:
        for name, value in (("credentials_file", str(file)), ("config_file", os.devnull), ("profile", "default")):
            core.set_config_variable(name, value)
        if "default" not in core.available_profiles:
            raise ValueError("credentialsFile has no profile [default]")
    providers = limit_waits(core)
    if file is None:
        return core.get_credentials()
    providers[:] = [each for each in providers if each.METHOD in _METHODS_OF_A_FILE]
    if (found := core.get_credentials()) is None:
        raise ValueError("the profile [default] in credentialsFile has no credentials")
    return found


def _make_control(core: Session, location: S3Location, connections: int) -> "S3Client":
    verify: Any = False if location.insecure else (str(location.ca_file) if location.ca_file else None)
    fixed = addressing(location)
    # The signature covers the body's SHA-256: that is the end-to-end check which every S3 store knows.
    fixed["s3"]["payload_signing_enabled"] = True
    client = boto3.session.Session(botocore_session=core).client(
        "s3",
        region_name=location.region,
        endpoint_url=location.endpoint,
        verify=verify,
        config=Config(
            retries={"total_max_attempts": 1},
            connect_timeout=_CONNECT_TIMEOUT_S,
            read_timeout=_READ_TIMEOUT_S,
            max_pool_connections=connections,
            signature_version="s3v4",
            request_checksum_calculation="when_required",
            response_checksum_validation="when_required",
            tcp_keepalive=True,
            **fixed,
        ),
    )
    client.meta.events.register("before-parameter-build.s3", _follow_no_redirect)
    return client


def _follow_no_redirect(context: dict[str, Any], **_: Any) -> None:
    """Disable boto3's region redirects. obstore cannot follow them, and they never end behind a proxy that always
    redirects.
    """
    context["s3_redirect"]["redirected"] = True


def _make_data_client(
    credentials: RenewedCredentials,
    location: S3Location,
    timeout_s: float,
    hashes_puts: bool,
    authorities: bytes | None,
) -> S3Store:
    """SAFETY: obstore takes each option that is left out here from a variable, such as AWS_SKIP_SIGNATURE."""
    endpoint = str(location.endpoint)
    url = endpoint if location.path_style else endpoint.replace("://", f"://{location.bucket}.", 1)
    config: dict[str, Any] = {
        "region": location.region,
        "endpoint": url,
        "aws_endpoint_url_s3": url,  # this option takes precedence over the previous one
        "virtual_hosted_style_request": not location.path_style,
        "s3_express": False,
        "skip_signature": False,
        "request_payer": False,
        "conditional_put": "etag",
        "unsigned_payload": not hashes_puts,
    }
    if hashes_puts:
        config["checksum_algorithm"] = "SHA256"  # obstore computes this anyway, for the signature
    if location.sse is not None:
        config["server_side_encryption"] = location.sse
    if location.kms_key_id is not None:
        config["sse_kms_key_id"] = location.kms_key_id
    options: dict[str, Any] = {
        "allow_http": endpoint.startswith("http://"),
        "connect_timeout": timedelta(seconds=_CONNECT_TIMEOUT_S),
        "timeout": timedelta(seconds=timeout_s),
        "allow_invalid_certificates": location.insecure,
        "default_content_type": CONTENT_TYPE,
    }
    if authorities is not None:
        options["root_certificate"] = authorities
        options["disable_system_certificates"] = True
    return S3Store(
        location.bucket,
        config=config,  # type: ignore[arg-type]  # a TypedDict built key by key
        client_options=options,  # type: ignore[arg-type]
        retry_config={"max_retries": 0},
        credential_provider=credentials,
    )
