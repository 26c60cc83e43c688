"""What a fault has cost one producer, from the times of its acknowledgements. Pure."""

import itertools
import math
import statistics
from collections.abc import Sequence
from dataclasses import dataclass

# A partition that acknowledges nothing for this long stands still.
STALL_S = 1
RECOVERED_AFTER_S = 10
# Earlier records have met a producer that was not warm.
USUAL_FROM_S = -3


@dataclass(frozen=True)
class Ack:
    """Times are seconds since the fault began."""

    partition: int
    sent: float
    acked: float


@dataclass(frozen=True)
class Cost:
    longest_stall_s: float
    # In which at least one partition stood still.
    seconds_without_writes: float
    stalls: int
    median_ms_before: float
    # Of the records that were sent after `RECOVERED_AFTER_S`; infinite if none was acknowledged.
    median_ms_later: float


def cost(acks: Sequence[Ack], partitions: int, seconds: float) -> Cost:
    """A stall that lasts until the end counts up to there.

    >>> steady = [Ack(0, tenth / 10, tenth / 10 + 0.01) for tenth in range(-20, 200)]
    >>> stalled = [Ack(1, ack.sent, ack.acked) for ack in steady if not 2 < ack.sent < 5]
    >>> found = cost(steady + stalled[:-40], partitions=2, seconds=20)
    >>> round(found.longest_stall_s), round(found.seconds_without_writes), found.stalls
    (4, 7, 2)
    """
    gaps: list[tuple[float, float]] = []
    for partition in range(partitions):
        times = (ack.acked for ack in acks if ack.partition == partition)
        gaps += itertools.pairwise([0, *sorted(at for at in times if 0 < at < seconds), seconds])
    stalls = merged([(begin, end) for begin, end in gaps if end - begin >= STALL_S])
    return Cost(
        longest_stall_s=max(end - begin for begin, end in gaps),
        seconds_without_writes=sum(end - begin for begin, end in stalls),
        stalls=len(stalls),
        median_ms_before=median_ms(
            [ack for ack in acks if ack.sent > USUAL_FROM_S and ack.acked < 0]
        ),
        median_ms_later=median_ms([ack for ack in acks if ack.sent > RECOVERED_AFTER_S]),
    )


def merged(spans: Sequence[tuple[float, float]]) -> list[tuple[float, float]]:
    """Spans that overlap become one.

    >>> merged([(5, 6), (0, 3), (1, 2), (2, 4)])
    [(0, 4), (5, 6)]
    """
    whole: list[tuple[float, float]] = []
    for begin, end in sorted(spans):
        if whole and begin <= whole[-1][1]:
            whole[-1] = (whole[-1][0], max(end, whole[-1][1]))
        else:
            whole.append((begin, end))
    return whole


def median_ms(acks: Sequence[Ack]) -> float:
    return statistics.median(1000 * (ack.acked - ack.sent) for ack in acks) if acks else math.inf
