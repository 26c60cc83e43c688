#!/usr/bin/env python3
"""Runs three nodes under mixed load, with clients and topics coming and going, and judges the run.

Exit code 0: every record was right, memory, metric series, descriptors and disk levelled off, and
every stall above 1 s has a cause. 1: otherwise. FOLDER keeps samples, metrics and logs;
`judge.py FOLDER` judges them again. Needs Python 3.11 and confluent-kafka, which `run` installs.
"""

import argparse
import multiprocessing
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from rig.stage import Stage, free_address

import judge
import probes
from events import Events
from load import Load
from nodes import Node

SAMPLE_PERIOD_S = 10
SAMPLES_PER_METRICS = 3


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="a release build of coreline")
    parser.add_argument("minutes", type=float, help="levelling off needs at least 30")
    parser.add_argument("folder", type=Path, help="a new folder on the disk to use")
    args = parser.parse_args()
    if not os.access(args.program, os.X_OK):
        parser.error(f"{args.program} is not a program")
    if args.folder.exists():
        parser.error(f"{args.folder} exists already")
    args.folder.mkdir(parents=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    # librdkafka logs to standard error.
    with (args.folder / "clients.log").open("wb") as log:
        os.dup2(log.fileno(), 2)
    sys.stderr = sys.stdout
    events = Events(args.folder)
    start_probes(events, args.folder)
    guarded(events, partial(run, args.program.resolve(), args.minutes * 60, args.folder, events))
    return judge.report(args.folder)


def start_probes(events: Events, folder: Path) -> None:
    apart = [partial(probes.scheduling, events, "CPU", cpu) for cpu in cpus_of_shards()]
    for probe in [*apart, partial(probes.flushing, events, folder / "probe")]:
        multiprocessing.Process(target=probe, daemon=True).start()
    spawn(events, partial(probes.scheduling, events, "client process", None))


def cpus_of_shards() -> list[int]:
    """Keeps the whole run on two CPUs, so that two probes see every delay."""
    cpus = sorted(os.sched_getaffinity(0))[:2]
    os.sched_setaffinity(0, cpus)
    return cpus


def run(program: Path, seconds: float, folder: Path, events: Events) -> None:
    with ExitStack() as stack:
        memory = stack.enter_context(tempfile.TemporaryDirectory(prefix="soak-", dir="/dev/shm"))
        stage = Stage(folder.resolve(), program)
        addresses, nodes = [free_address() for _ in range(9)], []
        for index in range(3):
            nodes.append(Node(stage, memory, index, addresses))
            stack.callback(nodes[-1].stop, events)
        servers = ",".join(node.address for node in nodes)
        health = [str(program), "cluster", "health", "--wait", "-b", servers]
        subprocess.run(health, check=True, timeout=60)
        drive(Load(servers, events), nodes, seconds, events)
        subprocess.run(health, check=True, timeout=60)


def drive(load: Load, nodes: list[Node], seconds: float, events: Events) -> None:
    events.add("begin")
    ending, groups_ended = threading.Event(), threading.Event()

    def repeat(life: Callable[[int], None], until: threading.Event) -> None:
        turn = 0
        while not until.is_set():
            if not guarded(events, partial(life, turn)):
                until.wait(SAMPLE_PERIOD_S)
            turn += 1
        events.add("turns", what=life.__name__, count=turn)

    follower = spawn(events, load.follow)
    producer = spawn(events, partial(repeat, load.produce, groups_ended))
    lives = (load.transact, load.group, load.topic)
    others = [spawn(events, partial(repeat, life, ending)) for life in lives]
    end, samples = time.time() + seconds, 0
    while time.time() < end:
        for node in nodes:
            node.sample(events)
            if samples % SAMPLES_PER_METRICS == 0:
                node.keep_metrics(events)
        events.add("host", load=os.getloadavg()[0], clients_cpu_s=time.process_time())
        samples += 1
        time.sleep(SAMPLE_PERIOD_S)
    for sign, threads in [
        (ending, others),
        (groups_ended, [producer]),
        (load.writers_ended, [follower]),
    ]:
        sign.set()
        for thread in threads:
            thread.join(300)
            if thread.is_alive():
                raise TimeoutError("a client does not end")
    for node in nodes:
        node.keep_metrics(events)
    events.add("end")


def spawn(events: Events, work: Callable[[], None]) -> threading.Thread:
    thread = threading.Thread(target=guarded, args=(events, work), daemon=True)
    thread.start()
    return thread


def guarded(events: Events, work: Callable[[], None]) -> bool:
    """A failure fails the run at its end, so that the rest of the hour is still seen."""
    try:
        work()
    except Exception:
        traceback.print_exc()
        events.add("fault", text=traceback.format_exc())
        return False
    return True


if __name__ == "__main__":
    sys.exit(main())
