"""Tests requests and starts while STS or the agent of EKS Pod Identity hangs, fails or refuses."""

import asyncio
import json
import threading
import time
from datetime import UTC, datetime, timedelta

import pytest
from automq_broker.adapters.bucket.s3 import credential_services, credentials
from automq_broker.adapters.bucket.uri import open_bucket
from automq_broker.assembly import bucket as assembly
from automq_broker.kernel.errors import Refused
from automq_broker.ports import BucketDenied, BucketUnavailable
from botocore.credentials import RefreshableCredentials
from botocore.exceptions import ReadTimeoutError
from botocore.utils import ContainerMetadataFetcher
from fakes.storage.faulty_s3 import faulty_s3
from fakes.storage.recording_server import confine_aws, recording_server

DUE_S = 240
"""A lifetime at which keys are valid, but due for renewal."""


class Service:
    """STS or the agent. `name` is the id of the keys that it issues, after `may_answer` is set."""

    def __init__(self, kind, server):
        self.kind = kind
        self.server = server
        self.name = "FIRST"
        self.status = 200
        self.was_asked = threading.Event()
        self.may_answer = threading.Event()
        self.may_answer.set()
        server.respond = self._respond

    def _respond(self):
        self.was_asked.set()
        self.may_answer.wait(60)
        if self.status != 200:
            return self.status, b"<ErrorResponse><Error><Code>Failure</Code></Error></ErrorResponse>"
        expiry = datetime.now(UTC) + timedelta(seconds=DUE_S)
        keys = {"AccessKeyId": self.name, "SecretAccessKey": "secret", "Expiration": expiry.isoformat()}
        if self.kind == "agent":
            return 200, json.dumps(keys | {"Token": "token"}).encode()
        body = "".join(f"<{name}>{value}</{name}>" for name, value in (keys | {"SessionToken": "token"}).items())
        for element in ("Credentials", "AssumeRoleWithWebIdentityResult", "AssumeRoleWithWebIdentityResponse"):
            body = f"<{element}>{body}</{element}>"
        return 200, body.encode()


@pytest.fixture(params=["sts", "agent"])
def service(request, monkeypatch, tmp_path):
    with recording_server() as server:
        confine_aws(monkeypatch, server)
        if request.param == "sts":
            (tmp_path / "token").write_text("token")
            monkeypatch.setenv("AWS_WEB_IDENTITY_TOKEN_FILE", str(tmp_path / "token"))
            monkeypatch.setenv("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/broker")
            monkeypatch.setenv("AWS_ENDPOINT_URL_STS", server.url)
        else:
            monkeypatch.setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", server.url)
            monkeypatch.setattr(ContainerMetadataFetcher, "RETRY_ATTEMPTS", 1)
        made = Service(request.param, server)
        yield made
        made.may_answer.set()


@pytest.fixture
def store():
    with recording_server() as server:
        yield server


async def write_with_both_clients(bucket):
    await bucket.put("k", [b"x"])
    await bucket.put_if_match("k", b"x", '"e"')


def signers(store):
    return [each.headers["Authorization"].partition("=")[2].partition("/")[0] for each in store.requests]


def test_requests_use_the_valid_keys_while_the_service_hangs_and_then_the_new_ones(service, store, monkeypatch):
    monkeypatch.setattr(credential_services, "_TIMEOUT_S", 60)

    async def scenario():
        bucket = open_bucket(f"s3://orders?endpoint={store.url}")
        await bucket.put("k", [b"x"])
        service.may_answer.clear()
        service.was_asked.clear()
        async with asyncio.timeout(20):
            await write_with_both_clients(bucket)
            assert await asyncio.to_thread(service.was_asked.wait, 20)
            await write_with_both_clients(bucket)
            assert set(signers(store)) == {"FIRST"}
            service.name = "SECOND"
            service.may_answer.set()
            while signers(store)[-2:] != ["SECOND", "SECOND"]:
                await write_with_both_clients(bucket)
        await bucket.close()

    asyncio.run(scenario())


def test_without_keys_a_hanging_service_is_an_outage_after_one_short_attempt(service, store, monkeypatch):
    monkeypatch.setattr(credential_services, "_TIMEOUT_S", 0.05)
    service.may_answer.clear()
    bucket = open_bucket(f"s3://orders?endpoint={store.url}")
    began = time.monotonic()
    for call in (bucket.put("k", [b"x"]), bucket.head("k")):
        with pytest.raises(BucketUnavailable, match="the service for AWS credentials does not answer"):
            asyncio.run(call)
    assert time.monotonic() - began < 30
    assert len(service.server.requests) <= 3, "one for each request, and one when the bucket is opened"
    asyncio.run(bucket.close())


def test_a_start_waits_for_a_failing_service(service, monkeypatch):
    monkeypatch.setattr(assembly, "_FIRST_DELAY_S", 0.001)
    service.status = 503
    reports = []

    def report(status):
        reports.append(status)
        service.status = 200

    async def start(uri):
        async with assembly.checked_bucket(uri, report) as bucket:
            await bucket.put("k", [b"x"])

    with faulty_s3() as s3:
        asyncio.run(start(s3.uri()))
    assert len(reports) == 1
    assert "the service for AWS credentials does not answer" in reports[0]


def test_a_start_ends_if_the_service_refuses(service, store):
    service.status = 403

    async def start():
        async with assembly.checked_bucket(f"s3://orders?endpoint={store.url}", pytest.fail):
            pass

    with pytest.raises(Refused, match="Error when retrieving credentials"):
        asyncio.run(start())
    assert store.requests == []


def test_an_agent_that_does_not_listen_yet_is_an_outage(store, monkeypatch):
    confine_aws(monkeypatch, store)
    monkeypatch.setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:1")
    bucket = open_bucket(f"s3://orders?endpoint={store.url}")
    with pytest.raises(BucketUnavailable, match="the service for AWS credentials does not answer"):
        asyncio.run(bucket.put("k", [b"x"]))
    asyncio.run(bucket.close())


def test_keys_outlast_failed_renewals_until_they_expire():
    now = [datetime.now(UTC)]
    expiry = now[0] + timedelta(hours=1)
    found = [RefreshableCredentials("FIRST", "secret", "token", expiry, dict, "test", lambda: now[0])]

    def find():
        if not found:
            raise ReadTimeoutError(endpoint_url="http://sts.test")
        return found.pop()

    renewed = credentials.RenewedCredentials(find)
    assert renewed.get_frozen_credentials().access_key == "FIRST"
    now[0] = expiry - timedelta(seconds=30)
    with pytest.raises(BucketDenied), renewed.tried("put"):
        raise BucketDenied("for a missing permission")
    assert renewed.get_frozen_credentials().access_key == "FIRST"
    now[0] = expiry + timedelta(seconds=1)
    with pytest.raises(BucketUnavailable, match="does not answer"), renewed.tried("put"):
        pytest.fail("a request with expired keys would be reported as a denial")
