"""The rows in which nobody is sick. A row fails if a node is put on probation."""

import argparse
import contextlib
import json
import subprocess
import time
from collections.abc import Iterator, Sequence

from rig import coreline, load
from rig.network import Way
from rig.report import Report
from rig.stage import Server, Stage, TrialError
from sick import cluster, producers
from sick.cluster import TOPIC, Cluster

ACCUSED = "is on probation"
# The disk holds a few seconds of full load.
SHORT_RETENTION = ("retention.bytes=134217728", "segment.bytes=67108864")
PROMPT_RETENTION = ("log.retention.check.interval.ms=1000", "log.segment.delete.delay.ms=1000")


def full_load(stage: Stage, options: argparse.Namespace, report: Report) -> None:
    """no verdict under full load beside two busy loops"""
    servers = coreline.start_cluster(stage, [f"node-{id}" for id in cluster.IDS], PROMPT_RETENTION)
    stage.create_topic(servers[0], TOPIC, cluster.PARTITIONS, *SHORT_RETENTION)
    many = ["--set=producers.count=16", "--set=producers.acks=all"]
    with (
        busy_loop(),
        busy_loop(),
        load.running(stage, servers[0], TOPIC, "produce-only", "--rate=max", *many) as file,
    ):
        time.sleep(60 * options.minutes)
    acked = json.loads(file.read_text())["measured"]["counts"]["acked"]
    report.figure("MB/s", [acked * load.RECORD_BYTES / 60e6 / options.minutes])
    expect_no_verdict(servers)
    stage.end_all()


def rolling_restart(stage: Stage, options: argparse.Namespace, report: Report) -> None:
    """no verdict in a rolling restart"""
    with loaded(stage) as nodes:
        for node in nodes.nodes:
            coreline.stop(node.server)
            node.server = stage.restart(node.server)
            nodes.ask("cluster", "health", "--wait")


def far_follower(stage: Stage, options: argparse.Namespace, report: Report) -> None:
    """no verdict with one node 80 ms away"""
    with loaded(stage) as nodes:
        far = nodes.node(is_controller=False)
        nodes.network.set_both(far.id, far.peers, Way(delay_s=0.04))
        time.sleep(options.seconds)


def uneven_disks(stage: Stage, options: argparse.Namespace, report: Report) -> None:
    """no verdict with flushes of 20, 20 and 60 ms"""
    with loaded(stage) as nodes:
        for node, flush_s in zip(nodes.nodes, (0.02, 0.02, 0.06), strict=True):
            node.device.slow_down(flush_s)
        time.sleep(options.seconds)


@contextlib.contextmanager
def loaded(stage: Stage) -> Iterator[Cluster]:
    with cluster.started(stage, is_kafka=False) as nodes, producers.running(nodes):
        yield nodes
        expect_no_verdict([node.server for node in nodes.nodes])


def expect_no_verdict(servers: Sequence[Server]) -> None:
    for server in servers:
        if server.process.poll() is not None:
            raise TrialError(f"{server.name} has ended with {server.process.returncode}")
    lines = [
        line for server in servers for line in (server.folder / "log").read_text().splitlines()
    ]
    if verdicts := [line for line in lines if ACCUSED in line]:
        raise TrialError("a sound node was accused:\n" + "\n".join(verdicts))
    print(f"  no verdict in {len(lines)} lines of the logs")


@contextlib.contextmanager
def busy_loop() -> Iterator[None]:
    with subprocess.Popen(["sh", "-c", "while :; do :; done"]) as process:
        try:
            yield
        finally:
            process.kill()
