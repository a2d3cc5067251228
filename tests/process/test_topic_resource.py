"""An AutoMQTopic on the fake API server, restored through the operator's admin client from a real broker's trash."""

import base64

import pytest
from automq_operator.broker_api import BrokerApi
from automq_operator.entities.topics.reconciler import TopicReconciler
from confluent_kafka.admin import AdminClient
from fakes.kubernetes.entities import EntityFixture
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import wait_until
from process.load import make_topic, produce, read_back


class Resource(EntityFixture):
    """Reconciles the AutoMQTopic `payments` against one real broker that has the cluster's admin token."""

    def __init__(self, directory):
        token = directory / "admin.token"
        self.broker = BrokerProcess(directory, settings={"automq.admin.token.file": str(token)})
        super().__init__(TopicReconciler)
        secret = self.world.api.objects["Secret", "shop", "orders-internal"]
        token.write_bytes(base64.b64decode(secret["data"]["admin.token"]))

    def connect(self, addresses, token):
        return BrokerApi(dict.fromkeys(addresses, ("127.0.0.1", self.broker.admin_port)), token)

    def status_with(self, field):
        def has_field():
            self.reconcile()
            return field in self.resource("payments")["status"]

        try:
            wait_until(has_field, 30, f"the status has {field}", every_s=0.2)
        finally:
            print(self.resource("payments")["status"])
        return self.resource("payments")["status"]


@pytest.fixture
def kafka(tmp_path):
    resource = Resource(tmp_path)
    resource.broker.start()
    yield resource
    resource.broker.stop()


@pytest.mark.thorough
def test_a_deleted_topic_whose_name_was_taken_is_restored_with_its_records(kafka):
    bootstrap, values = kafka.broker.bootstrap, [b"%d" % number for number in range(100)]
    client = AdminClient({"bootstrap.servers": bootstrap})
    kafka.apply("payments")
    topic_id = kafka.status_with("partitions")["topicId"]
    produce(bootstrap, "payments", values)
    client.delete_topics(["payments"])["payments"].result(20)
    make_topic(bootstrap, "payments")
    produce(bootstrap, "payments", [b"newcomer"])
    assert [each["topicId"] for each in kafka.status_with("trash")["trash"]] == [topic_id]

    request = {"restoreFrom": topic_id, "restoreSwap": True}
    kafka.apply("payments", **request)
    held = kafka.status_with("heldSince")
    assert (held["topicId"], kafka.ready_condition("payments")[:2]) == (topic_id, ("True", "AsWanted"))
    assert read_back(bootstrap, "payments", 100) == values

    kafka.apply("payments", **request, releaseHold=held["heldSince"])
    kafka.reconcile()
    assert "heldSince" not in kafka.resource("payments")["status"]
    client.delete_topics(["payments"])["payments"].result(20)
    kafka.reconcile()
    assert kafka.ready_condition("payments")[1] == "TopicLost"
