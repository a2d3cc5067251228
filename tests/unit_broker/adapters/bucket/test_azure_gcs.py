"""The adapter for Azure Blob Storage and GCS: faults, paging and credentials. test_contract.py has the ordinary requests.

Every endpoint, token service and metadata server is a loopback server of the test.
"""

import asyncio
import json
import os
import socket
from base64 import b64encode, urlsafe_b64decode
from contextlib import suppress
from itertools import count
from threading import Thread
from urllib.parse import parse_qs, quote, urlsplit

import pytest
from automq_broker.adapters.bucket.selftest import check_bucket
from automq_broker.adapters.bucket.uri import open_bucket
from automq_broker.kernel.errors import Refused
from automq_broker.ports import (
    BucketDenied,
    BucketMissing,
    BucketRateLimited,
    BucketUnavailable,
    NotFound,
    PartialDeleteDenied,
    PreconditionFailed,
)
from fakes.security.certificates import Authority
from fakes.storage.azurite import ACCOUNT, ACCOUNT_KEY, azurite, sas_token
from fakes.storage.gcs import Response, error, fake_gcs, service_account_key

ON_AZURITE = [pytest.mark.thorough, pytest.mark.skip_in_ci]
SERVERS = ["gcs", pytest.param("azure", marks=ON_AZURITE)]
PREFIXES = (f"p{number}" for number in count())
STORED = Response(
    200, b"x", {"ETag": '"1"', "x-goog-generation": "1", "Last-Modified": "Thu, 01 Jan 2026 00:00:00 GMT"}
)
CALLS = {
    "get": lambda bucket: bucket.get("k"),
    "range": lambda bucket: bucket.get("k", 0, 1),
    "get_with_etag": lambda bucket: bucket.get_with_etag("k"),
    "head": lambda bucket: bucket.head("k"),
    "list": lambda bucket: bucket.list("data/"),
    "put": lambda bucket: bucket.put("k", [b"x"], if_absent=True),
    "put_if_match": lambda bucket: bucket.put_if_match("k", b"x", "1"),
    "delete": lambda bucket: bucket.delete_many(["k", "l"]),
}


@pytest.fixture(autouse=True)
def _no_identity_of_this_machine(monkeypatch, tmp_path):
    for name in [each for each in os.environ if each.startswith(("AZURE_", "GOOGLE_"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))


@pytest.fixture
def gcs(tmp_path):
    with fake_gcs(tmp_path) as server:
        yield server


@pytest.fixture
def tls(tmp_path):
    authority = Authority(tmp_path, "ca")
    with fake_gcs(tmp_path, key_and_certificate=authority.issue("store")) as server:
        server.ca_file = authority.file
        yield server


@pytest.fixture(scope="module")
def azure(tmp_path_factory):
    with azurite(tmp_path_factory.mktemp("azurite")) as server:
        yield server


@pytest.fixture
def opened():
    buckets = []

    def open_(uri):
        buckets.append(open_bucket(uri))
        return buckets[-1]

    yield open_
    for bucket in buckets:
        asyncio.run(bucket.close())


def as_azure(server, tmp_path, secret=ACCOUNT_KEY):
    """Return an az:// URI for a fake whose responses the test chooses."""
    (tmp_path / "secret").write_bytes(secret if isinstance(secret, bytes) else secret.encode())
    return f"az://orders?account={ACCOUNT}&endpoint={server.endpoint}&credentialsFile={tmp_path / 'secret'}"


def failure_of(call):
    with pytest.raises((BucketDenied, BucketUnavailable, NotFound, PreconditionFailed)) as raised:
        asyncio.run(call)
    assert raised.value.__cause__ is None
    return raised.value


def replace_file(path, text):
    """Replace a file as the kubelet does."""
    path.with_suffix(".new").write_text(text)
    path.with_suffix(".new").replace(path)


@pytest.mark.parametrize("kind", SERVERS)
def test_a_missing_bucket_is_never_an_empty_one(request, kind, opened):
    bucket = opened(request.getfixturevalue(kind).uri(bucket="misspelt"))
    for name, call in CALLS.items():
        if (kind, name) != ("azure", "delete"):  # a batch reports only that each blob is gone
            assert isinstance(failure_of(call(bucket)), BucketMissing), name
    with pytest.raises(Refused, match=r"the bucket does not exist: (az|gs)://misspelt/.* Create it"):
        asyncio.run(check_bucket(bucket, "n"))


@pytest.mark.parametrize("scheme", ["az", "gs"])
@pytest.mark.parametrize(
    ("response", "expected"),
    [
        (Response(404, b"<html>no backend</html>"), BucketUnavailable),
        (Response(0), BucketUnavailable),
        (error(429, "SlowDown"), BucketRateLimited),
        (error(503, "ServerBusy"), BucketUnavailable),
        (error(403, "AuthorizationFailure"), BucketDenied),
        (error(409, "BlobImmutableDueToPolicy"), BucketDenied),
        (error(412, "LeaseIdMissing"), BucketDenied),
    ],
    ids=["proxy-404", "reset", "429", "503", "403", "immutable", "leased"],
)
def test_a_failure_is_classified_without_a_retry_and_without_the_secret(
    gcs, tmp_path, opened, scheme, response, expected
):
    gcs.respond = lambda _: response
    bucket = opened(gcs.uri() if scheme == "gs" else as_azure(gcs, tmp_path, "sv=1&sig=TOPSECRET"))
    for name, call in CALLS.items():
        if (name, response.status) == ("head", 412):
            continue  # a HEAD has no condition, and its response has no error code
        gcs.requests.clear()
        failure = failure_of(call(bucket))
        assert isinstance(failure, expected), name
        assert "TOPSECRET" not in str(failure)
        assert len(gcs.requests) == 1 or name in ("head", "delete")


def test_a_swap_whose_response_is_lost_has_an_unknown_outcome_and_can_be_read_back(gcs, opened):
    bucket = opened(gcs.uri())
    first = asyncio.run(bucket.put("meta/head", [b"one"]))
    gcs.respond = lambda request: gcs.serve(request) and Response(0)
    assert isinstance(failure_of(bucket.put_if_match("meta/head", b"two", first)), BucketUnavailable)
    gcs.respond = gcs.serve
    data, second = asyncio.run(bucket.get_with_etag("meta/head"))
    assert data == b"two"
    assert isinstance(failure_of(bucket.put_if_match("meta/head", b"two", first)), PreconditionFailed)
    asyncio.run(bucket.put_if_match("meta/head", b"three", second))


def test_a_truncated_response_is_not_a_short_object(gcs, opened):
    gcs.respond = lambda _: Response(200, b"half", {**STORED.headers, "Content-Length": "8"})
    bucket = opened(gcs.uri())
    assert isinstance(failure_of(bucket.get("k")), BucketUnavailable)
    assert isinstance(failure_of(bucket.get_with_etag("k")), BucketUnavailable)


@pytest.mark.parametrize("kind", SERVERS)
def test_a_put_that_breaks_off_fails_and_stores_nothing(request, kind, opened):
    server, prefix = request.getfixturevalue(kind), next(PREFIXES)
    target = urlsplit(server.endpoint)

    def forward_a_part(listening):
        with listening.accept()[0] as client, socket.create_connection((target.hostname, target.port), 30) as store:
            store.sendall(client.recv(100_000, socket.MSG_WAITALL))
            store.shutdown(socket.SHUT_WR)
            with suppress(ConnectionError):
                store.recv(1)

    with socket.create_server(("127.0.0.1", 0)) as listening:
        Thread(target=forward_a_part, args=(listening,), daemon=True).start()
        cut = opened(server.uri(prefix=prefix, endpoint=f"http://127.0.0.1:{listening.getsockname()[1]}{target.path}"))
        assert isinstance(failure_of(cut.put("data/1", [bytes(1 << 20)], if_absent=True)), BucketUnavailable)
    assert isinstance(failure_of(opened(server.uri(prefix=prefix)).head("data/1")), NotFound)


@pytest.mark.parametrize("kind", SERVERS)
def test_2500_keys_are_listed_in_full_pages(request, kind, opened):
    server, prefix = request.getfixturevalue(kind), next(PREFIXES)
    bucket, keys = opened(server.uri(prefix=prefix)), [f"data/{number:04d}" for number in range(2500)]

    async def scenario():
        if kind == "gcs":
            for key in keys:
                server.plant(f"{prefix}/{key}", b"x")
        else:
            await asyncio.gather(*(bucket.put(key, [b"x"]) for key in keys))
        pages = [[]]
        while page := await bucket.list("data/", pages[-1][-1] if pages[-1] else ""):
            pages.append([found.key for found in page])
        assert pages[1:] == [keys[:1000], keys[1000:2000], keys[2000:]]
        assert [found.key for found in await bucket.list("data/24")] == keys[2400:]

    asyncio.run(scenario())


@pytest.mark.parametrize("kind", SERVERS)
def test_missing_keys_do_not_keep_the_others_from_being_deleted(request, kind, opened):
    bucket = opened(request.getfixturevalue(kind).uri(prefix=next(PREFIXES)))
    keys = [f"data/{number:03d}" for number in range(103)]

    async def scenario():
        await asyncio.gather(*(bucket.put(key, [b"x"]) for key in keys[97:]))
        await bucket.delete_many(keys[:-1])
        assert [found.key for found in await bucket.list("")] == keys[-1:]

    asyncio.run(scenario())


def test_a_protected_key_is_named_and_the_others_are_deleted(gcs, opened):
    for key in "bcd":
        gcs.plant(key, b"x")
    gcs.respond = lambda each: error(403, "RetentionPolicyNotMet") if each.path.endswith("/c") else gcs.serve(each)
    failure = failure_of(opened(gcs.uri()).delete_many(list("abcd")))
    assert isinstance(failure, PartialDeleteDenied)
    assert (failure.keys, list(gcs.objects)) == ({"c"}, ["c"])


def test_an_unknown_ca_is_a_denial_until_the_ca_file_has_it(tls, tmp_path, opened):
    other = Authority(tmp_path, "other").file
    bucket = opened(tls.uri(caFile=str(other)))
    failure = failure_of(bucket.list(""))
    assert isinstance(failure, BucketDenied)
    assert "caFile" in str(failure)
    replace_file(other, tls.ca_file.read_text())
    assert asyncio.run(bucket.list("")) == []


def test_a_rotated_key_is_used_at_once_and_a_broken_file_is_ignored(gcs, opened, caplog):
    bucket = opened(gcs.uri())

    def signer():
        asyncio.run(bucket.put("k", [b"x"]))
        return json.loads(urlsafe_b64decode(gcs.requests[-1].headers["Authorization"].split(".")[1] + "=="))["iss"]

    assert signer() == "broker@test.invalid"
    replace_file(gcs.key_file, service_account_key("new@test.invalid"))
    assert signer() == "new@test.invalid"
    replace_file(gcs.key_file, '{"private_key": "TOPSECRET')
    assert [signer(), signer()] == ["new@test.invalid"] * 2
    (logged,) = caplog.records
    assert str(logged.reason) == f"{gcs.key_file} is not the JSON key of a Google service account"


@pytest.mark.parametrize(
    "saved",
    [
        f"{ACCOUNT_KEY}\r\n",
        f'"{ACCOUNT_KEY}"\n',
        ACCOUNT_KEY.encode("utf-8-sig"),
        f"DefaultEndpointsProtocol=https;AccountName={ACCOUNT};AccountKey={ACCOUNT_KEY};EndpointSuffix=test.invalid",
        f"DefaultEndpointsProtocol=https;\r\nAccountName={ACCOUNT};\r\nAccountKey={ACCOUNT_KEY}\r\n",
        "sv=1&sig=a%2Bb\n",
        "?sv=1&sig=a%2Bb",
        "https://test.invalid/orders?sv=1&sig=a%2Bb",
        "BlobEndpoint=https://test.invalid/;SharedAccessSignature=sv=1&sig=a%2Bb",
    ],
    ids=["key", "quoted", "bom", "connection", "lines", "sas", "query", "url", "sas-connection"],
)
def test_an_azure_secret_is_read_as_people_save_it_and_variables_are_ignored(gcs, tmp_path, opened, monkeypatch, saved):
    monkeypatch.setenv("AZURE_STORAGE_TOKEN", "from-the-environment")
    monkeypatch.setenv("AZURE_SKIP_SIGNATURE", "true")
    gcs.respond = lambda _: STORED
    asyncio.run(opened(as_azure(gcs, tmp_path, saved)).get("k"))
    (sent,) = gcs.requests
    if "sig=" in str(saved):
        assert (sent.query, sent.headers["Authorization"]) == ({"sv": "1", "sig": "a+b"}, None)
    else:
        assert sent.headers["Authorization"].startswith(f"SharedKey {ACCOUNT}:")


def test_unusable_credentials_are_refused_before_any_request(gcs, tmp_path, monkeypatch):
    with pytest.raises(
        BucketDenied,
        match=r"secret holds neither an account key, a SAS token nor a connection string with one of them$",
    ):
        open_bucket(as_azure(gcs, tmp_path, "[default]\naws_access_key_id = TOPSECRET"))
    with pytest.raises(BucketDenied, match=r"secret: it is UTF-16 .* save it as UTF-8$"):
        open_bucket(as_azure(gcs, tmp_path, ACCOUNT_KEY.encode("utf-16")))
    with pytest.raises(BucketDenied, match=r"workload identity lacks AZURE_CLIENT_ID, .* give the pod the label"):
        open_bucket(f"az://orders?account={ACCOUNT}&endpoint={gcs.endpoint.replace('http', 'https')}")
    gcs.key_file.write_text(json.dumps({**json.loads(service_account_key()), "private_key": "TOPSECRET"}))
    with pytest.raises(BucketDenied, match=r"service-account.json is not valid$"):
        open_bucket(gcs.uri())
    for variable in ("SERVICE_ACCOUNT", "GOOGLE_BEARER_TOKEN"):
        monkeypatch.setenv(variable, "TOPSECRET")
        with pytest.raises(BucketDenied, match=f"^unset {variable}: secrets come only from"):
            open_bucket(gcs.uri())
    assert gcs.requests == []


def token(text):
    """Return a token that has already expired, so that every request needs a new one."""
    return Response(200, json.dumps({"access_token": text, "expires_in": 0}).encode())


def test_aks_workload_identity_exchanges_the_current_token_file(tls, tmp_path, opened, monkeypatch):
    (token_file := tmp_path / "token").write_text("first")
    monkeypatch.setenv("AZURE_CLIENT_ID", "client")
    monkeypatch.setenv("AZURE_TENANT_ID", "tenant")
    monkeypatch.setenv("AZURE_FEDERATED_TOKEN_FILE", str(token_file))
    monkeypatch.setenv("AZURE_AUTHORITY_HOST", f"{tls.endpoint}/")
    monkeypatch.setenv("AZURE_STORAGE_ACCOUNT_KEY", ACCOUNT_KEY)

    def respond(request):
        if request.method != "POST":
            return STORED
        form = parse_qs(request.body.decode())
        assert (request.path, form["client_id"]) == ("/tenant/oauth2/v2.0/token", ["client"])
        if form["client_assertion"] == ["unknown"]:
            return Response(400, b'{"error":"invalid_request","error_description":"AADSTS70021: No matching record"}')
        return token(f"for-{form['client_assertion'][0]}")

    tls.respond = respond
    bucket = opened(f"az://orders?account={ACCOUNT}&endpoint={tls.endpoint}&caFile={quote(str(tls.ca_file))}")
    for assertion in ("first", "second"):
        replace_file(token_file, assertion)
        asyncio.run(bucket.get("k"))
        assert tls.requests[-1].headers["Authorization"] == f"Bearer for-{assertion}"
    replace_file(token_file, "unknown")
    failure = failure_of(bucket.get("k"))
    assert isinstance(failure, BucketDenied)
    assert "workload identity gave no token" in str(failure)
    assert "AADSTS70021" in str(failure)


def test_gke_workload_identity_renews_its_token_and_a_failure_is_not_a_missing_key(tls, gcs, opened, monkeypatch):
    for name in ("GCE_METADATA_HOST", "GCE_METADATA_IP"):  # the second is the library's fallback
        monkeypatch.setenv(name, urlsplit(gcs.endpoint).netloc)
    bucket = opened(f"gs://test-0?endpoint={tls.endpoint}&caFile={quote(str(tls.ca_file))}")
    for text in ("first", "second"):
        gcs.respond = lambda _, text=text: token(text)
        asyncio.run(bucket.put("k", [b"x"]))
        assert tls.requests[-1].headers["Authorization"] == f"Bearer {text}"
    for response, expected in ((Response(404), BucketDenied), (Response(0), BucketUnavailable)):
        gcs.respond = lambda _, response=response: response
        for name, call in CALLS.items():
            failure = failure_of(call(bucket))
            assert isinstance(failure, expected), name
            assert "workload identity gave no token" in str(failure), name


@pytest.mark.thorough
@pytest.mark.skip_in_ci
def test_azurite_denies_a_wrong_key_or_an_expired_token_until_the_file_is_replaced(azure, tmp_path, opened):
    (secret := tmp_path / "secret").write_text(b64encode(bytes(64)).decode())
    bucket = opened(azure.uri(prefix=next(PREFIXES), credentialsFile=str(secret)))
    assert isinstance(failure_of(bucket.get("k")), BucketDenied)
    replace_file(secret, ACCOUNT_KEY)
    asyncio.run(bucket.put("k", [b"x"]))
    replace_file(secret, sas_token(expiry="2020-01-01T00:00:00Z"))
    assert isinstance(failure_of(bucket.get("k")), BucketDenied)
    replace_file(secret, sas_token())
    asyncio.run(bucket.put("l", [b"x"]))  # Azurite cannot authorize a batch delete with this kind of token
    assert [found.key for found in asyncio.run(bucket.list(""))] == ["k", "l"]
