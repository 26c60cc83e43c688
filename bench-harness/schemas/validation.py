"""The row `validation`: what the check of schema ids costs a producer and the broker."""

import argparse
import functools
import time

from rig import coreline, kafka
from rig.figures import Goal
from rig.report import Report
from rig.stage import Stage, TrialError, free_port, in_turns
from schemas.producer import Block, Producer

INVALID_RECORD = 87


def row(stage: Stage, options: argparse.Namespace, report: Report) -> None:
    """CPU time and p99 with validation of 100-byte records, without it, and of Kafka"""
    on, off = coreline_producers(stage)
    for producer in (on, off):
        producer.block(options.requests)
    compare(stage, options, report, {"on": on, "off": off}, Goal("<=", 1.05))
    compare(stage, options, report, {"on": on, "kafka": warm_kafka(stage, options)}, Goal("<", 1))
    stage.end_all()


def coreline_producers(stage: Stage) -> tuple[Producer, Producer]:
    """For a topic with validation, and for one without."""
    port = free_port()
    # One shard serves both topics, so that neither has a hop between cores that the other lacks.
    node = coreline.start(stage, "coreline", coreline.REPLICATED, "shards=1", http_port=port)
    registered = coreline.field(port, "/subjects/on-value/versions", "id", {"schema": '"bytes"'})
    schema_id = int(registered)
    stage.create_topic(node, "on", 1, "confluent.value.schema.validation=true")
    stage.create_topic(node, "off", 1)
    on, off = Producer(node, "on", schema_id), Producer(node, "off", schema_id)
    node.until("leaders", lambda: on.send() == off.send() == 0)
    error = Producer(node, "on", schema_id + 1).send()
    if error != INVALID_RECORD:
        raise TrialError(f"validation is not on: an unknown id got error {error}")
    return on, off


def warm_kafka(stage: Stage, options: argparse.Namespace) -> Producer:
    stage.switch_to(None)
    server = kafka.start(stage)
    stage.create_topic(server, "off", 1)
    producer = Producer(server, "off", schema_id=1)
    server.until("a leader", lambda: producer.send() == 0)
    end = time.monotonic() + options.warm_seconds
    while time.monotonic() < end:
        producer.block(100)
        # Leaves CPU time to the JVM's compilers, and keeps the data to 50 MB/s.
        time.sleep(0.03)
    return producer


def compare(
    stage: Stage, options: argparse.Namespace, report: Report, pair: dict[str, Producer], goal: Goal
) -> None:
    def block(producer: Producer) -> Block:
        stage.switch_to(producer.server)
        # What a server catches up on after SIGSTOP is not part of the block.
        producer.block(options.requests // 10 + 1)
        return producer.block(options.requests)

    sides = {name: functools.partial(block, producer) for name, producer in pair.items()}
    blocks = in_turns(sides, options.blocks)
    cpu = {name: [one.cpu_ns_per_record for one in blocks[name]] for name in pair}
    p99 = {name: [one.p99_us for one in blocks[name]] for name in pair}
    for figure, values in (("CPU ns a record", cpu), ("p99 us", p99)):
        for name in pair:
            report.figure(f"{name}: {figure}", values[name])
        above, below = pair
        report.ratio(f"{figure}, {above} / {below}", values[above], values[below], goal)
