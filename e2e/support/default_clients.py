"""A librdkafka producer and consumer at their defaults. DefaultClients.java is the same for Java.

    python -m e2e.support.default_clients BOOTSTRAP TOPIC PARTITIONS

Each line of the output is `SECONDS_SINCE_1970 producer|consumer ok PARTITION` or `... error TEXT`.
"""

import sys
import time
from functools import partial

from confluent_kafka import Consumer, KafkaError, Message, Producer

EVERY_SECONDS = 0.25


def _tell(client: str, error: KafkaError | None, message: Message | None = None) -> None:
    outcome = (
        f"ok {message.partition()}" if error is None and message is not None else f"error {error and error.name()}"
    )
    print(time.time(), client, outcome, flush=True)


def main() -> None:
    """Send a record to each partition four times a second, and read them in a group, until the process is killed."""
    bootstrap, topic, partitions = sys.argv[1:]
    producer = Producer({"bootstrap.servers": bootstrap, "error_cb": partial(_tell, "producer")})
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": topic, "error_cb": partial(_tell, "consumer")})
    consumer.subscribe([topic])
    while True:
        for partition in range(int(partitions)):
            producer.produce(topic, b"record", partition=partition, on_delivery=partial(_tell, "producer"))
        for message in consumer.consume(10_000, EVERY_SECONDS):
            _tell("consumer", message.error(), message)
        producer.poll(0)


if __name__ == "__main__":
    main()
