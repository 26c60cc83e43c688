"""Requests and record batches of the Kafka protocol in raw bytes, with the standard library only."""

import struct
import time

# Most that a client takes from its socket in one call.
RECEIVE_BYTES = 64 * 1024


def ask(stream, key, version, body):
    request = struct.pack(">hhi", key, version, 1) + string("perf") + body
    stream.sendall(struct.pack(">i", len(request)) + request)
    (size,) = struct.unpack(">i", receive(stream, 4))
    return receive(stream, size)[4:]


def receive(stream, size):
    answer = bytearray(size)
    view, have = memoryview(answer), 0
    while have < size:
        # In short calls: a long one would keep the CPU inside the kernel, and what completes the broker's writes waiting for it.
        part = stream.recv_into(view[have:have + RECEIVE_BYTES])
        if not part:
            raise OSError("the connection was closed")
        have += part
    return answer


def string(text):
    return struct.pack(">h", len(text)) + text.encode()


def varint(number):
    number = number << 1 ^ number >> 63
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)


def record_batch(values):
    records = b""
    for delta, value in enumerate(values):
        record = b"\x00\x00" + varint(delta) + b"\x01" + varint(len(value)) + value + b"\x00"
        records += varint(len(record)) + record
    now = int(time.time() * 1000)
    checked = struct.pack(">hiqqqhii", 0, len(values) - 1, now, now, -1, -1, -1, len(values)) + records
    return struct.pack(">qiibI", 0, 4 + 1 + 4 + len(checked), -1, 2, crc32c(checked)) + checked


def crc_table():
    table = []
    for n in range(256):
        for _ in range(8):
            n = n >> 1 ^ (0x82F63B78 if n & 1 else 0)
        table.append(n)
    return table


CRC_TABLE = crc_table()


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc = CRC_TABLE[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF
