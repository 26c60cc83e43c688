"""The row `latency`: what uploads and a remote reader cost a producer."""

import argparse
import contextlib
import functools
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from rig import coreline, load
from rig.figures import Goal
from rig.report import Report
from rig.stage import Server, Stage, in_turns
from tiers import servers
from tiers.reader import LAST_TIERED, Reader

TOPIC = "live"
# The reader goes round in this much, which is four times Coreline's cache of the tier.
OLD_MEGABYTES = 540
PROMISES = {"coreline": [], "replicated": [coreline.REPLICATED]}
# A ratio means little if the reader got less than this share of its rate.
SHARE_MIN = 0.8


class Tiered:
    """A server with a tier, and what went on beside each of its runs."""

    def __init__(self, stage: Stage, options: argparse.Namespace, name: str) -> None:
        self.stage = stage
        self.options = options
        self.server = servers.tiered(stage, name, options.segment_mib, *PROMISES.get(name, []))
        stage.create_topic(self.server, TOPIC, 1, *servers.topic_settings(options.segment_mib))
        megabytes = min(options.megabytes, OLD_MEGABYTES)
        self.ends = servers.fill(stage, self.server, megabytes, options.segment_mib)
        self.reader = Reader(self.server, servers.OLD_TOPIC, len(self.ends))
        self.read_mb_per_s: list[float] = []
        self.uploaded_mb: list[float] = []

    def warm_up(self, seconds: int) -> None:
        self.p99_us(seconds)
        self.read_mb_per_s.clear()
        self.uploaded_mb.clear()

    def p99_us(self, seconds: int) -> float:
        servers.switch_to_cold(self.stage, self.server)
        before, is_over = self.tier_end_mb(), threading.Event()
        with ThreadPoolExecutor(1) as pool:
            reading = pool.submit(self.read_until, is_over)
            try:
                figure = produce(self.stage, self.options, self.server, seconds)
            finally:
                is_over.set()
        self.read_mb_per_s.append(reading.result())
        self.uploaded_mb.append(self.tier_end_mb() - before)
        return figure

    def tier_end_mb(self) -> float:
        with contextlib.closing(Reader(self.server, TOPIC, 1)) as reader:
            return (reader.offsets(LAST_TIERED)[0] + 1) * load.RECORD_BYTES / 1e6

    def read_until(self, is_over: threading.Event) -> float:
        """Goes on where the last run ended. Returns the MB/s that it reached."""
        read_mb, began = 0.0, time.monotonic()
        while not is_over.wait(began + read_mb / self.options.read_rate - time.monotonic()):
            if not self.reader.behind(self.ends):
                self.reader.rewind()
            read_mb += self.reader.fetch(self.ends) / 1e6
        return read_mb / (time.monotonic() - began)


def row(stage: Stage, options: argparse.Namespace, report: Report) -> None:
    """a producer's p99 beside uploads and a remote reader"""
    # The two sides of each ratio run soon after each other.
    tiered = {name: Tiered(stage, options, name) for name in ("coreline", "kafka", "replicated")}
    first, last = (plain(stage, options, name) for name in PROMISES)
    for name, side in tiered.items():
        side.warm_up(options.warm_seconds if name == "kafka" else 1)
    sides = {
        first.name: functools.partial(plain_p99_us, stage, options, first),
        **{name: functools.partial(side.p99_us, options.seconds) for name, side in tiered.items()},
        last.name: functools.partial(plain_p99_us, stage, options, last),
    }
    p99 = in_turns(sides, options.rounds)
    for name in sides:
        report.figure(f"{name}: p99 us", p99[name])
    read_enough = Goal(">=", SHARE_MIN * options.read_rate)
    for name, side in tiered.items():
        side.reader.close()
        report.figure(f"{name}: MB/s of the reader", side.read_mb_per_s, read_enough)
        report.figure(f"{name}: MB uploaded in a run", side.uploaded_mb, Goal(">", 0))
    for name in PROMISES:
        for other, limit in ((f"{name}-no-tier", 1.25), ("kafka", 0.5)):
            report.ratio(f"p99, {name} / {other}", p99[name], p99[other], Goal("<=", limit))


def plain(stage: Stage, options: argparse.Namespace, name: str) -> Server:
    """The same broker without a store, warmed up."""
    stage.switch_to(None)
    server = coreline.start(stage, f"{name}-no-tier", *servers.PROMPT, *PROMISES[name])
    settings = servers.topic_settings(options.segment_mib, is_tiered=False)
    stage.create_topic(server, TOPIC, 1, *settings)
    produce(stage, options, server, seconds=1)
    return server


def plain_p99_us(stage: Stage, options: argparse.Namespace, server: Server) -> float:
    stage.switch_to(server)
    return produce(stage, options, server, options.seconds)


def produce(stage: Stage, options: argparse.Namespace, server: Server, seconds: int) -> float:
    return load.p99_us(stage, server, TOPIC, f"{options.produce_rate}MB/s", seconds, linger_ms=1)
