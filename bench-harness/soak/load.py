"""The clients, and the checks of what they read.

The records of a partition are numbered from 0 in a header, and key and value follow from the
number. So a reader sees by itself that a record is lost, doubled, out of order or changed.
Each public method of `Load` that takes a `turn` is one short life of its clients.
"""

import hashlib
import threading
import time
from collections import Counter
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    ResourceType,
)
from confluent_kafka.cimpl import NewTopic

from events import Events

PARTITIONS = range(3)
TOPICS = {
    "durable": {"durability.class": "durable", "retention.ms": "90000"},
    "replicated": {"durability.class": "replicated", "retention.bytes": "2000000"},
    "compacted": {"cleanup.policy": "compact", "min.compaction.lag.ms": "60000"},
    "transactions": {"retention.ms": "90000"},
}
SET = AlterConfigOpType.SET
ABORTED = -1
PATIENCE_S = 60
Place = tuple[str, int]


class Wrong(Exception):
    """A client got something that it must not get."""


def record(place: Place, number: int) -> tuple[bytes, bytes | None]:
    """Key and value. Of three records one has a lasting key, one a new key, one deletes that."""
    key = b"lasting-%d" % (number % 100) if number % 3 == 0 else b"passing-%d" % (number // 3)
    value = hashlib.sha256(repr((place, number)).encode()).digest() * (1 + number * 37 % 400)
    return key, None if number % 3 == 2 else value


def checked(message: Message) -> tuple[Place, int]:
    if message.error():
        raise KafkaException(message.error())
    place = (message.topic() or "", message.partition() or 0)
    number = int(dict(message.headers() or [])["n"] or b"")
    if number == ABORTED or (message.key(), message.value()) != record(place, number):
        raise Wrong(f"{place}: the record at offset {message.offset()} is aborted or changed")
    return place, number


def sent_at(message: Message) -> float:
    return message.timestamp()[1] / 1000


class Load:
    def __init__(self, servers: str, events: Events) -> None:
        self.events = events
        self.settings: dict[str, Any] = {"bootstrap.servers": servers}
        self.admin = AdminClient(self.settings)
        self.sent: Counter[Place] = Counter()
        self.read: Counter[Place] = Counter()
        self.writers_ended = threading.Event()
        for topic, config in TOPICS.items():
            self._create(topic, config)

    def produce(self, turn: int) -> None:
        topics = ["durable", "replicated", "compacted"]
        producer = self._producer(topics, {"compression.type": ("none", "none", "lz4")[turn % 3]})
        for _ in range(60):
            for place in ((topic, partition) for topic in topics for partition in PARTITIONS):
                self._send(producer, place, self.sent[place])
                self.sent[place] += 1
            end = time.time() + 0.33
            while (left := end - time.time()) > 0.002:
                producer.poll(left)
        self._flush(producer)

    def transact(self, turn: int) -> None:
        name = f"transactions-{turn // 2}"
        places = [("transactions", partition) for partition in PARTITIONS]
        producer = self._producer(["transactions"], {"transactional.id": name})
        consumer = self._consumer(name, {})
        with self.events.timed("init transactions", name):
            producer.init_transactions(PATIENCE_S)
        for step in range(1, 17):
            commits = step % 4 != 0
            with self.events.timed("transaction", f"{name} step {step}"):
                producer.begin_transaction()
                for place in places:
                    self._send(producer, place, self.sent[place] if commits else ABORTED)
                offsets = [TopicPartition("durable", 0, step)]
                group = consumer.consumer_group_metadata()
                producer.send_offsets_to_transaction(offsets, group, PATIENCE_S)
                self._flush(producer)
                if commits:
                    producer.commit_transaction(PATIENCE_S)
                    self.sent.update(places)
                else:
                    producer.abort_transaction(PATIENCE_S)
            time.sleep(1)
        offset = consumer.committed([TopicPartition("durable", 0)], PATIENCE_S)[0].offset
        consumer.close()
        if offset != 15:
            raise Wrong(f"{name} has offset {offset}, and its last commit was 15")

    def group(self, turn: int) -> None:
        """A member joins, then a second one, then the first leaves. They go on where it was."""
        name = f"group-{turn}"
        settings: dict[str, Any] = {"heartbeat.interval.ms": 300}
        if turn % 2:
            settings = {"group.protocol": "consumer"}
        members: list[Consumer] = []
        committed: dict[Place, int] = {}
        seen: dict[Place, int] = {}
        for joins in (True, True, False):
            self.events.add("membership", where=name)
            if joins:
                members.append(self._consumer(name, settings))
                members[-1].subscribe(
                    ["durable"], on_assign=lambda *_: self.events.add("assigned", where=name)
                )
            else:
                members.pop(0).close()
            began, due = time.time(), {("durable", partition) for partition in PARTITIONS}
            while due:
                if time.time() > began + PATIENCE_S:
                    raise Wrong(f"{name} gets no records of {due}")
                time.sleep(0.15)
                for member in members:
                    got = self._take_and_commit(member, name, committed, seen)
                    if time.time() > began + 5:
                        due -= got
        members.pop().close()
        # The other groups expire.
        if turn % 3 == 0:
            with self.events.timed("delete group", name):
                self.admin.delete_consumer_groups([name])[name].result()

    def topic(self, turn: int) -> None:
        name = f"passing-{turn // 2}"
        self._create(name, {"durability.class": ("durable", "replicated", "memory")[turn % 3]})
        producer = self._producer([name], {})
        # A name is used twice, with other records.
        sent = [((name, part), turn + number) for part in PARTITIONS for number in range(20)]
        for place, number in sent:
            self._send(producer, place, number)
        self._flush(producer)
        del producer
        if (read := self._whole(name)) != sent:
            raise Wrong(f"{name} has {read}")
        # Enough changes for the metadata log to be cut every few minutes.
        for step in range(15):
            change = ConfigEntry("retention.ms", f"1{step:06}", incremental_operation=SET)
            resource = ConfigResource(ResourceType.TOPIC, name, incremental_configs=[change])
            with self.events.timed("change setting", name):
                self.admin.incremental_alter_configs([resource])[resource].result()
            time.sleep(0.2)
        with self.events.timed("delete topic", name):
            self.admin.delete_topics([name])[name].result()
        time.sleep(1)

    def follow(self) -> None:
        """Reads the lasting topics during the whole run, and the compacted one again at its end."""
        consumer = self._consumer("follower", {"auto.offset.reset": "error"})
        consumer.assign([TopicPartition(topic, part, 0) for topic in TOPICS for part in PARTITIONS])
        last = time.time()
        while not self.writers_ended.is_set() or self.read != self.sent:
            if time.time() > last + PATIENCE_S:
                raise Wrong(f"acknowledged records do not arrive: {self.sent - self.read}")
            for message in consumer.consume(100, 0.1):
                place, number = checked(message)
                if number != self.read[place]:
                    raise Wrong(f"{place}: record {number} instead of {self.read[place]}")
                self.read[place] += 1
                self.events.waited("read", sent_at(message), f"{place[0]}-{place[1]}")
                last = time.time()
        consumer.close()
        kept = self._whole("compacted")
        for place in (("compacted", partition) for partition in PARTITIONS):
            have = dict(record(*one) for one in kept if one[0] == place)
            want = dict(record(place, number) for number in range(self.sent[place]))
            if wrong := [key for key in want if have.get(key) != want[key]]:
                raise Wrong(f"{place}: wrong values after compaction for {wrong[:10]}")
        self.events.add("checked", records=self.read.total())

    def _take_and_commit(
        self, member: Consumer, name: str, committed: dict[Place, int], seen: dict[Place, int]
    ) -> set[Place]:
        got: dict[Place, int] = {}
        while (message := member.poll(0)) is not None:
            place, number = checked(message)
            if place in committed and not committed[place] < number <= seen[place] + 1:
                raise Wrong(f"{name}, {place}: record {number} after commit of {committed[place]}")
            got[place] = seen[place] = number
            self.events.waited("read in group", sent_at(message), name)
        if not got:
            return set()
        try:
            with self.events.timed("commit offsets", name):
                # In this topic a record's number is its offset.
                offsets = [TopicPartition(*place, number + 1) for place, number in got.items()]
                answers = member.commit(offsets=offsets, asynchronous=False)
            committed.update({(a.topic, a.partition): a.offset - 1 for a in answers if not a.error})
        except KafkaException as error:
            rebalancing = ("REBALANCE_IN_PROGRESS", "ILLEGAL_GENERATION", "STALE_MEMBER_EPOCH")
            if error.args[0].name() not in rebalancing:
                raise
        return set(got)

    def _create(self, topic: str, config: dict[str, str]) -> None:
        new = NewTopic(topic, len(PARTITIONS), 3, config=config)
        with self.events.timed("create topic", topic):
            self.admin.create_topics([new])[topic].result()

    def _whole(self, topic: str) -> list[tuple[Place, int]]:
        consumer = self._consumer("whole", {"enable.partition.eof": True, "fetch.wait.max.ms": 20})
        read, ends = [], 0
        with self.events.timed("read topic", topic):
            consumer.list_topics(topic, PATIENCE_S)
            consumer.assign([TopicPartition(topic, partition, 0) for partition in PARTITIONS])
            while ends < len(PARTITIONS):
                if (message := consumer.poll(PATIENCE_S)) is None:
                    raise Wrong(f"{topic} cannot be read to its end")
                if (error := message.error()) and error.name() == "_PARTITION_EOF":
                    ends += 1
                else:
                    read.append(checked(message))
        consumer.close()
        return sorted(read, key=lambda one: one[0])

    def _producer(self, topics: list[str], settings: dict[str, Any]) -> Producer:
        own = {"enable.idempotence": True, "client.id": "+".join(topics), "debug": "eos,topic"}
        producer = Producer({**self.settings, **own, **settings})
        # Otherwise librdkafka may ask for a topic only at its next scan, a second later.
        for topic in topics:
            with self.events.timed("find topic", topic):
                end = time.time() + PATIENCE_S
                while error := producer.list_topics(topic, PATIENCE_S).topics[topic].error:
                    if time.time() > end:
                        raise KafkaException(error)
                    time.sleep(0.05)
        return producer

    def _consumer(self, group: str, settings: dict[str, Any]) -> Consumer:
        own = {"group.id": group, "enable.auto.commit": False, "check.crcs": True}
        own |= {"client.id": group, "debug": "consumer,topic"}
        return Consumer({**self.settings, **own, "isolation.level": "read_committed", **settings})

    def _send(self, producer: Producer, place: Place, number: int) -> None:
        since = time.time()

        def delivered(error: KafkaError | None, _: Message) -> None:
            self.events.waited("produce", since, f"{place[0]}-{place[1]}")
            if error:
                self.events.add("fault", text=f"{place}: record {number} was refused: {error}")

        key, value = record(place, number)
        producer.produce(
            place[0], value, key, place[1], on_delivery=delivered, headers={"n": b"%d" % number}
        )

    def _flush(self, producer: Producer) -> None:
        if left := producer.flush(PATIENCE_S):
            raise Wrong(f"{left} records have no answer after {PATIENCE_S} s")
