"""A link logs in with AWS IAM at an imitation of MSK, and gives its tokens to nobody else."""

import asyncio
import os
import threading
from contextlib import closing
from datetime import timedelta

import pytest
from automq_broker.adapters.source import KafkaSources, msk, msk_signer
from automq_broker.link.source import SourceLoginFailed
from fakes.security.msk import FakeMsk, serving_sts

KEY_ID = "AKIABROKER0000000001"
TLS = "security.protocol=SASL_SSL\nssl.truststore.location=/tmp/ca.pem\n"
IAM_MECHANISM = """sasl.mechanism = AWS_MSK_IAM
sasl.jaas.config = software.amazon.msk.auth.iam.IAMLoginModule required OPTIONS;
sasl.client.callback.handler.class = software.amazon.msk.auth.iam.IAMClientCallbackHandler
"""
OAUTH_MECHANISM = """sasl.mechanism=OAUTHBEARER
sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required OPTIONS;
sasl.login.callback.handler.class=software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler
"""
ROLE = 'awsRoleArn="arn:aws:iam::111122223333:role/link"'


@pytest.fixture
def source(tmp_path, monkeypatch):
    """An MSK that accepts the broker's static keys. Every AWS endpoint is the STS on loopback."""
    made = FakeMsk(tmp_path)
    made.secrets[KEY_ID] = "hunter2"
    made.authority.file.rename(tmp_path / "old.ca.pem")
    write_keys(tmp_path, "hunter2")
    for name in [each for each in os.environ if each.startswith("AWS_")]:
        monkeypatch.delenv(name)
    with serving_sts(made) as made.sts:
        monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{made.sts.server_port}")
        monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "credentials"))
        monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
        monkeypatch.setenv("AWS_REGION", "eu-west-1")
        yield made


def write_keys(directory, secret, profile="default"):
    (directory / "credentials").write_text(f"[{profile}]\naws_access_key_id={KEY_ID}\naws_secret_access_key={secret}\n")


def run(source, work=None, properties=TLS + IAM_MECHANISM, options="", hosts=("localhost",)):
    directory = source.authority.directory
    (directory / "old.properties").write_text(properties.replace("OPTIONS", options))

    async def main():
        async with source.listening():
            with closing(KafkaSources(directory, hosts).open(f"localhost:{source.port}", "old")) as client:
                return await (work(client) if work else client.metadata([]))

    return asyncio.run(main())


def key_ids(source):
    return [each["X-Amz-Credential"].partition("/")[0] for each in source.logins]


@pytest.mark.parametrize("mechanism", [IAM_MECHANISM, OAUTH_MECHANISM], ids=["AWS_MSK_IAM", "OAUTHBEARER"])
def test_both_login_files_of_the_java_library_work_with_the_brokers_keys(source, mechanism):
    assert run(source, properties=TLS + mechanism).is_msk
    assert (key_ids(source), source.sts.calls) == ([KEY_ID], [])


def test_a_profile_and_another_region_can_be_named(source, tmp_path):
    write_keys(tmp_path, "hunter2", "msk")
    source.region = "us-east-2"
    run(source, options='awsProfileName="msk" awsRegion="us-east-2" awsDebugCreds=true')
    assert (key_ids(source), source.sts.calls) == ([KEY_ID], [])


@pytest.mark.parametrize(("lifetime", "roles"), [(timedelta(hours=1), 1), (timedelta(minutes=5), 3)])
def test_a_client_outlives_its_sessions_and_assumes_its_role_again_only_before_that_expires(
    source, monkeypatch, lifetime, roles
):
    async def work(client):
        await client.metadata([])
        async with asyncio.timeout(30):
            while len(source.logins) < 3 or len(set(key_ids(source))) < roles:  # a login does not wait for a renewal
                await asyncio.sleep(source.session_s)
                await client.metadata([])

    monkeypatch.setattr("automq_broker.adapters.bucket.s3.credentials._LOOKUP_INTERVAL_S", 0)
    source.session_s, source.sts.lifetime = 0.5, lifetime
    run(source, work, options=f'{ROLE} awsRoleExternalId="shared" awsStsRegion="us-west-2"')
    for thread in threading.enumerate():
        if thread.name == "aws-credentials":  # the last renewal must not reach the next test's STS
            thread.join()
    assert len(source.logins) >= 3
    assert min(len(set(key_ids(source))), 3) == roles
    assert {each["X-Amz-Security-Token"] for each in source.logins} == {"session/hunter2+"}
    call = source.sts.calls[0]
    assert (call["RoleSessionName"], call["ExternalId"]) == ("automq-link", "shared")
    assert f"Credential={KEY_ID}/" in call["Authorization"]
    assert "/us-west-2/sts/" in call["Authorization"]


def test_a_role_can_be_assumed_with_keys_from_the_login(source):
    run(source, options=f'{ROLE} awsRoleAccessKeyId="AKIAOTHER" awsRoleSecretAccessKey="x" awsRoleSessionName="mine"')
    (call,) = source.sts.calls
    assert ("Credential=AKIAOTHER/" in call["Authorization"], call["RoleSessionName"]) == (True, "mine")


def test_a_rejection_is_reported_without_the_token_and_rotated_keys_are_then_read(source, tmp_path):
    async def work(client):
        with pytest.raises(
            SourceLoginFailed, match=r"rejects the login: \[446c81dc-.*Access denied for \S+ with ...$"
        ) as raised:
            await client.metadata([])
        assert KEY_ID not in str(raised.value)
        write_keys(tmp_path, "hunter2")
        await asyncio.sleep(0.1)
        await client.metadata([])

    write_keys(tmp_path, "revoked")
    run(source, work)


@pytest.mark.parametrize(
    ("keys", "options", "words"),
    [
        ("", "", "Unable to locate credentials"),
        (f"[default]\naws_access_key_id={KEY_ID}\n", "", "Partial credentials"),
        ("hunter2", "", "Unable to parse config file"),
        (None, 'awsProfileName="other"', "profile (other) could not be found"),
        (None, ROLE, "403 AccessDenied not authorized"),
        (None, 'awsRoleArn="x"', "RoleArn"),
    ],
)
def test_missing_credentials_are_explained_and_no_other_identity_is_used(source, tmp_path, keys, options, words):
    source.sts.is_denied = True
    if keys is not None:
        (tmp_path / "credentials").write_text(keys)
    with pytest.raises(SourceLoginFailed, match=r"^the broker has no usable AWS credentials") as raised:
        run(source, options=options)
    assert words in str(raised.value)
    assert "hunter2" not in str(raised.value)
    assert "\n" not in str(raised.value)
    assert source.connections == 0


@pytest.mark.parametrize(
    ("properties", "options", "words"),
    [
        ("security.protocol=SASL_PLAINTEXT\n", "", "needs security.protocol=SASL_SSL"),
        ("", "", "needs security.protocol=SASL_SSL"),
        (TLS + "ssl.endpoint.identification.algorithm=\n", "", "must verify host names"),
        (TLS, 'awsStsRegion="localhost:1/"', "must be an AWS region"),
        (TLS, 'awsRoleSecretAccessKey="hunter2"', "need each other"),
    ],
)
def test_a_login_that_could_leak_a_token_is_refused(source, properties, options, words):
    with pytest.raises(SourceLoginFailed, match=f"^the login old cannot be used: .*{words}"):
        run(source, properties=properties + OAUTH_MECHANISM, options=options)
    assert source.connections == 0


def test_neither_a_bootstrap_address_nor_an_advertised_one_gets_a_token_unless_it_is_allowed(source):
    with pytest.raises(SourceLoginFailed, match=r"^localhost is not a host name of Amazon MSK.*automq.link.iam.hosts"):
        run(source, hosts=())
    assert source.connections == 0
    source.advertised_host = "127.0.0.1"
    with pytest.raises(SourceLoginFailed, match=r"^127.0.0.1 is not a host name of Amazon MSK"):
        run(source, lambda client: client.acls(1))
    assert source.connections == 1


@pytest.mark.parametrize(
    ("host", "region"),
    [
        ("b-1.orders.abc123.c2.kafka.us-east-1.amazonaws.com", "us-east-1"),
        ("B-2-public.Orders.abc123.c2.kafka.us-gov-west-1.amazonaws.com.", "us-gov-west-1"),
        ("b-1.iam.orders.abc123.c2.kafka.cn-north-1.amazonaws.com.cn", "cn-north-1"),
        ("boot-abc123.c2.kafka-serverless.ap-southeast-2.amazonaws.com", "ap-southeast-2"),
        ("b-1.eu-north-1.kafka.example.com", "eu-north-1"),
        ("b-1.kafka.example.com", "eu-west-1"),
        ("b-1.kafka.us-east-1.amazonaws.com.example.com", None),
        ("bucket.kafka.s3-us-west-2.amazonaws.com", None),
        ("kafka-123.elb.us-east-1.amazonaws.com", None),
        ("b-1.notkafka.example.com", None),
    ],
)
def test_the_host_name_decides_the_region_and_whether_there_is_a_token(monkeypatch, host, region):
    monkeypatch.setenv("AWS_REGION", "eu-west-1")
    tokens = msk.IamTokens({}, ["*.Kafka.example.com"])  # `region_for` only reads the name
    if region:
        assert tokens.region_for(host) == region
    else:
        with pytest.raises(SourceLoginFailed, match="gets no IAM token"):
            tokens.region_for(host)


def test_a_credential_service_that_hangs_blocks_one_thread_and_not_the_event_loop(source, monkeypatch):
    def find(*arguments):
        lookups.append(threading.current_thread())
        is_released.wait(30)
        return real_find(*arguments)

    async def work(client):
        for _ in range(2):
            with pytest.raises(SourceLoginFailed, match="did not get AWS credentials within"):
                await client.metadata([])
            await asyncio.sleep(0.15)
        monkeypatch.setattr(msk, "_TIMEOUT_S", 8)
        is_released.set()
        await client.metadata([])

    lookups, is_released, real_find = [], threading.Event(), msk_signer._find
    monkeypatch.setattr(msk_signer, "_find", find)
    monkeypatch.setattr(msk, "_TIMEOUT_S", 0.05)
    run(source, work)
    assert len(lookups) == 1
