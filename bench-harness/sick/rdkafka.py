"""librdkafka's side of `producers.py`: BROKERS TOPIC PARTITIONS BYTES NAME:[KEY=VALUE,...]..."""

import functools
import os
import sys
import threading
import time
from typing import Any

from confluent_kafka import KafkaError, Message, Producer

PAUSE_S = 0.1


def note(name: str, sent: float, error: KafkaError | None, message: Message) -> None:
    if error is None:
        # One write, so that the lines of several producers do not mix.
        os.write(1, f"{name} {message.partition()} {sent} {time.monotonic()}\n".encode())


def produce(brokers: str, topic: str, partitions: str, size: str, named: str) -> None:
    name, _, settings = named.partition(":")
    # Java has idempotence by default, and librdkafka does not.
    config: dict[str, Any] = {"bootstrap.servers": brokers, "enable.idempotence": True}
    config |= dict(setting.split("=") for setting in settings.split(",") if setting)
    producer = Producer(config | {"log_level": 0})
    while True:
        due = time.monotonic() + PAUSE_S
        for partition in range(int(partitions)):
            on_delivery = functools.partial(note, name, time.monotonic())
            producer.produce(topic, bytes(int(size)), partition=partition, on_delivery=on_delivery)
        while (left := due - time.monotonic()) > 0:
            producer.poll(max(left, 0.001))


# A producer that has failed would look like a stall.
threading.excepthook = lambda failure: (print(failure.exc_value, file=sys.stderr), os._exit(1))
for named in sys.argv[5:]:
    threading.Thread(target=produce, args=(*sys.argv[1:5], named)).start()
