"""The command line of a comparison: its programs, the choice of rows, and how it ends."""

import argparse
import os
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from rig.report import Report
from rig.stage import Stage, TrialError, staged

Row = Callable[[Stage, argparse.Namespace, Report], None]
EXIT_CODES = """\
exit codes: 0 all goals are met, 1 one is missed, 2 wrong command line, 3 a row failed,
4 cannot tell. `run --check` checks these files instead."""


def positive(text: str) -> int:
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"'{text}' is not a whole number above 0")
    return int(text)


def program(text: str) -> Path:
    if not (os.path.isfile(text) and os.access(text, os.X_OK)):
        raise argparse.ArgumentTypeError(f"'{text}' is not a program")
    return Path(text).resolve()


def directory(text: str) -> Path:
    if not os.path.isdir(text):
        raise argparse.ArgumentTypeError(f"'{text}' is not a directory")
    return Path(text).resolve()


class Command:
    def __init__(self, purpose: str, rows: Mapping[str, Row]) -> None:
        self.rows = rows
        listed = "".join(f"  {name:<16} {headline(row)}\n" for name, row in rows.items())
        self.parser = argparse.ArgumentParser(
            prog="run",
            description=purpose,
            epilog=f"rows:\n{listed}\n{EXIT_CODES}",
            formatter_class=argparse.RawDescriptionHelpFormatter,
        )
        add = self.parser.add_argument
        add("coreline", type=program, metavar="CORELINE", help="path of the broker")
        add("bench", type=program, metavar="CORELINE_BENCH", help="path of the load tester")
        add("rows", nargs="*", default=[], metavar="ROW", help="default: all")
        add("--kafka-libs", type=directory, metavar="DIR", help="Kafka's jars (default: by Maven)")
        add("--data-root", type=directory, metavar="DIR", help="parent of the temporary directory")

    def size(self, option: str, default: int, meaning: str) -> None:
        self.parser.add_argument(
            option, type=positive, default=default, metavar="N", help=f"{meaning} ({default})"
        )

    def run(self) -> int:
        options = self.parser.parse_intermixed_args()
        for name in options.rows:
            if name not in self.rows:
                self.parser.error(f"unknown row '{name}'; there are {', '.join(self.rows)}")
        try:
            with staged(
                options.coreline, options.data_root, options.bench, options.kafka_libs
            ) as stage:
                return self.measure(stage, options)
        except KeyboardInterrupt:
            return 130

    def measure(self, stage: Stage, options: argparse.Namespace) -> int:
        report, began, has_failed = Report(), time.monotonic(), False
        for name in dict.fromkeys(options.rows or self.rows):
            print(f"{name}: {headline(self.rows[name])}")
            try:
                self.rows[name](stage, options, report)
            except (TrialError, OSError, subprocess.TimeoutExpired) as error:
                print(f"the row {name} failed: {error}", file=sys.stderr)
                has_failed = True
                stage.end_all()
        print(f"took {time.monotonic() - began:.0f} s")
        return 3 if has_failed else report.exit_code()


def headline(row: Row) -> str:
    return (row.__doc__ or "").partition("\n")[0]
