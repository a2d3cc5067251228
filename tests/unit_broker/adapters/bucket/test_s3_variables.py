"""Tests that boto3 and obstore send equivalent requests, under each variable that either library reads."""

import asyncio
from contextlib import suppress

import pytest
from automq_broker.adapters.bucket.s3 import options
from automq_broker.adapters.bucket.uri import open_bucket
from automq_broker.kernel.errors import AutomqError
from automq_broker.ports import BucketDenied, BucketUnavailable
from fakes.security.certificates import Authority
from fakes.security.tls_forwarder import tls_forwarder
from fakes.storage.recording_server import confine_aws, recording_server

OTHER = "http://other.test"
SSE, KMS_KEY = "x-amz-server-side-encryption", "x-amz-server-side-encryption-aws-kms-key-id"
OVERRULED = {
    "AWS_ENDPOINT_URL_S3": OTHER,
    "AWS_ENDPOINT_URL": OTHER,
    "AWS_ENDPOINT": OTHER,
    "AWS_PROXY_URL": "http://127.0.0.1:1",
    "AWS_BUCKET": "other",
    "AWS_BUCKET_NAME": "other",
    "AWS_REGION": "us-west-2",
    "AWS_DEFAULT_REGION": "us-west-2",
    "AWS_USE_FIPS_ENDPOINT": "true",
    "AWS_USE_DUALSTACK_ENDPOINT": "true",
    "AWS_VIRTUAL_HOSTED_STYLE_REQUEST": "false",
    "AWS_S3_EXPRESS": "true",
    "AWS_ALLOW_HTTP": "false",
    "AWS_SKIP_SIGNATURE": "true",
    "AWS_AUTH_SCHEME_PREFERENCE": "sigv4a",
    "AWS_TOKEN": "other",
    "AWS_UNSIGNED_PAYLOAD": "true",
    "AWS_CHECKSUM_ALGORITHM": "CRC64NVME",
    "AWS_REQUEST_CHECKSUM_CALCULATION": "when_supported",
    "AWS_CONDITIONAL_PUT": "disabled",
    "AWS_REQUEST_PAYER": "true",
    "AWS_SSE_KMS_KEY_ID": "other",
}
"""Variables that must not change a request for a URI with an endpoint and a region."""


@pytest.fixture(scope="module")
def server():
    with recording_server() as running:
        yield running


@pytest.fixture(autouse=True)
def environment(monkeypatch, server):
    confine_aws(monkeypatch, server)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")


def puts(server, uri):
    """Write an object with obstore and with boto3. Return both requests, or none of a client that refuses the server."""

    async def scenario():
        bucket = open_bucket(uri)
        for put in (bucket.put("k", [b"x"], if_absent=True), bucket.put_if_match("k", b"x", '"e"')):
            with suppress(AutomqError):
                await put
        await bucket.close()

    server.requests.clear()
    asyncio.run(scenario())
    return list(server.requests)


@pytest.mark.parametrize("variable", OVERRULED)
def test_no_variable_overrules_the_uri(server, monkeypatch, variable):
    monkeypatch.setenv(variable, OVERRULED[variable])
    by_obstore, by_boto3 = puts(server, "s3://orders/p?endpoint=http://s3.test&region=eu-west-1")
    assert by_obstore.headers["If-None-Match"] == "*"
    for request in (by_obstore, by_boto3):
        assert request.target == "http://orders.s3.test/p/k"
        assert "/eu-west-1/s3/aws4_request" in request.headers["Authorization"]
        assert len(request.headers["x-amz-content-sha256"]) == 64
        assert "x-amz-checksum-sha256" in request.headers
        for unwanted in ("x-amz-request-payer", "x-amz-security-token", KMS_KEY):
            assert unwanted not in request.headers


@pytest.mark.parametrize(
    ("uri", "variables", "target"),
    [
        ("s3://orders", {"AWS_ENDPOINT_URL_S3": "http://s3.test"}, "http://orders.s3.test/k"),
        ("s3://orders", {"AWS_ENDPOINT_URL": "http://s3.test/base"}, "http://orders.s3.test/base/k"),
        (
            "s3://orders",
            {"AWS_ENDPOINT_URL_S3": "http://s3.test", "AWS_ENDPOINT_URL": OTHER},
            "http://orders.s3.test/k",
        ),
        ("s3://minio?pathStyle=true", {"AWS_ENDPOINT_URL": "http://minio.test"}, "http://minio.test/minio/k"),
        (
            "s3://orders?endpoint=http://s3.test&pathStyle=true",
            {"AWS_ENDPOINT_URL_S3": OTHER},
            "http://s3.test/orders/k",
        ),
        ("s3://orders?region=eu-west-1", {"AWS_ENDPOINT": OTHER}, "orders.s3.eu-west-1.amazonaws.com:443"),
        (
            "s3://orders?region=eu-west-1",
            {"AWS_ENDPOINT_URL_S3": OTHER, "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "true"},
            "orders.s3.eu-west-1.amazonaws.com:443",
        ),
        ("s3://orders", {"AWS_USE_FIPS_ENDPOINT": "true"}, "orders.s3-fips.us-east-1.amazonaws.com:443"),
        ("s3://orders", {"AWS_USE_DUALSTACK_ENDPOINT": "true"}, "orders.s3.dualstack.us-east-1.amazonaws.com:443"),
        ("s3://orders", {"AWS_S3_US_EAST_1_REGIONAL_ENDPOINT": "regional"}, "orders.s3.us-east-1.amazonaws.com:443"),
        (
            "s3://orders",
            {"AWS_REGION": "us-west-2", "AWS_DEFAULT_REGION": "eu-west-1"},
            "orders.s3.eu-west-1.amazonaws.com:443",
        ),
    ],
)
def test_both_clients_send_to_the_same_address(server, monkeypatch, uri, variables, target):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert [each.target for each in puts(server, uri)] == [target, target]


@pytest.mark.parametrize(("query", "key"), [("", "of-variable"), ("&sse=aws:kms&kmsKeyId=of-uri", "of-uri")])
def test_both_clients_ask_for_the_same_encryption(server, monkeypatch, query, key):
    monkeypatch.setenv("AWS_SERVER_SIDE_ENCRYPTION", "aws:kms")
    monkeypatch.setenv("AWS_SSE_KMS_KEY_ID", "of-variable")
    sent = puts(server, f"s3://orders?endpoint={server.url}{query}")
    assert [(each.headers[SSE], each.headers[KMS_KEY]) for each in sent] == [("aws:kms", key)] * 2


@pytest.mark.parametrize(("variable", "value"), [("AWS_SERVER_SIDE_ENCRYPTION", "sse-c"), ("SSL_CERT_FILE", "/none")])
def test_a_variable_with_an_unusable_value_is_named(monkeypatch, variable, value):
    monkeypatch.setenv(variable, value)
    with pytest.raises(BucketDenied, match=f"{variable} is '{value}'"):
        open_bucket("s3://orders?endpoint=https://s3.test")


@pytest.mark.parametrize("variable", ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"])
@pytest.mark.parametrize("value", ["s3.test:9000", "user:secret@s3.test", '"http://s3.test"'])
def test_an_endpoint_that_is_not_a_url_is_refused_without_its_text(monkeypatch, variable, value):
    monkeypatch.setenv(variable, value)
    with pytest.raises(BucketDenied, match=f"not a URL.*{variable},") as raised:
        open_bucket("s3://orders")
    assert "s3.test" not in str(raised.value)


CA_SOURCES = ["caFile", "AWS_CA_BUNDLE", "REQUESTS_CA_BUNDLE", "SSL_CERT_FILE", "system"]


@pytest.mark.parametrize("is_trusted", [True, False])
@pytest.mark.parametrize("first", CA_SOURCES)
def test_both_clients_trust_only_the_first_source_of_cas(server, monkeypatch, tmp_path, first, is_trusted):
    right, wrong = Authority(tmp_path, "right"), Authority(tmp_path, "wrong")
    files = dict.fromkeys(CA_SOURCES[CA_SOURCES.index(first) :], wrong.file if is_trusted else right.file)
    files[first] = right.file if is_trusted else wrong.file
    query = f"&caFile={files.pop('caFile')}" if "caFile" in files else ""
    monkeypatch.setattr(options, "_SYSTEM_CA_FILES", ("/none", str(files.pop("system"))))
    for variable, file in files.items():
        monkeypatch.setenv(variable, str(file))
    monkeypatch.setenv("AWS_ALLOW_INVALID_CERTIFICATES", "true")
    with tls_forwarder(right.issue("s3"), server.server_port) as port:
        assert len(puts(server, f"s3://orders?endpoint=https://localhost:{port}{query}")) == (2 if is_trusted else 0)


def test_a_system_without_a_file_of_cas_uses_those_of_boto3(monkeypatch):
    monkeypatch.setattr(options, "_SYSTEM_CA_FILES", ())
    bucket = open_bucket("s3://orders?endpoint=https://s3.test")
    with pytest.raises(BucketUnavailable):  # the client exists, and the proxy has refused its tunnel
        asyncio.run(bucket.put("k", [b"x"]))
    asyncio.run(bucket.close())
