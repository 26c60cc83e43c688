"""Runs the cases, and prints each beside its budget."""

import argparse
import contextlib
import shutil
import sys
from pathlib import Path

from counts import counted
from counts.cases import CASES, CLASSES, Case
from counts.clients import Consumer, Producer, Topic, find
from rig.command import directory, program
from rig.stage import Stage, TrialError, staged

WARM_ROUNDS, COUNTED_ROUNDS = 100, 400
EXIT_CODES = "exit codes: 0 all are within budget, 1 one is not, 2 wrong command line, 3 one failed"


def one_round(nodes: counted.Counted, producer: Producer, consumers: list[Consumer]) -> None:
    case = nodes.case
    nodes.next_round()
    offsets = [producer.sent] * case.written + [0] * (case.partitions - case.written)
    for consumer in consumers:
        consumer.ask(offsets, case.written)
    nodes.await_rest()
    producer.produce(case.written, case.records)
    for consumer in consumers:
        if (got := consumer.values()) != case.written * case.records:
            raise TrialError(f"a fetch was answered with {got} records")


def count(stage: Stage, name: str, case: Case, durability: str) -> list[Path]:
    nodes = counted.Counted(stage, case, durability)
    nodes.create(name)
    with contextlib.closing(nodes.connect(1)) as link:
        topic_id, leader = find(link, name)
    topic = Topic(name, topic_id if case.is_newest else None)
    producer = Producer(nodes.connect(leader), topic)
    links = (nodes.connect(leader) for _ in range(case.consumers))
    consumers = [Consumer(link, topic, case.has_session) for link in links]
    for number in range(WARM_ROUNDS + COUNTED_ROUNDS):
        if number == WARM_ROUNDS // 2:
            nodes.tell("instrumentation", "on")
        if number == WARM_ROUNDS:
            nodes.tell("zero")
        one_round(nodes, producer, consumers)
    nodes.await_rest()
    return nodes.profiles()


def report(stage: Stage, name: str, durability: str, keep_in: Path | None) -> int:
    """Prints one line, and returns its exit code."""
    budget = CASES[name].budgets[CLASSES.index(durability)]
    try:
        profiles = count(stage, name, CASES[name], durability)
        found = sum(map(counted.instructions, profiles)) // COUNTED_ROUNDS
        for number, profile in enumerate(profiles if keep_in else []):
            shutil.copy(profile, f"{keep_in}/{name}.{durability}.{number}")
    except (TrialError, OSError) as error:
        print(f"{name}, {durability}, failed: {error}", file=sys.stderr)
        return 3
    finally:
        stage.end_all()
    verdict = "within" if found <= budget else "OVER"
    print(f"{name:<14}{durability:<12}{found:>12,}{budget:>10,}{found / budget:>8.2f}  {verdict}")
    return int(found > budget)


def main() -> int:
    listed = "".join(f"  {name:<14}{case.meaning}\n" for name, case in CASES.items())
    parser = argparse.ArgumentParser(
        prog="run",
        description="Counts the instructions that the shards execute in user space for a round.",
        epilog=f"cases:\n{listed}\n{EXIT_CODES}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("coreline", type=program, metavar="CORELINE", help="the broker; budgets are for `release`")
    add("cases", nargs="*", default=[], metavar="CASE", help="default: all")
    add("--class", dest="durability", choices=CLASSES, help="default: both")
    add("--profiles", type=directory, metavar="DIR", help="keeps them, for callgrind_annotate")
    options = parser.parse_intermixed_args()
    for name in set(options.cases) - set(CASES):
        parser.error(f"unknown case '{name}'; there are {', '.join(CASES)}")
    try:
        counted.check_valgrind()
    except TrialError as error:
        parser.error(str(error))
    print(f"{'case':<14}{'class':<12}{'instructions':>12}{'budget':>10}{'ratio':>8}")
    with staged(options.coreline) as stage:
        classes = [options.durability] if options.durability else CLASSES
        wanted = [(name, one) for name in dict.fromkeys(options.cases or CASES) for one in classes]
        return max(report(stage, name, one, options.profiles) for name, one in wanted)


try:
    sys.exit(main())
except KeyboardInterrupt:
    sys.exit(130)
