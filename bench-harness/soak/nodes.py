"""The three nodes: their settings, and samples of what each one holds."""

import gzip
import os
import re
import subprocess
import time
import urllib.request
from collections import Counter
from contextlib import suppress
from pathlib import Path

from rig.stage import Stage

from events import Events

# What is kept for days by default is kept for a minute or two, so that a run sees it go.
SETTINGS = {
    "log.retention.check.interval.ms": 10_000,
    "log.roll.ms": 30_000,
    "log.cleaner.delete.retention.ms": 60_000,
    "log.segment.delete.delay.ms": 1_000,
    "producer.id.expiration.ms": 120_000,
    "transactional.id.expiration.ms": 120_000,
    "offsets.retention.minutes": 1,
    "offsets.retention.check.interval.ms": 10_000,
    "offsets.topic.num.partitions": 6,
    "transaction.state.log.num.partitions": 6,
    "journal.file.bytes": 4 << 20,
    # With the defaults the caches would fill for hours, and hide a leak.
    "tail.memory.bytes": 8 << 20,
    "tail.spare.bytes": 0,
    "index.memory.bytes": 256 << 10,
    "read.direct.bytes": 1 << 20,
    "request.memory.bytes": 4 << 20,
    "journal.memory.bytes": 1 << 20,
    "log.cleaner.dedupe.buffer.size": 1 << 20,
    "log.cleaner.io.buffer.size": 64 << 10,
    "log.scrub.interval.ms": 60_000,
    "auto.create.topics.enable": "false",
    # With the defaults, every change of a group is a pause of seconds that could hide another.
    "group.initial.rebalance.delay.ms": 0,
    "group.consumer.min.heartbeat.interval.ms": 300,
    "group.consumer.heartbeat.interval.ms": 300,
}
SAMPLED_METRICS = re.compile(rb'^(?:\w++(?<!_bucket)[{ ].*|.*le="1"} .*)\n', re.MULTILINE)


class Node:
    def __init__(self, stage: Stage, memory: str, index: int, addresses: list[str]):
        """`addresses` has three for clients, three for HTTP and three for the nodes themselves."""
        self.name = f"node-{index + 1}"
        self.address, self.admin, between = addresses[index::3]
        self.data = stage.home(self.name) / "data"
        line = [str(stage.coreline), "serve", "--data-dir", str(self.data), "--shards", "2"]
        line += ["--listen", self.address, "--admin-listen", self.admin]
        line += ["--cluster-listen", between, "--join", ",".join(addresses[6:])]
        line += ["--node-id", str(index + 1), "--set", f"journal.memory.dir={memory}"]
        line += [f"--set={key}={value}" for key, value in SETTINGS.items()]
        self.process = stage.start(self.name, 0, line).process

    def sample(self, events: Events) -> None:
        proc = Path(f"/proc/{self.process.pid}")
        status = dict(re.findall(r"(\w+):\s+(\d+)", (proc / "status").read_text()))
        ticks = (proc / "stat").read_text().rpartition(")")[2].split()[11:13]
        disk: Counter[str] = Counter()
        files = 0
        for folder, folders, names in os.walk(self.data):
            part = os.path.relpath(folder, self.data).partition("/")[0]
            files += len(folders) + len(names)
            for name in names:
                with suppress(FileNotFoundError):
                    disk[part] += os.stat(f"{folder}/{name}").st_blocks * 512
        events.add(
            "sample",
            node=self.name,
            memory=sum(int(status[key]) for key in ("RssAnon", "RssShmem", "VmSwap")) * 1024,
            descriptors=len(os.listdir(proc / "fd")),
            threads=int(status["Threads"]),
            disk=disk.total(),
            disk_parts=disk,
            files=files,
            cpu_s=sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK"),
        )

    def keep_metrics(self, events: Events) -> None:
        """Counts the series of /metrics, and keeps them; of the buckets only that of one second."""
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://{self.admin}/metrics", timeout=60) as answer:
            page = answer.read()
        events.add("series", node=self.name, series=len(re.findall(rb"(?m)^\w", page)))
        lines = SAMPLED_METRICS.findall(page)
        with gzip.open(self.data.parent.with_suffix(".metrics.gz"), "ab", compresslevel=1) as file:
            file.write(b"# %f\n" % time.time() + b"".join(lines))

    def stop(self, events: Events) -> None:
        self.process.terminate()
        try:
            self.process.wait(60)
        except subprocess.TimeoutExpired:
            self.process.kill()
        if self.process.wait() != 0:
            events.add("fault", text=f"{self.name} ended with status {self.process.returncode}")
