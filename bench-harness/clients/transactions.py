"""Transactions with Coreline and Apache Kafka in one run, in alternating blocks; transactions.sh starts it and says what it measures."""

import argparse
import statistics
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import confluent_kafka

import rig.coreline
import rig.kafka
import rig.stage

options = argparse.ArgumentParser(description=__doc__)
options.add_argument("libs", help="the folder with the jars of Kafka and Streams")
options.add_argument("coreline", type=lambda path: Path(path).resolve(), help="a release build")
options.add_argument("--rounds", type=int, default=3, help="blocks of each kind (3)")
options.add_argument("--streams-rounds", type=int, default=3, help="runs of Streams with each broker and guarantee (3)")
options.add_argument("--seconds", type=float, default=4, help="length of a block of single transactions (4)")
options.add_argument("--warm-seconds", type=float, default=66, help="single transactions for Kafka before the first block (66)")
options.add_argument("--records", type=int, default=1_000_000, help="input of Streams (1000000)")
options.add_argument("--shards", default="1", help="of Coreline (1)")
options.add_argument("--work", default=".", help="the data go to a temporary folder below this one, which must be on a disk")
options = options.parse_args()

LIBS = Path(options.libs).resolve()
NO_DELAY = "group.initial.rebalance.delay.ms=0"
KAFKA = ["transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1"]
KAFKA += ["log.segment.delete.delay.ms=0", NO_DELAY]
GUARANTEES = ["at_least_once", "exactly_once_v2"]
FLUSHING = "Kafka, flushing"
# It runs in the client's process, stores nothing and never makes a client back off.
MOCK = "librdkafka's mock"


def coreline(address, *arguments):
    rig.stage.run([options.coreline, *arguments, "-b", address])


def librdkafka(address, seconds, producers):
    """Producers side by side; the times of the first."""
    with ThreadPoolExecutor(producers) as threads:
        return list(threads.map(lambda number: commit(address, seconds, f"librdkafka-{number}"), range(producers)))[0]


def commit(address, seconds, name):
    """Transactions of one record each; the nanoseconds of each but the first twenty."""
    broker = {"test.mock.num.brokers": 1, "log_level": 3} if address == MOCK else {"bootstrap.servers": address}
    producer = confluent_kafka.Producer({**broker, "transactional.id": name, "linger.ms": 0})
    producer.init_transactions()
    producer.list_topics("single")
    times, spent = [], 0
    while spent < seconds * 1e9:
        began = time.perf_counter_ns()
        producer.begin_transaction()
        producer.produce("single", bytes(100))
        producer.commit_transaction()
        times.append(time.perf_counter_ns() - began)
        spent += times[-1] if len(times) > 20 else 0
    return times[20:]


def measure(brokers, java):
    def ask(*words):
        print(*words, file=java.stdin, flush=True)
        return [int(number) for number in java.stdout.readline().split()] or sys.exit("the Java client has ended")

    def streams(address, guarantee, run):
        application = f"{guarantee}-{run}"
        coreline(address, "topic", "create", f"{application}-output", "-p", "4")
        [nanoseconds] = ask("count", address, application, guarantee, options.records)
        coreline(address, "topic", "delete", f"{application}-*", "--execute")
        return options.records / nanoseconds * 1e9

    failures = dict.fromkeys(brokers.values(), 0)

    def java_commits(address, *words):
        failed, *times = ask("commit", address, *words)
        failures[address] += failed
        return times

    def java_commits_in_tv1(address, *words):
        ask("level", address, 1)
        times = java_commits(address, *words)
        ask("level", address, 2)
        return times

    clients = {f"librdkafka {confluent_kafka.libversion()[0]}, TV1": librdkafka, "Java, TV1": java_commits_in_tv1, "Java, TV2": java_commits}
    for name, address in brokers.items():
        ask("fill", address, options.records)
        for guarantee in GUARANTEES:
            streams(address, guarantee, "warm")
    # One producer mostly sleeps between Kafka's transactions, and would run its code too seldom to get it compiled.
    for name, address in brokers.items():
        for client in clients.values():
            client(address, options.warm_seconds / (len(clients) if name == "Kafka" else 20), 24)
    subprocess.run(["sync"], check=True)

    blocks, rates = {}, {}
    for run in range(options.rounds):
        for name in ["Kafka", "Coreline", FLUSHING][:: -1 if run % 2 else 1]:
            address = brokers.get(name, brokers["Kafka"])
            if name == FLUSHING:
                coreline(address, "config", "set", "broker", "all", "log.flush.interval.messages=1")
            for label, client in clients.items():
                blocks.setdefault(label, {}).setdefault(name, []).append(client(address, options.seconds, 1))
            if name == FLUSHING:
                coreline(address, "config", "unset", "broker", "all", "log.flush.interval.messages")
        blocks[next(iter(clients))].setdefault(MOCK, []).append(librdkafka(MOCK, options.seconds, 1))
    for run in range(options.streams_rounds):
        for name, guarantee in [(name, guarantee) for name in brokers for guarantee in GUARANTEES][:: -1 if run % 2 else 1]:
            rates.setdefault(name, {}).setdefault(guarantee, []).append(streams(brokers[name], guarantee, run))
            subprocess.run(["sync"], check=True)
    return blocks, rates, {name: failures[address] for name, address in brokers.items()}


def spread(values, form):
    return f"{statistics.median(values):{form}} ({min(values):{form}} to {max(values):{form}})"


def show(blocks, rates, failures):
    print("One node each. Coreline flushes records, markers and the coordinator's log before it answers. Kafka leaves them in the page cache;")
    print(f'"{FLUSHING}" is the same process with log.flush.interval.messages=1. Median and range of {options.rounds} blocks.\n')
    print("| one record per transaction | broker | transactions/s | p50 ms | p99 ms | Coreline's rate / this | Coreline's p99 / this |")
    print("|---|---|--:|--:|--:|--:|--:|")
    for label, by_broker in blocks.items():
        figures = {}
        for name, runs in by_broker.items():
            times = sorted(took / 1e6 for run in runs for took in run)
            figures[name] = [len(run) / sum(run) * 1e9 for run in runs], times[len(times) // 2], times[len(times) * 99 // 100]
        our_rates, _, our_p99 = figures["Coreline"]
        for name, (per_second, p50, p99) in figures.items():
            ratio = statistics.median(our_rates) / statistics.median(per_second)
            print(f"| {label} | {name} | {spread(per_second, ',.0f')} | {p50:.2f} | {p99:.2f} | {ratio:.2f} | {our_p99 / p99:.2f} |")
    print("\n| Streams, count by key | at_least_once records/s | exactly_once_v2 records/s | kept |\n|---|--:|--:|--:|")
    for name, by_guarantee in rates.items():
        plain, exact = (by_guarantee[guarantee] for guarantee in GUARANTEES)
        print(f"| {name} | {spread(plain, ',.0f')} | {spread(exact, ',.0f')} | {spread([b / a for a, b in zip(plain, exact)], '.0%')} |")
    kept = {name: [b / a for a, b in zip(*(by_guarantee[one] for one in GUARANTEES))] for name, by_guarantee in rates.items()}
    points = [100 * (ours - theirs) for ours, theirs in zip(kept["Coreline"], kept["Kafka"])]
    if len(points) > 1:
        error = statistics.stdev(points) / len(points) ** 0.5
        print(f"\nKept, Coreline minus Kafka: {statistics.mean(points):+.1f} points in the mean of {len(points)} rounds, standard error {error:.1f}")
    print("\nJava producers that failed and were replaced, warm-up included:", ", ".join(f"{name} {n}" for name, n in failures.items()))


with rig.stage.staged(options.coreline, options.work, kafka_libs=LIBS) as stage:
    kafka = rig.kafka.start(stage, KAFKA)
    ours = rig.coreline.start(stage, "coreline", f"shards={options.shards}", NO_DELAY)
    brokers = {"Kafka": kafka.address, "Coreline": ours.address}
    for address in brokers.values():
        coreline(address, "topic", "create", "single")
        coreline(address, "topic", "create", "input", "-p", "4")
    print(brokers, file=sys.stderr)
    source = Path(__file__).resolve().with_name("Transactions.java")
    line = ["java", "-Xmx1g", "-XX:+UseParallelGC", rig.kafka.QUIET, "-cp", f"{LIBS}/*", source]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(line, cwd=stage.folder, text=True, **pipes) as java:
        try:
            show(*measure(brokers, java))
        finally:
            java.kill()
