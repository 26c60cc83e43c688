"""The row `read`: rate and CPU time of a consumer whose records are all in the tier."""

import argparse
import contextlib
import functools
import time
from collections.abc import Mapping
from dataclasses import dataclass

from rig.figures import Goal
from rig.report import Report
from rig.stage import PATIENCE_S, Server, Stage, TrialError, in_turns
from tiers import servers
from tiers.reader import Reader


@dataclass(frozen=True)
class Cost:
    mb_per_s: float
    cpu_s_per_gb: float


def row(stage: Stage, options: argparse.Namespace, report: Report) -> None:
    """rate and CPU time of reading a topic from the tier"""
    sides = {}
    for name in ("coreline", "kafka"):
        server = servers.tiered(stage, name, options.segment_mib)
        ends = servers.fill(stage, server, options.megabytes, options.segment_mib)
        sides[name] = functools.partial(read, stage, server, ends)
    # The JVM compiles its path of remote reads in this one.
    sides["kafka"]()
    costs = in_turns(sides, options.reads)
    rates = {name: [cost.mb_per_s for cost in costs[name]] for name in sides}
    cpu = {name: [cost.cpu_s_per_gb for cost in costs[name]] for name in sides}
    for name in sides:
        report.figure(f"{name}: MB/s", rates[name])
        report.figure(f"{name}: CPU s/GB", cpu[name])
    report.ratio("rate, coreline / kafka", rates["coreline"], rates["kafka"], Goal(">=", 1.5))
    report.ratio("CPU time, coreline / kafka", cpu["coreline"], cpu["kafka"], Goal("<=", 0.5))


def read(stage: Stage, server: Server, ends: Mapping[int, int]) -> Cost:
    servers.switch_to_cold(stage, server)
    with contextlib.closing(Reader(server, servers.OLD_TOPIC, len(ends))) as reader:
        read_bytes, cpu_before = 0, server.cpu_s()
        began = progressed = time.monotonic()
        while reader.behind(ends):
            more = reader.fetch(ends)
            read_bytes += more
            if more:
                progressed = time.monotonic()
            elif time.monotonic() > progressed + PATIENCE_S:
                raise TrialError(f"{server.name} has sent no record for {PATIENCE_S} s")
        return Cost(
            mb_per_s=read_bytes / 1e6 / (progressed - began),
            cpu_s_per_gb=(server.cpu_s() - cpu_before) / (read_bytes / 1e9),
        )
