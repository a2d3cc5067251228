"""A consumer that prints records like Kafka's console consumer.

Arguments: `librdkafka` or `python`, the topic, the offset at which it assigns partition 0 or `subscribe`, then `config=value`.
"""

import sys
from collections.abc import Iterator

Row = tuple[int, int, bytes]


def librdkafka(topic: str, offset: str, configs: dict[str, str]) -> Iterator[Row]:
    from confluent_kafka import Consumer, TopicPartition

    consumer = Consumer({"group.id": "unused", **configs})
    if offset == "subscribe":
        consumer.subscribe([topic])
    else:
        consumer.assign([TopicPartition(topic, 0, int(offset))])
    while True:
        if (record := consumer.poll(0.2)) is not None and record.error() is None:
            yield record.partition(), record.offset(), record.value()


def python(topic: str, offset: str, configs: dict[str, str]) -> Iterator[Row]:
    from kafka import KafkaConsumer, TopicPartition

    consumer = KafkaConsumer(**{name.replace(".", "_"): value for name, value in configs.items()})
    if offset == "subscribe":
        consumer.subscribe([topic])
    else:
        consumer.assign([TopicPartition(topic, 0)])
        consumer.seek(TopicPartition(topic, 0), int(offset))
    for record in consumer:
        yield record.partition, record.offset, record.value


if __name__ == "__main__":
    library, topic_name, start, *pairs = sys.argv[1:]
    read = {"librdkafka": librdkafka, "python": python}[library]
    for row in read(topic_name, start, dict(each.split("=", 1) for each in pairs)):
        sys.stdout.write(f"Partition:{row[0]}\tOffset:{row[1]}\t{row[2].decode()}\n")
        sys.stdout.flush()
