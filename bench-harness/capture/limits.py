"""The time and the memory that a capture of a large Coreline takes."""

import argparse
import os
import subprocess
import time
from dataclasses import dataclass

from capture import figures
from rig import coreline
from rig.figures import Goal
from rig.report import Report
from rig.stage import Server, Stage, TrialError, run

VALUE_BYTES = 100
TOPICS_LOAD_S = 20


@dataclass(frozen=True)
class Cost:
    scenario: str
    seconds: float
    memory_mib: float


def topics(stage: Stage, options: argparse.Namespace, report: Report) -> None:
    """Thousands of topics, all of which have records, with the default options."""
    server = coreline.start(stage, "coreline", coreline.REPLICATED)
    # Ten records for each topic.
    rate = 10 * options.topics // TOPICS_LOAD_S + 1
    fill(stage, server, rate, TOPICS_LOAD_S, f"topic.count={options.topics}")
    costs = [capture(stage, server) for _ in range(options.rounds)]
    stage.end_all()
    found = [figures.topic_count(cost.scenario) for cost in costs]
    report.figure("topics in the file", found, Goal(">=", options.topics))
    report.figure("seconds", [cost.seconds for cost in costs], Goal("<=", 120))
    report.figure("lines of the file", [cost.scenario.count("\n") for cost in costs])
    report.figure("peak memory, MiB", [cost.memory_mib for cost in costs])


def memory(stage: Stage, options: argparse.Namespace, report: Report) -> None:
    """A keyed topic, and one with ten times the records."""
    peaks = []
    for records in (options.records, 10 * options.records):
        server = coreline.start(stage, "coreline", coreline.REPLICATED)
        keys = ["producers.key_bytes=16", "producers.keys=1000000", "producers.linger_ms=20"]
        fill(stage, server, records // 20, 20, "topic.partitions=8", *keys)
        peaks.append(
            [capture(stage, server, "--watch=1").memory_mib for _ in range(options.rounds)]
        )
        stage.end_all()
        report.figure(f"peak memory with {records:,} records, MiB", peaks[-1])
    # What the allocator keeps differs a little from run to run.
    report.ratio("ten times the records / once", peaks[1], peaks[0], Goal("<=", 1.1))


def fill(stage: Stage, server: Server, rate: int, seconds: int, *keys: str) -> None:
    file = stage.folder / "fill.toml"
    own = ["topic.keep=true", 'producers.partitioner="round-robin"', f"load.rate={rate}"]
    file.write_text("\n".join([*own, *keys, f"producers.value_bytes={VALUE_BYTES}"]))
    options = ["--yes", "--may-fill-disk", "--no-probe", "--warmup=0", f"--duration={seconds}"]
    # Whether the load was on time does not matter.
    run([stage.bench, "run", file, "-b", server.address, *options], good_codes=(0, 1))


def capture(stage: Stage, server: Server, *options: str) -> Cost:
    """The peak is read while the program runs: after its end, Linux would count this Python's."""
    file, began, peak_kib = stage.folder / "ours.toml", time.monotonic(), 0
    command = [os.fspath(stage.bench), "capture", "-b", server.address, "--quiet", *options]
    with file.open("w") as out, subprocess.Popen(command, stdout=out) as process:
        while process.poll() is None:
            with open(f"/proc/{process.pid}/status") as status:
                peaks = [int(line.split()[1]) for line in status if line.startswith("VmHWM:")]
            peak_kib = max([peak_kib, *peaks])
            time.sleep(0.01)
    if process.returncode != 0:
        raise TrialError(f"the capture ended with {process.returncode}")
    return Cost(file.read_text(), time.monotonic() - began, peak_kib / 1024)
