"""A broker with TLS, logins and ACLs, beside an anonymous listener whose clients may do everything."""

from pathlib import Path

from confluent_kafka import admin
from console.visiting import Visit
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import free_ports
from fakes.security.certificates import Authority
from fakes.security.issuer import Issuer

TOKEN = "a-token-of-the-tests"
PASSWORD = "pässword, with = signs"


class SecuredBroker(BrokerProcess):
    def __init__(self, directory: Path, issuer: Issuer) -> None:
        super().__init__(directory)
        self.issuer = issuer
        self.authority = Authority(directory, "authority")
        self.token_file = directory / "token"
        self.token_file.write_text(TOKEN)
        self.secure = f"localhost:{free_ports(1)[0]}"
        self.visit = Visit(self.admin_port)
        self.settings |= {
            "listeners": f"PLAINTEXT://{self.bootstrap},SASL_SSL://{self.secure.replace('localhost', '127.0.0.1')}",
            "advertised.listeners": f"PLAINTEXT://{self.bootstrap},SASL_SSL://{self.secure}",
            "ssl.keystore.location": str(self.authority.issue("broker")),
            "sasl.enabled.mechanisms": "SCRAM-SHA-512,SCRAM-SHA-256,PLAIN,OAUTHBEARER",
            "sasl.oauthbearer.jwks.endpoint.url": issuer.url,
            "sasl.oauthbearer.expected.issuer": "https://issuer",
            "sasl.oauthbearer.expected.audience": "kafka",
            "automq.sasl.oauthbearer.ca.file": str(issuer.ca_file),
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS",
            "automq.admin.token.file": str(self.token_file),
            "automq.console.mode": "login",
            "automq.metrics.by.user": "true",
            "offsets.topic.num.partitions": "1",
            "s3.wal.capacity": "134217728",
        }

    def command(self) -> list[str]:
        command = super().command()
        at = command.index("--port")
        return command[:at] + command[at + 2 :]

    def change(self, method: str, *changes: object) -> None:
        client = admin.AdminClient({"bootstrap.servers": self.bootstrap})
        for done in getattr(client, method)(list(changes)).values():
            done.result()

    def user(self, name: str, mechanism: admin.ScramMechanism = admin.ScramMechanism.SCRAM_SHA_512) -> Visit:
        """A new user without rights, signed in."""
        credential = admin.ScramCredentialInfo(mechanism, 4096)
        self.change(
            "alter_user_scram_credentials", admin.UserScramCredentialUpsertion(name, credential, PASSWORD.encode())
        )
        return self.visit.signed_in(user=name, password=PASSWORD)

    def allow(self, user: str, operation: str, kind: str, name: str, host: str = "*") -> None:
        self.change("create_acls", admin.AclBinding(kind, name, "LITERAL", f"User:{user}", host, operation, "ALLOW"))
