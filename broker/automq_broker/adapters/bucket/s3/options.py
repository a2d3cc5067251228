"""Resolves the options that an S3 bucket's URI leaves unset, once for both clients.

boto3 and obstore each read the environment, but not the same variables, and not in the same order. So `clients` gives
both of them every option explicitly. The URI comes first, and then:

| Option     | Sources, in order                                                                        |
|------------|------------------------------------------------------------------------------------------|
| Region     | AWS_DEFAULT_REGION, AWS_REGION, the profile, us-east-1                                   |
| Endpoint   | boto3's rules: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, the profile, the region's endpoint |
| CAs        | AWS_CA_BUNDLE, the profile, REQUESTS_CA_BUNDLE, SSL_CERT_FILE, the system's file         |
| Encryption | AWS_SERVER_SIDE_ENCRYPTION and AWS_SSE_KMS_KEY_ID, which obstore always obeys            |
"""

import ipaddress
import os
from dataclasses import replace
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from botocore import UNSIGNED
from botocore.config import Config
from botocore.exceptions import BotoCoreError
from botocore.httpsession import get_cert_path
from botocore.session import Session

from automq_broker.adapters.bucket.s3.location import ENCRYPTIONS, S3Location
from automq_broker.adapters.bucket.s3.region import region_of_environment
from automq_broker.ports import BucketDenied

_DEFAULT_REGION = "us-east-1"
_SYSTEM_CA_FILES = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian, Ubuntu, Alpine
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",  # Fedora, RHEL, Amazon Linux
    "/etc/ssl/ca-bundle.pem",  # SUSE
    "/etc/ssl/cert.pem",  # macOS
)


def resolve(location: S3Location, session: Session) -> S3Location:
    """Return `location` with its region, endpoint, addressing style, CAs and encryption. It connects to nothing.

    Raises BucketDenied for a variable with an unusable value, and boto3's errors.
    """
    region = location.region or region_of_environment() or session.get_config_variable("region") or _DEFAULT_REGION
    location = _with_endpoint(replace(location, region=region), session)
    location = replace(location, ca_file=_ca_file(location, session))
    return _with_encryption(location)


def addressing(location: S3Location) -> dict[str, Any]:
    """Return boto3's Config options for the address of a request. No variable or profile changes a known endpoint."""
    s3 = {"addressing_style": "path" if _needs_path_style(location) else "virtual"}
    if location.endpoint is None:
        return {"s3": s3}
    return {"s3": {**s3, "use_accelerate_endpoint": False}, "use_fips_endpoint": False, "use_dualstack_endpoint": False}


def _with_endpoint(location: S3Location, session: Session) -> S3Location:
    """Take the endpoint and the addressing style from the URL that boto3 builds for an object.

    `meta.endpoint_url` follows older rules, and names a different host for FIPS in us-east-1.
    """
    unsigned = Config(signature_version=UNSIGNED, **addressing(location))  # this client needs no credentials
    try:
        client: Any = session.create_client(
            "s3", region_name=location.region, endpoint_url=location.endpoint, config=unsigned
        )
    except BotoCoreError:
        raise  # some are ValueErrors too, such as the one for an invalid region
    except ValueError:  # its text has the URL, which may contain a password
        raise BucketDenied(
            "the S3 endpoint is not a URL such as http://host:port or https://host:port. It is the first of these: "
            "endpoint in the bucket URI, AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, the AWS profile"
        ) from None
    url = client.generate_presigned_url("get_object", Params={"Bucket": location.bucket, "Key": "k"})
    parts = urlsplit(url)
    path = parts.path.removesuffix("/k")
    if path.endswith(f"/{location.bucket}"):
        endpoint = f"{parts.scheme}://{parts.netloc}{path.removesuffix(f'/{location.bucket}')}"
        return replace(location, endpoint=endpoint, path_style=True)
    host = parts.netloc.removeprefix(f"{location.bucket}.")
    location = replace(location, endpoint=f"{parts.scheme}://{host}{path}")
    return replace(location, path_style=_needs_path_style(location))


def _needs_path_style(location: S3Location) -> bool:
    """Whether path-style addressing is configured or required: dotted names break TLS, and IP addresses have no subdomains."""
    if location.path_style or "." in location.bucket:
        return True
    host = urlsplit(location.endpoint or "").hostname or ""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return host == "localhost"
    return True


def _ca_file(location: S3Location, session: Session) -> Path | None:
    """Return the file with all CAs to trust. Without a file, each library would use a list of its own."""
    if location.ca_file is not None:
        return location.ca_file
    if bundle := session.get_config_variable("ca_bundle"):
        return _existing("ca_bundle (AWS_CA_BUNDLE)", bundle)
    if location.insecure or str(location.endpoint).startswith("http://"):
        return None
    for variable in ("REQUESTS_CA_BUNDLE", "SSL_CERT_FILE"):
        if bundle := os.environ.get(variable):
            return _existing(variable, bundle)
    own_bundle_of_boto3 = get_cert_path(True)
    return Path(next(filter(os.path.isfile, _SYSTEM_CA_FILES), str(own_bundle_of_boto3)))


def _existing(source: str, file: str) -> Path:
    if not Path(file).is_file():
        raise BucketDenied(f"{source} is {file!r}: no such file")
    return Path(file)


def _with_encryption(location: S3Location) -> S3Location:
    sse = location.sse or os.environ.get("AWS_SERVER_SIDE_ENCRYPTION")
    if sse is None:
        return location
    if sse not in ENCRYPTIONS:
        raise BucketDenied(f"AWS_SERVER_SIDE_ENCRYPTION is {sse!r}; allowed are {', '.join(ENCRYPTIONS)}")
    return replace(location, sse=sse, kms_key_id=location.kms_key_id or os.environ.get("AWS_SSE_KMS_KEY_ID"))
