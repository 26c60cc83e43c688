"""A local broker for those who have none running. It is started again when it is killed."""

import logging
import os
import re
import shutil
import signal
import subprocess
import time
from pathlib import Path

from kit.kafka import stop

ROOT = Path(__file__).resolve().parents[3]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()


def program() -> str:
    """$CORELINE, else the newest build of this checkout, else the installed one, else a new one."""
    builds = filter(Path.exists, [TARGET / "release/coreline", TARGET / "debug/coreline"])
    newest = max(builds, key=os.path.getmtime, default=None)
    if found := os.environ.get("CORELINE") or newest or shutil.which("coreline"):
        return str(found)
    if subprocess.call(["cargo", "build", "--release", "--bin", "coreline"], cwd=ROOT):
        raise OSError("cannot build the broker")
    return str(TARGET / "release/coreline")


class Broker:
    def __init__(self, address: str, folder: Path, *flags: str) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.log = folder / "broker.log"
        self.command = [program(), "serve", f"--listen={address}", f"--data-dir={folder}/data"]
        self.command += ["--shards=1", "--set=group.initial.rebalance.delay.ms=0", *flags]
        self.start()

    def start(self) -> None:
        with self.log.open("w") as log:
            # In its own session, Ctrl-C does not stop it before its clients.
            self.process = subprocess.Popen(self.command, stderr=log, start_new_session=True)
        while " ready shards=" not in (said := self.log.read_text()):
            if self.process.poll() is not None:
                raise OSError(f"the broker did not start:\n{self.log.read_text()}")
            time.sleep(0.05)
        self.console = "".join(re.findall(r"console on (\S+)", said))
        logging.info("Started a broker in %s. Try: kill -9 %d", self.log.parent, self.process.pid)

    def keep_running(self) -> None:
        while not stop.wait(1):
            if self.process.poll() == -signal.SIGKILL:
                self.start()
            elif self.process.returncode is not None:
                raise OSError(f"the broker has ended: see {self.log}")

    def close(self) -> None:
        self.process.terminate()
        self.process.wait()
