"""Starts nodes of Apache Kafka, with the heap and the collector of its start script."""

import os
import shutil
from collections.abc import Sequence
from pathlib import Path

from rig.stage import LOOPBACK, Host, Server, Stage, TrialError, free_port, run

POM = Path(__file__).parents[1] / "kafka/pom.xml"
CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
JVM = "-Xms1g -Xmx1g -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35"
# Some sets of jars have this logger, which would write every step at the level INFO.
QUIET = "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"
PROPERTIES = """
process.roles=broker,controller
node.id={node}
listeners=PLAINTEXT://{host}:{port},CONTROLLER://{host}:{quorum}{more}
controller.listener.names=CONTROLLER
controller.quorum.voters={voters}
offsets.topic.replication.factor=1
# Otherwise its controller fences it after each SIGSTOP.
broker.session.timeout.ms=600000
"""


def start(
    stage: Stage,
    settings: Sequence[str] = (),
    plugins: Sequence[Path] = (),
    listeners: Sequence[str] = (),
) -> Server:
    return start_cluster(stage, ["kafka"], settings, plugins, listeners=listeners)[0]


def launch(
    stage: Stage, name: str, port: int, java: Sequence[str], properties: str, host: Host = LOOPBACK
) -> Server:
    """Formats a node and starts it, without waiting for it."""
    file = stage.home(name) / "server.properties"
    file.write_text(f"log.dirs={file.parent / host.data}\n{properties}")
    tool = ["-XX:TieredStopAtLevel=1", "kafka.tools.StorageTool"]
    run([*java, *tool, "format", "-t", CLUSTER_ID, "-c", file])
    return stage.start(name, port, [*java, "kafka.Kafka", file], host)


def start_cluster(
    stage: Stage,
    names: Sequence[str],
    settings: Sequence[str],
    plugins: Sequence[Path],
    hosts: Sequence[Host] = (),
    listeners: Sequence[str] = (),
) -> list[Server]:
    """One node for each name, with ids from 1 on."""
    host_of = dict(enumerate(hosts or [LOOPBACK] * len(names), start=1))
    quorum_ports = {node: free_port() for node in host_of}
    voters = ",".join(
        f"{node}@{host_of[node].address}:{port}" for node, port in quorum_ports.items()
    )
    java = ["java", QUIET, "-cp", ":".join(map(str, [jars(stage.kafka_libs) / "*", *plugins]))]
    java += JVM.split()
    more = "".join(f",{listener}" for listener in listeners)
    servers = []
    for name, (node, quorum) in zip(names, quorum_ports.items(), strict=True):
        port, host = free_port(), host_of[node]
        own = PROPERTIES.format(
            node=node, host=host.address, port=port, quorum=quorum, voters=voters, more=more
        )
        servers.append(launch(stage, name, port, java, own + "\n".join(settings), host))
    stage.await_cluster(servers)
    return servers


def jars(given: Path | None) -> Path:
    if given:
        return given
    folder = Path(os.environ["RIG_TOOLS"]) / "kafka"
    # It is written last, so a download that was cut short is repeated.
    mark = folder / POM.name
    if not mark.exists() or mark.read_bytes() != POM.read_bytes():
        shutil.rmtree(folder, ignore_errors=True)
        maven("dependency:copy-dependencies", folder)
        shutil.copy(POM, mark)
    return folder


def storage_fixtures(stage: Stage) -> Path:
    """The jar with `LocalTieredStorage`, in the version of the broker."""
    storage = next(jars(stage.kafka_libs).glob("kafka-storage-[0-9]*.jar"), None)
    if not storage:
        raise TrialError(f"{jars(stage.kafka_libs)} has no kafka-storage jar")
    version = storage.stem.split("-")[2]
    name = f"kafka-storage-{version}-test-fixtures.jar"
    if storage.with_name(name).exists():
        return storage.with_name(name)
    jar = Path(os.environ["RIG_TOOLS"]) / name
    if not jar.exists():
        artifact = f"org.apache.kafka:kafka-storage:{version}:jar:test-fixtures"
        maven("dependency:copy", jar.parent, f"-Dartifact={artifact}")
    return jar


def maven(goal: str, into: Path, *options: str) -> None:
    run(["mvn", "-q", "-B", "-f", POM, goal, f"-DoutputDirectory={into}", *options])
