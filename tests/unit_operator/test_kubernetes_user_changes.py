"""AutoMQUsers that change or go at awkward moments: no client is locked out, no user is left over, every reason is true."""

import asyncio

import pytest
from automq_broker.admin import user_actions
from automq_broker.contract import admin
from automq_broker.security.acls import Operation
from automq_operator import names
from automq_operator.act.users import credential
from twins.meta_port import MetaPort
from twins.virtual_time import run_virtual
from unit_operator.test_kubernetes_claims_go_on import relabel
from unit_operator.test_kubernetes_users import READS, Users


def start_operator(kafka: Users) -> None:
    async def go() -> None:
        async with kafka.watched():
            await kafka.live(10)

    run_virtual(go())


@pytest.mark.parametrize("how", ["finalizer removed", "label removed", "another cluster"])
def test_the_last_user_ends_also_if_it_went_while_no_operator_ran(how: str) -> None:
    kafka = Users()
    kafka.apply("app", allow=READS)
    kafka.reconcile()
    password = kafka.secret("app")["password"]
    if how == "finalizer removed":
        kafka.resource("app")["metadata"]["finalizers"] = []
    else:
        relabel(kafka, "app", {names.CLUSTER_LABEL: "other"} if how == "another cluster" else {})
    kafka.delete("app")
    start_operator(kafka)
    assert kafka.resource("app") is None
    assert not kafka.logs_in("app", password)
    assert not kafka.may("app", Operation.READ, "orders-eu")


@pytest.mark.parametrize("has_resource", [False, True])
def test_users_of_another_program_stay(has_resource: bool) -> None:
    kafka = Users()
    user = admin.WantedUser(
        owner="terraform-1", name="etl", credential=credential("ScramSha512", "sesame", b"salt" * 6)
    )
    asyncio.run(user_actions.apply(admin.UsersRequest(wanted=(user,)), MetaPort(kafka.meta)))
    if has_resource:
        kafka.apply("app")
    start_operator(kafka)
    assert kafka.logs_in("etl", "sesame")


def test_a_cluster_without_users_is_asked_once() -> None:
    kafka = Users()
    assert [kafka.reconcile() for _ in range(2)] == [60, None]
