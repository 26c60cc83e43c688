"""A producer and a consumer that send one request at a time, and check each answer."""

import struct
from collections.abc import Sequence
from dataclasses import dataclass

from rig import protocol
from rig.protocol import Fields, Link, request, string
from rig.stage import TrialError

PRODUCE, FETCH, METADATA, INIT_PRODUCER_ID = 0, 1, 3, 22
VALUE = b"v" * 100
WAIT_MS = 60_000
NO_TAGS = b"\0"


@dataclass(frozen=True)
class Topic:
    name: str
    # Set if requests have the newest versions, which name a topic by it.
    id: bytes | None

    def with_partitions(self, partitions: Sequence[bytes]) -> bytes:
        """A request's list of topics, with this one in it."""
        if self.id is None:
            return count(1) + string(self.name) + count(len(partitions)) + b"".join(partitions)
        listed = b"".join(partition + NO_TAGS for partition in partitions)
        return compact(1) + self.id + compact(len(partitions)) + listed + NO_TAGS


def count(number: int) -> bytes:
    return struct.pack(">i", number)


def compact(length: int) -> bytes:
    """A length in a flexible version."""
    if length >= 0x3FFF:
        raise ValueError(f"{length} needs more than two bytes")
    high, low = divmod(length + 1, 0x80)
    return bytes([low | 0x80, high] if high else [low])


def find(link: Link, name: str) -> tuple[bytes, int]:
    """The id of a topic, and the node that leads one of its partitions."""
    named = compact(len(name)) + name.encode()
    body = NO_TAGS + compact(1) + bytes(16) + named + NO_TAGS + b"\0\0" + NO_TAGS
    answer = bytes(link.call(request(METADATA, 12, body)).rest)
    topic = Fields(memoryview(answer.partition(named)[2]))
    topic_id, _, first_byte = topic.unpack(">16s?B")
    # The number of partitions may have a second byte.
    topic.take(first_byte >> 7)
    error, _, leader = topic.unpack(">hii")
    check("Metadata", error)
    return topic_id, leader


class Producer:
    def __init__(self, link: Link, topic: Topic) -> None:
        self.link, self.topic, self.sent = link, topic, 0
        answer = link.call(request(INIT_PRODUCER_ID, 0, struct.pack(">hi", -1, WAIT_MS)))
        _, error, self.id = answer.unpack(">ihq")
        check("InitProducerId", error)

    def produce(self, partitions: int, number: int) -> None:
        """Sends so many records to each of the first partitions."""
        batch = protocol.batch([VALUE] * number, self.id, self.sent)
        terms = struct.pack(">hi", -1, WAIT_MS)
        if self.topic.id is None:
            parts = [count(index) + count(len(batch)) + batch for index in range(partitions)]
            frame = request(PRODUCE, 7, b"\xff\xff" + terms + self.topic.with_partitions(parts))
            before, between = 4 + len(string(self.topic.name)) + 4, 16
        else:
            parts = [count(index) + compact(len(batch)) + batch for index in range(partitions)]
            body = b"\0" + terms + self.topic.with_partitions(parts)
            frame = request(PRODUCE, 13, NO_TAGS + body + NO_TAGS)
            before, between = 1 + 1 + 16 + len(compact(partitions)), 19
        answer = self.link.call(frame)
        answer.take(before)
        for _ in range(partitions):
            _, error, offset = answer.unpack(">ihq")
            check("Produce", error)
            if offset != self.sent:
                raise TrialError(f"Produce answered offset {offset} instead of {self.sent}")
            answer.take(between)
        self.sent += number


class Consumer:
    def __init__(self, link: Link, topic: Topic, has_session: bool) -> None:
        self.link, self.topic = link, topic
        self.version = 18 if topic.id else 7 if has_session else 4
        self.session_id, self.epoch = 0, 0

    def ask(self, offsets: Sequence[int], changed: int) -> None:
        """Sends a fetch. Within a session, it names only the first `changed` partitions."""
        named = offsets[:changed] if self.session_id else offsets
        topics = self.topic.with_partitions([self.partition(*one) for one in enumerate(named)])
        terms = struct.pack(">iiib", WAIT_MS, 1, 50 << 20, 0)
        session = struct.pack(">ii", self.session_id, self.epoch)
        if self.version == 4:
            body = count(-1) + terms + topics
        elif self.version == 7:
            body = count(-1) + terms + session + topics + count(0)
        else:
            body = NO_TAGS + terms + session + topics + compact(0) + compact(0) + NO_TAGS
        self.link.send(request(FETCH, self.version, body))

    def partition(self, index: int, offset: int) -> bytes:
        if self.version == 4:
            return struct.pack(">iqi", index, offset, 1 << 20)
        if self.version == 7:
            return struct.pack(">iqqi", index, offset, -1, 1 << 20)
        return struct.pack(">iiqiqi", index, -1, offset, -1, -1, 1 << 20)

    def values(self) -> int:
        """The number of records in the answer."""
        answer = self.link.answer()
        if self.version > 4:
            self.follow_session(answer)
        return bytes(answer.rest).count(VALUE)

    def follow_session(self, answer: Fields) -> None:
        answer.take(5 if self.version == 18 else 4)
        error, self.session_id = answer.unpack(">hi")
        check("Fetch", error)
        if not self.session_id:
            raise TrialError("Fetch got no session")
        self.epoch += 1


def check(api: str, error: int) -> None:
    if error:
        raise TrialError(f"{api} answered error {error}")
