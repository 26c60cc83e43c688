"""The rows. Each prepares a node for an input of some size, and returns the work to measure."""

import contextlib
import json
import random
import struct
import time
from typing import Any

from growth.trial import BROKER, DISK, REQUESTS, TOOL, WAITS, WALL, Cost, Node, Trial, expect, row
from rig import coreline
from rig.protocol import Link, request, string
from rig.stage import HOST, Stage, free_address, run

LIST_OFFSETS, OFFSET_COMMIT, FIND_COORDINATOR, DESCRIBE_LOG_DIRS = 2, 8, 10, 35
CALLS, TIER = 50, "bytes from the tier"
AVRO = """{"type": "record", "name": "Trip", "fields": [{"name": "trip", "type": "long"},
{"name": "bike", "type": "string"}, {"name": "route", "type": "string"}]}"""
STOPS = ["harbour", "station", "market", "bridge", "museum", "stadium", "library", "airport"]
# The same work for each item, with room for the noise of CPU time.
LINEAR = 1.5


def trips(count: int, line: str = "{value}\n") -> bytes:
    """JSON of about 200 bytes. The line can also have the record's number."""
    chance, lines = random.Random(count), []
    for number in range(count):
        bike, route = chance.randbytes(8).hex(), " ".join(chance.choices(STOPS, k=20))
        value = f'{{"trip":{number},"bike":"{bike}","route":"{route}"}}'
        lines.append(line.format(number=number, value=value))
    return "".join(lines).encode()


def register(node: Node) -> int:
    path = "/subjects/trips-value/versions"
    return int(coreline.field(node.http_port, path, "id", {"schema": AVRO}))


def commit(node: Node, groups: int, partitions: int) -> None:
    """Makes groups that have offset 0 in the first partitions of `trips`."""
    offsets = struct.pack(">ihqi", -1, 0, -1, 1) + string("trips") + struct.pack(">i", partitions)
    offsets += b"".join(struct.pack(">iqh", partition, 0, 0) for partition in range(partitions))
    waiting = [string(f"old-{number}") for number in range(groups)]
    with contextlib.closing(Link(HOST, node.server.port)) as link:

        def is_done() -> bool:
            link.call(request(FIND_COORDINATOR, 0, waiting[0]))
            while waiting:
                if any(link.call(request(OFFSET_COMMIT, 2, waiting[-1] + offsets)).rest[-2:]):
                    return False
                waiting.pop()
            return True

        node.server.until("the commits", is_done)


def deletion(node: Node, kind: str, count: int) -> Cost:
    expect(f"{kind}s before", node.tool(kind, "list").count(b"old-"), count)
    with node.meter(count) as cost:
        node.tool(kind, "delete", "old-*", "--execute")
    expect(f"{kind}s left", node.tool(kind, "list").count(b"old-"), 0)
    return cost


@row(300, "topic", {REQUESTS: 0.3})
def delete_topics(stage: Stage, size: int) -> Trial:
    """`coreline topic delete PATTERN`, by topics"""
    node = Node(stage)

    def trial() -> Cost:
        node.tool("topic", "create", *(f"old-{number}" for number in range(size)))
        return deletion(node, "topic", size)

    return trial


@row(300, "group", {REQUESTS: 0.3})
def delete_groups(stage: Stage, size: int) -> Trial:
    """`coreline group delete PATTERN`, by groups"""
    node = Node(stage)
    node.topic("trips", 1)

    def trial() -> Cost:
        commit(node, size, 1)
        return deletion(node, "group", size)

    return trial


@row(1000, "group", {BROKER: LINEAR})
def scrape(stage: Stage, size: int) -> Trial:
    """/metrics/brief, by groups of up to 10 offsets in a topic of as many partitions as groups"""
    node = Node(stage)
    node.topic("trips", size)
    node.tool("produce", "trips", "--partitioner=round-robin", given=trips(size))
    commit(node, size, min(size, 10))

    def trial() -> Cost:
        with node.meter(size) as cost:
            status, text = coreline.exchange(node.server.admin_port, "/metrics/brief")
        expect("status, and a group's lag", (status, 'group="old-' in text), (200, True))
        return cost

    return trial


def with_schema(stage: Stage, size: int, is_encoding: bool) -> Trial:
    node, records = Node(stage), trips(size)
    register(node)

    def trial() -> Cost:
        node.topic("trips", 1)
        with node.meter(size) as encoding:
            node.tool("produce", "trips", "--schema=trips-value", given=records)
        with node.meter(size) as decoding:
            node.expect_records(records, "trips", "-e", "--decode")
        node.tool("topic", "delete", "trips")
        return encoding if is_encoding else decoding

    return trial


@row(20_000, "record", {TOOL: LINEAR}, {WAITS: 0.1})
def encode(stage: Stage, size: int) -> Trial:
    """`coreline produce --schema` with Avro, by records"""
    return with_schema(stage, size, is_encoding=True)


@row(20_000, "record", {TOOL: LINEAR}, {WAITS: 0.1})
def decode(stage: Stage, size: int) -> Trial:
    """`coreline consume --decode` with Avro, by records"""
    return with_schema(stage, size, is_encoding=False)


def over_http(stage: Stage, partitions: int, is_producing: bool) -> Trial:
    node = Node(stage)
    node.topic("trips", partitions)
    path = "/partitions/0/records?offset={}&max_bytes=1&"

    def call(rest: str, body: object = None) -> Any:
        status, text = coreline.exchange(node.http_port, f"/topics/trips{rest}format=json", body)
        expect(text, status, 200)
        return json.loads(text)["offsets" if body else "records"][0]

    def trial() -> Cost:
        bodies = [{"records": [{"value": n, "partition": 0}]} for n in range(4 * CALLS)]
        with node.meter(len(bodies)) as producing:
            offsets = [call("?", body)["offset"] for body in bodies]
        with node.meter(len(bodies)) as reading:
            values = [call(path.format(offset))["value"] for offset in offsets]
        expect("values", values, list(range(len(bodies))))
        return producing if is_producing else reading

    return trial


@row(1000, "call", {BROKER: LINEAR}, {REQUESTS: 1.2})
def http_produce(stage: Stage, size: int) -> Trial:
    """one record to the HTTP port, by partitions of the topic"""
    return over_http(stage, size, is_producing=True)


@row(1000, "call", {BROKER: LINEAR}, {REQUESTS: 1.2})
def http_read(stage: Stage, size: int) -> Trial:
    """one record from the HTTP port, by partitions of the topic"""
    return over_http(stage, size, is_producing=False)


def load(node: Node, records: bytes, partitions: int, *settings: str, codec: str = "none") -> Cost:
    """Produces keyed records to a new topic, and reads them back."""
    node.topic("trips", partitions, *settings)
    count = records.count(b"\n")
    with node.meter(count) as cost:
        node.tool("produce", "trips", "-K|", "-z", codec, given=records)
    node.expect_records(records, "trips", "-e", "-K|")
    asked = struct.pack(f">{partitions + 1}i", partitions, *range(partitions))
    with contextlib.closing(Link(HOST, node.server.port)) as link:
        answer = link.call(request(DESCRIBE_LOG_DIRS, 1, b"\0\0\0\1" + string("trips") + asked))
    sizes = struct.iter_unpack(">4xq9x", answer.rest[-21 * partitions :])
    cost["bytes stored"] = sum(size for (size,) in sizes) / count
    node.tool("topic", "delete", "trips", "--purge")
    return cost


# A request has one batch for a partition, and its 256 KiB hold over 1,000 of the records.
@row(200_000, "record", {TOOL: LINEAR}, {REQUESTS: 1 / 900})
def produce_file(stage: Stage, size: int) -> Trial:
    """`coreline produce` of a file to one partition, by records"""
    node, records = Node(stage), trips(size, "{number}|{value}\n")
    return lambda: load(node, records, 1)


@row(500, "record", {"bytes stored": 1.25, TOOL: 2})
def produce_wide(stage: Stage, size: int) -> Trial:
    """`coreline produce -z zstd` of the same 100,000 records, by partitions"""
    node, records = Node(stage), trips(100_000, "{number}|{value}\n")
    return lambda: load(node, records, size, codec="zstd")


@row(100_000, "lookup", {BROKER: LINEAR}, {DISK: 4096})
def time_lookup(stage: Stage, size: int) -> Trial:
    """ListOffsets by time in 20 partitions, by records"""
    node, partitions, first_ms = Node(stage), 20, int(time.time()) * 1000 - size
    node.topic("trips", partitions)
    lines = enumerate(trips(size).splitlines(keepends=True), start=first_ms)
    options = ["--partitioner=round-robin", "--batch-bytes=16384", "-f", "%T %v\\n"]
    node.tool("produce", "trips", *options, given=b"".join(b"%d %b" % line for line in lines))
    topic = struct.pack(">ii", -1, 1) + string("trips") + struct.pack(">i", partitions)

    def trial() -> Cost:
        link = Link(HOST, node.server.port)
        with contextlib.closing(link), node.meter(CALLS * partitions) as cost:
            for moment in random.choices(range(first_ms, first_ms + size), k=CALLS):
                asked = b"".join(struct.pack(">iq", one, moment) for one in range(partitions))
                answer = link.call(request(LIST_OFFSETS, 1, topic + asked))
                answer.take(len(topic) - 4)
                errors, times = zip(*struct.iter_unpack(">4xhq8x", answer.rest), strict=True)
                expect("errors", set(errors), {0})
                expect("first time found", min(at for at in times if at >= 0), moment)
        return cost

    return trial


@row(200_000, "record", {BROKER: LINEAR, REQUESTS: 1.1, TIER: 1.1}, {TIER: 300})
def tiered_read(stage: Stage, size: int) -> Trial:
    """`coreline consume` from a store in a directory, by records"""
    store = stage.home(f"store-{size}")
    tier = ["remote.log.storage.system.enable=true", f"remote.log.storage.url={store}"]
    node, records = Node(stage, *tier, "log.retention.check.interval.ms=200"), trips(size)
    leaves = ["remote.storage.enable=true", "local.retention.bytes=1", f"segment.bytes={4 << 20}"]
    # ListOffsets takes -4 for the first offset on the local disk.
    asked = struct.pack(">xibBB", -1, 0, 2, 6) + b"trips" + struct.pack(">Biiq3x", 2, 0, -1, -4)
    frame = request(LIST_OFFSETS, 9, asked)

    def trial() -> Cost:
        # A new topic, because the node keeps what it has read from the tier.
        node.tool("topic", "delete", "trips", "--if-exists")
        node.topic("trips", 1, *leaves)
        # The active segment stays local, and local retention may keep one more.
        node.tool("produce", "trips", given=records + (b"x" * 999 + b"\n") * 9000)
        with contextlib.closing(Link(HOST, node.server.port)) as link:
            node.server.until("the uploads", lambda: link.call(frame).unpack(">27xq")[0] >= size)
        before = node.metric("tier_read_bytes_total")
        with node.meter(size) as cost:
            node.expect_records(records, "trips", f"--offset=0:{size}")
        return cost | {TIER: (node.metric("tier_read_bytes_total") - before) / size}

    return trial


@row(50_000, "record", {BROKER: LINEAR, TOOL: LINEAR}, {REQUESTS: 0.01})
def queue(stage: Stage, size: int) -> Trial:
    """`coreline consume --share` of 4 partitions, by records"""
    node, records = Node(stage), trips(size)
    node.topic("trips", 4)
    node.tool("produce", "trips", "--partitioner=round-robin", given=records)

    def trial() -> Cost:
        group = f"workers-{time.monotonic_ns()}"
        node.tool("config", "set", "group", group, "share.auto.offset.reset=earliest")
        with node.meter(size) as cost:
            node.expect_records(records, "trips", "--share", f"--group={group}", f"--num={size}")
        return cost

    return trial


@row(50, "command", {BROKER: LINEAR, TOOL: LINEAR}, {"logins": 1})
def tls_login(stage: Stage, size: int) -> Trial:
    """`coreline topic list` with TLS and SCRAM, by commands and users"""
    key, certificate = stage.folder / f"key-{size}.pem", stage.folder / f"certificate-{size}.pem"
    kind = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=node"]
    kind += ["-addext", f"subjectAltName=IP:{HOST}", "-addext", "basicConstraints=CA:FALSE"]
    run(["openssl", "req", "-x509", *kind, "-keyout", key, "-out", certificate])
    key.write_text(key.read_text() + certificate.read_text())
    address = free_address()
    settings = [f"ssl.keystore.location={key}", "allow.everyone.if.no.acl.found=true"]
    node = Node(stage, *settings, listeners=[f"SASL_SSL://{address}"])
    node.topic("trips", 1)
    secret = stage.folder / f"password-{size}"
    secret.touch(0o600)
    secret.write_text(random.randbytes(12).hex())
    for user in range(size):
        node.tool("user", "create", f"user-{user}", f"--password-file={secret}")
    login = [
        "--tls",
        f"-Xssl.truststore.location={certificate}",
        f"-Xsasl.password.location={secret}",
    ]

    def trial() -> Cost:
        before = node.metric("logins_total")
        with node.meter(size) as cost:
            for user in range(size):
                listed = node.tool("topic", "list", *login, f"--user=user-{user}", address=address)
                expect("the topic is listed", b"trips" in listed, True)
        return cost | {"logins": (node.metric("logins_total") - before) / size}

    return trial


@row(200_000, "record", {BROKER: LINEAR}, {"broker CPU, on / off": LINEAR})
def validation(stage: Stage, size: int) -> Trial:
    """`coreline produce` to a topic whose schema ids the broker validates, by records"""
    node = Node(stage)
    # Avro: trip 1, no bike, and a route of 63 letters.
    record = b"|" + struct.pack(">xI", register(node)) + b"\2\0\x7e" + b"r" * 63 + b"\n"
    records, is_on = (b"k" + record) * size, "confluent.value.schema.validation=true"
    node.topic("trips", 1, is_on)
    refused = {"records": [{"value": "no schema"}]}
    status = coreline.exchange(node.http_port, "/topics/trips?format=json", refused)[0]
    expect("a record without a schema is stored", status == 200, False)
    node.tool("topic", "delete", "trips")

    def trial() -> Cost:
        on, off = load(node, records, 1, is_on), load(node, records, 1)
        return on | {"broker CPU, on / off": on[BROKER] / off[BROKER]}

    return trial


@row(200_000, "record", {BROKER: LINEAR}, {"broker CPU, 4 / 1": LINEAR})
def shards(stage: Stage, size: int) -> Trial:
    """`coreline produce` to 16 partitions on 4 shards and on 1, by records"""
    nodes, records = (Node(stage, shards=4), Node(stage)), trips(size, "{number}|{value}\n")

    def trial() -> Cost:
        four, one = (load(node, records, 16) for node in nodes)
        expect("requests cross shards", nodes[0].metric("cross_shard_requests_total") > 0, True)
        return four | {"broker CPU, 4 / 1": four[BROKER] / one[BROKER]}

    return trial


@row(100_000, "record", {BROKER: LINEAR, REQUESTS: 1.1, WALL: LINEAR})
def search(stage: Stage, size: int) -> Trial:
    """the console's search for a text that only the last record has, by records"""
    node = Node(stage)
    node.topic("trips", 1)
    node.tool("produce", "trips", given=trips(size - 1) + b"a flat tyre\n")

    def trial() -> Cost:
        path = "/records?topic=trips&from=oldest&q=tyre"
        with node.meter(size) as cost:
            page = coreline.exchange(node.server.console_port, path)[1]
        expect("the record is found", "1 record found" in page and "a flat" in page, True)
        return cost

    return trial


ROWS = {
    one.__name__.replace("_", "-"): one
    for one in (
        *(delete_topics, delete_groups, scrape, encode, decode, http_produce, http_read),
        *(produce_file, produce_wide, time_lookup, tiered_read, queue, tls_login, validation),
        *(shards, search),
    )
}
