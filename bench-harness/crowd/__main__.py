"""Tries `coreline client list` in a crowd. Exit code 1 if a goal is missed, 3 if a step fails."""

import argparse
import collections
import json
import re
import resource
import socket
import struct
import sys
import time
from typing import Any

from rig import coreline
from rig.command import positive, program
from rig.figures import summary
from rig.protocol import TIMEOUT_S, batch, fill, string
from rig.stage import HOST, Server, Stage, TrialError, staged

PRODUCE, API_VERSIONS = 0, 18
# Its name is neither the first nor the last.
HEAVIEST = "client-2718"
IDS_AT_ONCE = 1000
# From the first half of the flood to the second. The bare names of its ids would be twice as much.
GROWTH_MIB_MAX = 4
PAUSES = re.compile(r'(?m)^coreline_pause_seconds_bucket\{(.*),le="(0\.002|\+Inf)"\} (\d+)$')


def frame(api: int, version: int, client_id: str, body: bytes = b"") -> bytes:
    content = struct.pack(">hhi", api, version, 0) + string(client_id) + body
    return struct.pack(">i", len(content)) + content


def produce_body(value_bytes: int) -> bytes:
    records = batch([bytes(value_bytes)])
    head = struct.pack(">hhii", -1, 1, TIMEOUT_S * 1000, 1) + string("crowd")
    return head + struct.pack(">iii", 1, 0, len(records)) + records


def connect(node: Server) -> socket.socket:
    return socket.create_connection((HOST, node.port), TIMEOUT_S)


def call(stream: socket.socket, frames: list[bytes]) -> None:
    """Sends requests whose answers have the same length, and reads those."""
    stream.sendall(b"".join(frames))
    length = bytearray(4)
    fill(stream, memoryview(length), 4)
    rest = bytearray((4 + int.from_bytes(length)) * len(frames) - 4)
    fill(stream, memoryview(rest), len(rest))


def listed(stage: Stage, node: Server, *options: str) -> Any:
    return json.loads(stage.ask(node, "client", "list", "--json", *options))


def page(node: Server) -> str:
    return coreline.exchange(node.admin_port, "/metrics/node")[1]


def long_pauses(node: Server) -> collections.Counter[str]:
    """The pauses of more than 2 ms so far, by task and cause."""
    found: collections.Counter[str] = collections.Counter()
    for labels, bound, count in PAUSES.findall(page(node)):
        found[labels] += int(count) if bound == "+Inf" else -int(count)
    if not found:
        raise TrialError("/metrics/node has no histogram of pauses")
    return found


def judge(goal: str, is_met: bool, figure: object) -> bool:
    print(f"  {goal}: {'met' if is_met else 'MISSED'} ({figure})")
    return is_met


def start(stage: Stage, name: str) -> Server:
    settings = ("shards=2", "max.connections.per.ip=1000000", "max.connections=1000000")
    node = coreline.start(stage, name, coreline.REPLICATED, *settings, has_console=False)
    stage.create_topic(node, "crowd", 1)
    return node


def many_connections(stage: Stage, options: argparse.Namespace) -> list[bool]:
    print(f"{options.connections} connections with half as many client ids")
    node, small, large = start(stage, "connections"), produce_body(100), produce_body(1000)
    others = (f"client-{n}" for n in range(options.connections) if f"client-{n}" != HEAVIEST)
    names = [next(others) for _ in range(options.connections // 2 - 1)]
    names.insert(len(names) // 2, HEAVIEST)
    crowd = []
    for name in names * 2:
        crowd.append((connect(node), name))
        call(crowd[-1][0], [frame(API_VERSIONS, 0, name)])
    seconds, firsts, counts = [], [], []
    pauses: collections.Counter[str] = collections.Counter()
    for _ in range(options.rounds):
        for stream, name in crowd:
            call(stream, [frame(PRODUCE, 3, name, large if name == HEAVIEST else small)])
        before, began = long_pauses(node), time.monotonic()
        found = listed(stage, node, "--sort=in")
        seconds.append(time.monotonic() - began)
        pauses += long_pauses(node) - before
        firsts.append(found["clients"][0]["client_id"])
        counts.append(len(found["clients"]) + found["more"])
    series = re.findall(r"(?m)^coreline_client\w+\{user=.*", page(node))
    for stream, _ in crowd:
        stream.close()
    stage.end_all()
    own = {labels: count for labels, count in pauses.items() if 'cause="host"' not in labels}
    return [
        judge("the list counts all clients", min(counts) >= len(names), min(counts)),
        judge("it begins with the one that sends most", set(firsts) == {HEAVIEST}, set(firsts)),
        judge("each takes less than a second", max(seconds) < 1, summary(seconds)),
        judge("no shard pauses for 2 ms, unless by the host", not own, dict(pauses)),
        judge("/metrics names it", HEAVIEST in series[0] and len(series) <= 60, len(series)),
    ]


def many_ids(stage: Stage, options: argparse.Namespace) -> list[bool]:
    print(f"{options.ids} client ids beside a heavy client that stays, and one that has gone")
    node, body = start(stage, "ids"), produce_body(1000)
    with connect(node) as stream:
        call(stream, [frame(PRODUCE, 3, "gone", body)] * 2000)
    heavy, flood = connect(node), [connect(node) for _ in range(16)]
    memory_mib, firsts, steps = [], [], max(10, options.ids // IDS_AT_ONCE)
    for step in range(steps):
        ids = (f"flood-{step:05}-{n:04}" for n in range(IDS_AT_ONCE))
        call(flood[step % len(flood)], [frame(API_VERSIONS, 0, name) for name in ids])
        # Twice the bytes of the flood. They are no records, which would take memory.
        call(heavy, [frame(API_VERSIONS, 0, "stays", bytes(30_000))] * 2)
        if (step + 1) % (steps // 10) == 0:
            ranked = (row["client_id"] for row in listed(stage, node, "--sort=in")["clients"])
            firsts.append(next(name for name in ranked if name != "gone"))
            memory_mib.append(round(node.memory_mib("RssAnon")))
    gone = listed(stage, node, "--client=gone")["clients"]
    stage.end_all()
    growth_mib = max(memory_mib[5:]) - max(memory_mib[:5])
    return [
        judge("memory stays level", growth_mib <= GROWTH_MIB_MAX, f"MiB: {memory_mib}"),
        judge("the one that stays comes before the flood", set(firsts) == {"stays"}, set(firsts)),
        judge("the one that has gone is still listed", len(gone) == 1, len(gone)),
    ]


def main() -> int:
    parser = argparse.ArgumentParser(prog="run", description=__doc__)
    parser.add_argument("coreline", type=program, metavar="CORELINE", help="path of the broker")
    for option, default in ("--connections", 10_000), ("--ids", 1_000_000), ("--rounds", 10):
        parser.add_argument(option, type=positive, default=default, metavar="N", help=f"{default}")
    options = parser.parse_args()
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    try:
        with staged(options.coreline) as stage:
            return 0 if all(many_connections(stage, options) + many_ids(stage, options)) else 1
    except (TrialError, OSError) as error:
        print(f"the trial failed: {error}", file=sys.stderr)
        return 3


sys.exit(main())
