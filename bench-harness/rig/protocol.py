"""Frames and fields of the Kafka protocol, for clients that must cost less than the server."""

import functools
import socket
import struct
import time
from collections.abc import Sequence
from typing import Any

TIMEOUT_S = 60
ANSWER_BYTES_MAX = 16 << 20
SHORT_RECEIVE_BYTES = 64 << 10


def request(api: int, version: int, body: bytes) -> bytes:
    """A frame without client id. In a flexible version the body begins with the header's tags."""
    return struct.pack(">ihhih", 10 + len(body), api, version, 0, -1) + body


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def varint(number: int) -> bytes:
    """A signed number as records have it.

    >>> [varint(number).hex() for number in (0, -1, 63, 64, 300)]
    ['00', '01', '7e', '8001', 'd804']
    """
    rest, encoded = (number << 1) ^ (number >> 63), bytearray()
    while rest > 0x7F:
        encoded.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes([*encoded, rest])


def batch(values: Sequence[bytes], producer_id: int = -1, sequence: int = -1) -> bytes:
    """Uncompressed records of this moment, without keys and headers."""
    records = b""
    for index, value in enumerate(values):
        # No attributes, the batch's time, its offset, no key; behind the value no headers.
        record = b"\0" + varint(0) + varint(index) + varint(-1)
        record += varint(len(value)) + value + varint(0)
        records += varint(len(record)) + record
    now_ms, epoch = time.time_ns() // 10**6, -1 if producer_id < 0 else 0
    fields = (0, len(values) - 1, now_ms, now_ms, producer_id, epoch, sequence, len(values))
    summed = struct.pack(">hiqqqhii", *fields) + records
    return struct.pack(">qiibI", 0, len(summed) + 9, -1, 2, crc32c(summed)) + summed


def crc32c(data: bytes) -> int:
    """The checksum of a batch.

    >>> hex(crc32c(b"123456789"))
    '0xe3069283'
    """
    crc = 0xFFFFFFFF
    for byte in data:
        crc = crc >> 8 ^ crc_of_byte(crc & 0xFF ^ byte)
    return crc ^ 0xFFFFFFFF


@functools.cache
def crc_of_byte(crc: int) -> int:
    for _ in range(8):
        crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc


def ask(stream: socket.socket, api: int, version: int, body: bytes) -> bytearray:
    """The answer behind its correlation id, in memory of its own."""
    stream.sendall(request(api, version, body))
    length = bytearray(4)
    fill(stream, memoryview(length), 4)
    answer = bytearray(int.from_bytes(length))
    # A long call would keep the CPU in the kernel, where the broker's writes wait for it.
    fill(stream, memoryview(answer), SHORT_RECEIVE_BYTES)
    return answer[4:]


def fill(stream: socket.socket, room: memoryview, most_at_once: int) -> None:
    while room:
        received = stream.recv_into(room[:most_at_once])
        if received == 0:
            raise ConnectionError("the server closed the connection")
        room = room[received:]


class Fields:
    """Reads an answer from front to back."""

    def __init__(self, data: memoryview) -> None:
        self.rest = data

    def take(self, count: int) -> memoryview:
        taken, self.rest = self.rest[:count], self.rest[count:]
        return taken

    def unpack(self, layout: str) -> tuple[Any, ...]:
        return struct.unpack(layout, self.take(struct.calcsize(layout)))


class Link:
    """A connection with one request at a time."""

    def __init__(self, host: str, port: int) -> None:
        self.socket = socket.create_connection((host, port), TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.buffer = memoryview(bytearray(ANSWER_BYTES_MAX))

    def call(self, frame: bytes) -> Fields:
        self.send(frame)
        return self.answer()

    def send(self, frame: bytes) -> None:
        self.socket.sendall(frame)

    def answer(self) -> Fields:
        """What follows the correlation id. The next answer overwrites it."""
        length = int.from_bytes(self.receive(4))
        if length > ANSWER_BYTES_MAX:
            raise ConnectionError(f"an answer has {length} bytes, more than {ANSWER_BYTES_MAX}")
        return Fields(self.receive(length)[4:])

    def receive(self, count: int) -> memoryview:
        fill(self.socket, self.buffer[:count], count)
        return self.buffer[:count]

    def close(self) -> None:
        self.socket.close()
