"""The row `disks`: a node has all its partitions on one of two disks, and that fills up."""

import argparse
import contextlib
import json
import math
import os
import shutil
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from statistics import mean
from typing import Any

from rig import coreline, load
from rig.figures import Goal
from rig.report import Report
from rig.stage import Server, Stage, TrialError, run

TOPIC = "orders"
PARTITIONS = 24
DISK_BYTES = 1500 << 20
# The balancer begins at 70 %.
FILLED = 0.75
FILL_RECORDS_PER_S = 20_000
RECORDS_PER_S = 100
WINDOW_S = 10
EVEN_WINDOWS, CALM_WINDOWS = 10, 30
# A disk is even up to this multiple of its node's mean.
EVEN = 1.2


@dataclass(frozen=True)
class Trial:
    windows_until_even: float
    copied_by_least: float
    later_moves: int
    records_off: int


def row(stage: Stage, options: argparse.Namespace, report: Report) -> None:
    """one disk of a node has all its partitions, and fills up; needs root"""
    if os.geteuid() != 0:
        raise TrialError("it needs root, to mount loop devices")
    trials = []
    for _ in range(options.trials):
        with three_nodes(stage) as first:
            trials.append(measure(stage, first))
    windows = [trial.windows_until_even for trial in trials]
    report.figure("windows until within a fifth of the mean", windows, Goal("<=", EVEN_WINDOWS))
    copied = [trial.copied_by_least for trial in trials]
    report.figure("logs copied / the fewest for that", copied, Goal("<=", 1.5))
    later = [trial.later_moves for trial in trials]
    report.figure(f"moves in {CALM_WINDOWS} more windows", later, Goal("<=", 0))
    off = [trial.records_off for trial in trials]
    report.figure("records read, more or fewer than acknowledged", off, Goal("<=", 0))


@contextlib.contextmanager
def three_nodes(stage: Stage) -> Iterator[Server]:
    """Each has two file systems of its own. Yields the first node."""
    names = [f"disks-{node}" for node in (1, 2, 3)]
    with contextlib.ExitStack() as stack:
        dirs = {
            name: [stack.enter_context(mounted(stage.folder / f"{name}{disk}")) for disk in "ab"]
            for name in names
        }
        stack.callback(stage.end_all)
        settings = [f"balance.window.ms={WINDOW_S * 1000}", "balance.mode=advise"]
        yield coreline.start_cluster(stage, names, settings, dirs)[0]


@contextlib.contextmanager
def mounted(folder: Path) -> Iterator[Path]:
    """Yields a data directory on a new file system."""
    image = folder.with_suffix(".img")
    with image.open("wb") as file:
        file.truncate(DISK_BYTES)
    run(["mkfs.ext4", "-q", "-m0", image])
    folder.mkdir(exist_ok=True)
    run(["mount", "-o", "loop", image, folder])
    try:
        yield folder / "data"
    finally:
        # The kernel closes the rings of a killed node later, and with them its files.
        run(["umount", "--lazy", folder])
        image.unlink()


def measure(stage: Stage, node: Server) -> Trial:
    def status() -> Any:
        return json.loads(stage.ask(node, "cluster", "balance", "--status", "--json"))

    def disks() -> Any:
        return next((one["disks"] for one in status()["nodes"] if one["node"] == 1), [])

    node.until("a report of the disks", lambda: len(disks()) == 2)
    paths = [disk["path"] for disk in disks()]
    stage.ask(node, "config", "set", "broker", "1", f"cordoned.log.dirs={paths[1]}")
    node.until("the cordon", lambda: any(disk["cordoned"] for disk in disks()))
    stage.create_topic(node, TOPIC, PARTITIONS)
    acknowledged = fill(stage, node, paths[0])
    before = [shutil.disk_usage(path).used for path in paths]
    # The logs are equally large, and the second disk shows what one without any uses.
    log_bytes = (before[0] - before[1]) / PARTITIONS
    least_moves = math.ceil((before[0] - EVEN * mean(before)) / log_bytes)

    with load.running(stage, node, TOPIC, "latency", f"--rate={RECORDS_PER_S}") as file:
        stage.ask(node, "config", "unset", "broker", "1", "cordoned.log.dirs")
        stage.ask(node, "config", "set", "broker", "all", "balance.mode=all")
        began, even_after = time.monotonic(), math.inf
        while (windows := (time.monotonic() - began) / WINDOW_S) < EVEN_WINDOWS:
            used = [shutil.disk_usage(path).used for path in paths]
            even_after = min(even_after, windows) if max(used) <= EVEN * mean(used) else math.inf
            time.sleep(1)
        moves = status()["moves"]
        time.sleep(CALM_WINDOWS * WINDOW_S)
        later_moves = sum(move not in moves for move in status()["moves"])
    acknowledged += json.loads(file.read_text())["delivery"]["acked"]
    read = stage.ask(node, "consume", TOPIC, "-e", "-f", "%p\\n").count("\n")
    return Trial(
        windows_until_even=even_after,
        copied_by_least=len(moves) / least_moves,
        later_moves=later_moves,
        records_off=abs(acknowledged - read),
    )


def fill(stage: Stage, node: Server, path: str) -> int:
    """Returns the number of acknowledged records."""
    options = [f"--rate={FILL_RECORDS_PER_S}", "--duration=2", "--warmup=0"]
    options += ["--set=producers.acks=all", "--set=producers.idempotent=true"]
    space, records = shutil.disk_usage(path), 0
    while shutil.disk_usage(path).used < FILLED * (space.used + space.free):
        result = load.produce(stage, node, TOPIC, "produce-only", *options)
        records += result["delivery"]["acked"]
    return records
