"""The servers of both rows, and the old records in their stores."""

import contextlib
import math
import os

from rig import coreline, kafka, load
from rig.stage import Server, Stage, TrialError
from tiers.reader import LOCAL_START, LOG_END, Reader

OLD_TOPIC, OLD_PARTITIONS = "old", 4
FILL_BYTES_PER_S = 200_000_000
# Both brokers would otherwise wait for minutes, and delete during some later run.
PROMPT = ["log.retention.check.interval.ms=1000", "log.segment.delete.delay.ms=1000"]
TIERING = "remote.log.storage.system.enable=true"
KAFKA = """
log.initial.task.delay.ms=1000
remote.log.manager.task.interval.ms=1000
remote.log.storage.manager.class.name=org.apache.kafka.server.log.remote.storage.LocalTieredStorage
remote.log.metadata.manager.listener.name=PLAINTEXT
rlmm.config.remote.log.metadata.topic.replication.factor=1
rlmm.config.remote.log.metadata.topic.min.isr=1
rlmm.config.remote.log.metadata.topic.num.partitions=1
"""


def tiered(stage: Stage, name: str, segment_mib: int, *settings: str) -> Server:
    """Switches to the server of that name, which is started at its first use."""
    stage.switch_to(stage.servers.get(name))
    if name in stage.servers:
        return stage.servers[name]
    store = stage.home(name) / "store"
    store.mkdir(exist_ok=True)
    shared = [TIERING, *PROMPT, *settings]
    if name == "kafka":
        own = [KAFKA, f"rsm.config.dir={store}"]
        server = kafka.start(stage, shared + own, [kafka.storage_fixtures(stage)])
    else:
        server = coreline.start(stage, name, *shared, f"remote.log.storage.url={store}")
    stage.create_topic(server, OLD_TOPIC, OLD_PARTITIONS, *topic_settings(segment_mib))
    return server


def topic_settings(segment_mib: int, is_tiered: bool = True) -> list[str]:
    """With or without a tier, a full segment leaves the local disk as soon as it may."""
    leaves = ["remote.storage.enable=true", "local.retention.bytes=1"]
    return [f"segment.bytes={segment_mib << 20}", *(leaves if is_tiered else ["retention.bytes=1"])]


def fill(stage: Stage, server: Server, megabytes: int, segment_mib: int) -> dict[int, int]:
    """Returns offsets before which about that much of the old topic is only in the store."""
    each = math.ceil(megabytes * 1e6 / load.RECORD_BYTES / OLD_PARTITIONS)
    # The active segment stays local, and local retention may keep one more.
    needed = each + 2 * (segment_mib << 20) // load.RECORD_BYTES
    with contextlib.closing(Reader(server, OLD_TOPIC, OLD_PARTITIONS)) as reader:

        def has_leaders() -> bool:
            with contextlib.suppress(TrialError):
                return bool(reader.offsets(LOG_END))
            return False

        def lowest(which: int) -> int:
            return min(reader.offsets(which).values())

        server.until("leaders", has_leaders)
        while (missing := needed - lowest(LOG_END)) > 0:
            # A little more, as the partitions do not get exactly the same.
            missing_bytes = (missing + 1000) * OLD_PARTITIONS * load.RECORD_BYTES
            seconds = math.ceil(missing_bytes / FILL_BYTES_PER_S)
            options = [f"--rate={missing_bytes // seconds // load.RECORD_BYTES}", "--warmup=0"]
            load.produce(
                stage, server, OLD_TOPIC, "produce-only", f"--duration={seconds}", *options
            )
        server.until("the uploads", lambda: lowest(LOCAL_START) >= each)
    return dict.fromkeys(range(OLD_PARTITIONS), each)


def switch_to_cold(stage: Stage, server: Server) -> None:
    """Lets only this server run, with nothing of its store in the page cache."""
    stage.switch_to(None)
    for path in (server.folder / "store").rglob("*"):
        if path.is_file():
            with path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    stage.switch_to(server)
