"""Helpers for certificate tests: a cluster with its own CA, mounted Secrets and in-memory TLS handshakes."""

import base64
import ssl
import time
from pathlib import Path
from typing import Any

from automq_broker.network.tls.context import ReloadingContext, TlsFiles
from automq_operator import names
from automq_operator.platforms.kubernetes.reconciler import Reconciler
from fakes.kubernetes.reused import reused
from fakes.kubernetes.world import KubeWorld
from unit_operator.entities.support import READS, Users

DAY = 86_400.0
_AN_HOUR_AGO = time.time() - 3600
"""OpenSSL checks certificates by the real time."""
POD = "orders-broker-1.orders-brokers.shop.svc"
TLS: dict[str, Any] = {
    "listeners": [{"name": "secure", "tls": True}],
    "security": {"tls": {"generated": {"authorityDays": 400, "certificateDays": 90}}},
}


@reused
def running(**changes: Any) -> tuple[KubeWorld, Reconciler]:
    world = KubeWorld.of()
    world.api.now = _AN_HOUR_AGO
    world.create(**(TLS | changes))
    reconciler = world.operator()
    world.settle(reconciler)
    return world, reconciler


def held(world: KubeWorld, name: str) -> dict[str, bytes]:
    secret = world.api.objects["Secret", "shop", name]
    return {key: base64.b64decode(each) for key, each in secret["data"].items()}


def trusted(world: KubeWorld) -> str:
    """Return the CA bundle that clients are given."""
    return str(world.api.objects["ConfigMap", "shop", "orders-ca"]["data"]["ca.crt"])


class Mount:
    """A pod's mounted Secret, with the broker's own TLS context on it."""

    def __init__(self, world: KubeWorld, folder: Path) -> None:
        self._world, self._folder = world, folder
        self.sync()
        key, trust = str(folder / names.TLS_KEY), str(folder / names.CA_KEY)
        self.context = ReloadingContext("SECURE", TlsFiles(key_file=key, trust_file=trust, client_auth="required"))

    def sync(self) -> None:
        """Update the mounted files, as the kubelet does."""
        for key, value in held(self._world, "orders-certificate").items():
            if not (self._folder / key).exists() or (self._folder / key).read_bytes() != value:
                (self._folder / key).unlink(missing_ok=True)
                (self._folder / key).write_bytes(value)


def shake(server: ssl.SSLContext, trust: str, host: str, own: Path) -> None:
    """Run a TLS handshake in memory. Raises ssl.SSLError as the client or the server would see it."""
    client = ssl.create_default_context(cadata=trust)
    client.verify_flags |= ssl.VERIFY_X509_STRICT
    client.load_cert_chain(own)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = [
        client.wrap_bio(to_client, to_server, server_hostname=host),
        server.wrap_bio(to_server, to_client, server_side=True),
    ]
    for _ in range(6):
        for each in sides:
            try:
                each.do_handshake()
            except ssl.SSLWantReadError:
                continue
    assert sides[1].getpeercert(), "the client has shown who it is"


MUTUAL = [{"name": "mutual", "tls": True, "clientAuthentication": "Tls"}]


def annotate(world: KubeWorld, name: str, value: str) -> None:
    world.api.put(world.resource | {"metadata": world.resource["metadata"] | {"annotations": {name: value}}})


def with_user(world: KubeWorld) -> Users:
    users = Users(world=world)
    users.apply("app", authentication={"type": "Tls"}, allow=READS)
    users.reconcile()
    return users


def connect(world: KubeWorld, secret: dict[str, str], folder: Path) -> None:
    """Connect with a user's Secret to a broker that has the current files. Raises ssl.SSLError."""
    (folder / "user.pem").write_text(secret["tls.key"] + secret["tls.crt"])
    shake(Mount(world, folder).context(), secret["ca.crt"], POD, folder / "user.pem")
