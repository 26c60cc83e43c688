"""Probes that use no broker: when they are late too, a stall was the host's."""

import os
import time
from pathlib import Path

from events import Events

PERIOD_S = 0.1


def scheduling(events: Events, what: str, cpu: int | None) -> None:
    """Reports sleeps that end late, as long as the parent process lives."""
    if cpu is not None:
        os.sched_setaffinity(0, {cpu})
    parent, woken = os.getppid(), time.time()
    while os.getppid() == parent:
        time.sleep(PERIOD_S)
        due, woken = woken + PERIOD_S, time.time()
        if woken - due > PERIOD_S / 2:
            events.add("probe", what=what, since=due)


def flushing(events: Events, path: Path) -> None:
    """Reports slow flushes of one block on the nodes' disk."""
    parent = os.getppid()
    file = os.open(path, os.O_WRONLY | os.O_CREAT, 0o600)
    while os.getppid() == parent:
        time.sleep(2 * PERIOD_S)
        since = time.time()
        os.pwrite(file, bytes(4096), 0)
        os.fsync(file)
        if time.time() - since > PERIOD_S / 2:
            events.add("probe", what="disk", since=since)
