"""Starts a new producer every second, until one has written to every partition of the topic and of the fill.

    python -m e2e.support.new_producers HISTORY BOOTSTRAP TOPIC PARTITIONS FIRST_NUMBER

It prints `ready`, begins at SIGUSR1, and prints the monotonic time of the success. The producers are idempotent and
otherwise at librdkafka's defaults. They overlap, because one that has picked a silent broker to bootstrap from hangs.
"""

import os
import signal
import sys
import time
from collections import deque
from functools import partial
from itertools import count
from pathlib import Path
from threading import Thread

from chaos.clients import encode_value
from chaos.history import NUMBERS_PER_PRODUCER, Acked, Recorder, Role, Sent
from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient

from e2e.support import fill

_EVERY_SECONDS = 1.0
_AT_ONCE = 4


class Attempt:
    """One producer that sends one record to each partition. `filled` is the number of the fill's partitions."""

    def __init__(
        self, bootstrap: str, recorder: Recorder, topic: str, partitions: int, number: int, filled: int
    ) -> None:
        self._recorder = recorder
        self.missing = partitions + filled
        self.producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "log_level": 0})
        for partition in range(partitions):
            value = number * NUMBERS_PER_PRODUCER + partition
            recorder.tell(Sent(time.monotonic(), partition, value))
            delivered = partial(self._delivered, value)
            self.producer.produce(topic, encode_value(value), partition=partition, on_delivery=delivered)
        for partition in range(filled):
            self.producer.produce(fill.TOPIC, b"", partition=partition, on_delivery=partial(self._delivered, None))

    def abandon(self) -> None:
        """Give up the records that have no answer. The checker accepts them in the log or not."""
        self.producer.purge()
        self.producer.flush(0)

    def _delivered(self, value: int | None, error: KafkaError | None, message: Message) -> None:
        if error is None:
            self.missing -= 1
            if value is not None:
                self._recorder.tell(Acked(time.monotonic(), message.partition() or 0, value, message.offset() or 0))


def main() -> None:
    """Command line."""
    history, bootstrap, topic, partitions, first_number = sys.argv[1:]
    recorder = Recorder(Path(history), Role.PRODUCER)
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
    filled = len(fill.leaders(AdminClient({"bootstrap.servers": bootstrap})))
    print("ready", flush=True)
    signal.sigwait([signal.SIGUSR1])
    attempts: deque[Attempt] = deque()
    numbers, due = count(int(first_number)), 0.0
    while all(each.missing for each in attempts):
        if time.monotonic() >= due:
            due = time.monotonic() + _EVERY_SECONDS
            attempts.append(Attempt(bootstrap, recorder, topic, int(partitions), next(numbers), filled))
        if len(attempts) > _AT_ONCE:
            # In a thread, because librdkafka's destructor waits for its connections.
            Thread(target=attempts.popleft().abandon, daemon=True).start()
        time.sleep(0.05)
        for each in attempts:
            each.producer.poll(0)
    print(f"writable {time.monotonic()}", flush=True)
    recorder.close()
    os._exit(0)  # without the destructors


if __name__ == "__main__":
    main()
