"""Gives short timeouts to the services that issue AWS credentials, and tells their outages from their refusals."""

from http import HTTPStatus
from typing import Any, Final

from botocore import exceptions as boto
from botocore.config import Config
from botocore.credentials import ContainerProvider
from botocore.httpsession import URLLib3Session
from botocore.session import Session
from botocore.utils import ContainerMetadataFetcher

from automq_broker.adapters.bucket.s3.credential_process import limit_processes

_TIMEOUT_S: Final = 5
_STS_OUTAGES: Final = ("IDPCommunicationError", "Throttling", "ThrottlingException", "RequestLimitExceeded")
"""The error codes that STS sends with status 400, although a later request may succeed."""


class CredentialServiceUnavailable(boto.BotoCoreError):
    """Raised when STS or the container's credential agent is unreachable, overloaded or failing."""

    fmt = "the service for AWS credentials does not answer: {reason}"


def limit_waits(session: Session) -> list[Any]:
    """Make each source of the session's credentials try once, with a timeout. Return the chain's providers.

    By default, botocore waits minutes for STS. The instance metadata service already has a timeout of one second.
    """
    once = Config(connect_timeout=_TIMEOUT_S, read_timeout=_TIMEOUT_S, retries={"total_max_attempts": 1})
    session.set_default_client_config(once)
    providers = session.get_component("credential_provider").providers
    for provider in providers:
        if isinstance(provider, ContainerProvider):  # a private name, because botocore has no such setting
            vars(provider)["_fetcher"] = ContainerMetadataFetcher(_AgentSession(timeout=_TIMEOUT_S))
    return limit_processes(providers)


def is_outage(error: boto.BotoCoreError | boto.ClientError) -> bool:
    """Whether a lookup of credentials may succeed later, although nobody corrects anything."""
    if isinstance(error, boto.ClientError):
        status = error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0)
        return _is_transient(status) or error.response.get("Error", {}).get("Code") in _STS_OUTAGES
    is_unreachable = isinstance(error, boto.ConnectionError | boto.HTTPClientError | CredentialServiceUnavailable)
    return is_unreachable and not isinstance(error, boto.SSLError)


def _is_transient(status: int) -> bool:
    return status == HTTPStatus.TOO_MANY_REQUESTS or status >= HTTPStatus.INTERNAL_SERVER_ERROR


class _AgentSession(URLLib3Session):
    """The HTTP client for the agent of EKS Pod Identity or ECS. botocore reports all of its failures as one error."""

    def send(self, request: Any) -> Any:
        try:
            response = super().send(request)
        except boto.BotoCoreError as error:
            if is_outage(error):
                raise CredentialServiceUnavailable(reason=error) from None
            raise
        if _is_transient(response.status_code):
            raise CredentialServiceUnavailable(reason=f"status {response.status_code} from {request.url}")
        return response
