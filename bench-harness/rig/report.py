"""Prints figures with their verdicts, and derives the exit code from them."""

from collections.abc import Sequence

from rig.figures import Goal, Outcome, number, summary


class Report:
    def __init__(self) -> None:
        self.verdicts: list[Outcome] = []

    def figure(self, name: str, values: Sequence[float], goal: Goal | None = None) -> None:
        line = f"  {name:<54} {summary(values)}"
        if goal:
            verdict = goal.judge(values)
            self.verdicts.append(verdict)
            line += f"  goal {goal.relation} {number(goal.limit)}: {verdict.value}"
        print(line)

    def ratio(
        self, name: str, above: Sequence[float], below: Sequence[float], goal: Goal | None = None
    ) -> None:
        """Divides round by round, so that a slow minute of the host falls on both sides."""
        self.figure(name, [one / other for one, other in zip(above, below, strict=True)], goal)

    def exit_code(self) -> int:
        """As that of `coreline-bench run --objective`."""
        if Outcome.MISSED in self.verdicts:
            return 1
        return 4 if Outcome.CANNOT_TELL in self.verdicts else 0
