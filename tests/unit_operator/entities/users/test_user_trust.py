"""Changing the source of the broker certificate needs a rollout. Meanwhile users keep trusting the CA that brokers use."""

import pytest
from automq_operator import names
from automq_operator.kube import Object
from unit_operator.entities.support import CLOSED, Users
from unit_operator.kubernetes.secrets.support import trusted

OWN = {"certificateSecret": "mine"}


def name_source(kafka: Users, tls: Object) -> None:
    kafka.world.change(security=CLOSED["security"] | {"tls": tls})


def trust(kafka: Users) -> str:
    """Return the CA bundle that a new operator gives the user."""
    kafka.claim_reconciler = kafka.make()
    kafka.reconcile()
    return kafka.secret("app").get(names.CA_KEY, "")


@pytest.mark.parametrize(("tls", "secret"), [(OWN, "mine"), ({"issuerRef": {"name": "company"}}, "orders-tls")])
def test_both_cas_are_trusted_while_the_rollout_waits(tls: Object, secret: str) -> None:
    kafka = Users()
    kafka.apply("app")
    before = trust(kafka)
    kafka.put(secret, **{names.CA_KEY: "company"})
    name_source(kafka, tls)
    assert trust(kafka) == f"{before}company"
    name_source(kafka, {"generated": {}})
    assert trust(kafka) == before


@pytest.mark.thorough
@pytest.mark.skip_in_ci
def test_previous_ca_is_dropped_with_its_last_broker() -> None:
    kafka = Users(**CLOSED | {"security": {"tls": OWN}})
    kafka.put("mine", **{names.CA_KEY: "company"})
    kafka.apply("app")
    assert trust(kafka) == "company"
    old = {each["metadata"]["uid"] for each in kafka.world.api.of("Pod")}
    name_source(kafka, {"generated": {}})
    reconciler = kafka.world.operator()
    for _ in range(60):
        kafka.world.run(reconciler, 1)
        is_shown = any(each["metadata"]["uid"] in old for each in kafka.world.api.of("Pod"))
        assert ("company" in trust(kafka).splitlines()) == is_shown
    assert trust(kafka) == trusted(kafka.world)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("before", "after"), [("company", ""), ("", "company")])
def test_change_from_or_to_a_public_ca_waits_for_the_rollout(before: str, after: str) -> None:
    kafka = Users(**CLOSED | {"security": {"tls": OWN}})
    kafka.put("mine", **{names.CA_KEY: before})
    kafka.put("next", **{names.CA_KEY: after})
    kafka.apply("app")
    name_source(kafka, {"certificateSecret": "next"})
    assert trust(kafka) == before
    kafka.world.settle(kafka.world.operator())
    assert trust(kafka) == after


@pytest.mark.thorough
def test_ca_config_map_stays_while_a_broker_uses_its_certificate() -> None:
    kafka = Users()
    name_source(kafka, OWN)
    before, reconciler = trusted(kafka.world), kafka.world.operator()
    kafka.world.run(reconciler, 3)
    assert trusted(kafka.world) == before
    kafka.world.run(reconciler, 60)
    assert ("ConfigMap", "shop", "orders-ca") not in kafka.world.api.objects


def test_deleted_previous_secret_is_not_taken_for_a_public_ca() -> None:
    kafka = Users(**CLOSED | {"security": {"tls": OWN}})
    kafka.put("next", **{names.CA_KEY: "company"})
    kafka.apply("app")
    name_source(kafka, {"certificateSecret": "next"})
    assert trust(kafka) == "company"


@pytest.mark.thorough
def test_public_ca_is_trusted_as_soon_as_one_broker_uses_it() -> None:
    kafka = Users()
    kafka.put("mine", **{names.CA_KEY: ""})
    kafka.apply("app")
    old = {each["metadata"]["uid"] for each in kafka.world.api.of("Pod")}
    name_source(kafka, OWN)
    reconciler = kafka.world.operator()
    for _ in range(60):
        kafka.world.run(reconciler, 1)
        is_shown = any(each["metadata"]["uid"] not in old for each in kafka.world.api.of("Pod"))
        assert (trust(kafka) == "") == is_shown
    assert trust(kafka) == ""
