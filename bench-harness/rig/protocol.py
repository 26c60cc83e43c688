"""Frames and fields of the Kafka protocol, for clients that must cost less than the server."""

import functools
import socket
import struct
from typing import Any

TIMEOUT_S = 60
ANSWER_BYTES_MAX = 16 << 20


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
        received = 0
        while received < count:
            more = self.socket.recv_into(self.buffer[received:count])
            if more == 0:
                raise ConnectionError("the server closed the connection")
            received += more
        return self.buffer[:count]

    def close(self) -> None:
        self.socket.close()
