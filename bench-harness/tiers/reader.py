"""A consumer that looks only at the headers of batches, so that the server sets the pace."""

import struct
from collections.abc import Mapping

from rig.protocol import Link, request, string
from rig.stage import HOST, Server, TrialError

FETCH, LIST_OFFSETS = 1, 2
# What ListOffsets takes in the place of a time.
LOG_END, LOCAL_START, LAST_TIERED = -1, -4, -5
# The defaults of Java's consumer.
WAIT_MS, FETCH_BYTES, PARTITION_BYTES = 500, 50 << 20, 1 << 20
# Base offset, length of what follows it, and the last offset's distance from the base.
BATCH_HEADER = struct.Struct(">qi11xi")
LENGTH_END = 12


class Reader:
    def __init__(self, server: Server, topic: str, partitions: int) -> None:
        self.name = f"{topic} on {server.name}"
        self.topic = topic
        self.link = Link(HOST, server.port)
        self.positions = dict.fromkeys(range(partitions), 0)

    def close(self) -> None:
        self.link.close()

    def offsets(self, which: int) -> dict[int, int]:
        """ListOffsets v9, by partition. Compact lengths below 127 take one byte."""
        topic = bytes([len(self.topic) + 1]) + self.topic.encode()
        body = struct.pack(">xibB", -1, 0, 2) + topic + bytes([len(self.positions) + 1])
        body += b"".join(struct.pack(">iiqx", partition, -1, which) for partition in self.positions)
        answer = self.link.call(request(LIST_OFFSETS, 9, body + b"\0\0"))
        # The header's tags, the throttle time, and the counts around the name.
        answer.take(7 + len(topic))
        offsets = {}
        for _ in self.positions:
            partition, error, offset = answer.unpack(">ih8xq5x")
            if error:
                raise TrialError(f"ListOffsets of {self.name} got error {error}")
            offsets[partition] = offset
        return offsets

    def behind(self, ends: Mapping[int, int]) -> list[int]:
        return [partition for partition, at in self.positions.items() if at < ends[partition]]

    def rewind(self) -> None:
        self.positions = dict.fromkeys(self.positions, 0)

    def fetch(self, ends: Mapping[int, int]) -> int:
        """One Fetch v4 of the partitions that are before their end. Returns the bytes read."""
        wanted = self.behind(ends)
        body = struct.pack(">iiiibi", -1, WAIT_MS, 1, FETCH_BYTES, 0, 1) + string(self.topic)
        body += struct.pack(">i", len(wanted))
        for partition in wanted:
            body += struct.pack(">iqi", partition, self.positions[partition], PARTITION_BYTES)
        answer = self.link.call(request(FETCH, 4, body))
        # The throttle time, and the counts around the name.
        answer.take(12 + len(string(self.topic)))
        read = 0
        for _ in wanted:
            partition, error, length = answer.unpack(">ih20xi")
            if error:
                raise TrialError(f"a fetch of {self.name} got error {error}")
            read += self.advance(partition, answer.take(max(length, 0)))
        return read

    def advance(self, partition: int, batches: memoryview) -> int:
        """Returns the bytes of the whole batches; the last one may be cut short."""
        read = 0
        while read + BATCH_HEADER.size <= len(batches):
            base, length, last = BATCH_HEADER.unpack_from(batches, read)
            if read + LENGTH_END + length > len(batches):
                break
            if base != self.positions[partition]:
                raise TrialError(f"{self.name}: offset {base} came for {self.positions[partition]}")
            self.positions[partition] = base + last + 1
            read += LENGTH_END + length
        return read
