"""Stock clients load Kafka. That is captured, the capture is run, and that run is captured too."""

import argparse
import contextlib
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from capture import figures
from rig import kafka
from rig.figures import Goal, number
from rig.report import Report
from rig.stage import PATIENCE_S, Server, Stage, TrialError, run

HERE = Path(__file__).parent
# Records per second, as `Shop.java` and `clicks.py` send them.
SENT = {"orders": 200, "clicks": 760, "prices": 300}
BURSTS_APART_S = 10
# Groups have their members by then.
SETTLING_S = 10
KAFKA = [
    "transaction.state.log.replication.factor=1",
    "transaction.state.log.min.isr=1",
    "transaction.state.log.num.partitions=4",
    "offsets.topic.num.partitions=4",
    "group.initial.rebalance.delay.ms=0",
]


@dataclass(frozen=True)
class Captured:
    scenario: str
    cpu_s: float

    def figure(self, topic: str, name: str) -> float:
        # The topics of a run have their stream's name inside of their own.
        streams = figures.measured(self.scenario)
        found = [own for stream, own in streams.items() if topic in stream]
        if len(found) != 1 or name not in found[0]:
            raise TrialError(f"the capture has no {name} of {topic}:\n{self.scenario}")
        return found[0][name]


def row(stage: Stage, options: argparse.Namespace, report: Report) -> None:
    """Each figure of a capture, and how far that of its run is from it."""
    server = kafka.start(stage, KAFKA)
    stage.create_topic(server, "orders", 6)
    stage.create_topic(server, "clicks", 6)
    stage.create_topic(server, "prices", 8, "cleanup.policy=compact")
    seconds = BURSTS_APART_S * options.bursts
    rounds = []
    # The first round does not count. Kafka compiles the code of both loads in it.
    for settling_s in [options.warm_up] + [SETTLING_S] * options.rounds:
        with stock_clients(stage, server):
            stock = capture(stage, server, ",".join(SENT), settling_s, seconds)
        with replay(stage, server, stock.scenario):
            again = capture(stage, server, "coreline-bench-*", settling_s, seconds)
        rounds.append((stock, again))
    stage.end_all()
    print(f"The last capture:\n{stock.scenario}\nThat of its run:\n{again.scenario}")
    judge(report, rounds[1:])


def judge(report: Report, rounds: Sequence[tuple[Captured, Captured]]) -> None:
    def agree(name: str, pairs: Sequence[tuple[float, float]], percent: float) -> None:
        first, second = pairs[-1]
        apart = [100 * abs(other / one - 1) for one, other in pairs]
        report.figure(
            f"{name}, {number(first)} and {number(second)}: %", apart, Goal("<=", percent)
        )

    for topic, sent in SENT.items():
        rates = [(sent, stock.figure(topic, "records/s")) for stock, _ in rounds]
        agree(f"{topic}: sent and captured", rates, 10)
        for name in figures.COMMENTS:
            pairs = [(one.figure(topic, name), other.figure(topic, name)) for one, other in rounds]
            agree(f"{topic}: {name}", pairs, 25 if name == "busiest second" else 10)
    agree("Kafka's CPU seconds", [(one.cpu_s, other.cpu_s) for one, other in rounds], 25)


def capture(stage: Stage, server: Server, topics: str, settling_s: int, seconds: int) -> Captured:
    """The CPU time is that of the captured seconds, so it has none of the capture's own."""
    time.sleep(settling_s)
    before = server.cpu_s()
    time.sleep(seconds)
    cpu_s = server.cpu_s() - before
    options = [f"--last={seconds}", f"--topics={topics}", "--watch=1", "--quiet"]
    return Captured(run([stage.bench, "capture", "-b", server.address, *options]), cpu_s)


@contextlib.contextmanager
def running(command: Sequence[str | Path], ready: str) -> Iterator[None]:
    """The block begins when the program has printed a line that begins so."""
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdout=pipe, stderr=subprocess.STDOUT, text=True) as process:
        try:
            said = ""
            for line in process.stdout or ():
                said += line
                if line.startswith(ready):
                    break
            if process.poll() is None:
                yield
            if process.poll() is not None:
                said += process.communicate()[0]
                raise TrialError(f"{command[0]} ended with {process.returncode}: {said}")
            process.send_signal(signal.SIGTERM)
            process.communicate(timeout=PATIENCE_S)
        finally:
            process.kill()


@contextlib.contextmanager
def stock_clients(stage: Stage, server: Server) -> Iterator[None]:
    jars = kafka.jars(stage.kafka_libs) / "*"
    java = ["java", kafka.QUIET, "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", str(jars)]
    with (
        running([*java, HERE / "Shop.java", server.address], "ready"),
        running([sys.executable, "-u", HERE / "clicks.py", server.address], "ready"),
    ):
        yield


@contextlib.contextmanager
def replay(stage: Stage, server: Server, scenario: str) -> Iterator[None]:
    file = stage.folder / "ours.toml"
    file.write_text(scenario)
    # The trial has started this server. The run deletes its topics when it is stopped.
    options = ["--yes", "--may-fill-disk", "--no-probe", "--warmup=0", "--duration=1h"]
    with running([stage.bench, "run", file, "-b", server.address, *options], "measured"):
        yield
