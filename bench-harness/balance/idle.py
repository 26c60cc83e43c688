"""The row `idle`: what the balancer and the objective cost a cluster that has nothing to do."""

import argparse
import functools
import time
from collections.abc import Sequence

from rig import coreline
from rig.figures import Goal
from rig.report import Report
from rig.stage import Server, Stage, in_turns

# A sample each second, which is 30 times as often as by default.
WINDOW_S = 10
SETTLE_S = 2
MEASURED_S = 5


def row(stage: Stage, options: argparse.Namespace, report: Report) -> None:
    """CPU time of three idle nodes, with and without the balancer and an objective"""
    names = [f"idle-{node}" for node in (1, 2, 3)]
    nodes = coreline.start_cluster(stage, names, [f"balance.window.ms={WINDOW_S * 1000}"])
    stage.create_topic(nodes[0], "idle", options.partitions)
    time.sleep(WINDOW_S)
    sides = {mode: functools.partial(percent, stage, nodes, mode) for mode in ("off", "all")}
    used = in_turns(sides, options.rounds)
    stage.end_all()
    for mode, figures in used.items():
        report.figure(f"balance.mode={mode}: % of a core for each node", figures)
    more = [on - off for off, on in zip(used["off"], used["all"], strict=True)]
    report.figure("their difference", more, Goal("<=", 0.1))


def percent(stage: Stage, nodes: Sequence[Server], mode: str) -> float:
    stage.ask(nodes[0], "config", "set", "broker", "all", f"balance.mode={mode}")
    if mode == "off":
        stage.ask(nodes[0], "config", "unset", "broker", "all", "latency.objective.ms")
    else:
        stage.ask(nodes[0], "config", "set", "broker", "all", "latency.objective.ms=20")
    time.sleep(SETTLE_S)
    before = sum(node.cpu_s() for node in nodes)
    time.sleep(MEASURED_S)
    return 100 * (sum(node.cpu_s() for node in nodes) - before) / MEASURED_S / len(nodes)
