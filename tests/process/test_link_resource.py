"""An AutoMQLink on the fake API server, reconciled through the operator's admin client against two real brokers."""

import asyncio
import base64
from contextlib import ExitStack

import pytest
from automq_operator.broker_api import BrokerApi
from automq_operator.entities.links.reconciler import LinkReconciler
from confluent_kafka.admin import AdminClient, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion
from fakes.kubernetes.entities import EntityFixture
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import free_ports, wait_until
from fakes.security.msk import FakeMsk
from process.load import make_topic, produce, read_back

SMALL = {"s3.wal.capacity": "134217728", "transaction.state.log.num.partitions": "1"}
LOGIN = """security.protocol=SASL_PLAINTEXT
sasl.mechanism=SCRAM-SHA-256
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="link" password="{}";
"""


class Source(BrokerProcess):
    """A broker with a SCRAM listener, `secure`, beside an anonymous one."""

    def __init__(self, directory):
        super().__init__(directory, settings=SMALL)
        self.secure = f"127.0.0.1:{free_ports(1)[0]}"
        listeners = f"PLAINTEXT://{self.bootstrap},SASL_PLAINTEXT://{self.secure}"
        self.settings |= {"listeners": listeners, "sasl.enabled.mechanisms": "SCRAM-SHA-256"}

    def command(self):
        command = super().command()
        at = command.index("--port")
        return command[:at] + command[at + 2 :]


class Resource(EntityFixture):
    """Mounts the cluster's internal Secret into a directory, as the kubelet does, for one real broker."""

    def __init__(self, directory, environment=None):
        self.secrets = directory / "secrets"
        self.secrets.mkdir(parents=True)
        self.broker = BrokerProcess(directory, settings=SMALL, environment=environment)
        self.broker.settings["automq.admin.token.file"] = str(self.secrets / "admin.token")
        super().__init__(LinkReconciler)
        self.mount()

    def connect(self, addresses, token):
        return BrokerApi(dict.fromkeys(addresses, ("127.0.0.1", self.broker.admin_port)), token)

    def mount(self):
        for name, content in self.world.api.objects["Secret", "shop", "orders-internal"]["data"].items():
            (self.secrets / "new").write_bytes(base64.b64decode(content))
            (self.secrets / "new").replace(self.secrets / name)

    def set_password(self, password):
        self.set_login({"client.properties": LOGIN.format(password)})

    def set_login(self, files):
        before = self.world.api.objects.get(("Secret", "shop", "login"), {})
        data = {name: base64.b64encode(text.encode()).decode() for name, text in files.items()}
        metadata = before.get("metadata", {"name": "login", "namespace": "shop"})
        self.world.api.put({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data})

    def reaches(self, kind, reason):
        def has_reason():
            self.reconcile()
            self.mount()
            return (kind, reason) in {
                (each["type"], each["reason"]) for each in self.resource("old")["status"]["conditions"]
            }

        try:
            wait_until(has_reason, 30, f"{kind} has the reason {reason}", every_s=0.2)
        finally:
            print(self.resource("old")["status"])


@pytest.fixture
def source(tmp_path):
    broker = Source(tmp_path / "source")
    broker.start()
    user = UserScramCredentialUpsertion("link", ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096), b"right")
    client = AdminClient({"bootstrap.servers": broker.bootstrap})
    client.alter_user_scram_credentials([user])["link"].result(20)
    yield broker
    broker.stop()


@pytest.fixture
def kafka(tmp_path):
    resource = Resource(tmp_path / "target")
    resource.broker.start()
    yield resource
    resource.broker.stop()


@pytest.mark.thorough
def test_a_link_logs_in_from_a_secret_copies_and_promotes(source, kafka):
    values = [b"%d" % number for number in range(100)]
    make_topic(source.bootstrap, "orders")
    produce(source.bootstrap, "orders", values)
    spec = {"source": {"bootstrap": source.secure, "secretName": "login"}, "topics": {"include": ["orders"]}}
    kafka.set_password("wrong")
    kafka.apply("old", **spec)
    kafka.reaches("Ready", "LoginPending")
    kafka.reaches("Ready", "SourceLoginFailed")
    kafka.set_password("right")
    kafka.reaches("CaughtUp", "InStep")

    kafka.apply("old", **spec, promote=["orders"], producersStopped=True)
    kafka.reaches("Promoted", "AllPromoted")
    assert produce(kafka.broker.bootstrap, "orders", [b"new"]) == [b"new"]
    assert read_back(kafka.broker.bootstrap, "orders", 101) == [*values, b"new"]
    produce(source.bootstrap, "orders", [b"stray"])
    kafka.reaches("StrayWrites", "WrittenAtSource")


@pytest.mark.thorough
def test_a_link_logs_in_to_an_imitation_of_msk_with_the_brokers_aws_identity(tmp_path):
    msk, source = FakeMsk(tmp_path), Source(tmp_path / "source")
    msk.upstream, (msk.port,) = int(source.secure.rpartition(":")[2]), free_ports(1)
    msk.secrets["AKIABROKER"], msk.session_s = "hunter2", 3
    source.settings |= {
        "listeners": f"PLAINTEXT://{source.bootstrap},IAM://{source.secure}",
        "advertised.listeners": f"PLAINTEXT://{source.bootstrap},IAM://localhost:{msk.port}",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,IAM:PLAINTEXT",
    }
    identity = {"AWS_ACCESS_KEY_ID": "AKIABROKER", "AWS_SECRET_ACCESS_KEY": "hunter2", "AWS_REGION": msk.region}
    kafka = Resource(tmp_path / "target", identity | {"AWS_EC2_METADATA_DISABLED": "true"})
    kafka.broker.settings |= {"automq.link.iam.hosts": "localhost", "automq.log.level": "debug"}
    properties = "security.protocol=SASL_SSL\nsasl.mechanism=AWS_MSK_IAM\nssl.truststore.location=ca.pem"
    spec = {"source": {"bootstrap": f"localhost:{msk.port}", "secretName": "login"}, "topics": {"include": ["orders"]}}

    def migrate():
        make_topic(source.bootstrap, "orders")
        produce(source.bootstrap, "orders", [b"old"])
        kafka.set_login({"client.properties": properties, "ca.pem": msk.authority.file.read_text()})
        kafka.apply("old", **spec)
        kafka.reaches("CaughtUp", "InStep")
        logins = len(msk.logins)
        wait_until(lambda: len(msk.logins) > logins + 1, 30, "new sessions")
        produce(source.bootstrap, "orders", [b"later"])
        kafka.apply("old", **spec, promote=["orders"], producersStopped=True)
        kafka.reaches("Promoted", "AllPromoted")

    async def main():
        async with msk.listening():
            await asyncio.to_thread(migrate)

    with ExitStack() as stack:
        for broker in (source, kafka.broker):
            broker.start()
            stack.callback(broker.stop)
        asyncio.run(main())
        assert read_back(kafka.broker.bootstrap, "orders", 2) == [b"old", b"later"]
    assert not any(word in kafka.broker.process.log() for word in ("hunter2", "AKIABROKER", "aHR0cHM6"))
