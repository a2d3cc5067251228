"""Three brokers validate the schema ids that Confluent's serializers write, also while the registry's leader is down."""

import json
from contextlib import closing
from types import SimpleNamespace

import pytest
from automq_broker.schema_registry.formats.model import SCHEMA_BYTES_MAX
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.schema_registry import (
    Schema,
    SchemaRegistryClient,
    header_schema_id_serializer,
    topic_record_subject_name_strategy,
)
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from fakes.processes.brokers import cluster_processes
from fakes.processes.child_process import free_ports


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    settings = {"automq.schema.registry.enable": "true", "autobalancer.controller.enable": "false"}
    brokers, ports = cluster_processes(tmp_path_factory.mktemp("validation"), 3, settings=settings), free_ports(3)
    try:
        for broker, port in zip(brokers, ports, strict=True):
            broker.settings["automq.schema.registry.port"] = str(port)
            broker.spawn()
        for broker in brokers:
            broker.process.wait_ready(broker.is_ready, 60)
        bootstrap = ",".join(broker.bootstrap for broker in brokers)
        yield SimpleNamespace(brokers=brokers, bootstrap=bootstrap, url=f"http://127.0.0.1:{ports[0]}")
    finally:
        for broker in brokers:
            if broker.process is not None:
                broker.kill()


def create_validated_topic(cluster, name, configs=None):
    """Create a topic with one partition on each broker."""
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    topic = NewTopic(
        name, 3, replica_assignment=[[1], [2], [3]], config={"automq.schema.validation": "value", **(configs or {})}
    )
    admin.create_topics([topic])[name].result(30)


def serializer_of(cluster, topic, version=1, **config):
    """Return a function from a number to the value and headers of a record. Its first call registers the schema."""
    fields = [{"name": f"field{index}", "type": "int", "default": 0} for index in range(version)]
    schema = json.dumps({"type": "record", "name": topic, "fields": fields})
    serializer = AvroSerializer(SchemaRegistryClient({"url": cluster.url}), schema, conf=config)

    def serialize(number):
        headers = []
        value = serializer({"field0": number}, SerializationContext(topic, MessageField.VALUE, headers))
        return {"value": value, "headers": headers}

    return serialize


def error_of(producer, topic, partition, **record):
    errors = []
    producer.produce(topic, partition=partition, on_delivery=lambda error, _: errors.append(error), **record)
    assert producer.flush(60) == 0
    return errors[0] and errors[0].code()


def values_of(cluster, topic, partition):
    config = {"bootstrap.servers": cluster.bootstrap, "group.id": "unused", "enable.partition.eof": True}
    with closing(Consumer({**config, "enable.auto.commit": False})) as consumer:
        consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING)])
        values = []
        while (message := consumer.poll(30)).error() is None:
            values.append(message.value())
        assert message.error().code() == KafkaError._PARTITION_EOF
        return values


@pytest.mark.parametrize("codec", ["none", "zstd"])
def test_every_broker_accepts_only_the_ids_of_the_subject(cluster, codec):
    topic = f"orders_{codec}"
    create_validated_topic(cluster, topic)
    in_header = serializer_of(cluster, topic, **{"schema.id.serializer": header_schema_id_serializer})(2)
    good = [serializer_of(cluster, topic)(1), in_header, {"key": b"deleted", "value": None}]
    bad = [serializer_of(cluster, "payments")(3), {"value": b'{"field0": 4}' * 100}]
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "compression.type": codec})
    for partition in range(3):
        errors = [error_of(producer, topic, partition, **record) for record in (*good, *bad, *good)]
        assert errors == [None] * 3 + [KafkaError.INVALID_RECORD] * 2 + [None] * 3
        assert values_of(cluster, topic, partition) == [record["value"] for record in good] * 2


def test_a_topic_with_several_event_types_accepts_the_ids_of_its_record_subjects(cluster):
    def event(topic, name):
        schema = json.dumps({"type": "record", "name": name, "namespace": "shop", "fields": []})
        config = {"subject.name.strategy": topic_record_subject_name_strategy}
        serializer = AvroSerializer(SchemaRegistryClient({"url": cluster.url}), schema, conf=config)
        return {"value": serializer({}, SerializationContext(topic, MessageField.VALUE))}

    create_validated_topic(cluster, "stages", {"automq.schema.subject.name.strategy": "TopicRecordNameStrategy"})
    create_validated_topic(cluster, "plain")
    records = [
        event("stages", "Paid"),
        event("stages", "Sent"),
        serializer_of(cluster, "stages")(1),
        event("stages-eu", "Lost"),
    ]
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for partition in range(3):
        assert [error_of(producer, "stages", partition, **each) for each in records] == [None] * 3 + [
            KafkaError.INVALID_RECORD
        ]
    assert error_of(producer, "plain", 0, **event("plain", "Paid")) == KafkaError.INVALID_RECORD


def test_transactions_commit_and_abort_on_a_validated_topic(cluster):
    create_validated_topic(cluster, "transfers")
    serialize = serializer_of(cluster, "transfers")
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "transfers"})
    producer.init_transactions(60)
    for number, end in enumerate([producer.abort_transaction, producer.commit_transaction]):
        producer.begin_transaction()
        assert error_of(producer, "transfers", 1, **serialize(number)) is None
        end(60)
    producer.begin_transaction()  # this record follows the commit marker, so the consumer cannot stop before that
    assert error_of(producer, "transfers", 1, **serialize(2)) is None
    assert values_of(cluster, "transfers", 1) == [serialize(1)["value"]]
    producer.abort_transaction(60)


def test_a_schema_of_the_maximum_size_fits_into_the_registrys_topic(cluster):
    text = json.dumps({"type": "record", "name": "Large", "fields": [], "doc": '"' * (SCHEMA_BYTES_MAX // 2 - 50)})
    schema_id = SchemaRegistryClient({"url": cluster.url}).register_schema("large", Schema(text, "AVRO"))
    assert json.loads(SchemaRegistryClient({"url": cluster.url}).get_schema(schema_id).schema_str) == json.loads(text)


def test_an_idempotent_producer_loses_and_reorders_nothing_while_the_registry_is_down(cluster):
    create_validated_topic(cluster, "events")
    cached = serializer_of(cluster, "events")
    config = {"bootstrap.servers": cluster.bootstrap, "log_level": 2}
    producer = Producer({**config, "enable.idempotence": True, "batch.num.messages": 5})
    without_retries = Producer({**config, "retries": 0})
    first = cached(0)
    leader = producer.list_topics("_schemas", 30).topics["_schemas"].partitions[0].leader
    partition = leader % 3  # its broker is the next one
    assert error_of(producer, "events", partition, **first) is None
    new = serializer_of(cluster, "events", version=2)
    records = [(new if number % 12 == 7 else cached)(number) for number in range(100)]

    cluster.brokers[leader - 1].kill()
    errors = []
    for record in records:
        producer.produce("events", partition=partition, on_delivery=lambda error, _: errors.append(error), **record)
    for _ in range(2):
        assert error_of(without_retries, "events", partition, **records[7]) == KafkaError.NOT_ENOUGH_REPLICAS
    assert producer.flush(1) >= len(records) - 7
    cluster.brokers[leader - 1].start()

    assert producer.flush(90) == 0
    assert errors == [None] * len(records)
    assert values_of(cluster, "events", partition) == [record["value"] for record in (first, *records)]
