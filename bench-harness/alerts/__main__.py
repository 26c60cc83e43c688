"""The command line: a row for each situation, and for each kind of planned work."""

import argparse
import contextlib
import functools
import sys

from alerts import planned, situations
from alerts.prometheus import ALERTS
from alerts.site import Site, Trial
from rig.command import Command, Row
from rig.network import isolate
from rig.report import Report
from rig.stage import Stage, TrialError


def row(trial: Trial, expected: list[str]) -> Row:
    @functools.wraps(trial)
    def run(stage: Stage, options: argparse.Namespace, _: Report) -> None:
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(stage.end_all)
            site = Site(stage, cleanup, options.hurry if expected else 1, options.minutes)
            trial(site)
            if site.fired != set(expected):
                raise TrialError(f"it has waited for {sorted(site.fired)}, and not for {expected}")

    return run


def main() -> int:
    trials: dict[Trial, list[str]] = situations.ALL | {trial: [] for trial in planned.ALL}
    rows = {
        trial.__name__.replace("_", "-"): row(trial, alerts) for trial, alerts in trials.items()
    }
    command = Command("Tries the package's alerts on a real Prometheus.", rows)
    command.size("--hurry", 10, "divides the `for` of the alerts, except during planned work")
    command.size("--minutes", 11, "of the drain and of the full load")
    command.parser.parse_intermixed_args()
    untried = set(ALERTS).difference(*trials.values())
    if untried:
        command.parser.error(f"situations.py has no situation for {', '.join(sorted(untried))}")
    try:
        isolate()
    except TrialError as error:
        command.parser.error(str(error))
    return command.run()


sys.exit(main())
