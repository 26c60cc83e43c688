"""A node with its meters, and the comparison of two inputs."""

import argparse
import contextlib
import functools
import re
import resource
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from rig import coreline
from rig.command import Row
from rig.figures import Goal
from rig.report import Report
from rig.stage import PATIENCE_S, Stage, TrialError, free_port, in_turns

REQUESTS, WAITS, DISK = "requests", "waits", "bytes from the disk"
BROKER, TOOL, WALL = "broker CPU us", "tool CPU us", "elapsed us"
Cost = dict[str, float]
Trial = Callable[[], Cost]


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise TrialError(f"{what}: {str(found)[:200]} instead of {str(wanted)[:200]}")


class Node:
    def __init__(
        self, stage: Stage, *settings: str, shards: int = 1, listeners: Sequence[str] = ()
    ) -> None:
        self.stage, self.http_port = stage, free_port()
        name = f"node-{len(stage.servers)}"
        self.server = coreline.start(
            stage,
            name,
            f"shards={shards}",
            *settings,
            http_port=self.http_port,
            listeners=listeners,
        )

    def tool(self, *words: str, given: bytes = b"", address: str = "") -> bytes:
        """Runs `coreline` with a file as its input, so that it never waits for us."""
        source, sink = self.server.folder / "in", self.server.folder / "out"
        source.write_bytes(given)
        command = [str(self.stage.coreline), *words, "-b", address or self.server.address]
        with source.open("rb") as stdin, sink.open("wb") as stdout:
            ran = subprocess.run(
                command, stdin=stdin, stdout=stdout, stderr=subprocess.PIPE, timeout=PATIENCE_S
            )
        if ran.returncode:
            raise TrialError(f"`{' '.join(words[:4])}` failed: {ran.stderr.decode()[-500:]}")
        return sink.read_bytes()

    def topic(self, name: str, partitions: int, *settings: str) -> None:
        self.stage.create_topic(self.server, name, partitions, *settings)

    def expect_records(self, wanted: bytes, *words: str) -> None:
        found = sorted(self.tool("consume", *words).splitlines())
        expect("number of records", len(found), wanted.count(b"\n"))
        expect("records", found, sorted(wanted.splitlines()))

    def metric(self, name: str) -> float:
        """The sum of its series."""
        text = coreline.exchange(self.server.admin_port, "/metrics")[1]
        return sum(map(float, re.findall(rf"^coreline_{name}(?:{{.*}})? (\S+)$", text, re.M)))

    def counters(self) -> Cost:
        tools = resource.getrusage(resource.RUSAGE_CHILDREN)
        io = Path(f"/proc/{self.server.process.pid}/io").read_text()
        return {
            BROKER: self.server.cpu_s() * 1e6,
            TOOL: (tools.ru_utime + tools.ru_stime) * 1e6,
            WALL: time.monotonic() * 1e6,
            WAITS: tools.ru_nvcsw,
            DISK: int(io.split("read_bytes:")[1].split()[0]),
        }

    @contextlib.contextmanager
    def meter(self, items: int) -> Iterator[Cost]:
        """After the block, the cost has what it took for each item. Our scrapes are left out."""
        cost: Cost = {}
        requests, before = self.metric("requests_total"), self.counters()
        yield cost
        cost.update({name: (now - before[name]) / items for name, now in self.counters().items()})
        cost[REQUESTS] = (self.metric("requests_total") - requests) / items


def row(
    large: int, item: str, growths: Mapping[str, float], limits: Mapping[str, float] | None = None
) -> Callable[[Callable[[Stage, int], Trial]], Row]:
    """Makes a row of a function that prepares a trial of a given size.

    `growths` has the highest growth of figures, and `limits` their highest value when large.
    """
    highest = limits or {}

    def decorate(prepare: Callable[[Stage, int], Trial]) -> Row:
        @functools.wraps(prepare)
        def compare(stage: Stage, options: argparse.Namespace, report: Report) -> None:
            small = max(1, large * options.percent // 1000)
            trials = {size: prepare(stage, size) for size in (small, 10 * small)}
            costs = in_turns(trials, options.rounds)
            for name in {**growths, **highest}:
                few, many = ([cost[name] for cost in costs[size]] for size in trials)
                limit = Goal("<=", highest[name]) if name in highest else None
                label = name if "/" in name else f"{name} a {item}"
                report.figure(f"{small:,}: {label}", few)
                report.figure(f"{10 * small:,}: {label}", many, limit)
                if name in growths:
                    expect(f"{name} were counted", all(few), True)
                    report.ratio(f"growth of {name}", many, few, Goal("<=", growths[name]))
            stage.end_all()

        return compare

    return decorate
