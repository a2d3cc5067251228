"""Rights that are taken out of an AutoMQUser end, also where its status names no Secret."""

import pytest
from automq_broker.security.acls import Operation
from unit_operator.test_kubernetes_users import READS, Users


@pytest.mark.parametrize("before", ["no password", "killed before the status"])
def test_rights_end_while_a_user_waits_for_its_first_secret_on_record(before: str) -> None:
    kafka = Users()
    kafka.apply("app", allow=READS, authentication={"type": "Certificate"} if before == "no password" else {})
    kafka.reconcile()
    assert kafka.may("app", Operation.READ, "orders-eu")
    if before == "killed before the status":
        del kafka.resource("app")["status"]
        kafka.claim_reconciler = kafka.make()
    kafka.put("taken", token="precious")
    kafka.apply("app", secretName="taken")
    for _ in range(2):
        kafka.reconcile()
    assert kafka.told("app")[1] == "SecretMissing"
    assert not kafka.may("app", Operation.READ, "orders-eu")
