"""A producer that repeats one request, whose values begin with the id of a schema."""

import random
import struct
import time
from dataclasses import dataclass

from rig import protocol
from rig.protocol import Link, request, string
from rig.stage import HOST, Server, TrialError

PRODUCE = 0
# They make a batch of 16 KiB.
RECORDS, VALUE_BYTES = 150, 100


@dataclass(frozen=True)
class Block:
    cpu_ns_per_record: float
    p99_us: float


class Producer:
    def __init__(self, server: Server, topic: str, schema_id: int) -> None:
        self.server = server
        self.topic = topic
        self.link = Link(HOST, server.port)
        records = batch(schema_id)
        # Version 3 without a transactional id, with acks=1, for partition 0 of one topic.
        body = struct.pack(">hhii", -1, 1, 10_000, 1) + string(topic)
        body += struct.pack(">iii", 1, 0, len(records)) + records
        self.frame = request(PRODUCE, 3, body)
        self.error_at = 12 + len(string(topic))

    def send(self) -> int:
        """Returns the error code."""
        answer = self.link.call(self.frame)
        answer.take(self.error_at)
        return int.from_bytes(answer.take(2), signed=True)

    def block(self, requests: int) -> Block:
        """Each request follows the answer to the one before."""
        cpu_before, times_s = self.server.cpu_s(), []
        for _ in range(requests):
            began = time.perf_counter()
            error = self.send()
            times_s.append(time.perf_counter() - began)
            if error:
                raise TrialError(f"{self.topic} on {self.server.name} answered with error {error}")
        return Block(
            cpu_ns_per_record=(self.server.cpu_s() - cpu_before) * 1e9 / (requests * RECORDS),
            p99_us=sorted(times_s)[requests * 99 // 100] * 1e6,
        )


def batch(schema_id: int) -> bytes:
    prefix = struct.pack(">bi", 0, schema_id)
    values = [prefix + random.randbytes(VALUE_BYTES - len(prefix)) for _ in range(RECORDS)]
    return protocol.batch(values)
