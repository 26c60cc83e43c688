"""The five applications with librdkafka. See broker/tests/clients/operations/programs.rs."""

import contextlib
import itertools
import os
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    ShareConsumer,
    TopicPartition,
)

BOOTSTRAP, TOPIC, RESET = sys.argv[1:4]
OWN = [word.removeprefix("librdkafka:") for word in sys.argv[4:] if word.startswith("librdkafka:")]
POLL_S = 0.2
# Half as long again as transaction.timeout.ms, by which librdkafka must have failed each record.
MISLAID_S = 90
wanted: set[str] = set()
careful: set[str] = set()
numbers = itertools.count()


def text(record: Message) -> str:
    return (record.value() or b"").decode()


class MislaidRecordError(Exception):
    """librdkafka still counts a record that it neither sends nor lets time out."""


class Client:
    def __init__(self, name: str) -> None:
        self.name = name
        self.settings: dict[str, Any] = {
            "bootstrap.servers": BOOTSTRAP,
            "client.id": name,
            "topic.metadata.refresh.interval.ms": 1000,
            # By default, librdkafka does not believe in the deletion of a topic for its first 30 s.
            "topic.metadata.propagation.max.ms": 0,
            "retry.backoff.max.ms": 200,
            "reconnect.backoff.max.ms": 200,
            **dict(word.split("=", 1) for word in OWN),
        }

    def say(self, event: str) -> None:
        # One write, so that the lines of two threads do not mix.
        os.write(1, f"{self.name} {event}\n".encode())

    def run(self) -> None:
        role = self.name.split("-")[1]
        loops = {"idempotent": self.produce, "transactional": self.transact, "queue": self.work}
        try:
            loops.get(role, lambda: self.consume(role))()
            self.say("stopped")
        except Exception as failure:
            self.say(f"ended {failure!r}")

    def bear(self, error: KafkaError) -> None:
        """An application goes on after any error that is not fatal."""
        if error.fatal() or error.code() == KafkaError._FATAL:
            raise KafkaException(error)
        print(self.name, error, file=sys.stderr)

    def producer(self, more: dict[str, Any]) -> Producer:
        return Producer({**self.settings, "sticky.partitioning.linger.ms": 0, **more})

    def produce(self) -> None:
        def report(error: KafkaError | None, record: Message) -> None:
            self.say(f"{'failed' if error else 'acknowledged'} {text(record)}")

        producer = self.producer({"enable.idempotence": True})
        while self.name in wanted:
            try:
                producer.produce(TOPIC, f"{self.name}:{next(numbers)}", on_delivery=report)
            except KafkaException as failure:
                self.bear(failure.args[0])
            time.sleep(0.1)
            producer.poll(0)
        producer.flush(5)

    def patiently(self, step: Callable[[float], None]) -> None:
        deadline = time.monotonic() + MISLAID_S
        while True:
            try:
                return step(5)
            except KafkaException as failure:
                if not failure.args[0].retriable():
                    raise
                if "Failed to flush" in failure.args[0].str() and time.monotonic() > deadline:
                    raise MislaidRecordError from failure
                self.bear(failure.args[0])

    def transact(self) -> None:
        while self.name in wanted:
            # As the manual says. No broker can end that wait, because none gets a request.
            with contextlib.suppress(MislaidRecordError):
                self.transact_with_one_producer()

    def transact_with_one_producer(self) -> None:
        producer = self.producer({"transactional.id": self.name})
        self.patiently(producer.init_transactions)
        for number in itertools.takewhile(lambda _: self.name in wanted, itertools.count(1)):
            values = [f"{self.name}:{next(numbers)}" for _ in range(2)]
            commits = number % 4 != 0
            producer.begin_transaction()
            try:
                for value in values:
                    producer.produce(TOPIC, value)
                time.sleep(0.15)
                if commits:
                    self.patiently(producer.commit_transaction)
            except KafkaException as failure:
                self.bear(failure.args[0])
                commits = False
                time.sleep(0.15)
            if not commits:
                while self.name in careful and producer.flush(1):
                    pass
                self.patiently(producer.abort_transaction)
            for value in values:
                self.say(f"{'acknowledged' if commits else 'aborted'} {value}")

    def take(self, record: Message) -> bool:
        if error := record.error():
            self.bear(error)
            return False
        self.say(f"got {text(record)}")
        return True

    def consume(self, protocol: str) -> None:
        own = {"group.id": self.name, "group.protocol": protocol, "auto.offset.reset": RESET}
        timing = {"heartbeat.interval.ms": 500} if protocol == "classic" else {}
        fetches = {"fetch.wait.max.ms": 200, "fetch.error.backoff.ms": 100}
        consumer = Consumer(self.settings | own | timing | fetches | {"enable.auto.commit": False})
        consumer.subscribe([TOPIC])
        assigned = -1
        while self.name in wanted:
            records = [record for record in consumer.consume(500, POLL_S) if self.take(record)]
            self.commit(consumer, records)
            if assigned != len(consumer.assignment()):
                assigned = len(consumer.assignment())
                self.say(f"assigned {assigned}")
        consumer.close()

    def commit(self, consumer: Consumer, records: list[Message]) -> None:
        last = {record.partition() or 0: record for record in records}
        offsets = [TopicPartition(TOPIC, p, (it.offset() or 0) + 1) for p, it in last.items()]
        try:
            answers = consumer.commit(offsets=offsets, asynchronous=False) if offsets else []
        except KafkaException as failure:
            return self.bear(failure.args[0])
        for one in answers:
            if not one.error:
                self.say(f"committed {text(last[one.partition])} {one.partition} {one.offset}")

    def work(self) -> None:
        consumer = ShareConsumer({**self.settings, "group.id": self.name, "fetch.wait.max.ms": 200})
        consumer.subscribe([TOPIC])
        while self.name in wanted:
            try:
                for record in consumer.poll(POLL_S):
                    self.take(record)
            except KafkaException as failure:
                self.bear(failure.args[0])
        consumer.close()


def main() -> None:
    for line in sys.stdin:
        order, name = line.split()
        if order == "start":
            wanted.add(name)
            threading.Thread(target=Client(name).run).start()
        elif order == "careful":
            careful.symmetric_difference_update([name])
        else:
            wanted.discard(name)
    os._exit(0)


main()
