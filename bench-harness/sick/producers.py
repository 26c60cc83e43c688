"""Runs Java's and librdkafka's producers, with their defaults and with the manual's settings.

Each writes to every partition ten times a second. For each acknowledgement it prints a line with
its name, the partition, and two times of the monotonic clock.
"""

import contextlib
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from rig import kafka
from rig.stage import TrialError
from sick.cluster import PARTITIONS, TOPIC, Cluster
from sick.stalls import Ack

HERE = Path(__file__).parent
MANUAL = HERE.parents[1] / "broker/docs/operate/sick-nodes.md"
CLIENTS = ("Java", "librdkafka")
ADVISED = tuple(f"{client}+settings" for client in CLIENTS)
# Larger than a packet.
RECORD_BYTES = 2000
# Each has written for 10 s by then.
WARM_ACKS = 100 * PARTITIONS


def advised_settings(client: str) -> str:
    """From the manual's table, so that its advice is what is tried."""
    row = re.search(rf"^\| {client} \| (.*) \|$", MANUAL.read_text(), re.MULTILINE)
    if not row:
        raise TrialError(f"{MANUAL} has no settings for {client}")
    return ",".join(re.findall("`(.*?)`", row[1]))


class Producers:
    def __init__(self, file: Path) -> None:
        self.file = file

    def acks(self, name: str, since: float = 0) -> list[Ack]:
        # The last line may be half written.
        lines = (line.split() for line in self.file.read_text().split("\n")[:-1])
        return [
            Ack(int(partition), float(sent) - since, float(acked) - since)
            for producer, partition, sent, acked in lines
            if producer == name
        ]

    def are_warm(self) -> bool:
        return all(len(self.acks(name)) >= WARM_ACKS for name in CLIENTS + ADVISED)


@contextlib.contextmanager
def running(cluster: Cluster) -> Iterator[Producers]:
    """The block begins when all are warm."""
    stage = cluster.stage
    jars = kafka.jars(stage.kafka_libs) / "*"
    # The JVM's own warnings would go among the acknowledgements.
    own_log = ["-Xlog:disable", "-Xlog:all=warning:stderr"]
    java = ["java", kafka.QUIET, *own_log, "-XX:TieredStopAtLevel=1", "-cp", str(jars)]
    programs = [*java, str(HERE / "Producers.java")], [sys.executable, str(HERE / "rdkafka.py")]
    producers = Producers(stage.folder / "acks")
    producers.file.write_text("")
    with contextlib.ExitStack() as cleanup, producers.file.open("a") as acks:
        processes = []
        for client, advised, program in zip(CLIENTS, ADVISED, programs, strict=True):
            load = [cluster.bootstrap, TOPIC, str(PARTITIONS), str(RECORD_BYTES)]
            both = [f"{client}:", f"{advised}:{advised_settings(client)}"]
            process = cleanup.enter_context(subprocess.Popen([*program, *load, *both], stdout=acks))
            cleanup.callback(process.kill)
            processes.append(process)
        cluster.nodes[0].server.until("the producers", producers.are_warm, pause_s=0.5)
        yield producers
        for client, process in zip(CLIENTS, processes, strict=True):
            if process.poll() is not None:
                raise TrialError(f"the producers of {client} ended with {process.returncode}")
