"""`Site`: three nodes with the topics of the row `move`, and the load on them."""

import contextlib
import json
import math
import os
import time
from collections.abc import Iterator
from pathlib import Path

from rig import coreline, kafka, load
from rig.stage import Server, Stage
from tiers.servers import KAFKA, PROMPT, TIERING

NODES = (1, 2, 3)
FILL_BYTES_PER_S = 100_000_000
# Of the compacted topic, and of the tiered one.
BESIDE_BYTES_PER_S = 2_000_000
# The same records go to the first two while the cluster is quiet, and later to the others.
PLAIN, WITH_WORK = ("plain-keyed", "plain"), ("keyed", "tiered")
SEGMENT = f"segment.bytes={16 << 20}"
SHARED = [TIERING, *PROMPT, "log.cleaner.backoff.ms=1000", "default.replication.factor=3"]
TIMED = ["--set=producers.acks=all", "--set=producers.idempotent=true"]


class Cluster:
    def __init__(self, stage: Stage, server: Server) -> None:
        self.stage = stage
        self.server = server

    def ask(self, line: str) -> str:
        return self.stage.ask(self.server, *line.split())

    def fill(self, topic: str, megabytes: float) -> None:
        while (missing := megabytes * 1e6 - sum(self.sizes_bytes(topic))) > 0:
            seconds = math.ceil(missing / FILL_BYTES_PER_S)
            rate = math.ceil(missing / seconds / load.RECORD_BYTES)
            options = [f"--rate={rate}", f"--duration={seconds}", "--warmup=0"]
            load.produce(self.stage, self.server, topic, "produce-only", *options)
        os.sync()

    def sizes_bytes(self, topic: str) -> list[int]:
        """What each node has of it."""
        directories = json.loads(self.ask(f"cluster logdirs --topic {topic} --json"))
        return [int(directory["bytes"]) for directory in directories]


class Site(Cluster):
    def __init__(self, stage: Stage, name: str, *settings: str) -> None:
        self.store = stage.home(f"{name}-store")
        names, shared = [f"{name}-{node}" for node in NODES], [*SHARED, *settings]
        if name == "kafka":
            own = [KAFKA, f"rsm.config.dir={self.store}", "min.insync.replicas=2"]
            nodes = kafka.start_cluster(stage, names, shared + own, [kafka.storage_fixtures(stage)])
        else:
            # The balancer would move the replica back.
            own = [f"remote.log.storage.url={self.store}", "balance.mode=off"]
            nodes = coreline.start_cluster(stage, names, shared + own)
        super().__init__(stage, nodes[0])
        stage.create_topic(self.server, "orders", 6)
        compacted = ["cleanup.policy=compact", "min.cleanable.dirty.ratio=0.1"]
        stage.create_topic(self.server, "keyed", 1, SEGMENT, *compacted)
        tiered = ["remote.storage.enable=true", "local.retention.bytes=1"]
        stage.create_topic(self.server, "tiered", 1, SEGMENT, *tiered)
        for topic in PLAIN:
            stage.create_topic(self.server, topic, 1)
        self.ask("topic create bulk -p 1 -r 1")
        self.holder = NODES[0]
        # Kafka's nodes learn of a topic only after its creation was answered.
        stage.ask_until_done(self.server, *f"cluster move bulk --to {self.holder} --wait".split())

    def uploaded_bytes(self) -> int:
        total = 0
        for path in self.store.rglob("*"):
            # A file that is being written may get another name meanwhile.
            with contextlib.suppress(FileNotFoundError):
                total += path.stat().st_size
        return total

    def timed_load(self, rate: int) -> contextlib.AbstractContextManager[Path]:
        options = [f"--rate={rate}", *TIMED, *load.timed_options()]
        return load.running(self.stage, self.server, "orders", "latency", *options)

    @contextlib.contextmanager
    def bulk_load(self, topics: tuple[str, str]) -> Iterator[None]:
        """Writes records with keys to the first topic, and others to the second."""
        options = [f"--rate={BESIDE_BYTES_PER_S // load.RECORD_BYTES}", *TIMED]
        options.append("--set=producers.linger_ms=30")
        keys = ["--set=producers.key_bytes=8", "--set=producers.partitioner=keyed"]
        with (
            load.running(self.stage, self.server, topics[0], "produce-only", *options, *keys),
            load.running(self.stage, self.server, topics[1], "produce-only", *options),
        ):
            yield

    def throttle(self, bytes_per_s: float) -> None:
        """Sets Kafka's throttles for the replica that moves."""
        for side in ("leader", "follower"):
            self.ask(f"config set topic bulk {side}.replication.throttled.replicas=*")
            for node in NODES:
                rate = f"{side}.replication.throttled.rate={bytes_per_s:.0f}"
                self.ask(f"config set broker {node} {rate}")

    def move(self) -> tuple[float, float]:
        """Moves the replica to the next node. Returns the beginning and the end, since 1970."""
        self.holder = self.holder % len(NODES) + 1
        began = time.time()
        self.ask(f"cluster move bulk --to {self.holder} --wait=30m")
        return began, time.time()
