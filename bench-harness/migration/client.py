"""An application on librdkafka: client.py NAME BOOTSTRAP.

It writes numbers to the topic NAME with idempotence, and reads them in the group NAME. It prints
`acked` or `read` with partition, offset and value, and `failed` with the error of a write.
"""

import itertools
import sys
import time

from confluent_kafka import Consumer, KafkaError, Message, Producer


def show(event: str, record: Message) -> None:
    print(event, record.partition(), record.offset(), (record.value() or b"").decode(), flush=True)


def delivered(error: KafkaError | None, record: Message) -> None:
    show(f"failed {error}" if error else "acked", record)


def main(name: str, bootstrap: str) -> None:
    shared = {"bootstrap.servers": bootstrap}
    producer = Producer({**shared, "enable.idempotence": True})
    consumer = Consumer({**shared, "group.id": name, "auto.offset.reset": "earliest"})
    consumer.subscribe([name])
    for number in itertools.count():
        producer.produce(name, str(number), str(number), on_delivery=delivered)
        producer.poll(0)
        for record in consumer.consume(1000, 0):
            if record.error():
                print(record.error(), file=sys.stderr)
            else:
                show("read", record)
        time.sleep(0.05)


if __name__ == "__main__":
    main(*sys.argv[1:])
