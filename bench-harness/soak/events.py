"""The file of raw observations: one JSON object a line, with its `kind` and its time `at`.

Several processes append to it. Times are Unix seconds, so that they match the nodes' logs.
"""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

Event = dict[str, Any]

# Shorter waits of clients are not written.
WAIT_MIN_S = 0.25


class Events:
    def __init__(self, folder: Path) -> None:
        self.path = folder / "events.jsonl"

    def add(self, kind: str, **fields: object) -> None:
        line = json.dumps({"kind": kind, "at": time.time(), **fields}) + "\n"
        with self.path.open("ab", buffering=0) as file:
            file.write(line.encode())

    def waited(self, what: str, since: float, where: str) -> None:
        if time.time() - since >= WAIT_MIN_S:
            self.add("wait", what=what, since=since, where=where)

    @contextmanager
    def timed(self, what: str, where: str) -> Iterator[None]:
        since = time.time()
        try:
            yield
        finally:
            self.waited(what, since, where)

    def read(self) -> list[Event]:
        return [json.loads(line) for line in self.path.read_text().splitlines()]
