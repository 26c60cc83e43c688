"""The row of a fault: runs it on new clusters, and reports the cost for each producer."""

import argparse
import time
from collections.abc import Sequence

from rig.command import Row
from rig.figures import Goal
from rig.report import Report
from rig.stage import Stage
from sick import cluster, producers
from sick.faults import Fault
from sick.stalls import Cost, cost

NAMES = producers.CLIENTS + producers.ADVISED
# Two nodes do the work of three.
RECOVERED = Goal("<=", 2)


def row_of(fault: Fault) -> Row:
    def row(stage: Stage, options: argparse.Namespace, report: Report) -> None:
        if options.only != "kafka":
            runs = [
                play(stage, fault, options.seconds, is_kafka=False) for _ in range(options.runs)
            ]
            for name in NAMES:
                is_judged = name in producers.ADVISED or not fault.needs_client_settings
                tell(report, f"Coreline, {name}", [run[name] for run in runs], fault, is_judged)
        if options.only != "coreline":
            for name, found in play(stage, fault, options.seconds, is_kafka=True).items():
                tell(report, f"Kafka, {name}", [found], fault, is_judged=False)

    row.__doc__ = f"{'on the controller, ' * fault.hits_controller}{fault.apply.__doc__}"
    return row


def play(stage: Stage, fault: Fault, seconds: int, is_kafka: bool) -> dict[str, Cost]:
    with cluster.started(stage, is_kafka) as nodes, producers.running(nodes) as load:
        with fault.apply(nodes, nodes.node(fault.hits_controller)):
            began = time.monotonic()
            time.sleep(seconds)
            acks = {name: load.acks(name, since=began) for name in NAMES}
        return {name: cost(acks[name], cluster.PARTITIONS, seconds) for name in NAMES}


def tell(report: Report, who: str, runs: Sequence[Cost], fault: Fault, is_judged: bool) -> None:
    def at_most(limit: float | None) -> Goal | None:
        return Goal("<=", limit) if limit and is_judged else None

    longest = [run.longest_stall_s for run in runs]
    report.figure(f"{who}: longest stall, s", longest, at_most(fault.stall_s_max))
    report.figure(f"{who}: s without writes", [run.seconds_without_writes for run in runs])
    if fault.stalls_max:
        report.figure(f"{who}: stalls", [run.stalls for run in runs], at_most(fault.stalls_max))
    if fault.must_recover:
        later = [run.median_ms_later for run in runs]
        before = [run.median_ms_before for run in runs]
        report.figure(f"{who}: median after 10 s, ms", later)
        report.ratio(f"{who}: that to before", later, before, RECOVERED if is_judged else None)
