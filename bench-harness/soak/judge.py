#!/usr/bin/env python3
"""Judges the folder of a run: `judge.py FOLDER`. The examples here are its tests.

A stall is a wait of a client above 1 s. It has a cause if what was observed meanwhile covers at
least half of it, and all but 1 s. A node's own slowness is never such a cause.
"""

import gzip
import re
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from statistics import linear_regression, mean
from typing import NamedTuple

from events import Event, Events

STALL_S = 1.0
# Until then caches fill, and the metadata log grows to its usual length.
WARM_UP_S = 900
# For each figure its unit, and the growth between the last two thirds of a run that is noise.
FIGURES = {
    "memory": (1e6, 2e6),
    "disk": (1e6, 3e6),
    "files": (1, 20),
    "descriptors": (1, 5),
    "threads": (1, 2),
}
# The most that memory and metric series may grow over the last third of a run.
GROWTH_MAX = 0.03
# Two heartbeats of the group, two polls, and a fetch that the broker may hold for 0.5 s.
REBALANCE_S = 1.5
# librdkafka looks this often for a connection on which to ask for a producer id.
PRODUCER_ID_TIMER_S = 0.5


class Span(NamedTuple):
    begin: float
    end: float
    what: str = ""
    # The topic or group; empty for all.
    where: str = ""


def report(folder: Path) -> int:
    events: dict[str, list[Event]] = defaultdict(list)
    for event in Events(folder).read():
        events[event["kind"]].append(event)
    logs = [
        f"{line} ({path.parent.name})"
        for path in sorted(folder.glob("node-*/log"))
        for line in path.read_text().splitlines()
    ]
    faults = [event["text"] for event in events["fault"]]
    faults += [line for line in logs if " ERROR " in line]
    if not (events["end"] and events["checked"]):
        faults.append("the run has not reached its end")
    for event in events["checked"]:
        turns = ", ".join(f"{turn['what']} {turn['count']}" for turn in events["turns"])
        print(f"{event['records']} records of lasting topics checked; turns: {turns}")
    faults += levels(events["sample"])
    faults += last_third("memory", events["sample"])
    faults += last_third("series", events["series"])
    faults += stalls(folder, events, logs)
    print(*(f"FAILED: {fault}" for fault in faults) if faults else ["passed"], sep="\n")
    return 1 if faults else 0


def levels(samples: list[Event]) -> Iterator[str]:
    warm = [sample for sample in samples if sample["at"] >= samples[0]["at"] + WARM_UP_S]
    if not warm or warm[-1]["at"] - warm[0]["at"] < 0.9 * WARM_UP_S:
        yield "the run is too short to show that anything levels off"
        return
    print("means of the three thirds after the warm-up; memory and disk in MB")
    for figure, (unit, noise) in FIGURES.items():
        for node in sorted({sample["node"] for sample in warm}):
            values = [sample[figure] for sample in warm if sample["node"] == node]
            print(f"  {figure:12}{node}", *(f"{third / unit:7.1f}" for third in thirds(values)))
            if not levels_off(values, noise):
                yield f"{figure} of {node} does not level off"


def last_third(figure: str, samples: list[Event]) -> Iterator[str]:
    if not samples:
        yield f"there are no samples of {figure}"
    for node in sorted({sample["node"] for sample in samples}):
        values = [sample[figure] for sample in samples if sample["node"] == node]
        last = values[2 * len(values) // 3 :]
        grown = growth(last)
        print(f"{figure} of {node} over the last third: about {mean(last):.0f}, {grown:+.1%}")
        if grown > GROWTH_MAX:
            yield f"{figure} of {node} grows by more than {GROWTH_MAX:.0%} over the last third"


def growth(values: list[float]) -> float:
    """How much the straight line through the values rises, as a part of their mean.

    >>> [round(growth(values), 2) for values in ([98, 99, 100, 101, 102], [95, 105] * 50, [7])]
    [0.04, 0.0, 0.0]
    """
    if len(values) < 2:
        return 0.0
    return linear_regression(range(len(values)), values).slope * (len(values) - 1) / mean(values)


def thirds(values: list[float]) -> list[float]:
    return [mean(values[n * len(values) // 3 : (n + 1) * len(values) // 3]) for n in range(3)]


def levels_off(values: list[float], noise: float) -> bool:
    """Whether the last third is no higher than the others.

    >>> [levels_off(values, 5) for values in (range(30), [0] * 20 + [9] * 10)]
    [False, False]
    >>> [levels_off(values, 5) for values in ([0, 50] * 15, [0] * 10 + [50] * 20)]
    [True, True]
    """
    *earlier, last = thirds(values)
    return last <= max(earlier) + noise


def stalls(folder: Path, events: dict[str, list[Event]], logs: list[str]) -> Iterator[str]:
    observed = [Span(e["since"], e["at"], f"late {e['what']} probe") for e in events["probe"]]
    for event in events["membership"]:
        observed.append(Span(event["at"], event["at"] + REBALANCE_S, "rebalance", event["where"]))
    observed += client_timers(folder / "clients.log")
    waits = [Span(e["since"], e["at"], e["what"], e["where"]) for e in events["wait"]]
    # The records that have waited together are one stall.
    found: dict[tuple[int, str, str], Span] = {}
    for wait in sorted(wait for wait in waits if wait.end - wait.begin > STALL_S):
        found.setdefault((int(wait.end), wait.what, cause(wait, observed)), wait)
    print(f"{len(found)} stalls above {STALL_S} s")
    for (_, what, why), stall in found.items():
        line = f"{clock(stall.begin)} {stall.end - stall.begin:.2f} s, {what}, {stall.where}"
        print(f"  {line}: {why or 'NO CAUSE'}")
        for metric, count in slow_stages(folder, stall).items():
            print(f"      {count} above 1 s: {metric}")
        if not why:
            near = [text for text in logs if clock(stall.begin - 1) < text < clock(stall.end + 1)]
            yield "\n    ".join([f"a stall without a cause: {line}", *sorted(near)])


def cause(wait: Span, observed: list[Span]) -> str:
    """What explains a wait, or nothing.

    >>> wait = Span(10, 15, "produce", "a-0")
    >>> cause(wait, [Span(9, 12, "disk"), Span(12, 14.5, "timer", "a"), Span(20, 30, "CPU")])
    'disk, timer'
    >>> cause(wait, [Span(10, 13, "disk"), Span(10, 13, "CPU"), Span(10, 15, "timer", "b")])
    ''
    >>> cause(Span(10, 11.1), [Span(10, 10.2, "disk")])
    ''
    """
    covered, reached, names = 0.0, wait.begin, set()
    for span in sorted(span for span in observed if span.begin < wait.end):
        concerns = not span.where or re.match(rf"{span.where}\b", wait.where)
        if span.end > reached and concerns:
            covered += min(span.end, wait.end) - max(span.begin, reached)
            reached = min(span.end, wait.end)
            names.add(span.what)
    left = wait.end - wait.begin - covered
    return ", ".join(sorted(names)) if left <= min(covered, STALL_S) else ""


def client_timers(log: Path) -> Iterator[Span]:
    """The times in which a new producer had no connection yet and waited for its own timer."""
    born: dict[str, float] = {}
    with log.open() as lines:
        for line in lines:
            if found := re.match(r"%7\|([\d.]+)\|PIDBROKER\|((.+)#\S+)\|.*No brokers", line):
                at = float(found[1])
                # After two rounds it is no longer the client's doing.
                if at < born.setdefault(found[2], at) + 2 * PRODUCER_ID_TIMER_S:
                    for topic in found[3].split("+"):
                        yield Span(at, at + PRODUCER_ID_TIMER_S, "librdkafka's timer", topic)


def slow_stages(folder: Path, stall: Span) -> Counter[str]:
    """What the nodes have measured above 1 s, between the samples around a stall."""
    slow: Counter[str] = Counter()
    for path in sorted(folder.glob("node-*.metrics.gz")):
        parts = re.split(r"\n# ([\d.]+)", "\n" + gzip.decompress(path.read_bytes()).decode())
        samples = list(zip(map(float, parts[1::2]), parts[2::2], strict=True))
        before = [text for at, text in samples if at <= stall.begin][-1:]
        after = [text for at, text in samples if at >= stall.end][:1]
        for metric, count in (above_1_s("".join(after)) - above_1_s("".join(before))).items():
            slow[f"{path.name.partition('.')[0]} {metric}"] = count
    return slow


def above_1_s(metrics: str) -> Counter[str]:
    r"""The counts of all histograms beyond their bucket of one second.

    >>> above_1_s('a_bucket{shard="0",le="1"} 5\na_count{shard="0"} 7\nb_count{shard="0"} 1')
    Counter({'a{shard="0"}': 2})
    """
    values = dict(line.rpartition(" ")[::2] for line in metrics.splitlines())
    counts: Counter[str] = Counter()
    for name, labels, below in re.findall(r'(?m)^(\w+)_bucket({.*),le="1"} (\d+)', metrics):
        counts[f"{name}{labels}}}"] = int(values[f"{name}_count{labels}}}"]) - int(below)
    return counts


def clock(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).isoformat(timespec="milliseconds")[:23]


if __name__ == "__main__":
    if len(sys.argv) != 2 or not Events(Path(sys.argv[1])).path.exists():
        sys.exit("usage: judge.py FOLDER, the folder of a run of soak.py")
    sys.exit(report(Path(sys.argv[1])))
