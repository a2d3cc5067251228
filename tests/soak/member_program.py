"""One member of a consumer group, as a program. `soak.members` starts it and checks what it receives.

    python -P member_program.py DESCRIPTOR

The descriptor is a connection to the load generator, which first sends the topic and the consumer's settings. After each
poll the member sends the partitions and offsets of its records, and is told whether to stay in the group.
"""

import sys
from multiprocessing.connection import Connection

from confluent_kafka import Consumer


def main() -> None:
    """Consume until the load generator says to leave."""
    with Connection(int(sys.argv[1])) as generator:
        topic, settings = generator.recv()
        consumer = Consumer(settings)
        consumer.subscribe([topic])
        stays = True
        while stays:
            # The client recovers from its errors by itself. An offset that is gone shows as a gap.
            messages = [message for message in consumer.consume(500, 0.2) if message.error() is None]
            generator.send([(message.partition(), message.offset()) for message in messages])
            # ORDER: only a poll or `close` gives up partitions, so these records are checked before the next owner's.
            stays = generator.recv()
        consumer.close()


if __name__ == "__main__":
    main()
