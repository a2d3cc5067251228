"""Tests credential rotation, credential errors and region errors as AWS reports them, against a loopback store."""

import asyncio
import json
import os
import re
import select
import shlex
import threading
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import boto3
import pytest
from automq_broker.adapters.bucket.s3 import bucket as s3_bucket
from automq_broker.adapters.bucket.s3 import credential_process
from automq_broker.adapters.bucket.s3.bucket import open_s3_bucket
from automq_broker.adapters.bucket.s3.clients import make_clients
from automq_broker.adapters.bucket.s3.credentials import RenewedCredentials
from automq_broker.adapters.bucket.s3.lifecycle import warnings_of
from automq_broker.adapters.bucket.selftest import detect_features
from automq_broker.adapters.bucket.uri import open_bucket, parse_bucket_uri
from automq_broker.ports import BucketDenied, PreconditionFailed
from botocore.credentials import Credentials
from botocore.exceptions import ConfigParseError, NoCredentialsError
from fakes.security.certificates import Authority
from fakes.security.tls_forwarder import tls_forwarder
from fakes.storage.faulty_s3 import BUCKET, RawResponse, faulty_s3

OLD, NEW = "AKIAOLDOLDOLDOLDOLD0", "AKIANEWNEWNEWNEWNEW0"
XML = ("Content-Type", "application/xml")


@pytest.fixture
def s3(monkeypatch):
    with faulty_s3() as server:
        for name, value in server.environment.items():
            monkeypatch.setenv(name, value)
        yield server


def calls_of(bucket):
    return [
        partial(bucket.put, "k", [b"x"]),
        partial(bucket.get, "k"),
        partial(bucket.head, "k"),
        partial(bucket.list, "k"),
        partial(bucket.put_if_match, "k", b"x", '"e"'),
        partial(bucket.delete_many, ["k"]),
    ]


def test_keys_that_are_rotated_in_a_file_reach_both_clients_of_a_running_process(s3, monkeypatch, tmp_path):
    file = tmp_path / "credentials"
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(file))

    def refuses_old(environ):
        body = b"<Error><Code>InvalidAccessKeyId</Code><Message>unknown</Message></Error>"
        return RawResponse("403 Forbidden", [XML], body) if OLD in environ.get("HTTP_AUTHORIZATION", "") else None

    async def scenario():
        file.write_text(f"[default]\naws_access_key_id = {OLD}\naws_secret_access_key = a\n")
        bucket = open_bucket(s3.uri())
        await bucket.put("k", [b"x"])
        await bucket.head("k")
        file.write_text(f"[default]\naws_access_key_id = {NEW}\naws_secret_access_key = b\n")
        s3.instead = refuses_old
        with pytest.raises(BucketDenied, match="InvalidAccessKeyId"):
            await bucket.put("k", [b"y"])
        await asyncio.sleep(0.15)  # obstore asks for credentials ten times a second at most
        await bucket.put("k", [b"z"])
        assert (await bucket.head("k")).size == 1
        assert bytes(await bucket.get("k")) == b"z"
        await bucket.close()

    asyncio.run(scenario())


def test_each_uri_uses_its_own_credentials_file_and_never_the_identity_of_the_process(s3, tmp_path):
    seen = []
    s3.instead = lambda environ: seen.append(environ["HTTP_AUTHORIZATION"])
    for name in (OLD, NEW):
        (tmp_path / name).write_text(f"[default]\naws_access_key_id = {name}\naws_secret_access_key = a\n")
    (tmp_path / "other").write_text(f"[other]\naws_access_key_id = {OLD}\naws_secret_access_key = a\n")

    async def scenario():
        buckets = {name: open_bucket(s3.uri(credentialsFile=str(tmp_path / name))) for name in (OLD, NEW)}
        for name, bucket in buckets.items():
            seen.clear()
            await bucket.put("k", [b"x"])
            await bucket.head("k")
            await bucket.close()
            assert [name in header for header in seen] == [True, True]

    asyncio.run(scenario())
    with pytest.raises(BucketDenied, match="credentialsFile"):
        open_bucket(s3.uri(credentialsFile=str(tmp_path / "other")))


def test_ca_added_to_the_file_reaches_both_clients_of_a_running_process(s3, tmp_path):
    old, new, file = Authority(tmp_path, "old"), Authority(tmp_path, "new"), tmp_path / "trusted.pem"
    with tls_forwarder(new.issue("s3"), s3.port) as port:
        uri = s3.uri(endpoint=f"https://localhost:{port}", caFile=str(file))
        file.write_text(old.file.read_text())
        bucket = open_bucket(uri)
        file.write_text(old.file.read_text() + new.file.read_text())
        asyncio.run(bucket.put("k", [b"x"]))
        assert asyncio.run(bucket.head("k")).size == 1
        for half_written in ("", new.file.read_text()[:200]):
            file.write_text(half_written)
            assert bytes(asyncio.run(bucket.get("k"))) == b"x"
        file.unlink()
        assert bytes(asyncio.run(bucket.get("k"))) == b"x"
        asyncio.run(bucket.close())
    file.touch()
    with pytest.raises(BucketDenied, match=r"trusted\.pem"):
        open_bucket(uri)


@pytest.mark.parametrize("keys", [("hush\n", "a"), (OLD, "a", "hush\nregion = x"), (None, "hush"), (OLD, None)])
def test_keys_that_cannot_be_sent_deny_access_until_they_are_corrected(keys):
    found = [Credentials(NEW, "a"), Credentials(*keys)]
    credentials = RenewedCredentials(found.pop)
    with pytest.raises(BucketDenied) as denied, credentials.tried("put"):
        credentials()
    assert "hush" not in str(denied.value)
    assert credentials()["access_key_id"] == NEW


def keys_for(seconds):
    """Return credentials as a credential_process prints them. With under ten minutes left, their first use renews them."""
    end = datetime.now(UTC) + timedelta(seconds=seconds)
    return json.dumps({"Version": 1, "AccessKeyId": OLD, "SecretAccessKey": "a", "Expiration": end.isoformat()})


def test_failing_credential_process_denies_access_until_it_recovers(s3, monkeypatch, tmp_path):
    printed, config = tmp_path / "printed", tmp_path / "config"
    config.write_text(f"[default]\ncredential_process = cat {shlex.quote(str(printed))}\n")
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(config))
    printed.write_text("")
    with pytest.raises(BucketDenied, match="JSONDecodeError"):
        open_bucket(s3.uri())
    printed.write_text(keys_for(500))
    bucket = open_bucket(s3.uri())
    for failure, cause in (("", "JSONDecodeError"), (keys_for(-60), "still expired")):
        printed.write_text(failure)
        for call in calls_of(bucket):
            with pytest.raises(BucketDenied):
                asyncio.run(call())
        with pytest.raises(BucketDenied, match=cause):
            asyncio.run(bucket.list(""))
    # jq prints missing values like this.
    for failure in ("null", json.dumps(json.loads(keys_for(500)) | {"SecretAccessKey": None})):
        printed.write_text(failure)
        with pytest.raises(BucketDenied):
            asyncio.run(bucket.list(""))
    printed.write_text(keys_for(3600))
    assert asyncio.run(bucket.list("")) == []
    asyncio.run(bucket.close())


@pytest.mark.sampled(2)
@pytest.mark.parametrize("is_at_terminal", [False, True])
@pytest.mark.parametrize("role", ["", "role_arn = arn:aws:iam::123456789012:role/b\nsource_profile = s\n[profile s]\n"])
def test_a_credential_process_that_hangs_is_ended_and_run_again(s3, monkeypatch, tmp_path, role, is_at_terminal):
    script, config = tmp_path / "script", tmp_path / "config"
    config.write_text(f"[default]\n{role}credential_process = sh {shlex.quote(str(script))} hush\n")
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(config))
    monkeypatch.setenv("AWS_ENDPOINT_URL_STS", f"http://127.0.0.1:{s3.port}")
    monkeypatch.setattr(credential_process, "_has_terminal", lambda: is_at_terminal)
    script.write_text(f"echo '{keys_for(500)}'")
    bucket = open_bucket(s3.uri())
    script.write_text("sleep 5; exit 1")
    with monkeypatch.context() as hurried:
        hurried.setattr(credential_process, "_LIMIT_AT_TERMINAL_S" if is_at_terminal else "_LIMIT_S", 0.1)
        with pytest.raises(BucketDenied, match="credential_process did not end") as denied:
            asyncio.run(bucket.list(""))
    assert "hush" not in str(denied.value)
    script.write_text(f"echo '{keys_for(500)}'")
    assert asyncio.run(bucket.list("")) == []
    asyncio.run(bucket.close())


def test_a_role_that_cannot_be_assumed_denies_access_and_shows_no_secret(s3, monkeypatch, tmp_path):
    token = tmp_path / "token"
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.setenv("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/broker")
    monkeypatch.setenv("AWS_WEB_IDENTITY_TOKEN_FILE", str(token))
    monkeypatch.setenv("AWS_ENDPOINT_URL_STS", f"http://127.0.0.1:{s3.port}")
    bucket = open_bucket(s3.uri())
    with pytest.raises(BucketDenied, match=r"No such file.*token"):
        asyncio.run(bucket.put_if_match("k", b"x", '"e"'))
    token.write_text("a token")
    s3.instead = lambda environ: RawResponse("200 OK", [XML], b"<Credentials><SecretAccessKey>hush")
    with pytest.raises(BucketDenied, match="not XML") as denied:
        asyncio.run(bucket.put_if_match("k", b"x", '"e"'))
    assert "hush" not in str(denied.value)
    s3.instead = lambda environ: RawResponse("200 OK", [], b"<html><body>maintenance</body></html>")
    with pytest.raises(BucketDenied, match="AssumeRoleWithWebIdentityResult"):
        asyncio.run(bucket.put_if_match("k", b"x", '"e"'))
    asyncio.run(bucket.close())


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_credentials_file_as_windows_saves_it_is_refused_with_the_cause(s3, monkeypatch, tmp_path, encoding):
    file = tmp_path / "credentials"
    file.write_text(f"[default]\naws_access_key_id = {OLD}\naws_secret_access_key = a\n", encoding)
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(file))
    with pytest.raises(BucketDenied, match=r"credentials: .* UTF-8 without a byte-order mark"):
        open_bucket(s3.uri())


def test_credential_chain_is_reloaded_after_a_denial_and_then_periodically():
    found, now = [Credentials("first", "a")], [0.0]
    credentials = RenewedCredentials(lambda: found[-1]() if callable(found[-1]) else found[-1], lambda: now[0])

    def refused():
        with pytest.raises(BucketDenied), credentials.tried("put"):
            raise BucketDenied("no")
        return credentials.get_frozen_credentials().access_key

    found.append(Credentials("second", "a"))
    assert credentials()["access_key_id"] == "first"
    assert refused() == "second"
    found.append(Credentials("third", "a"))
    assert refused() == "second"
    now[0] = 10.0
    assert refused() == "third"

    def half_written():
        raise ConfigParseError(path="credentials")

    for nothing in (half_written, None):
        found.append(nothing)
        now[0] += 10.0
        assert refused() == "third"
    found.append(Credentials("fourth", "a"))
    now[0] += 10.0
    assert refused() == "fourth"
    with pytest.raises(NoCredentialsError):
        RenewedCredentials(lambda: None)


def test_a_bucket_in_another_region_is_refused_with_the_name_of_the_right_one(s3):
    """AWS returns a 301 without a Location header, which one library reports as a network error."""
    body = b"<Error><Code>PermanentRedirect</Code><Message>must be addressed using the specified endpoint</Message></Error>"
    s3.instead = lambda environ: RawResponse("301 Moved Permanently", [XML, ("x-amz-bucket-region", "eu-west-1")], body)
    bucket = open_bucket(s3.uri())
    for call in calls_of(bucket):
        with pytest.raises(BucketDenied, match="the bucket is in eu-west-1, not in us-east-1: set region=eu-west-1"):
            asyncio.run(call())
    s3.instead = lambda environ: RawResponse("301 Moved Permanently", [XML], body)
    with pytest.raises(BucketDenied, match="the bucket is not in us-east-1, or not at this endpoint"):
        asyncio.run(bucket.put("k", [b"x"]))
    asyncio.run(bucket.close())


@pytest.mark.parametrize(
    ("uri", "fips", "dual_stack", "host"),
    [
        ("s3://bucket?region=us-east-1", "true", "false", "https://bucket.s3-fips.us-east-1.amazonaws.com"),
        ("s3://my.bucket?region=us-east-1", "true", "false", "https://s3-fips.us-east-1.amazonaws.com"),
        ("s3://bucket?region=us-west-2", "true", "true", "https://bucket.s3-fips.dualstack.us-west-2.amazonaws.com"),
        ("s3://bucket?region=eu-west-1", "false", "true", "https://bucket.s3.dualstack.eu-west-1.amazonaws.com"),
        ("s3://bucket?region=us-east-1", "false", "false", "https://bucket.s3.amazonaws.com"),
    ],
)
def test_both_clients_go_to_the_same_endpoint_of_aws(monkeypatch, tmp_path, uri, fips, dual_stack, host):
    """No request is sent: the test inspects both clients before they send."""
    for name in ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"):
        monkeypatch.setenv(name, str(tmp_path / "none"))
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "test")
    monkeypatch.setenv("AWS_USE_FIPS_ENDPOINT", fips)
    monkeypatch.setenv("AWS_USE_DUALSTACK_ENDPOINT", dual_stack)
    location = parse_bucket_uri(uri)
    clients = make_clients(location, connections=2)
    assert clients.data().config["endpoint"] == host
    url = clients.control.generate_presigned_url("head_object", Params={"Bucket": location.bucket, "Key": "k"})
    path = "my.bucket/k" if "." in location.bucket else "k"
    assert url.startswith(f"{host}/{path}?X-Amz-Algorithm")


def test_large_objects_use_one_put_if_conditional_multipart_is_unsupported(s3):
    async def scenario():
        bucket = open_s3_bucket(parse_bucket_uri(s3.uri()), part_bytes=8, single_put_bytes=8)

        def forgets(environ):
            if environ["REQUEST_METHOD"] == "POST" and "uploadId" in environ["QUERY_STRING"]:
                environ.pop("HTTP_IF_NONE_MATCH", None)

        assert await detect_features(bucket, "n1") == []
        s3.instead = forgets
        assert "one request each: it ignores If-None-Match" in (await detect_features(bucket, "n2"))[0]
        bucket.requests.clear()
        await bucket.put("k", [b"more than eight"], if_absent=True)
        with pytest.raises(PreconditionFailed):
            await bucket.put("k", [b"more than eight"], if_absent=True)
        assert bucket.requests == {"put": 2}
        assert [found.key for found in await bucket.list("")] == ["k"]
        await bucket.close()

    asyncio.run(scenario())


@pytest.mark.parametrize("is_silent", [False, True])
def test_failed_start_leaves_no_probe_object_and_does_not_wait_for_the_store(s3, monkeypatch, is_silent):
    monkeypatch.setattr(s3_bucket, "_DETECTION_GRACE_S", 0.01 if is_silent else 60)
    has_put, may_go_on = threading.Event(), threading.Event()

    def holds_the_parts(environ):
        if environ["REQUEST_METHOD"] == "POST" and "upload" in environ["QUERY_STRING"]:
            has_put.set()
            may_go_on.wait(60)

    async def scenario():
        bucket = open_bucket(s3.uri())
        s3.instead = holds_the_parts
        learning = asyncio.create_task(detect_features(bucket, "n"))
        await asyncio.to_thread(has_put.wait, 60)
        learning.cancel()
        if not is_silent:
            asyncio.get_running_loop().call_soon(may_go_on.set)
        await bucket.close()
        deletions = bucket.requests["delete"]
        may_go_on.set()
        return deletions

    assert asyncio.run(scenario()) == (0 if is_silent else 1), "the process ends as soon as its bucket is closed"


@pytest.mark.thorough
def test_documented_lifecycle_rules_are_accepted_and_cause_no_warning(s3, monkeypatch):
    monkeypatch.setattr(s3_bucket, "is_minio_version", lambda _: False)  # moto's version ids look like MinIO's
    manual = (Path(__file__).parents[4] / "docs" / "operate" / "backup-and-restore.md").read_text()
    command = re.search(r"aws s3api put-bucket-lifecycle-configuration .*?\}'", manual, re.DOTALL)[0]
    control = boto3.client("s3", endpoint_url=f"http://127.0.0.1:{s3.port}", region_name="us-east-1")

    control.create_bucket(Bucket="versioned")

    async def warnings():
        bucket = open_bucket(s3.uri(prefix="").replace(BUCKET, "versioned", 1))
        found = await detect_features(bucket, "n")
        await bucket.close()
        return found

    assert asyncio.run(warnings()) == []
    control.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
    (warning_text,) = asyncio.run(warnings())
    assert (
        "no NoncurrentVersionExpiration, no ExpiredObjectDeleteMarker, no AbortIncompleteMultipartUpload"
        in warning_text
    )
    no_rules = RawResponse("200 OK", [XML], b"<LifecycleConfiguration/>")
    s3.instead = lambda environ: no_rules if "lifecycle" in environ["QUERY_STRING"] else None
    assert asyncio.run(warnings()) == [warning_text]
    s3.instead = lambda environ: None
    control.put_bucket_lifecycle_configuration(
        Bucket="versioned", LifecycleConfiguration=json.loads(shlex.split(command)[-1])
    )
    assert asyncio.run(warnings()) == []


def rule(**what):
    return {"ID": "r", "Status": "Enabled", "Filter": {"Prefix": ""}, **what}


@pytest.mark.parametrize(
    ("given", "words"),
    [
        (rule(Expiration={"Days": 30}), ["r expires objects"]),
        (rule(Expiration={"Date": "2030-01-01"}, Filter={"Prefix": "kafka/data/"}), ["r expires objects"]),
        (rule(Expiration={"Days": 30}, Prefix="kafka/", Filter={}), ["r expires objects"]),
        (rule(Transitions=[{"Days": 30, "StorageClass": "DEEP_ARCHIVE"}]), ["r archives objects"]),
        (rule(Transitions=[{"Days": 30, "StorageClass": "INTELLIGENT_TIERING"}]), []),
        (rule(Expiration={"Days": 30}, Status="Disabled"), []),
        (rule(Expiration={"Days": 30}, Filter={"Prefix": "logs/"}), []),
        (rule(Expiration={"Days": 1}, Filter={"Prefix": "kafka/relay/"}), []),
        (rule(Expiration={"Days": 30}, Filter={"And": {"Prefix": "", "Tags": [{"Key": "a", "Value": "b"}]}}), []),
        (rule(Expiration={"ExpiredObjectDeleteMarker": True}), []),
    ],
)
def test_lifecycle_rules_that_would_delete_records_are_reported(given, words):
    found = warnings_of([given], "kafka/", is_versioned=False)
    assert len(found) == len(words)
    assert all(word in line for word, line in zip(words, found, strict=True))


@pytest.mark.parametrize(
    ("head_prefix", "days", "is_reported"),
    [("kafka/meta/head", 1, False), ("", 1, False), ("kafka/meta/head", 7, True), ("meta/head", 1, True)],
)
def test_head_versions_that_are_kept_for_more_than_a_day_are_reported(head_prefix, days, is_reported):
    rules = [
        rule(
            NoncurrentVersionExpiration={"NoncurrentDays": 7},
            Expiration={"ExpiredObjectDeleteMarker": True},
            AbortIncompleteMultipartUpload={"DaysAfterInitiation": 2},
        ),
        rule(NoncurrentVersionExpiration={"NoncurrentDays": days}, Filter={"Prefix": head_prefix}),
    ]
    found = warnings_of(rules, "kafka/", is_versioned=True)
    assert ["old versions of kafka/meta/head" in line for line in found] == ([True] if is_reported else [])
    assert warnings_of(rules, "kafka/", is_versioned=False) == []


def test_a_missing_action_does_not_hide_the_warning_about_head_versions():
    found = warnings_of([rule(NoncurrentVersionExpiration={"NoncurrentDays": 7})], "", is_versioned=True)
    assert ["old versions of meta/head" in line for line in found] == [False, True]


def test_minio_needs_only_the_actions_that_it_stores():
    stored = rule(NoncurrentVersionExpiration={"NoncurrentDays": 7}, Expiration={"ExpiredObjectDeleteMarker": True})
    assert warnings_of([stored], "", is_versioned=True, is_minio=True) == []
    (warning,) = warnings_of([], "", is_versioned=True, is_minio=True)
    assert "no NoncurrentVersionExpiration, no ExpiredObjectDeleteMarker:" in warning


def test_the_children_of_a_credential_process_that_hangs_end_with_it(monkeypatch):
    monkeypatch.setattr(credential_process, "_has_terminal", lambda: False)
    monkeypatch.setattr(credential_process, "_LIMIT_S", 0.1)
    reading, writing = os.pipe()
    run = credential_process._LimitedRun(["sh", "-c", "sleep 10 & echo; wait"], stdout=writing)
    os.close(writing)
    with open(reading, "rb") as output:
        output.readline()
        with pytest.raises(TimeoutError):
            run.communicate()
        assert select.select([output], [], [], 5)[0], "the pipe ends with the last process that holds it"
