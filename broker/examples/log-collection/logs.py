"""Collects the lines of files and syslog messages in a topic, and writes them out again.

files, syslog -> logs (key: the source, value: the line) -> the terminal, or one file per source
"""

import hashlib
import json
import os
import random
import re
import socket
import time
from argparse import Namespace
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

import tail
from confluent_kafka import Message

from kit.kafka import Kafka, Record, put, stop, text
from kit.launch import Parts, launch, options, show


def ship(kafka: Kafka, args: Namespace, state: str) -> None:
    """Lines and the position after them are one transaction, so no crash loses or repeats one."""
    producer = kafka.transactional(f"{args.topic}.shipper.{args.name}")
    positions = {m.key(): tail.Position(*json.loads(m.value() or "[]")) for m in kafka.read(state)}
    while not stop.is_set():
        is_idle = True
        for path in args.files:
            source = os.fsencode(f"{args.name}:{os.path.abspath(path)}")
            before = positions.get(source, tail.Position())
            lines, after = tail.read(path.resolve(), before)
            if after != before:
                producer.begin_transaction()
                for line in lines:
                    put(producer, Record(args.topic, source, line))
                put(producer, Record(state, source, json.dumps(after)))
                producer.commit_transaction()
                positions[source], is_idle = after, False
        if is_idle:
            stop.wait(0.1)


def receive(port: socket.socket, topic: str) -> Iterator[Record]:
    while not stop.is_set():
        with suppress(TimeoutError):
            data, sender = port.recvfrom(65535)
            yield Record(topic, f"{sender[0]}:syslog", data.rstrip(b"\r\n\0"))


def write_out(folder: Path | None, written: dict[int | None, int], batch: list[Message]) -> None:
    """`written` has each partition's last offset: a batch comes again if its commit has failed."""
    sources = defaultdict(list)
    for message in batch:
        if (offset := message.offset() or 0) > written.get(message.partition(), -1):
            written[message.partition()] = offset
            sources[message.key() or b""].append(message.value() or b"")
    for source, lines in sources.items():
        if folder:
            with (folder / file_name(source)).open("ab") as file:
                file.writelines(line + b"\n" for line in lines)
                file.flush()
                os.fsync(file.fileno())
        else:
            for line in lines:
                show(f"{text(source)}  {text(line)}")


def file_name(source: bytes) -> str:
    """Any producer can choose a key, so it must not be taken as a path."""
    readable = re.sub(r"[^A-Za-z0-9.-]+", "_", text(source))[-200:].lstrip(".-")
    return f"{readable}_{hashlib.sha256(source).hexdigest()[:8]}"


def listen(address: str) -> socket.socket:
    host, _, number = address.rpartition(":")
    port = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM)
    port.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
    port.settimeout(0.2)
    try:
        port.bind((host.strip("[]") or "127.0.0.1", int(number)))
    except (OSError, ValueError, OverflowError) as error:
        raise ValueError(f"--syslog {address}: expected a free [HOST:]PORT: {error}") from error
    return port


def samples(topic: str) -> Iterator[Record]:
    while not stop.wait(0.5):
        page, status = random.choice(["/", "/cart", "/pay"]), random.choice([200] * 8 + [404, 500])
        line = f"{time.strftime('%FT%T')} GET {page} {status}"
        yield Record(topic, f"web{random.randint(1, 4)}:sample", line)


def build(kafka: Kafka, args: Namespace) -> Parts:
    for path in args.files:
        tail.check(path)
    if args.out:
        args.out.mkdir(parents=True, exist_ok=True)
    topic = args.topic
    kafka.create(topic)
    parts: Parts = {}
    if args.files:
        state = f"{topic}.positions.{args.name}"
        kafka.create(state, policy="compact")
        parts["files"] = partial(ship, kafka, args, state)
    if args.syslog:
        messages = receive(listen(args.syslog), topic)
        parts["syslog"] = partial(kafka.send, f"{topic}.syslog", messages)
    if not parts and not args.no_samples:
        parts["samples"] = partial(kafka.send, f"{topic}.samples", samples(topic))
    # The files get all lines, also those that an earlier run has printed.
    group = f"{topic}.{'archive' if args.out else 'printer'}.{args.name}"
    parts["output"] = partial(kafka.follow, group, [topic], partial(write_out, args.out, {}))
    return parts


if __name__ == "__main__":
    parser = options(__doc__, "logs")
    add = parser.add_argument
    add("files", nargs="*", type=Path, help="read from their start, then followed")
    add("--syslog", metavar="[HOST:]PORT", help="receive syslog over UDP, by default on 127.0.0.1")
    add("--out", type=Path, metavar="FOLDER", help="append to files there instead of printing")
    add("--name", default=socket.gethostname(), help="of this collector (the host name)")
    arguments = parser.parse_intermixed_args()
    launch(arguments, build, watch=arguments.topic)
