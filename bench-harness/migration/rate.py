"""Copies the same topic from Kafka into a new Coreline, by `coreline migrate` and by MirrorMaker 2.

The command is measured from its start to its exit. MirrorMaker has large batches, and is measured
only from its first record on the target to its last. CPU time is that of the copying process.
"""

import os
import random
import shutil
import sys
import time
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from rig.stage import free_address

from stage import TOOLS, Stage, staged, until

PARTITIONS = 6
RECORD_BYTES = 1024
MIRROR = """
clusters=a,b
a->b.enabled=true
b->a.emit.heartbeats.enabled=false
topics=bulk
tasks.max=2
replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy
sync.topic.acls.enabled=false
b.producer.batch.size=524288
b.producer.linger.ms=20
offset.lag.max=10000
replication.factor=1
checkpoints.topic.replication.factor=1
heartbeats.topic.replication.factor=1
offset-syncs.topic.replication.factor=1
offset.storage.replication.factor=1
status.storage.replication.factor=1
config.storage.replication.factor=1
"""
# Seconds, CPU seconds, and the most resident memory in KiB.
Cost = tuple[float, float, int]


def fill(stage: Stage, records: int) -> str:
    source, controller = free_address(), free_address()
    properties = (
        f"process.roles=broker,controller\ncontroller.quorum.voters=1@{controller}\n"
        f"listeners=PLAINTEXT://{source},CONTROLLER://{controller}\n"
        "offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\n"
    )
    stage.kafka(1, properties)
    stage.await_brokers(f"-b {source}", 1)
    stage.command(f"topic create bulk -p {PARTITIONS} -b {source}")
    settings = {"batch.size": 65536, "linger.ms": 50, "enable.idempotence": True}
    producer = Producer({"bootstrap.servers": source, **settings})
    value = random.randbytes(RECORD_BYTES)
    for number in range(records):
        producer.produce("bulk", value, partition=number % PARTITIONS)
        if number % 10_000 == 0:
            producer.flush()
    producer.flush()
    return source


def copied(watcher: Consumer) -> int:
    ends = watcher.offsets_for_times([TopicPartition("bulk", p, -1) for p in range(PARTITIONS)], 30)
    return sum(end.offset for end in ends)


def migrate(stage: Stage, source: str, target: str, watcher: Consumer, records: int) -> Cost:
    began = time.monotonic()
    command = stage.spawn(
        "migrate", [stage.coreline, "migrate", "--from", source, "-b", target, "--once"]
    )
    _, status, used = os.wait4(command.pid, 0)
    seconds = time.monotonic() - began
    assert status == 0 and copied(watcher) == records, stage.log("migrate")
    return seconds, used.ru_utime + used.ru_stime, used.ru_maxrss


def mirror(stage: Stage, source: str, target: str, watcher: Consumer, records: int) -> Cost:
    stage.command(f"topic create bulk -p {PARTITIONS} -b {target}")
    own = f"a.bootstrap.servers={source}\nb.bootstrap.servers={target}"
    (stage.home("mirror") / "mirror.properties").write_text(own + MIRROR)
    options = "-Xmx2g org.apache.kafka.connect.mirror.MirrorMaker mirror.properties --clusters b"
    command = stage.spawn("mirror", ["java", "-cp", f"{TOOLS}/mirror/*", *options.split()])
    process = Path(f"/proc/{command.pid}")

    def mark(count: int) -> tuple[float, float]:
        until(f"{count} records", lambda: copied(watcher) >= count, 600)
        ticks = sum(map(int, (process / "stat").read_text().split()[13:15]))
        return time.monotonic(), ticks / os.sysconf("SC_CLK_TCK")

    marks = mark(1), mark(records)
    memory = int((process / "status").read_text().split("VmHWM:")[1].split()[0])
    stage.kill("mirror")
    return marks[1][0] - marks[0][0], marks[1][1] - marks[0][1], memory


def main(program: str, mib: str = "2048") -> None:
    with staged(program) as stage:
        records = (int(mib) << 20) // RECORD_BYTES
        source, costs = fill(stage, records), []
        for name, copy in (("coreline migrate", migrate), ("MirrorMaker 2", mirror)):
            target = free_address()
            stage.serve("target", f"--listen {target}")
            stage.await_brokers(f"-b {target}", 1)
            watcher = Consumer({"bootstrap.servers": target, "group.id": "watcher"})
            os.sync()
            costs.append(copy(stage, source, target, watcher, records))
            seconds, cpu, memory = costs[-1]
            print(
                f"{name}: {int(mib) / seconds:.0f} MiB/s, {cpu:.2f} s of CPU, {memory >> 10} MiB",
                flush=True,
            )
            watcher.close()
            stage.kill("target")
            shutil.rmtree(stage.folder / "target")
    rate, cpu = costs[1][0] / costs[0][0], costs[0][1] / costs[1][1]
    print(f"{rate:.1f} times the rate at {cpu:.0%} of the CPU time")
    assert rate >= 2 and cpu <= 1 / 3, "the goal is twice the rate at a third of the CPU time"


if __name__ == "__main__":
    main(*sys.argv[1:])
