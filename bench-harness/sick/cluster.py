"""Three nodes of Coreline or Kafka, each with a host, a device and a reader of its log."""

import contextlib
import dataclasses
import json
import os
import re
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from rig import kafka
from rig.device import Device
from rig.network import Network
from rig.stage import Host, Server, Stage, TrialError, run

IDS = (1, 2, 3)
TOPIC = "orders"
PARTITIONS = 6
# The shards of a node share its partitions, so each node leads one on either.
SHARDS = 2
# Three new JVMs would keep a small host busy with their second compiler, and stall by themselves.
QUICK_JVM = ("env", "JDK_JAVA_OPTIONS=-XX:TieredStopAtLevel=1")


@dataclass
class Node:
    id: int
    device: Device
    log_pipe: Path
    log_reader: subprocess.Popen[bytes]
    server: Server

    @property
    def peers(self) -> list[int]:
        return [other for other in IDS if other != self.id]


@dataclass
class Cluster:
    stage: Stage
    network: Network
    nodes: list[Node]
    is_kafka: bool

    @property
    def bootstrap(self) -> str:
        return ",".join(node.server.address for node in self.nodes)

    def ask(self, *words: str) -> str:
        return run([self.stage.coreline, *words, "-b", self.bootstrap])

    def node(self, is_controller: bool) -> Node:
        self.stage.ask_until_done(self.nodes[0].server, "cluster", "quorum")
        leader = json.loads(self.ask("cluster", "quorum", "--json"))["leader"]
        return next(node for node in self.nodes if (node.id == leader) == is_controller)

    def second_thread(self, node: Node) -> int:
        """A thread that serves clients, but not the quorum: a shard, or one for the network."""
        pid = node.server.process.pid
        if self.is_kafka:
            threads = run(["jcmd", str(pid), "Thread.print"])
            found = re.search(r'network-thread-\d+-PLAINTEXT-PLAINTEXT-1".* nid=(\w+)', threads)
            if found:
                return int(found[1], 0)
        for task in Path(f"/proc/{pid}/task").iterdir():
            if (task / "comm").read_text() == "shard-1\n":
                return int(task.name)
        raise TrialError(f"{node.server.name} has no such thread")


@contextlib.contextmanager
def started(stage: Stage, is_kafka: bool) -> Iterator[Cluster]:
    """With the topic, and otherwise with the defaults of that broker."""
    names = [f"node-{node}" for node in IDS]
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(stage.end_all)
        network = cleanup.enter_context(contextlib.closing(Network(len(IDS))))
        devices = [
            cleanup.enter_context(contextlib.closing(Device(stage.home(name)))) for name in names
        ]
        pipes = [stage.home(name) / "log.pipe" for name in names]
        readers = [cleanup.enter_context(reading(pipe)) for pipe in pipes]
        # The servers end before their devices.
        cleanup.callback(stage.kill_all)
        into_pipe = ("bash", "-c", 'exec "$@" >log.pipe 2>&1', "-", *QUICK_JVM)
        hosts = [
            dataclasses.replace(host, prefix=(*host.prefix, *into_pipe), data=device.folder / "d")
            for host, device in zip(network.hosts.values(), devices, strict=True)
        ]
        if is_kafka:
            servers = kafka.start_cluster(
                stage, names, ["broker.session.timeout.ms=9000"], [], hosts
            )
        else:
            servers = start_coreline(stage, names, hosts)
        parts = zip(IDS, devices, pipes, readers, servers, strict=True)
        cluster = Cluster(stage, network, [Node(*part) for part in parts], is_kafka)
        replicas = ["--replicas=3", "--config=min.insync.replicas=2"]
        cluster.ask("topic", "create", TOPIC, f"--partitions={PARTITIONS}", *replicas)
        yield cluster


def start_coreline(stage: Stage, names: Sequence[str], hosts: Sequence[Host]) -> list[Server]:
    join = ",".join(f"{host.address}:9093" for host in hosts)
    servers = []
    for node, name, host in zip(IDS, names, hosts, strict=True):
        options = [f"--node-id={node}", f"--listen={host.address}:9092", f"--join={join}"]
        options += [f"--data-dir={host.data}", f"--shards={SHARDS}"]
        servers.append(stage.start(name, 9092, [stage.coreline, "serve", *options], host))
    stage.await_cluster(servers)
    return servers


@contextlib.contextmanager
def reading(pipe: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Makes the pipe, and copies it to the file `log` beside it, as a service manager would."""
    os.mkfifo(pipe)
    # Opened for writing too, it does not end when a node restarts.
    with pipe.open("r+b", buffering=0) as source, pipe.with_name("log").open("ab") as log:
        reader = subprocess.Popen(["cat"], stdin=source, stdout=log)
    try:
        yield reader
    finally:
        reader.kill()
        reader.wait()
