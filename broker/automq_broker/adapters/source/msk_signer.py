"""Finds the AWS credentials of an IAM login, and signs tokens for Amazon MSK with AWS's library. All calls block."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Any

from aws_msk_iam_sasl_signer import MSKAuthTokenProvider  # type: ignore[import-untyped]
from botocore.credentials import (
    AssumeRoleCredentialFetcher,
    CredentialProvider,
    Credentials,
    DeferredRefreshableCredentials,
)
from botocore.session import Session

from automq_broker.adapters.bucket.s3.credential_services import limit_waits
from automq_broker.adapters.bucket.s3.credentials import RenewedCredentials
from automq_broker.adapters.bucket.s3.errors import translated
from automq_broker.kernel.errors import AutomqError
from automq_broker.link.source import LINK_CLIENT_ID, SourceLoginFailed


class Signer(CredentialProvider):
    """Signs with the identity that a login's JAAS options name, or else with the one of AWS's default chain.

    The library's own lookups would call STS for each token, without a timeout. These credentials are kept, and
    renewed in the background. Both methods raise SourceLoginFailed.
    """

    def __init__(self, options: Mapping[str, str], region: str) -> None:
        super().__init__()
        with _reported():
            self._credentials = RenewedCredentials(partial(_find, options, region))

    def token(self, region: str) -> str:
        """Return a new token, which is valid for 15 minutes."""
        with _reported():
            return str(MSKAuthTokenProvider.generate_auth_token_from_credentials_provider(region, self)[0])

    def load(self) -> Any:
        """Return the current keys: botocore's provider interface."""
        return self._credentials.get_frozen_credentials()


def _find(options: Mapping[str, str], region: str) -> Credentials | None:
    session = Session(profile=options.get("awsProfileName") or None)
    session.set_config_variable("region", options.get("awsStsRegion") or region)
    limit_waits(session)
    if key_id := options.get("awsRoleAccessKeyId"):
        session.set_credentials(key_id, options["awsRoleSecretAccessKey"], options.get("awsRoleSessionToken") or None)
    own = session.get_credentials()
    if own is None or not options.get("awsRoleArn"):
        return own
    arguments = {"RoleSessionName": options.get("awsRoleSessionName") or LINK_CLIENT_ID}
    if external_id := options.get("awsRoleExternalId"):
        arguments["ExternalId"] = external_id
    role = AssumeRoleCredentialFetcher(session.create_client, own, options["awsRoleArn"], arguments)
    return DeferredRefreshableCredentials(role.fetch_credentials, "assume-role")


@contextmanager
def _reported() -> Iterator[None]:
    subject = "the broker has no usable AWS credentials"
    try:
        with translated(subject):
            yield
    except AutomqError as error:
        raise SourceLoginFailed(" ".join(str(error).split())) from None
    except ValueError:
        raise SourceLoginFailed(f"{subject}: a key is empty") from None
