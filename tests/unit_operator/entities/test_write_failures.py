"""A failing write, an invalid cluster resource or a missing CA: users are still removed, and other resources proceed."""

import asyncio
from typing import Any

import pytest
from automq_broker.security.acls import Operation
from automq_operator import kube, names
from automq_operator.broker_api import NoAnswerError
from automq_operator.entities.reconciler import SOON_S
from automq_operator.entities.resources import each_of
from fakes.kubernetes.world import Brokers
from fakes.virtual_time import run_virtual
from unit_operator.entities.support import CLOSED, READS, Topics, Users, fail, relabel, with_two_users


@pytest.mark.parametrize("made", [Topics, Users])
def test_resource_whose_writes_fail_blocks_no_other_and_is_retried_soon(made: Any) -> None:
    kafka = made()
    for name in ("odd", "other"):
        kafka.apply(name, **({"deletionPolicy": "Delete"} if made is Topics else {}))
    fail(kafka, kafka.kind, "odd")
    assert kafka.reconcile() == SOON_S
    assert kafka.ready_condition("other")[0] == "True"
    kafka.world.api.before_write = None
    assert kafka.reconcile() > SOON_S
    assert kafka.ready_condition("odd")[0] == "True"


def test_secret_whose_writes_fail_blocks_no_other_user() -> None:
    kafka, passwords = with_two_users()
    fail(kafka, kube.SECRET, "new")
    kafka.apply("new")
    kafka.delete("leaver")
    assert kafka.reconcile() == SOON_S
    assert not kafka.logs_in("leaver", passwords["leaver"])
    assert "failed calling webhook" in kafka.ready_condition("new")[2]
    kafka.world.api.before_write = None
    kafka.reconcile()
    assert kafka.logs_in("new", kafka.secret("new")["password"])


def test_a_user_whose_secret_cannot_be_read_for_a_moment_stays_ready(monkeypatch: pytest.MonkeyPatch) -> None:
    kafka, passwords = with_two_users()
    get = type(kafka.world.api).get

    async def flaky(api: Any, kind: kube.Kind, namespace: str, name: str) -> Any:
        if (kind, name) == (kube.SECRET, "app"):
            raise kube.UnavailableError("too many requests")
        return await get(api, kind, namespace, name)

    monkeypatch.setattr(type(kafka.world.api), "get", flaky)
    kafka.world.api.now += 300
    assert kafka.reconcile() == SOON_S
    assert (kafka.ready_condition("app")[1], kafka.logs_in("app", passwords["app"])) == ("AsWanted", True)


def test_failed_round_leaves_no_work_running_during_the_next() -> None:
    done: list[int] = []

    async def work(number: int) -> None:
        await asyncio.sleep(1.0)
        if number == 0:
            raise kube.UnavailableError("no answer")
        done.append(number)

    async def go() -> None:
        with pytest.raises(kube.UnavailableError):
            await each_of(range(100), work)
        before = list(done)
        await asyncio.sleep(60.0)
        assert done == before

    run_virtual(go())


def test_users_and_acls_are_removed_while_the_cluster_has_a_typo() -> None:
    kafka, passwords = with_two_users()
    kafka.world.resource["spec"]["brokers"]["resources"] = {"limits": {"memory": "1GB"}}
    kafka.delete("leaver")
    kafka.apply("app")
    kafka.apply("new")
    kafka.reconcile()
    assert (kafka.resource("leaver"), kafka.logs_in("leaver", passwords["leaver"])) == (None, False)
    assert (kafka.logs_in("app", passwords["app"]), kafka.may("app", Operation.READ, "orders-eu")) == (True, False)
    assert "AutoMQCluster orders is invalid: spec.brokers.resources" in kafka.ready_condition("new")[2]
    del kafka.world.resource["spec"]["brokers"]["resources"]["limits"]
    kafka.reconcile()
    assert [kafka.ready_condition(each)[1] for each in ("app", "new")] == ["AsWanted"] * 2


def test_acls_of_a_user_without_a_secret_are_removed_while_the_cluster_has_a_typo() -> None:
    kafka = Users()
    kafka.apply("app", authentication={"type": "Certificate"}, allow=READS)
    kafka.reconcile()
    kafka.world.resource["spec"]["brokers"]["resources"] = {"limits": {"memory": "1GB"}}
    kafka.apply("app", authentication={"type": "Certificate"})
    kafka.reconcile()
    assert not kafka.may("app", Operation.READ, "orders-eu")


@pytest.mark.parametrize("how", ["deleted", "emptied"])
def test_clients_keep_their_ca_while_its_config_map_is_missing(how: str) -> None:
    kafka, _ = with_two_users()
    before, key = kafka.secret("app"), ("ConfigMap", "shop", names.authorities("orders"))
    if how == "deleted":
        del kafka.world.api.objects[key]
    else:
        del kafka.world.api.objects[key]["data"]
    kafka.reconcile()
    assert kafka.secret("app") == before


def test_clients_keep_their_ca_during_reissue_and_lose_it_for_a_public_ca() -> None:
    kafka, _ = with_two_users()
    kafka.put("mine", **{names.CA_KEY: "our own"})
    kafka.world.change(security=CLOSED["security"] | {"tls": {"certificateSecret": "mine"}})
    kafka.world.settle(kafka.world.operator())
    kafka.reconcile()
    del kafka.world.api.objects["Secret", "shop", "mine"]
    kafka.world.api.now += 300
    kafka.reconcile()
    assert kafka.secret("app").get(names.CA_KEY) == "our own"
    kafka.put("mine", **{"tls.crt": "of a public authority"})
    kafka.world.api.now += 300
    kafka.reconcile()
    assert names.CA_KEY not in kafka.secret("app")


def test_only_user_is_removed_even_if_the_response_to_its_creation_was_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    kafka, change = Users(), Brokers.change
    kafka.reconcile()

    async def unanswered(*arguments: Any) -> None:
        await change(*arguments)
        raise NoAnswerError("timed out")

    kafka.apply("app")
    with monkeypatch.context() as patch:
        patch.setattr(Brokers, "change", unanswered)
        kafka.reconcile()
    relabel(kafka, "app", {names.CLUSTER_LABEL: "other"})
    for _ in range(2):
        kafka.reconcile()
    assert not kafka.logs_in("app", kafka.secret("app")["password"])


@pytest.mark.parametrize("made", [Topics, Users])
def test_event_loop_stays_responsive_with_many_idle_resources(made: type[Topics | Users]) -> None:
    kafka, count = made(), 160
    for number in range(count):
        kafka.apply(f"app-{number}", **({"authentication": {"type": "OAuth"}} if made is Users else {}))
    kafka.reconcile()

    async def turns() -> int:
        work, found = asyncio.create_task(kafka.claim_reconciler.reconcile()), 0
        while not work.done():
            await asyncio.sleep(0)
            found += 1
        await work
        return found

    assert asyncio.run(turns()) > count / 5
