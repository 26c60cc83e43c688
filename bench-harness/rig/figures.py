"""Medians, their ranges, and verdicts against goals. Pure."""

import enum
import itertools
import math
import operator
import statistics
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

# Fewer runs have no range to speak of.
RUNS_MIN = 3
RELATIONS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}


class Outcome(enum.Enum):
    MET = "met"
    MISSED = "missed"
    CANNOT_TELL = "cannot tell"


@dataclass(frozen=True)
class Goal:
    relation: Literal["<", "<=", ">", ">="]
    limit: float

    def judge(self, values: Sequence[float]) -> Outcome:
        """Both ends of the median's range must be on one side.

        >>> runs = [1, 2, 3], [1, 2, 4], [4, 5, 6], [1, 2]
        >>> [Goal("<=", 3).judge(values).value for values in runs]
        ['met', 'cannot tell', 'missed', 'cannot tell']
        >>> Goal(">=", 3).judge([0, *[4] * 8]).value
        'met'
        """
        ends = {RELATIONS[self.relation](end, self.limit) for end in median_range(values)}
        if len(values) < RUNS_MIN or len(ends) > 1:
            return Outcome.CANNOT_TELL
        return Outcome.MET if ends.pop() else Outcome.MISSED


def median_range(values: Sequence[float]) -> tuple[float, float]:
    """The 95 % interval of the median, by ranks. Up to eight values it holds all of them.

    >>> [median_range(range(1, count + 1)) for count in (1, 8, 9, 20, 100)]
    [(1, 1), (1, 8), (2, 8), (6, 15), (40, 61)]
    """
    ordered, count = sorted(values), len(values)
    # The number of values below the true median is that of heads in as many tosses of a coin.
    tails = itertools.accumulate(math.comb(count, below) / 2**count for below in range(count))
    left_out = max(0, sum(tail <= 0.025 for tail in tails) - 1)
    return ordered[left_out], ordered[-1 - left_out]


def summary(values: Sequence[float]) -> str:
    """The median with its range, and the extremes if they lie outside of it.

    >>> summary([0.5, 2, 12345])
    '2 (0.5 to 12,345; 3 runs)'
    >>> summary(range(1, 10))
    '5 (2 to 8; 9 runs from 1 to 9)'
    """
    low, high = median_range(values)
    runs = "1 run" if len(values) == 1 else f"{len(values)} runs"
    if (low, high) != (min(values), max(values)):
        runs += f" from {number(min(values))} to {number(max(values))}"
    return f"{number(statistics.median(values))} ({number(low)} to {number(high)}; {runs})"


def number(value: float) -> str:
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def histogram_quantile(grouping_power: int, gap_count: Sequence[int], quantile: float) -> int:
    """The lower edge of a quantile's bucket, in a histogram of coreline-bench's results.

    >>> [histogram_quantile(10, [5, 98, 3067, 2], quantile) for quantile in (0.98, 0.99)]
    [5, 4096]
    """
    buckets, counts = itertools.accumulate(gap_count[::2]), gap_count[1::2]
    rank = quantile * sum(counts)
    ranked = zip(buckets, itertools.accumulate(counts), strict=True)
    bucket = next(bucket for bucket, seen in ranked if seen >= rank)
    shift = max(0, (bucket >> grouping_power) - 1)
    return (bucket - (shift << grouping_power)) << shift
