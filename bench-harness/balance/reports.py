"""The row `reports`: whether load reports and plans for very many partitions hold a shard."""

import argparse
import json
import re
import time
from collections.abc import Sequence

from rig import coreline
from rig.figures import Goal
from rig.report import Report
from rig.stage import Server, Stage, TrialError

WINDOW_S = 2
# The balancer plans again for uneven counts after six windows.
ROUND_S = 6 * WINDOW_S + 3
TOPIC_PARTITIONS = 5000
# The log names every task that runs for a millisecond.
PAUSE = re.compile(r"task ran long without yielding.* own_us=(\d+)")


def row(stage: Stage, options: argparse.Namespace, report: Report) -> None:
    """pauses of shards while the balancer plans for an empty node beside two full ones"""
    names = [f"reports-{node}" for node in (1, 2, 3)]
    nodes = coreline.start_cluster(stage, names, [f"balance.window.ms={WINDOW_S * 1000}"])

    def ask(line: str) -> str:
        return stage.ask(nodes[0], *line.split())

    for node in (1, 2, 3):
        ask(f"config set broker-logger {node} coreline_broker::runtime=DEBUG")
    ask("config set broker all balance.mode=advise")
    ask("config set broker 3 cordoned.log.dirs=*")
    for first in range(0, options.replicas, TOPIC_PARTITIONS):
        count = min(TOPIC_PARTITIONS, options.replicas - first)
        ask(f"topic create many-{first} -p {count} -r 1")
    ask("config unset broker 3 cordoned.log.dirs")

    def has_plan() -> bool:
        return bool(json.loads(ask("cluster balance --status --json"))["moves"])

    nodes[0].until("a plan", has_plan, pause_s=2)
    # Creating so many partitions does cause pauses, so a log without any has not been understood.
    if not PAUSE.search((nodes[0].folder / "log").read_text()):
        raise TrialError("the log names no pause at all, not even for the creation of the topics")
    rounds = [pauses_ms(nodes) for _ in range(options.rounds)]
    stage.end_all()
    counts = [len(pauses) for pauses in rounds]
    report.figure(f"pauses of 1 ms or more in {ROUND_S} s", counts, Goal("<=", 0))
    if any(counts):
        report.figure("their length in ms", [pause for pauses in rounds for pause in pauses])


def pauses_ms(nodes: Sequence[Server]) -> list[float]:
    """Those of the next round, which has at least one plan."""
    logs = [node.folder / "log" for node in nodes]
    ends = {log: log.stat().st_size for log in logs}
    time.sleep(ROUND_S)
    lines = "".join(log.read_bytes()[end:].decode() for log, end in ends.items())
    return [int(us) / 1000 for us in PAUSE.findall(lines) if int(us) >= 1000]
