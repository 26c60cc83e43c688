"""The situation of each alert, on real nodes. `ALL` says which row tries which alerts."""

import ctypes
import dataclasses
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import AcknowledgeType, ShareConsumer

from alerts.site import WATCH_TOPIC, Site, Trial
from rig import coreline
from rig.stage import TrialError, free_port, run
from sick.faults import PTRACE_DETACH, PTRACE_INTERRUPT, PTRACE_SEIZE

ALL: dict[Trial, list[str]] = {}
MIB = 1 << 20


def tries(alerts: str) -> Callable[[Trial], Trial]:
    def note(trial: Trial) -> Trial:
        ALL[trial] = alerts.split()
        return trial

    return note


@tries(
    "NodeDown ClusterNotHealthy PartitionsOffline UnderMinIsr UnderReplicated FollowerFallsBehind "
    "WatchNodeDown NoController WatchUnavailable WatchDown"
)
def dead_nodes(site: Site) -> None:
    """one of three nodes dies, then a second, then the watcher"""
    site.start(3)
    site.ask("topic create strict -p 3 -c min.insync.replicas=3")
    site.ask("topic create lone -p 3 -r 1")
    site.ask("topic create busy -p 1")
    site.watch()
    site.scrape()
    site.kill(3)
    site.load("busy", 1000)
    site.fires("NodeDown", "ClusterNotHealthy", "PartitionsOffline", "UnderMinIsr")
    site.fires("UnderReplicated", "FollowerFallsBehind", "WatchNodeDown")
    site.kill(2)
    site.fires("NoController", "WatchUnavailable")
    if site.watcher:
        site.watcher.process.kill()
    site.fires("WatchDown")


@tries("StandbyBehind")
def lost_source(site: Site) -> None:
    """the source of a standby dies"""
    site.start(1)
    site.scrape()
    source = coreline.start(site.stage, "source", "shards=1", has_console=False)
    sites = ["--from", source.address, "-b", site.bootstrap]
    follow = subprocess.Popen([site.stage.coreline, "standby", "follow", *sites])
    site.cleanup.callback(follow.wait)
    site.cleanup.callback(follow.kill)
    site.until(
        "the copy", lambda: "at most" in site.ask("standby status", (0, 1)), lambda: time.sleep(1)
    )
    source.process.kill()
    site.fires("StandbyBehind")


@tries("NoController")
def no_majority(site: Site) -> None:
    """two of three nodes die at once, and the dashboard shows no zeros"""
    titles = ("Offline partitions", "Under min ISR", "Under-replicated")
    site.start(3)
    site.ask("topic create orders -p 3")
    site.scrape()
    before = [site.prometheus.panel(title) for title in titles]
    site.kill(2)
    site.kill(3)
    site.fires("NoController")
    after = [site.prometheus.panel(title) for title in titles]
    print(f"  {', '.join(titles)}: {before} before, and now {after}")
    if before != [[0]] * 3 or [0] in after:
        raise TrialError("the dashboard is wrong")


@tries("FrequentElections")
def lost_controllers(site: Site) -> None:
    """the controller is killed three times"""
    site.start(3)
    site.scrape()
    for _ in range(3):
        node = site.controller()
        site.kill(node)
        time.sleep(5)
        site.revive(node)
        site.await_ready(node)
        # Both the new count of this node and that of its successor are scraped.
        time.sleep(10)
    site.fires("FrequentElections")


@tries("NodeStoodStill SlowProduce ObjectiveMissed WatchObjectiveBurns")
def pauses(site: Site) -> None:
    """a node is stopped for half of every second"""
    site.start(1, "latency.objective.ms=50")
    site.watch("p90(e2e) < 100ms")
    site.scrape()

    def pause() -> None:
        for sent in (signal.SIGSTOP, signal.SIGCONT):
            site.nodes[1].process.send_signal(sent)
            time.sleep(0.5)

    site.fires(*ALL[pauses], meanwhile=pause)


@tries("DiskHangs NodeOnProbation QuorumCommitsNothing")
def hung_disks(site: Site) -> None:
    """the disk of one follower hangs, then that of the other"""
    site.start(3, on_devices=True)
    site.ask("topic create orders -p 3")
    site.load("orders", 10)
    site.scrape(is_sick=True)
    controller = site.controller()
    first, second = (device for node, device in site.devices.items() if node != controller)
    first.hang()
    site.fires("DiskHangs", "NodeOnProbation")
    second.hang()
    create = f"topic create late --timeout 3s -b {site.nodes[controller].address}".split()
    site.fires(
        "QuorumCommitsNothing", meanwhile=lambda: run([site.stage.coreline, *create], (0, 1))
    )


@tries("StaleMetadata")
def stale_metadata(site: Site) -> None:
    """a follower cannot store the metadata, while they change"""
    site.start(3, on_devices=True)
    site.ask("topic create orders")
    site.scrape(is_sick=True)
    controller = site.controller()
    site.devices[controller % 3 + 1].hang()
    for change in range(120):
        line = f"topic alter orders --set retention.ms={1_000_000 + change} --execute"
        site.stage.ask_until_done(site.nodes[controller], *line.split())
    site.fires("StaleMetadata")


@tries("ShardStuck")
def stuck_shard(site: Site) -> None:
    """a node's second shard is stuck"""
    site.start(1, shards=2)
    site.scrape(is_sick=True)
    tasks = Path(f"/proc/{site.nodes[1].process.pid}/task").iterdir()
    thread = min(int(task.name) for task in tasks if (task / "comm").read_text() == "shard-1\n")
    libc = ctypes.CDLL(None, use_errno=True)
    for request in (PTRACE_SEIZE, PTRACE_INTERRUPT):
        if libc.ptrace(request, thread, None, None) != 0:
            raise OSError(ctypes.get_errno(), f"cannot stop thread {thread}")
    try:
        site.fires("ShardStuck")
    finally:
        if libc.ptrace(PTRACE_DETACH, thread, None, None) != 0:
            # The watchdog has ended the process, which waits for its tracer to take note.
            os.waitid(os.P_PID, thread, os.WEXITED)


@tries("ClockDiffers")
def wrong_clock(site: Site) -> None:
    """a node's clock is a minute ahead"""
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
    site.start(3)
    site.scrape()
    site.stop(3)
    faked = ["env", f"LD_PRELOAD={library}", "FAKETIME=+1m", "FAKETIME_DONT_FAKE_MONOTONIC=1"]
    site.nodes[3] = dataclasses.replace(site.nodes[3], command=[*faked, *site.nodes[3].command])
    site.revive(3)
    site.fires("ClockDiffers")


@tries("DiskFillsUp DiskFull")
def filling_disk(site: Site) -> None:
    """another program fills the disk of an idle node"""
    disk = site.stage.home("node-1") / "data"
    disk.mkdir()
    run(["mount", "-t", "tmpfs", "-o", "size=400m,mode=700", "tmpfs", disk])
    site.cleanup.callback(run, ["umount", "--lazy", disk])
    site.start(1)
    site.scrape()
    with (disk / "other").open("wb", buffering=0) as other:

        def fill() -> None:
            other.write(bytes(MIB // 10))
            time.sleep(1)

        site.fires("DiskFillsUp", meanwhile=fill)
        os.posix_fallocate(other.fileno(), other.tell(), shutil.disk_usage(disk).free - MIB)
    site.fires("DiskFull")


def segments(site: Site, node: int) -> list[Path]:
    """Those with records, the largest first. Only a node that has stopped has written them all."""
    files = [file for file in site.data(node).rglob("*.log") if "quorum" not in file.parts]
    return sorted(files, key=lambda file: file.stat().st_size, reverse=True)


def fill_topic(site: Site, topic: str) -> None:
    records = site.stage.home("node-1") / "records"
    records.write_text(f"{'x' * 999}\n" * 500)
    site.ask(f"produce {topic} --file {records}")


@tries("PartitionsFenced")
def missing_segment(site: Site) -> None:
    """the file of a partition is gone"""
    site.start(1)
    site.ask("topic create orders")
    fill_topic(site, "orders")
    site.scrape()
    site.stop(1)
    segments(site, 1)[0].unlink()
    site.revive(1)
    site.fires("PartitionsFenced")


@tries("ReplicaErrors")
def damaged_leader(site: Site) -> None:
    """a new follower needs records that are damaged on the leader"""
    site.start(3)
    site.ask("topic create orders -r 1")
    leader = site.partitions("orders")[0]["leader"]
    fill_topic(site, "orders")
    site.stop(leader)
    with segments(site, leader)[0].open("r+b") as file:
        file.seek(1000)
        file.write(b"damage")
    site.revive(leader)
    site.await_ready(leader)
    site.scrape()
    site.ask("topic replicas orders 2 --execute")
    site.fires("ReplicaErrors")


@tries("TieredStorageTrouble")
def lost_store(site: Site) -> None:
    """the store of a tiered topic is gone, and its leader moves"""
    store = site.stage.folder / f"store-{free_port()}"
    store.mkdir()
    site.start(3, "remote.log.storage.system.enable=true", f"remote.log.storage.url={store}")
    site.ask("topic create events -c remote.storage.enable=true -c segment.ms=1000")
    site.load("events", 100)
    site.scrape()
    store.rename(store.with_suffix(".gone"))
    leader = site.partitions("events")[0]["leader"]
    site.keeps_waiting("TieredStorageTrouble", lambda: site.ask(f"cluster drain {leader}"))
    site.fires("TieredStorageTrouble")


@tries("ConsumerFallsBehind")
def stalled_consumer(site: Site) -> None:
    """a group reads nothing, and its coordinator moves"""
    site.start(3, "offsets.topic.num.partitions=1")
    site.ask("topic create orders")
    site.ask("offsets commit shop orders:0=0")
    site.load("orders", 1000)
    site.scrape()
    coordinator = site.partitions("__consumer_offsets")[0]["leader"]
    site.keeps_waiting("ConsumerFallsBehind", lambda: site.ask(f"cluster drain {coordinator}"))
    site.fires("ConsumerFallsBehind")


@tries("LongTransaction TransactionsTimeOut MarkersStuck")
def stalled_producer(site: Site) -> None:
    """a producer stalls in a transaction, whose partition then loses its only replica"""
    site.start(3)
    site.ask("topic create lone -r 1")
    site.scrape()
    leader = site.partitions("lone")[0]["leader"]
    producer = site.leave_open("lone", timeout_s=100)
    site.fires("LongTransaction")
    site.kill(leader)
    site.fires("TransactionsTimeOut", "MarkersStuck")
    del producer


@tries("QueueGivesUp DeadLettersLost")
def failing_jobs(site: Site) -> None:
    """a worker fails on every job, and the group gives up its missing dead-letter topic"""
    site.start(1)
    site.ask("topic create jobs")
    letters = "errors.deadletterqueue.topic.name"
    site.ask(f"config set group workers {letters}=dlq.missing share.delivery.count.limit=2")
    site.load("jobs", 10)
    site.scrape()
    settings = {"group.id": "workers", "share.acknowledgement.mode": "explicit", "log_level": 0}
    worker = ShareConsumer({"bootstrap.servers": site.bootstrap, **settings})
    worker.subscribe(["jobs"])

    def fail() -> None:
        for job in worker.poll(1):
            worker.acknowledge(job, AcknowledgeType.RELEASE)

    site.fires("QueueGivesUp", meanwhile=fail)
    site.ask(f"config unset group workers {letters}")
    site.fires("DeadLettersLost")


@tries("TransactionsLost")
def lost_coordinator(site: Site) -> None:
    """the only copy of the state of an open transaction is lost"""
    state = ("transaction.state.log.num.partitions=1", "transaction.state.log.replication.factor=1")
    site.start(3, "transaction.max.timeout.ms=20000", *state)
    site.ask("topic create orders")
    site.scrape()
    producer = site.leave_open("orders", timeout_s=20)
    coordinator = site.partitions("__transaction_state")[0]["leader"]
    site.kill(coordinator, wipes=True)
    site.revive(coordinator)

    def elect() -> None:
        site.ask("cluster elect --unclean --execute __transaction_state:0", (0, 1))
        time.sleep(5)

    site.fires("TransactionsLost", meanwhile=elect)
    del producer


@tries("NearLimit OpenListener CertificateExpires CertificateRefused")
def neglect(site: Site) -> None:
    """a node is near a limit, has an open port and an old certificate, and gets a broken one"""
    keystore = site.stage.home("node-1") / "key.pem"
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "-"]
    keystore.write_text(run(["openssl", "req", "-x509", "-days", "5", "-subj", "/CN=old", *key]))
    # Only this trial's own network has that port.
    listeners = f"listeners=PLAINTEXT://0.0.0.0:{{port}},SSL://127.0.0.1:{free_port()}"
    advertised = "advertised.listeners=PLAINTEXT://127.0.0.1:{port}"
    site.start(
        1, listeners, advertised, f"ssl.keystore.location={keystore}", "cluster.max.partitions=100"
    )
    site.ask("topic create orders -p 90")
    site.scrape()
    keystore.write_text("not a key")
    site.fires(*ALL[neglect])


@tries("WatchLockedOut")
def missing_login(site: Site) -> None:
    """the watcher has no login for a listener that wants one"""
    site.start(1, "listeners=SASL_PLAINTEXT://127.0.0.1:{port}")
    site.watch()
    site.scrape()
    site.fires("WatchLockedOut")


@tries("WatchNodeGetsNoRecords")
def unmeasured_node(site: Site) -> None:
    """the watcher finds a node without any replica, and cannot tell why"""
    site.start(3)
    site.ask(f"topic create {WATCH_TOPIC} -p 3 -r 2")
    for partition, replicas in enumerate(("1,2", "2,1", "1,2")):
        site.ask(f"cluster move {WATCH_TOPIC}:{partition} --to {replicas} --wait")
    site.watch()
    site.scrape()
    site.fires("WatchNodeGetsNoRecords")


@tries("WatchRecordsLost")
def empty_node(site: Site) -> None:
    """the only node comes back without its data"""
    site.start(1)
    site.watch()
    site.scrape()
    site.ask(f"consume {WATCH_TOPIC} -o start -n 100 --json")
    site.kill(1, wipes=True)
    site.revive(1)
    site.fires("WatchRecordsLost")
