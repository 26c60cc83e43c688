"""CPU time per GB of Coreline and Kafka under Kafka's own clients. `tls.sh` has the method."""

import argparse
import itertools
import os
import statistics
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from rig import coreline, kafka
from rig.command import positive, program
from rig.stage import HOST, Server, Stage, TrialError, free_address, run, staged

PROTOCOLS = os.environ.get("PROTOCOLS", "SSL").split()
# The name of a step, and the tools that run at once. The last step has a topic of its own.
APART = {"produce": ["Producer"], "first read": ["Consumer"], "second read": ["Consumer"]}
TOGETHER = {"produce, and a consumer that keeps up": ["Consumer", "Producer"]}
BATCH = f"batch.size={os.environ.get('BATCH', '65536')}"
OPTIONS = {
    "Producer": f"--record-size 1000 --throughput -1 --command-property acks=1 {BATCH} linger.ms=5",
    "Consumer": "--timeout 60000",
}
topics = (f"topic-{number}" for number in itertools.count())


class Broker:
    def __init__(self, stage: Stage, name: str, megabytes: int) -> None:
        secure = free_address()
        self.stage, self.megabytes = stage, megabytes
        self.server = start(stage, name, f"SSL://{secure}")
        self.addresses = {"PLAINTEXT": self.server.address, "SSL": secure}

    def tool(self, kind: str, protocol: str, topic: str) -> None:
        java = ["java", kafka.QUIET, "-cp", f"{kafka.jars(self.stage.kafka_libs)}/*"]
        line = f"--bootstrap-server {self.addresses[protocol]} --topic {topic}"
        line += f" --num-records {self.megabytes * 1000} {OPTIONS[kind]} --command-config"
        tool = f"org.apache.kafka.tools.{kind}Performance"
        printed = run([*java, tool, *line.split(), self.stage.folder / protocol])
        if "WARNING" in printed:
            raise TrialError(printed)

    def round(self, protocol: str) -> dict[str, float]:
        """CPU seconds per GB of each step."""
        costs = {}
        for steps, topic in zip((APART, TOGETHER), topics, strict=False):
            self.stage.create_topic(self.server, topic, int(os.environ.get("PARTITIONS", "8")))
            for step, kinds in steps.items():
                before = self.server.cpu_s()
                with ThreadPoolExecutor() as pool:
                    for tool in [pool.submit(self.tool, kind, protocol, topic) for kind in kinds]:
                        tool.result()
                costs[step] = (self.server.cpu_s() - before) / self.megabytes * 1000
            self.stage.ask(self.server, "topic", "delete", topic)
        time.sleep(2)
        os.sync()
        return costs


def confine(variable: str, default: str) -> None:
    """Child processes inherit these CPUs."""
    run(["taskset", "-pc", os.environ.get(variable, default), str(os.getpid())])


def start(stage: Stage, name: str, listener: str) -> Server:
    settings = [
        "log.segment.delete.delay.ms=1000",
        "offsets.topic.num.partitions=1",
        "group.initial.rebalance.delay.ms=0",
        "ssl.keystore.type=PEM",
        f"ssl.keystore.location={stage.folder}/server.pem",
        "ssl.cipher.suites=TLS_AES_128_GCM_SHA256",
    ]
    if name == "Kafka":
        protocols = "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT"
        settings.append(f"listener.security.protocol.map={protocols}")
        return kafka.start(stage, settings, listeners=[listener])
    return coreline.start(stage, name, coreline.REPLICATED, *settings, listeners=[listener])


def write_credentials(folder: Path) -> None:
    key, certificate = folder / "server.pem", folder / "ca.pem"
    kind = f"-newkey rsa:2048 -nodes -subj /CN=localhost -addext subjectAltName=IP:{HOST}"
    run(["openssl", "req", "-x509", *kind.split(), "-keyout", key, "-out", certificate])
    key.write_text(key.read_text() + certificate.read_text())
    trust = f"ssl.truststore.type=PEM\nssl.truststore.location={certificate}"
    (folder / "SSL").write_text(f"security.protocol=SSL\n{trust}\n")
    (folder / "PLAINTEXT").write_text("security.protocol=PLAINTEXT\n")


def compare(stage: Stage, megabytes: int) -> None:
    write_credentials(stage.folder)
    confine("BROKER_CPUS", "0")
    brokers = {name: Broker(stage, name, megabytes) for name in ("Coreline", "Kafka")}
    confine("CLIENT_CPUS", "1")
    for name, seconds in (("Coreline", 1), ("Kafka", int(os.environ.get("SECONDS_WARM", "90")))):
        warm = time.monotonic() + seconds
        while time.monotonic() < warm:
            for protocol in PROTOCOLS:
                brokers[name].round(protocol)
    rows: dict[str, dict[str, list[float]]] = defaultdict(lambda: {name: [] for name in brokers})
    for number, protocol in itertools.product(range(int(os.environ.get("ROUNDS", "3"))), PROTOCOLS):
        for name in sorted(brokers, reverse=number % 2 == 0):
            for step, cost in brokers[name].round(protocol).items():
                rows[f"{protocol}, {step}"][name].append(cost)
    print("| CPU seconds per GB, and of each block | Coreline | Kafka | ratio |\n|---|--:|--:|--:|")
    for row, costs in rows.items():
        ours, theirs = map(statistics.mean, costs.values())
        blocks = [" ".join(f"{cost:.2f}" for cost in each) for each in costs.values()]
        cells = f"{ours:.2f} ({blocks[0]}) | {theirs:.2f} ({blocks[1]})"
        print(f"| {row} | {cells} | {ours / theirs:.2f} |")


parser = argparse.ArgumentParser(prog="tls.sh", description=__doc__)
parser.add_argument("coreline", type=program)
parser.add_argument("megabytes", type=positive, nargs="?", default=1000)
options, libs = parser.parse_args(), os.environ.get("KAFKA_LIBS")
with staged(options.coreline, kafka_libs=Path(libs).resolve() if libs else None) as stage:
    compare(stage, options.megabytes)
