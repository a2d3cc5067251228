"""Certificates from the cluster's own CA: brokers serve them, clients verify them, and renewal interrupts no connection."""

import ssl
import time
from pathlib import Path

import pytest
from automq_operator import names
from automq_operator.kube import Object
from automq_operator.observe.secrets.certificates import names_in
from fakes.kubernetes.world import KubeWorld
from unit_operator.kubernetes.cluster.support import until_gone
from unit_operator.kubernetes.listeners.support import advertised_addresses, give_addresses
from unit_operator.kubernetes.secrets.support import (
    _AN_HOUR_AGO,
    DAY,
    POD,
    TLS,
    Mount,
    held,
    running,
    shake,
    trusted,
)


def test_brokers_serve_with_a_certificate_that_clients_can_check_by_every_name(tmp_path: Path) -> None:
    world, _ = running()
    mount = Mount(world, tmp_path)
    for host in (POD, "orders-bootstrap", "orders-bootstrap.shop", "orders-bootstrap.shop.svc"):
        shake(mount.context(), trusted(world), host, tmp_path / names.TLS_KEY)
    with pytest.raises(ssl.SSLCertVerificationError, match="Hostname mismatch"):
        shake(mount.context(), trusted(world), "orders-broker-1.copy-brokers.shop.svc", tmp_path / names.TLS_KEY)


def test_no_pod_mounts_the_ca_key_or_has_a_secret_in_its_environment() -> None:
    world, _ = running()
    for pod in world.api.of("Pod"):
        mounted = {each["secret"]["secretName"] for each in pod["spec"]["volumes"] if "secret" in each}
        assert mounted == {"orders-internal", "orders-certificate"}
        assert "secretKeyRef" not in str(pod)
    assert "PRIVATE" not in trusted(world)
    assert b"PRIVATE" not in held(world, "orders-certificate")["ca.crt"]


def test_a_certificate_is_renewed_in_time_without_touching_any_broker(tmp_path: Path) -> None:
    world, reconciler = running()
    mount, before = Mount(world, tmp_path), held(world, "orders-certificate")
    pods = {each["metadata"]["uid"] for each in world.api.of("Pod")}
    world.api.now += 59 * DAY
    world.run(reconciler, 3)
    assert held(world, "orders-certificate") == before, "a third of its time is left"
    world.api.now += 2 * DAY
    world.run(reconciler, 3)
    after = held(world, "orders-certificate")
    assert after[names.TLS_KEY] != before[names.TLS_KEY]
    assert after[names.CA_KEY] == before[names.CA_KEY]
    assert {each["metadata"]["uid"] for each in world.api.of("Pod")} == pods
    mount.sync()
    assert mount.context.reload_if_changed(), "the broker takes the new files without a restart"


@pytest.mark.thorough
def test_ca_is_renewed_without_any_client_meeting_an_unknown_ca(tmp_path: Path) -> None:
    """A client that copied ca.crt at any time keeps working for at least a twelfth of the CA's lifetime."""
    world, reconciler = running()
    signers, reported = [], [trusted(world)]
    for _ in range(400):
        world.run(reconciler, 1, seconds=1)
        world.run(reconciler, 1, seconds=DAY - 1)
        combined = held(world, "orders-certificate")
        assert combined[names.CA_KEY].decode() == trusted(world), "brokers and clients trust the same"
        signers.append(held(world, "orders-authority")["ca.crt"].decode())
        # The bundle of 30 days ago contains the CA that signs today.
        assert signers[-1] in reported[-30:][0]
        reported.append(trusted(world))
    assert len(set(signers)) == 2
    assert signers.index(signers[-1]) in range(298, 304)
    assert signers[0] in trusted(world), "and what the first one signed is still trusted until its end"
    world.run(reconciler, 3, seconds=2 * DAY)
    assert signers[0] not in trusted(world)
    assert trusted(world).count("BEGIN") == 1


def test_a_fresh_operator_finds_nothing_to_renew() -> None:
    world, _ = running()
    before = len(world.api.writes)
    world.run(world.operator(), 5)
    assert world.api.writes[before:] == []


def test_certificate_covers_a_load_balancers_address_once_it_is_known(tmp_path: Path) -> None:
    world = KubeWorld.of()
    world.api.now = _AN_HOUR_AGO
    world.create(
        listeners=[{"name": "outer", "type": "LoadBalancer", "port": 9094, "tls": True}], security=TLS["security"]
    )
    reconciler = world.operator()
    world.run(reconciler, 3)
    for service in world.api.of("Service"):
        if service["spec"].get("type") == "LoadBalancer":
            number = service["metadata"]["name"].rpartition("-")[2]
            ingress: Object = {"ip": "192.0.2.7"} if number == "bootstrap" else {"hostname": f"lb{number}.example.com"}
            service["status"] = {"loadBalancer": {"ingress": [ingress]}}
    world.settle(reconciler)
    mount = Mount(world, tmp_path)
    for host in ("lb2.example.com", "192.0.2.7"):
        shake(mount.context(), trusted(world), host, tmp_path / names.TLS_KEY)


def test_foreign_secret_is_reported_and_not_overwritten() -> None:
    world = KubeWorld.of()
    metadata = {"name": "orders-authority", "namespace": "shop"}
    world.api.put({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {"ca.crt": "AAAA"}})
    world.create(**TLS)
    world.run(world.operator(), 5)
    assert held(world, "orders-authority") == {"ca.crt": b"\0\0\0"}
    assert "orders-authority" in world.condition("Degraded")["message"]


def test_damaged_ca_is_reported_and_blocks_nothing_else() -> None:
    world, reconciler = running()
    world.api.objects["Secret", "shop", "orders-authority"]["data"]["ca.crt"] = "AAAA"
    world.change(brokers={"replicas": 4})
    world.run(reconciler, 20)
    assert "cannot be used" in world.condition("Degraded")["message"]
    assert len(world.brokers) == 4
    assert held(world, "orders-authority")["ca.crt"] == b"\0\0\0"


# --- A listener changes: the certificate covers what each broker advertises, before and after its restart.


OLD, NEW = ({"advertised": {"hostTemplate": f"b{{nodeId}}.{domain}.test"}} for domain in ("old", "new"))
ISSUER = {"tls": {"issuerRef": {"name": "company"}}}


def listeners(public):
    return [*TLS["listeners"], {"name": "public", "type": "LoadBalancer", "port": 9094, "tls": True} | public]


def outside_window(public, security=TLS["security"], missing_secrets=()):
    world = KubeWorld.of()
    world.api.now, world.api.has_add_ons = time.time() - DAY, True
    world.controllers.missing_secrets = set(missing_secrets)
    closed = [{"days": [time.strftime("%A", time.gmtime(time.time() + DAY))], "start": "01:30", "minutes": 60}]
    world.create(listeners=listeners(public), security=security, maintenanceWindows=closed)
    reconciler = world.operator()
    world.run(reconciler, 5)
    give_addresses(world, "cloud.test")
    world.run(reconciler, 10)
    return world, reconciler


def certified(world):
    if asked := world.api.of("Certificate"):
        return set(asked[0]["spec"]["dnsNames"])
    return names_in(world.api.objects["Secret", "shop", "orders-certificate"])


@pytest.mark.sampled(0, ci=1)
@pytest.mark.parametrize(("before", "after"), [(OLD, NEW), ({}, NEW), (OLD, {})])
def test_clients_accept_every_broker_at_every_step(before, after, tmp_path):
    world, reconciler = outside_window(before)
    former = advertised_addresses(world)
    for change, steps in (({"listeners": listeners(after)}, 5), ({"maintenanceWindows": []}, 40)):
        assert advertised_addresses(world) == former
        world.change(**change)
        for _ in range(steps):
            world.run(reconciler, 1)
            server = Mount(world, tmp_path).context()
            for address in advertised_addresses(world):
                shake(server, trusted(world), address.partition(":")[0], tmp_path / names.TLS_KEY)
    assert len({*former, *advertised_addresses(world)}) == 6


@pytest.mark.sampled(0, ci=1)
@pytest.mark.parametrize("security", [TLS["security"], ISSUER])
@pytest.mark.parametrize("after", [NEW, OLD | {"tls": False}])
def test_a_former_name_goes_with_the_last_broker_that_needs_it(security, after):
    world, reconciler = outside_window(OLD, security)
    world.change(listeners=listeners(after))
    world.run(reconciler, 5)
    assert "*.old.test" in certified(world)
    world.change(maintenanceWindows=[])
    world.run(reconciler, 40)
    assert "*.old.test" not in certified(world)


def test_an_operator_that_reaches_no_broker_takes_no_name_away():
    world, _ = outside_window(OLD)
    world.controllers.frozen = {each["spec"]["nodeName"] for each in world.api.of("Pod")}
    world.change(listeners=listeners(NEW))
    world.run(world.operator(), 3)
    assert {"*.old.test", "*.new.test"} <= certified(world)


def test_a_name_that_the_issuer_refuses_can_be_corrected():
    world, reconciler = outside_window(OLD, ISSUER, missing_secrets=[names.tls_secret("orders")])
    assert "*.old.test" in certified(world)
    world.change(listeners=listeners(NEW))
    world.run(reconciler, 3)
    assert "*.old.test" not in certified(world)


# --- The generated CA is kept or deleted with the volumes, according to deletionPolicy.


AUTHORITY = ("Secret", "shop", "orders-authority")


def own_as_an_interrupted_deletion_does(world: KubeWorld) -> None:
    owners = world.api.objects["Secret", "shop", "orders-certificate"]["metadata"]["ownerReferences"]
    world.api.objects[AUTHORITY]["metadata"]["ownerReferences"] = list(owners)


def stays_after_the_end(world: KubeWorld) -> bool:
    world.api.remove(world.resource)
    until_gone(world, world.operator())
    return AUTHORITY in world.api.objects


def test_clients_keep_trusting_a_recreated_cluster(tmp_path: Path) -> None:
    world, _ = running()
    before = trusted(world)
    assert stays_after_the_end(world)
    world.create(**TLS)
    world.settle(world.operator())
    shake(Mount(world, tmp_path).context(), before, POD, tmp_path / names.TLS_KEY)


@pytest.mark.sampled(3)
@pytest.mark.parametrize("is_owned", [False, True])
@pytest.mark.parametrize(("first", "last"), [("Retain", "Delete"), ("Delete", "Retain")])
def test_the_last_policy_counts(first: str, last: str, is_owned: bool) -> None:
    world, _ = running(deletionPolicy=first)
    if is_owned:
        own_as_an_interrupted_deletion_does(world)
    world.change(deletionPolicy=last)
    assert stays_after_the_end(world) == (last == "Retain")


@pytest.mark.sampled(2)
@pytest.mark.parametrize("case", ["somebody else's", "cascade=orphan", "refused"])
def test_deletion_finishes_although_a_secret_may_not_be_deleted(case: str) -> None:
    world, _ = running()
    world.change(deletionPolicy="Delete")
    if case == "refused":
        world.api.denied = frozenset({("patch", "Secret")})
    elif case == "cascade=orphan":
        for each in (*world.api.of("StatefulSet"), *world.api.of("Secret")):
            each["metadata"].pop("ownerReferences", None)
    else:
        world.api.objects[AUTHORITY]["metadata"] |= {"labels": {}, "ownerReferences": []}
    assert stays_after_the_end(world)


def test_delete_needs_no_change_of_owners() -> None:
    world, _ = running(deletionPolicy="Delete")
    world.api.denied = frozenset({("patch", "Secret")})
    assert not stays_after_the_end(world)
