"""Checks the EC2 instances of unresponsive Kubernetes nodes, and detaches their WAL volumes by force.

It implements observe.nodes.cloud_instances.Provider.

It makes only short calls, with the operator's own identity (IRSA or EKS Pod Identity).
"""

import asyncio
import re
from functools import cache
from time import monotonic
from typing import Any, Final

import boto3
from botocore.config import Config
from botocore.exceptions import (
    BotoCoreError,
    ClientError,
    CredentialRetrievalError,
    NoCredentialsError,
    PartialCredentialsError,
)

from automq_operator.observe.nodes.cloud_instances import MachineState, ProviderError

_PROVIDER_ID: Final = re.compile(r"aws:///([a-z]+(?:-[a-z]+)+?-\d+)[a-z0-9-]*/(i-[0-9a-f]+)")
"""Captures the region and the instance id.

The rest of the zone name follows the region: a letter, or `-lax-1a` in a Local Zone.
"""
_CONFIG: Final = Config(connect_timeout=3, read_timeout=5, retries={"total_max_attempts": 2, "mode": "standard"})
_ENDED: Final = frozenset({"stopped", "terminated"})
_UNKNOWN: Final = frozenset({"InvalidInstanceID.NotFound", "InvalidInstanceID.Malformed"})
_NOT_ATTACHED: Final = frozenset({"IncorrectState", "InvalidAttachment.NotFound", "InvalidInstanceID.NotFound"})
_DETACH_PAUSE_S: Final = 10.0
"""The least time between two forced detaches of a volume. Reconciles repeat the step every second until it has worked."""

_BAD_KEYS: Final = frozenset(
    {"AuthFailure", "ExpiredToken", "InvalidClientTokenId", "RequestExpired", "SignatureDoesNotMatch"}
)
_NO_KEYS: Final = (NoCredentialsError, PartialCredentialsError, CredentialRetrievalError)


class Ec2:
    """The EC2 client for the instances of Kubernetes nodes. boto3 chooses the endpoint (AWS_ENDPOINT_URL_EC2)."""

    def __init__(self) -> None:
        self._detaches: dict[tuple[str, str], tuple[float, str]] = {}
        """The time and the error of recent forced detaches, by instance and volume."""

    async def state(self, machine: str, region: str | None, volume: str) -> MachineState:
        """See observe.nodes.cloud_instances.Provider."""
        return await asyncio.to_thread(self._state, machine, region, volume)

    def _state(self, machine: str, region: str | None, volume: str) -> MachineState:
        client, instance = _client_of(machine, region)
        try:
            answer = client.describe_instances(InstanceIds=[instance])
        except ClientError as error:
            if error.response["Error"]["Code"] in _UNKNOWN:
                return _without_machine(client, volume)
            raise _refusal(error) from error
        except BotoCoreError as error:
            raise _refusal(error) from error
        states = [each["State"]["Name"] for found in answer["Reservations"] for each in found["Instances"]]
        if not states:
            return _without_machine(client, volume)
        return MachineState.STOPPED if set(states) <= _ENDED else MachineState.ALIVE

    async def force_detach(self, machine: str, region: str | None, volume: str) -> None:
        """See observe.nodes.cloud_instances.Provider. A call soon after another one only repeats its result."""
        now, key = monotonic(), (machine, volume)
        self._detaches = {each: last for each, last in self._detaches.items() if now - last[0] < _DETACH_PAUSE_S}
        if key not in self._detaches:
            refusal = ""
            try:
                await asyncio.to_thread(_detach, machine, region, volume, is_dry_run=False)
            except ProviderError as error:
                refusal = str(error)
            self._detaches[key] = monotonic(), refusal
        if refusal := self._detaches[key][1]:
            raise ProviderError(refusal)

    async def check_detach(self, machine: str, region: str | None, volume: str) -> None:
        """See observe.nodes.cloud_instances.Provider."""
        await asyncio.to_thread(_detach, machine, region, volume, is_dry_run=True)


def _detach(machine: str, region: str | None, volume: str, *, is_dry_run: bool) -> None:
    client, instance = _client_of(machine, region)
    try:
        client.detach_volume(VolumeId=volume, InstanceId=instance, Force=True, DryRun=is_dry_run)
    except ClientError as error:
        if error.response["Error"]["Code"] not in {"DryRunOperation", *_NOT_ATTACHED}:
            raise _refusal(error) from error
    except BotoCoreError as error:
        raise _refusal(error) from error


def _without_machine(client: Any, volume: str) -> MachineState:
    """Return the state of an instance that EC2 does not know.

    SAFETY: the account or region may be wrong, so the instance counts as gone only if its volume exists there and is
    detached.
    """
    if not volume.startswith("vol-"):
        return MachineState.ALIVE
    try:
        found = client.describe_volumes(VolumeIds=[volume])["Volumes"]
    except (ClientError, BotoCoreError) as error:
        raise _refusal(error) from error
    is_free = len(found) == 1 and found[0]["State"] == "available"
    return MachineState.GONE if is_free else MachineState.ALIVE


def _client_of(machine: str, region: str | None) -> tuple[Any, str]:
    match = _PROVIDER_ID.fullmatch(machine)
    if match is None:
        raise ProviderError(f"{machine!r} is not the provider id of an EC2 instance")
    try:
        return _client(region or match[1]), match[2]
    except BotoCoreError as error:
        raise _refusal(error) from error


def _refusal(error: ClientError | BotoCoreError) -> ProviderError:
    """Convert an EC2 error, without its encoded authorization message.

    After a credentials error, the next call reloads them.
    """
    if isinstance(error, BotoCoreError):
        if isinstance(error, _NO_KEYS):
            _client.cache_clear()
        return ProviderError(f"EC2: {error}")
    code = error.response["Error"]["Code"]
    if code in _BAD_KEYS:
        _client.cache_clear()
    words = error.response["Error"].get("Message", "").partition(" Encoded authorization failure message")[0]
    return ProviderError(f"EC2: {error.operation_name}: {code}: {words}")


@cache
def _client(region: str) -> Any:
    return boto3.session.Session().client("ec2", region_name=region, config=_CONFIG)
