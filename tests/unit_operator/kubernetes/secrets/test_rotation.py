"""User certificates, and requested rotation of the CA and the inter-broker secret: no step locks out a live peer."""

import ssl
from pathlib import Path

import pytest
from automq_broker.admin.token import Token
from automq_broker.security.acls import Operation
from automq_operator import names
from automq_operator.act.connect import brokers_of
from fakes.kubernetes.world import KubeWorld
from unit_operator.kubernetes.secrets.support import (
    DAY,
    MUTUAL,
    TLS,
    annotate,
    connect,
    held,
    running,
    trusted,
    with_user,
)


def test_a_user_gets_a_certificate_that_brokers_take_and_a_new_one_in_time(tmp_path: Path) -> None:
    world, _ = running(listeners=MUTUAL)
    users = with_user(world)
    first = users.secret("app")
    connect(world, first, tmp_path)
    assert (first["security.protocol"], users.resource("app")["status"]["username"]) == ("SSL", "CN=app")
    assert users.may("CN=app", Operation.READ, "orders-eu")
    for days, is_renewed in ((59, False), (2, True)):
        world.api.now += days * DAY
        users.reconcile()
        assert (users.secret("app")["tls.key"] != first["tls.key"]) == is_renewed


def test_a_user_that_can_have_no_certificate_says_why() -> None:
    users = with_user(running(listeners=MUTUAL, security={"tls": {"certificateSecret": "mine"}})[0])
    users.apply("odd", username="a,O=b", authentication={"type": "Tls"})
    users.reconcile()
    assert [users.ready_condition(each)[1] for each in ("app", "odd")] == ["NoAuthority", "SpecNotUnderstood"]


def test_ca_is_rotated_on_request_and_clients_one_step_behind_keep_working(tmp_path: Path) -> None:
    world, reconciler = running(listeners=MUTUAL)
    users = with_user(world)
    first = users.secret("app")
    for step, count in (("prepare", 2), ("switch", 2), ("retire", 1)):
        behind = users.secret("app")
        annotate(world, names.ROTATE_CA, step)
        world.run(reconciler, 4)
        users.reconcile()
        assert trusted(world).count("BEGIN") == count
        connect(world, behind, tmp_path)
        connect(world, users.secret("app"), tmp_path)
    with pytest.raises(ssl.SSLCertVerificationError):
        connect(world, first | {"ca.crt": trusted(world)}, tmp_path)


@pytest.mark.parametrize("left", ["switch", "tomorrow"])
def test_an_annotation_that_was_left_behind_neither_hurries_nor_holds_up_the_renewal(left: str) -> None:
    world, reconciler = running()
    annotate(world, names.ROTATE_CA, left)
    world.run(reconciler, 4)
    signer = held(world, "orders-authority")["ca.crt"]
    world.api.now += 270 * DAY
    world.run(reconciler, 6)
    assert (held(world, "orders-authority")["ca.crt"], trusted(world).count("BEGIN")) == (signer, 2)
    assert ("prepare, switch or retire" in world.condition("Degraded")["message"]) == (left == "tomorrow")


def test_a_switch_without_a_successor_is_reported_until_one_is_prepared() -> None:
    world, reconciler = running()
    first, certificate = trusted(world), held(world, "orders-certificate")
    for step in ("switch", "retire"):
        annotate(world, names.ROTATE_CA, step)
        world.run(reconciler, 4)
        assert "begin with prepare" in world.condition("Degraded")["message"]
        assert held(world, "orders-certificate") == certificate
    for step in ("prepare", "switch", "retire"):
        annotate(world, names.ROTATE_CA, step)
        world.run(reconciler, 4)
        assert world.condition("Degraded")["status"] == "False"
    assert first not in trusted(world)


def test_a_switch_left_in_the_manifest_does_not_degrade_a_new_cluster() -> None:
    world = KubeWorld.of()
    world.create(**TLS)
    annotate(world, names.ROTATE_CA, "switch")
    reconciler = world.operator()
    world.settle(reconciler)
    assert world.condition("Degraded")["status"] == "False"
    first = trusted(world)
    for step in ("prepare", "switch", "retire"):
        annotate(world, names.ROTATE_CA, step)
        world.run(reconciler, 4)
    assert first not in trusted(world)


def test_each_step_of_a_new_inter_broker_secret_waits_for_every_broker() -> None:
    world, reconciler = running()

    def after(*accepted: int) -> tuple[bytes, bytes | None]:
        world.secrets = dict(enumerate(accepted))
        world.run(reconciler, 3)
        secret = held(world, "orders-internal")
        return secret[names.SECRET_KEY], secret.get(names.PREVIOUS_SECRET_KEY)

    old, _ = after(1, 1, 1)
    token = held(world, "orders-internal")[names.TOKEN_KEY]
    annotate(world, names.ROTATE_SECRET, "today")
    assert after(1, 2, 1) == (old, None), "one broker still has the secrets of the last rotation"
    new, previous = after(1, 1, 1)
    assert new != old == previous
    reconciler = world.operator()
    assert after(2, 1, 2) == (new, old)
    world.run(reconciler, 3, seconds=31)  # a change of only the message is written once a minute
    assert world.condition("SecretRotationPending")["message"].endswith("these pods yet: orders-broker-1")
    assert after(2, 2, 2) == (new, None)
    assert after(1, 1, 1) == (new, None)
    assert world.condition("SecretRotationPending") == {}
    assert held(world, "orders-internal")[names.TOKEN_KEY] == token


def test_the_admin_token_rotates_and_brokers_one_step_behind_still_admit_the_operator(tmp_path: Path) -> None:
    world, reconciler = running()

    def mounted(folder: Path) -> Token:
        folder.mkdir()
        for key, content in held(world, "orders-internal").items():
            (folder / key).write_bytes(content)
        return Token(folder / names.TOKEN_KEY)

    def sent() -> str:
        secret = world.api.objects["Secret", "shop", "orders-internal"]
        return brokers_of([], secret, lambda _, token: f"Bearer {token}")[0]

    first, broker = sent(), mounted(tmp_path / "before")
    annotate(world, names.ROTATE_TOKEN, "today")
    for step, accepted in enumerate((1, 2, 1)):
        world.secrets = dict.fromkeys(range(3), accepted)
        world.run(reconciler, 3)
        behind, broker = broker, mounted(tmp_path / str(step))
        assert (behind.admits(sent()), broker.admits(sent()), broker.admits(first)) == (True, True, step == 0)
    assert world.condition("SecretRotationPending") == {}


def test_a_pod_without_a_node_holds_up_no_rotation() -> None:
    world, reconciler = running()
    world.controllers.full = {each["metadata"]["name"] for each in world.api.of("Node")}
    world.change(brokers={"replicas": 4})
    world.run(reconciler, 10)
    old = held(world, "orders-internal")[names.TOKEN_KEY]
    annotate(world, names.ROTATE_TOKEN, "today")
    for accepted in (1, 2):
        world.secrets = dict.fromkeys(range(3), accepted)
        world.run(reconciler, 3)
    assert old not in held(world, "orders-internal").values()
