"""Chooses the credentials for Azure Blob Storage and GCS, and expresses them as obstore's options.

A secret comes from a file or from workload identity. obstore fetches and renews the tokens, and reads the federated token
file of AKS again for each one. No message of this module quotes a file's content.
"""

import json
import os
import re
from pathlib import Path
from urllib.parse import parse_qs

from automq_broker.adapters.bucket.azure_gcs.location import AzureLocation, GcsLocation
from automq_broker.ports import BucketDenied

_ACCOUNT_KEY = re.compile(r"(?:[A-Za-z0-9+/]{4}){10,}(?:[A-Za-z0-9+/]{3}=|[A-Za-z0-9+/]{2}==)?")
_IN_CONNECTION_STRING = re.compile(r"(?:^|;)\s*(?:AccountKey|SharedAccessSignature)=([^;\s]+)")
_AZURE_IDENTITY = {
    "client_id": "AZURE_CLIENT_ID",
    "tenant_id": "AZURE_TENANT_ID",
    "federated_token_file": "AZURE_FEDERATED_TOKEN_FILE",
}
_OVERRIDING_VARIABLES = {
    AzureLocation: ("AZURE_ENCRYPTION_KEY", "AZURE_STORAGE_ENCRYPTION_KEY"),
    GcsLocation: (
        "GOOGLE_BEARER_TOKEN",
        "GOOGLE_SERVICE_ACCOUNT",
        "GOOGLE_SERVICE_ACCOUNT_KEY",
        "GOOGLE_SERVICE_ACCOUNT_PATH",
        "SERVICE_ACCOUNT",
    ),
}
"""Variables that obstore obeys whatever its options say."""


def credentials_file_of(location: AzureLocation | GcsLocation) -> Path | None:
    """Return the file with the secret, or None for workload identity. Raises BucketDenied if a variable would override it."""
    for name in _OVERRIDING_VARIABLES[type(location)]:
        if name in os.environ:
            raise BucketDenied(f"unset {name}: secrets come only from credentialsFile or from workload identity")
    if location.credentials_file is None and isinstance(location, GcsLocation):
        return Path(named) if (named := os.environ.get("GOOGLE_APPLICATION_CREDENTIALS")) else None
    return location.credentials_file


def azure_secret(path: Path, content: bytes) -> dict[str, str]:
    """Return the options for a file with an account key, a SAS token or a connection string. Raises BucketDenied."""
    secret = content.decode(errors="replace").strip().strip("\"'")
    if found := _IN_CONNECTION_STRING.search(secret):
        secret = found[1]
    if _ACCOUNT_KEY.fullmatch(secret):
        return {"credential_type": "access_key", "account_key": secret}
    token = secret.rpartition("?")[2]  # the portal also offers the token at the end of a URL
    if re.fullmatch(r"[!-~]+", token) and "sig" in parse_qs(token):
        return {"credential_type": "sas_token", "sas_key": token}
    raise BucketDenied(f"{path} holds neither an account key, a SAS token nor a connection string with one of them")


def azure_identity() -> dict[str, str]:
    """Return the options for workload identity on AKS. Raises BucketDenied if the pod has none.

    SAFETY: without `credential_type`, obstore would fall back to the identity of the node.
    """
    if missing := [name for name in _AZURE_IDENTITY.values() if not os.environ.get(name)]:
        raise BucketDenied(
            f"no credentials for Azure: the bucket URI has no credentialsFile, and workload identity lacks "
            f"{', '.join(missing)}. On AKS, give the pod the label azure.workload.identity/use=true, and its "
            "ServiceAccount the annotation azure.workload.identity/client-id"
        )
    options = {option: os.environ[name] for option, name in _AZURE_IDENTITY.items()}
    if not os.access(options["federated_token_file"], os.R_OK):
        raise BucketDenied(f"cannot read {options['federated_token_file']} (AZURE_FEDERATED_TOKEN_FILE)")
    # AKS ends the host with a slash, and obstore adds another.
    authority = os.environ.get("AZURE_AUTHORITY_HOST", "").rstrip("/") or "https://login.microsoftonline.com"
    return {"credential_type": "workload_identity", "authority_host": authority, **options}


def gcs_secret(path: Path, content: bytes) -> dict[str, str]:
    """Return the options for a file with a service account's key, or with gcloud's login. Raises BucketDenied."""
    try:
        found = json.loads(content)
    except ValueError:
        found = None
    match found:
        case {"type": "service_account", "private_key": str(), "private_key_id": str(), "client_email": str()}:
            return {"service_account_key": json.dumps(found)}
        case {"type": "authorized_user"}:
            return {"application_credentials": str(path)}
        case _:
            raise BucketDenied(f"{path} is not the JSON key of a Google service account")
