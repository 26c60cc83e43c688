"""HTTP load by `wrk`, on one thread."""

import contextlib
import re
import signal
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass

from rig.stage import HOST, Stage, TrialError


@dataclass(frozen=True)
class Wrk:
    process: subprocess.Popen[str]

    def rate(self) -> float:
        """Waits for the end. Returns the requests per second, all of which have succeeded."""
        text = self.process.communicate()[0]
        rate = re.search(r"Requests/sec:\s+([\d.]+)", text)
        if not rate or "Non-2xx" in text or "Socket errors" in text:
            raise TrialError(f"requests of wrk have failed:\n{text}")
        return float(rate[1])

    def interrupt(self) -> None:
        self.process.send_signal(signal.SIGINT)


@contextlib.contextmanager
def running(stage: Stage, port: int, lua: str, seconds: int, connections: int) -> Iterator[Wrk]:
    script = stage.folder / "wrk.lua"
    script.write_text(lua)
    command = ["wrk", "-t1", f"-c{connections}", f"-d{seconds}s", "--timeout=20s", f"-s{script}"]
    with subprocess.Popen(
        [*command, f"http://{HOST}:{port}"],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            yield Wrk(process)
        finally:
            process.kill()


def highest_rate(stage: Stage, port: int, lua: str, seconds: int) -> float:
    with running(stage, port, lua, seconds, connections=8) as wrk:
        return wrk.rate()
