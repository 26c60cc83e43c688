"""The uses of the stock client: send, read a table, follow topics, and transform exactly once."""

import logging
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, NewTopic

BATCH_RECORDS = 500
# Set by Ctrl-C, and when a part of the application fails.
stop = threading.Event()


@dataclass
class Record:
    topic: str
    key: str | bytes | None
    value: str | bytes | None
    headers: dict[str, str | bytes | None] = field(default_factory=dict)


class Kafka:
    """Makes clients of one cluster. A name is the client id, the group and the transactional id."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self.settings = {
            # When all brokers were down, librdkafka 2.16 bootstraps anew. A transactional producer
            # then waits for ever on the connection to the coordinator that it has just discarded.
            "metadata.recovery.strategy": "none",
            "reconnect.backoff.max.ms": 1000,
            "log_level": 2,
            "error_cb": self.warn,
            **settings,
        }
        self.quiet_until = 0.0

    def warn(self, error: KafkaError) -> None:
        """Clients reconnect by themselves, and all report the same outage."""
        if time.monotonic() > self.quiet_until:
            self.quiet_until = time.monotonic() + 5
            logging.warning("%s", error.str())

    def create(self, *topics: str, policy: str = "delete") -> None:
        admin = AdminClient(self.settings)
        try:
            present = admin.list_topics(timeout=10).topics
        finally:
            admin.poll(0)  # Reports the cause of a failure, such as a wrong password.
        for topic in (topic for topic in topics if topic not in present):
            new = NewTopic(topic, num_partitions=3, config={"cleanup.policy": policy})
            admin.create_topics([new])[topic].result()

    def send(self, name: str, records: Iterable[Record]) -> None:
        """Waits for the broker however long it is away. Idempotence drops repeated batches."""

        def delivered(error: KafkaError | None, _: Message) -> None:
            if error:
                # No KafkaException: a new attempt would send the earlier records again.
                raise ValueError(f"a record was refused: {error.str()}")

        own = {"client.id": name, "enable.idempotence": True, "message.timeout.ms": 0}
        producer = Producer(self.settings | own | {"on_delivery": delivered})
        try:
            for record in records:
                put(producer, record)
                if stop.is_set():
                    logging.warning("stopped before the end of the input")
                    break
            producer.flush()
        except KafkaException as error:
            raise ValueError(f"a record was refused: {error.args[0].str()}") from error

    def transactional(self, name: str) -> Producer:
        """Fences the previous producer of this name and settles its last transaction."""
        producer = Producer(self.settings | {"client.id": name, "transactional.id": name})
        producer.init_transactions()
        return producer

    def consumer(self, name: str, more: dict[str, Any]) -> Consumer:
        own = {"client.id": name, "group.id": name, "enable.auto.commit": False}
        own |= {"isolation.level": "read_committed"}
        return Consumer({"auto.offset.reset": "earliest"} | self.settings | own | more)

    def member(self, name: str, *topics: str) -> Consumer:
        """A static member: after a crash its successor need not wait for the session to end."""
        consumer = self.consumer(name, {"group.instance.id": name})
        consumer.subscribe(list(topics))
        return consumer

    def read(self, topic: str) -> Iterator[Message]:
        """All committed records of a topic."""
        more = {"enable.partition.eof": True, "fetch.wait.max.ms": 20}
        with closing(self.consumer(f"{topic}.reader", more)) as consumer:
            found = consumer.list_topics(topic, timeout=30).topics[topic]
            if found.error:
                raise KafkaException(found.error)
            unread = set(found.partitions)
            consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in unread])
            while unread:
                for message in consumer.consume(BATCH_RECORDS, 0.05):
                    if not (error := message.error()):
                        yield message
                    elif error.code() == KafkaError._PARTITION_EOF:
                        unread -= {message.partition()}
                    else:
                        raise KafkaException(error)

    def follow(self, name: str, topics: list[str], handle: Callable[[list[Message]], None]) -> None:
        """At least once: offsets are committed after `handle` has returned."""
        with closing(self.member(name, *topics)) as consumer:
            for batch in batches(consumer, BATCH_RECORDS):
                handle(batch)
                consumer.commit(offsets=offsets_after(batch), asynchronous=False)

    def transform(
        self,
        name: str,
        topic: str,
        handle: Callable[[Message], Record],
        restore: Callable[[], None] = lambda: None,
        batch_records: int = BATCH_RECORDS,
    ) -> None:
        """Exactly once: the results and the offsets of their inputs are one transaction.

        After any KafkaException, call it again. That is the same recovery as after a crash.
        """
        producer, helper = self.transactional(name), ThreadPoolExecutor(1, name)
        restore()  # Only now is it decided whether the last transaction counts.
        with closing(self.member(name, topic)) as consumer:
            for batch in batches(consumer, batch_records):
                group = consumer.consumer_group_metadata()
                results = [handle(message) for message in batch]
                producer.begin_transaction()
                for record in results:
                    put(producer, record)
                send = producer.send_offsets_to_transaction
                try:
                    helper.submit(send, offsets_after(batch), group).result(timeout=15)
                except TimeoutError:
                    # If the group's coordinator dies, librdkafka 2.16 can stay in that call beyond
                    # any timeout of its own. The next producer fences the one that is left behind.
                    raise KafkaException(KafkaError(KafkaError._TIMED_OUT)) from None
                producer.commit_transaction()


def put(producer: Producer, record: Record) -> None:
    """Waits while the producer's queue is full."""
    while True:
        try:
            producer.produce(record.topic, record.value, record.key, headers=record.headers)
            producer.poll(0)
            return
        except BufferError:
            producer.poll(0.1)


def batches(consumer: Consumer, size: int) -> Iterator[list[Message]]:
    while not stop.is_set():
        batch = consumer.consume(size, 0.1)
        for message in batch:
            if error := message.error():
                raise KafkaException(error)
        if batch:
            yield batch


def offsets_after(batch: list[Message]) -> list[TopicPartition]:
    last = {(m.topic() or "", m.partition() or 0): m.offset() or 0 for m in batch}
    return [TopicPartition(topic, index, offset + 1) for (topic, index), offset in last.items()]


def header(message: Message, name: str) -> str:
    return text(dict(message.headers() or []).get(name))


def origin(message: Message) -> str:
    return f"{message.topic()}:{message.partition()}:{message.offset()}"


def text(data: bytes | str | None) -> str:
    return data.decode(errors="replace") if isinstance(data, bytes) else data or ""
