"""The operator's EC2 client, against a fake EC2 endpoint on loopback."""

import asyncio
from collections.abc import Iterator
from functools import cache
from typing import Any

import boto3
import pytest
from automq_operator.observe.nodes.cloud_instances import MachineState, ProviderError
from automq_operator.platforms.kubernetes.api import ec2
from automq_operator.platforms.kubernetes.api.ec2 import Ec2
from botocore.exceptions import ClientError
from moto.server import ThreadedMotoServer

ZONE = "eu-central-1a"


@pytest.fixture
def cloud(monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """A second EC2 client for the same account, which tests use to change instances."""
    server = ThreadedMotoServer("127.0.0.1", 0)
    server.start()
    _, port = server.get_host_and_port()
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "test")
    monkeypatch.setenv("AWS_ENDPOINT_URL_EC2", f"http://127.0.0.1:{port}")
    ec2._client.cache_clear()
    yield boto3.client("ec2", region_name="eu-central-1")
    ec2._client.cache_clear()
    server.stop()


def made(cloud: Any) -> tuple[str, str]:
    instance = cloud.run_instances(ImageId="ami-12c6146b", MinCount=1, MaxCount=1)["Instances"][0]["InstanceId"]
    volume = cloud.create_volume(AvailabilityZone=ZONE, Size=1)["VolumeId"]
    return instance, volume


def state(instance: str, volume: str) -> MachineState:
    return asyncio.run(Ec2().state(f"aws:///{ZONE}/{instance}", None, volume))


@pytest.mark.thorough
def test_a_machine_is_dead_when_it_is_stopped_or_terminated_and_not_before(cloud: Any) -> None:
    instance, volume = made(cloud)
    assert state(instance, volume) is MachineState.ALIVE
    cloud.stop_instances(InstanceIds=[instance])
    assert state(instance, volume) is MachineState.STOPPED
    cloud.terminate_instances(InstanceIds=[instance])
    assert state(instance, volume) is MachineState.STOPPED


@pytest.mark.thorough
def test_unknown_machine_is_gone_only_if_its_volume_is_known_and_detached(cloud: Any) -> None:
    instance, volume = made(cloud)
    unknown = "i-0123456789abcdef0"
    assert state(unknown, volume) is MachineState.GONE
    assert state(unknown, "") is MachineState.ALIVE
    cloud.attach_volume(Device="/dev/sdf", InstanceId=instance, VolumeId=volume)
    assert state(unknown, volume) is MachineState.ALIVE
    with pytest.raises(ProviderError):
        state(unknown, "vol-0123456789abcdef0")


@pytest.mark.parametrize(
    ("zone", "region"),
    [
        ("eu-central-1a", "eu-central-1"),
        ("us-west-2-lax-1a", "us-west-2"),
        ("us-east-1-wl1-bos-wlz-1", "us-east-1"),
        ("us-gov-east-1b", "us-gov-east-1"),
        ("eusc-de-east-1a", "eusc-de-east-1"),
    ],
)
def test_the_region_is_what_a_zones_name_begins_with(zone: str, region: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ec2, "_client", lambda name: name)
    assert ec2._client_of(f"aws:///{zone}/i-0123456789abcdef0", None) == (region, "i-0123456789abcdef0")


class Refuses:
    """An EC2 client that lacks the permission and raises EC2's error."""

    def __init__(self, code: str) -> None:
        self.code = code

    def describe_instances(self, **_: Any) -> Any:
        message = (
            "You are not authorized. User: role/x is not authorized. Encoded authorization failure message: aGVsbG8"
        )
        raise ClientError({"Error": {"Code": self.code, "Message": message}}, "DescribeInstances")


def test_refusal_quotes_ec2_and_expired_credentials_are_reloaded(monkeypatch: pytest.MonkeyPatch) -> None:
    made = []

    @cache
    def client(region: str) -> Refuses:
        made.append(region)
        return Refuses("UnauthorizedOperation" if len(made) == 1 else "AuthFailure")

    monkeypatch.setattr(ec2, "_client", client)
    for _ in range(2):
        with pytest.raises(ProviderError) as caught:
            state("i-0123456789abcdef0", "")
        assert str(caught.value) == (
            "EC2: DescribeInstances: UnauthorizedOperation: You are not authorized. User: role/x is not authorized."
        )
    client.cache_clear()
    for _ in range(2):
        with pytest.raises(ProviderError, match="AuthFailure"):
            state("i-0123456789abcdef0", "")
    assert len(made) == 3


@pytest.mark.parametrize("machine", ["", "gce://project/zone/name", "aws:///eu-central-1a/fargate-10.0.0.1"])
def test_ec2_cannot_prove_another_providers_machine_dead(machine: str) -> None:
    with pytest.raises(ProviderError, match="not the provider id of an EC2 instance"):
        asyncio.run(Ec2().state(machine, None, ""))


def test_unresponsive_endpoint_proves_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "test")
    monkeypatch.setenv("AWS_ENDPOINT_URL_EC2", "http://127.0.0.1:9")
    ec2._client.cache_clear()
    with pytest.raises(ProviderError):
        state("i-0123456789abcdef0", "")
    ec2._client.cache_clear()


@pytest.mark.thorough
def test_a_forced_detach_frees_the_volume_and_its_dry_run_does_not(cloud: Any) -> None:
    instance, volume = made(cloud)
    cloud.attach_volume(Device="/dev/sdf", InstanceId=instance, VolumeId=volume)
    states = []
    for call in (Ec2().check_detach, Ec2().force_detach, Ec2().force_detach):
        asyncio.run(call(f"aws:///{ZONE}/{instance}", None, volume))
        states.append(cloud.describe_volumes(VolumeIds=[volume])["Volumes"][0]["State"])
    assert states == ["in-use", "available", "available"]
