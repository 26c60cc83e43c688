#!/usr/bin/env python3
"""Measures what the console costs a broker, in about two minutes. The exit code is 1 if a goal is missed.

idle      CPU time and memory of a broker whose console nobody has opened, against one with console.listen=off
producer  p99 of a producer in alternating blocks without and with five live tabs and a search that never ends
pages     the time of every page at 10,000 topics and 2,000 groups

The tabs are the requests that a browser's script makes, without the browser: that runs on its user's machine.
"""

import argparse
import multiprocessing
import os
import random
import re
import socket
import struct
import sys
import threading
import time
from multiprocessing.synchronize import Event
from pathlib import Path
from statistics import median, quantiles

sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "bench-harness"))
from rig import coreline, protocol
from rig.protocol import string
from rig.stage import HOST, Stage, staged

TABS = ["/", "/topics", "/groups", "/latency", "/records?topic=load&from=live"]
SEARCH = "/records?topic=old&from=oldest&q=needle"
RATE, BLOCK_SECONDS, PAIRS = 1000, 1, 34
IDLE_MB_MAX, RATIO_MAX = 3, 1.1


def batch(records: int) -> bytes:
    """Records of 1,000 bytes."""
    return protocol.batch([b"some hay, " * 100] * records)


class Broker:
    def __init__(self, stage: Stage, settings: list[str], has_console: bool = True) -> None:
        name = "on" if has_console else "off"
        server = coreline.start(stage, name, *settings, has_console=has_console)
        self.pid = server.process.pid
        self.console = f"{HOST}:{server.console_port}"
        self.link = protocol.Link(HOST, server.port)

    def call(self, key: int, version: int, body: bytes) -> bytes:
        return bytes(self.link.call(protocol.request(key, version, body)).rest)

    def create(self, topics: list[str]) -> None:
        each = b"".join(string(topic) + struct.pack(">ihii", 1, 1, 0, 0) for topic in topics)
        answer = self.call(19, 2, struct.pack(">i", len(topics)) + each + struct.pack(">ib", 60_000, 0))
        assert all(string(topic) + b"\0\0" in answer for topic in topics), answer[-200:]

    def produce(self, topic: str, records: bytes) -> None:
        answer = self.call(
            0, 3, struct.pack(">hhii", -1, -1, 30_000, 1) + string(topic) + struct.pack(">iii", 1, 0, len(records)) + records
        )
        assert answer[-22:-20] == b"\0\0", answer

    def commit(self, group: str, topic: str) -> None:
        request = string(group) + struct.pack(">ihqi", -1, 0, -1, 1) + string(topic) + struct.pack(">iiqh", 1, 0, 0, 0)
        for _ in range(100):
            if self.call(8, 2, request).endswith(b"\0\0"):
                return
            self.call(10, 0, string(group))
            time.sleep(0.1)
        sys.exit(f"cannot commit for {group}")

    def megabytes(self) -> float:
        return int(re.findall(r"Rss:\s+(\d+)", Path(f"/proc/{self.pid}/smaps_rollup").read_text())[0]) * 1024 / 1e6

    def cpu_ms(self, threads: str) -> float:
        tasks = [task for task in Path(f"/proc/{self.pid}/task").iterdir() if (task / "comm").read_text().startswith(threads)]
        return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks) / 1e6


def get(console: str, path: str) -> str:
    """Without an HTTP library, whose CPU time would count as the console's."""
    with socket.socket() as connection:
        connection.connect(("127.0.0.1", int(console.rpartition(":")[2])))
        connection.sendall(f"GET {path} HTTP/1.1\r\nHost: {console}\r\nConnection: close\r\n\r\n".encode())
        page = connection.makefile("rb").read().decode()
    assert page.startswith("HTTP/1.1 200"), (path, page[-600:])
    return page


def idle(stage: Stage, settings: list[str]) -> bool:
    on, off = Broker(stage, settings), Broker(stage, settings, has_console=False)
    time.sleep(2)
    meters = [(on, "console"), (on, ""), (off, "")]
    before = [broker.cpu_ms(threads) for broker, threads in meters]
    time.sleep(5)
    own, cpu_on, cpu_off = (broker.cpu_ms(threads) - start for (broker, threads), start in zip(meters, before, strict=True))
    print(f"idle: CPU in 5 s {cpu_on:.2f} ms on ({own:.2f} ms by the console), {cpu_off:.2f} ms off")
    print(f"idle: memory {on.megabytes():.1f} MB on, {off.megabytes():.1f} MB off")
    return own == 0 and on.megabytes() - off.megabytes() <= IDLE_MB_MAX


def browse(console: str, is_open: Event) -> None:
    """Ends only if a page fails. Each tab refreshes as often as its page asks for, from a random moment on."""

    def tab(path: str, seconds: float) -> None:
        time.sleep(random.uniform(0, seconds))
        while True:
            get(console, path)
            time.sleep(seconds)

    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    periods = [(path, int(re.findall(r'data-refresh="(\d+)', get(console, path))[0]) / 1000) for path in TABS]
    tabs = [threading.Thread(target=tab, args=one, daemon=True) for one in [*periods, (SEARCH, 0)]]
    for thread in tabs:
        thread.start()
    is_open.set()
    while all(thread.is_alive() for thread in tabs):
        time.sleep(0.5)


def block(broker: Broker, *, is_watched: bool) -> list[float]:
    """Microseconds of each request. They are sent one at a time, RATE per second if the broker keeps up."""
    fork, record, times = multiprocessing.get_context("fork"), batch(1), []
    is_open = fork.Event()
    browser = fork.Process(target=browse, args=(broker.console, is_open), daemon=True)
    if is_watched:
        browser.start()
        assert is_open.wait(60), "a page has failed"
    time.sleep(0.1)
    end = time.perf_counter() + BLOCK_SECONDS
    while (sent := time.perf_counter()) < end:
        broker.produce("load", record)
        took = time.perf_counter() - sent
        times.append(took * 1e6)
        time.sleep(max(0, 1 / RATE - took))
    if is_watched:
        assert browser.is_alive(), "a page has failed"
        browser.kill()
        browser.join()
    return times


def producer(stage: Stage, settings: list[str]) -> bool:
    broker = Broker(stage, settings)
    broker.create(["load", "old"])
    records = batch(16)
    for _ in range(4000):
        broker.produce("old", records)
    broker.commit("readers", "load")
    block(broker, is_watched=True)
    blocks: dict[bool, list[list[float]]] = {False: [], True: []}
    for is_watched in [False, True, True, False] * (PAIRS // 2):
        blocks[is_watched].append(quantiles(block(broker, is_watched=is_watched), n=100))
    for is_watched, found in blocks.items():
        p50, p99 = (median(one[place] for one in found) for place in (49, 98))
        print(f"producer {'with' if is_watched else 'without'} tabs and search: p50 {p50:.0f} us, p99 {p99:.0f} us (medians of blocks)")
    low, ratio, high = quantiles([watched[98] / alone[98] for alone, watched in zip(*blocks.values(), strict=True)])
    print(f"producer: p99 with / without {ratio:.3f} (median of {PAIRS} pairs; quartiles {low:.2f} and {high:.2f})")
    return bool(ratio < RATIO_MAX)


def pages(stage: Stage, settings: list[str]) -> bool:
    broker = Broker(stage, settings)
    for first in range(0, 10_000, 500):
        broker.create([f"t{n}" for n in range(first, first + 500)])
    record, slowest = batch(1), 0.0
    for n in range(2000):
        broker.produce(f"t{n}", record)
        broker.commit(f"g{n}", f"t{n}")
    of_topic = [f"{path}?topic=t7" for path in ["/records", "/topic/partitions", "/topic/readers", "/topic/settings"]]
    for path in [*TABS[:4], "/topics?page=200", "/topics?q=t99", "/groups?page=40", "/group?group=g7", "/access", *of_topic]:
        began = time.perf_counter()
        get(broker.console, path)
        took = time.perf_counter() - began
        slowest = max(slowest, took)
        print(f"pages: {took * 1000:4.0f} ms  {path}")
    return slowest < 1


def main() -> None:
    parts = {part.__name__: part for part in (idle, producer, pages)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="an optimized build of coreline")
    parser.add_argument("--only", choices=parts)
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of the broker")
    arguments = parser.parse_args()
    missed = []
    for name in [arguments.only] if arguments.only else parts:
        with staged(Path(arguments.program).resolve()) as stage:
            if not parts[name](stage, arguments.set):
                missed.append(name)
    sys.exit(f"missed: {', '.join(missed)}" if missed else 0)


if __name__ == "__main__":
    main()
