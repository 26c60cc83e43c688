"""The rows `move` and `fill`: a producer's latency while replicas move."""

import argparse
import json
import math
import os
import shutil
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import accumulate, pairwise
from pathlib import Path
from statistics import median
from typing import Any

from balance.site import BESIDE_BYTES_PER_S, NODES, PLAIN, WITH_WORK, Cluster, Site
from rig import coreline, load
from rig.figures import Goal, histogram_quantile
from rig.report import Report
from rig.stage import Stage, TrialError

PROMISES = {"coreline": [], "replicated": [coreline.REPLICATED]}
WARM_S = 5
QUIET_S = 20
# For the old replica to be deleted.
PAUSE_S = 8
NEW_NODE = 4
FILL_STEPS = 4


@dataclass(frozen=True)
class Move:
    mb_per_s: float
    p99_ms: float
    p99_ms_of_seconds: list[float]


@dataclass(frozen=True)
class Trial:
    quiet_p99_ms_of_seconds: list[float]
    moves: list[Move]
    stolen_s: list[float]
    uploaded_share: float
    compacted_share: float

    def percent_met(self, p99_ms_of_seconds: Sequence[float]) -> float:
        limit = objective_ms(self.quiet_p99_ms_of_seconds)
        return 100 * sum(p99 <= limit for p99 in p99_ms_of_seconds) / len(p99_ms_of_seconds)


def objective_ms(quiet_p99_ms_of_seconds: Sequence[float]) -> int:
    """By the median second, because one stall of the disk would otherwise make it easy."""
    return math.ceil(3 * median(quiet_p99_ms_of_seconds))


def row(stage: Stage, options: argparse.Namespace, report: Report) -> None:
    """a producer's p99 while a replica moves, beside compaction and uploads"""
    trials: dict[str, Trial] = {}
    for name, settings in PROMISES.items():
        trials[name] = measure(Site(stage, name, *settings), options, throttles=None)
        show(report, name, trials[name])
    rates = [median(move.mb_per_s for move in trial.moves) for trial in trials.values()]
    # Kafka moves at the rate of each of the two in turn.
    kafka = measure(Site(stage, "kafka"), options, throttles=rates * options.moves)
    report.figure("kafka: p99 ms of a quiet second", kafka.quiet_p99_ms_of_seconds)
    show_background(report, "kafka", kafka)
    for turn, (name, trial) in enumerate(trials.items()):
        moves = kafka.moves[turn :: len(trials)]
        report.figure(f"kafka beside {name}: MB/s", [move.mb_per_s for move in moves])
        theirs = [move.p99_ms for move in moves]
        report.figure(f"kafka beside {name}: p99 ms", theirs)
        ours = [move.p99_ms for move in trial.moves]
        report.ratio(f"p99, {name} / kafka", ours, theirs, Goal("<=", 0.5))


def show(report: Report, name: str, trial: Trial) -> None:
    quiet = trial.quiet_p99_ms_of_seconds
    report.figure(f"{name}: p99 ms of a quiet second", quiet)
    report.figure(f"{name}: objective ms", [objective_ms(quiet)])
    report.figure(f"{name}: % of the quiet seconds within it", [trial.percent_met(quiet)])
    report.figure(f"{name}: MB/s", [move.mb_per_s for move in trial.moves])
    report.figure(f"{name}: p99 ms", [move.p99_ms for move in trial.moves])
    met = [trial.percent_met(move.p99_ms_of_seconds) for move in trial.moves]
    report.figure(f"{name}: % of the seconds within the objective", met, Goal(">=", 95))
    show_background(report, name, trial)


def show_background(report: Report, name: str, trial: Trial) -> None:
    report.figure(f"{name}: CPU seconds stolen during a move", trial.stolen_s)
    report.figure(f"{name}: share of the tiered bytes that is uploaded", [trial.uploaded_share])
    report.figure(f"{name}: share of the keyed bytes that is removed", [trial.compacted_share])


def measure(site: Site, options: argparse.Namespace, throttles: Sequence[float] | None) -> Trial:
    """Kafka gets a throttle in MB/s for each move, and Coreline an objective."""
    site.fill("bulk", options.megabytes)
    megabytes = sum(site.sizes_bytes("bulk")) / 1e6
    with site.timed_load(options.rate) as file, site.bulk_load(PLAIN):
        time.sleep(WARM_S if throttles is None else options.warm_seconds)
        began = time.time()
        time.sleep(QUIET_S)
    quiet = [
        quantile_ms([second], 0.99) for second in seconds_between(file, began, began + QUIET_S)
    ]
    acknowledged = json.loads(file.read_text())["delivery"]["acked"]
    if throttles is None:
        site.ask(f"config set broker all latency.objective.ms={objective_ms(quiet)}")
    spans = []
    stolen = []
    with site.timed_load(options.rate) as file, site.bulk_load(WITH_WORK):
        began = time.time()
        for turn in range(len(throttles) if throttles else options.moves):
            if throttles:
                site.throttle(throttles[turn] * 1e6)
            time.sleep(PAUSE_S)
            stolen_before = stolen_s()
            spans.append(site.move())
            stolen.append(stolen_s() - stolen_before)
        written = (time.time() - began) * BESIDE_BYTES_PER_S
        shares = site.uploaded_bytes() / written, 1 - max(site.sizes_bytes("keyed")) / written
    acknowledged += json.loads(file.read_text())["delivery"]["acked"]
    read = site.ask("consume orders -e -f %p\\n").count("\n")
    if read < acknowledged:
        raise TrialError(f"{site.server.name}: {acknowledged} records acknowledged, {read} read")
    site.stage.end_all()
    shutil.rmtree(site.store)
    moves = []
    for began, ended in spans:
        seconds = seconds_between(file, began, ended)
        each = [quantile_ms([second], 0.99) for second in seconds]
        moves.append(Move(megabytes / (ended - began), quantile_ms(seconds, 0.99), each))
    return Trial(quiet, moves, stolen, *shares)


def fill_row(stage: Stage, options: argparse.Namespace, report: Report) -> None:
    """a producer's latency while a fourth node is filled, without an objective or a throttle"""
    names = [f"node-{node}" for node in (*NODES, NEW_NODE)]
    nodes = coreline.start_cluster(stage, names, ["balance.mode=off", *options.set])
    cluster = Cluster(stage, nodes[0])
    topics = [f"old-{step}" for step in range(FILL_STEPS)]
    for topic in topics:
        cluster.ask(f"topic create {topic} -p {len(NODES)} -r 1")
        for partition, node in enumerate(NODES):
            cluster.ask(f"cluster move {topic}:{partition} --to {node} --wait")
        cluster.fill(topic, options.gigabytes * 1000 / FILL_STEPS)
    cluster.ask("topic create orders -p 4 -r 3")
    quiet, moves, mb_per_s, stolen = [], [], [], []
    timed = [f"--rate={options.rate}", *load.timed_options()]
    with load.running(stage, nodes[0], "orders", "end-to-end", *timed) as file:
        for topic in topics:
            megabytes = sum(cluster.sizes_bytes(topic)) / 1e6
            time.sleep(PAUSE_S + QUIET_S)
            began, stolen_before = time.time(), stolen_s()
            cluster.ask(f"cluster move {topic} --to {NEW_NODE} --wait=30m")
            ended = time.time()
            # The second in which the move begins counts for the move, so a short one has a figure.
            quiet.append((began - QUIET_S, began - 1))
            moves.append((began - 1, ended))
            mb_per_s.append(megabytes / (ended - began))
            stolen.append(stolen_s() - stolen_before)
    report.figure("MB/s", mb_per_s)
    for name, quantile in (("p50", 0.5), ("p99", 0.99)):
        before = [quantile_ms(seconds_between(file, *span), quantile) for span in quiet]
        meanwhile = [quantile_ms(seconds_between(file, *span), quantile) for span in moves]
        report.figure(f"{name} ms before a step", before)
        report.figure(f"{name} ms during it", meanwhile)
        report.ratio(f"{name}, during / before", meanwhile, before)
    report.figure("CPU seconds stolen during a step", stolen)
    print(f"  errors at the clients: {json.loads(file.read_text())['errors'] or 'none'}")
    if options.logs:
        options.logs.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, options.logs / "load.json")
        for server in nodes:
            shutil.copy(server.folder / "log", options.logs / f"{server.name}.log")
    stage.end_all()


def stolen_s() -> float:
    """For how long a hypervisor has kept this machine from its CPUs so far."""
    return int(Path("/proc/stat").read_text().split()[8]) / os.sysconf("SC_CLK_TCK")


def seconds_between(result: Path, began: float, ended: float) -> list[Any]:
    """The histogram of each second that begins in this time."""
    run = json.loads(result.read_text())
    zero = run["schedule_unix_ms"] / 1000
    seconds = [one for one in run["timeline"] if began <= zero + one["from_s"] < ended]
    return [one["latency"].get("produce_response") for one in seconds]


def quantile_ms(histograms: Sequence[Any], quantile: float) -> float:
    """Endless if no record was acknowledged."""
    counts: Counter[int] = Counter()
    filled = [one for one in histograms if one and one["gap_count"]]
    for one in filled:
        pairs = one["gap_count"]
        counts.update(dict(zip(accumulate(pairs[::2]), pairs[1::2], strict=True)))
    if not filled:
        return math.inf
    merged = []
    for before, bucket in pairwise([0, *sorted(counts)]):
        merged += [bucket - before, counts[bucket]]
    return histogram_quantile(filled[0]["grouping_power"], merged, quantile) / 1e6
