"""The address and connection options of an S3 bucket."""

from dataclasses import dataclass
from pathlib import Path

ENCRYPTIONS = ("AES256", "aws:kms", "aws:kms:dsse")


@dataclass(frozen=True, slots=True, kw_only=True)
class S3Location:
    """The address and connection options of an S3 bucket. `prefix` has no slash at either end; "" is the whole bucket."""

    bucket: str
    prefix: str = ""
    region: str | None = None
    endpoint: str | None = None
    path_style: bool = False
    sse: str | None = None
    kms_key_id: str | None = None
    credentials_file: Path | None = None
    ca_file: Path | None = None
    insecure: bool = False
