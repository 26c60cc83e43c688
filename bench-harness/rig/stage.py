"""The processes of a comparison, of which only the measured server runs."""

import contextlib
import os
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

Side = TypeVar("Side")
Result = TypeVar("Result")
HOST = "127.0.0.1"
# Below the ports of outgoing connections.
PORTS = random.sample(range(12000, 20000), 500)
PATIENCE_S = 120
BENCH = Path("coreline-bench")


class TrialError(Exception):
    """A row cannot be measured."""


@dataclass(frozen=True)
class Host:
    """Where a server runs."""

    address: str = HOST
    # What a command begins with to run there.
    prefix: Sequence[str] = ()
    # Relative to the server's folder.
    data: Path = Path("data")


LOOPBACK = Host()


@dataclass(frozen=True)
class Server:
    name: str
    folder: Path
    process: subprocess.Popen[bytes]
    port: int
    host: Host
    command: Sequence[str | Path]
    admin_port: int = 0
    console_port: int = 0

    @property
    def address(self) -> str:
        return f"{self.host.address}:{self.port}"

    def log(self) -> str:
        return (self.folder / "log").read_text(encoding="utf-8", errors="replace")

    def cpu_s(self) -> float:
        """Of all its threads, also those that have ended."""
        # Linux's clock id for the CPU time of a process; /proc counts only in steps of 10 ms.
        return time.clock_gettime(~self.process.pid << 3 | 2)

    def memory_mib(self, field: str) -> float:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split(f"{field}:")[1].split()[0]) / 1024

    def until(self, what: str, is_so: Callable[[], bool], pause_s: float = 0.1) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while not is_so():
            if self.process.poll() is not None or time.monotonic() > deadline:
                log = self.log()[-1000:]
                raise TrialError(f"waited in vain for {what} of {self.name}; its log ends:\n{log}")
            time.sleep(pause_s)


class Stage:
    """The programs, and a folder in which each server has one of its own."""

    def __init__(
        self, folder: Path, coreline: Path, bench: Path = BENCH, kafka_libs: Path | None = None
    ) -> None:
        self.folder = folder
        self.coreline = coreline
        self.bench = bench
        self.kafka_libs = kafka_libs
        self.servers: dict[str, Server] = {}

    def home(self, name: str) -> Path:
        (self.folder / name).mkdir(exist_ok=True)
        return self.folder / name

    def start(
        self,
        name: str,
        port: int,
        command: Sequence[str | Path],
        host: Host = LOOPBACK,
        admin_port: int = 0,
        console_port: int = 0,
        is_piped: bool = False,
    ) -> Server:
        home = self.home(name)
        with (home / "log").open("a") as log:
            out = subprocess.PIPE if is_piped else log
            process = subprocess.Popen(
                [*host.prefix, *command], cwd=home, stdin=subprocess.DEVNULL, stdout=out, stderr=log
            )
        self.servers[name] = Server(
            name, home, process, port, host, command, admin_port, console_port
        )
        return self.servers[name]

    def restart(self, old: Server) -> Server:
        """Starts a server that has ended as it was started before."""
        return self.start(
            old.name, old.port, old.command, old.host, old.admin_port, old.console_port
        )

    def switch_to(self, wanted: Server | None) -> None:
        """Stops all other servers, and waits for what they have left in the page cache."""
        for server in self.servers.values():
            if server is not wanted:
                server.process.send_signal(signal.SIGSTOP)
        os.sync()
        if wanted:
            wanted.process.send_signal(signal.SIGCONT)

    def kill(self, name: str) -> None:
        self.servers[name].process.kill()
        self.servers[name].process.wait()

    def kill_all(self) -> None:
        for name in self.servers:
            self.kill(name)

    def end_all(self) -> None:
        """Kills the servers and removes their data."""
        self.kill_all()
        for server in self.servers.values():
            shutil.rmtree(server.folder)
        self.servers.clear()

    def ask(self, server: Server, *words: str | Path) -> str:
        """Runs a command of `coreline`, which works with Kafka too."""
        return run([self.coreline, *words, "-b", server.address])

    def ask_until_done(self, server: Server, *words: str) -> None:
        def is_done() -> bool:
            with contextlib.suppress(TrialError):
                self.ask(server, *words)
                return True
            return False

        server.until(f"`{' '.join(words)}`", is_done, pause_s=0.5)

    def await_cluster(self, nodes: Sequence[Server]) -> None:
        """Waits until a topic can have a replica on each node."""
        replicas = f"--replicas={len(nodes)}"
        self.ask_until_done(nodes[0], "topic", "create", "ready", replicas, "--if-not-exists")

    def create_topic(self, server: Server, name: str, partitions: int, *settings: str) -> None:
        options = (f"--config={setting}" for setting in settings)
        self.ask(server, "topic", "create", name, "-p", str(partitions), *options)


@contextlib.contextmanager
def staged(
    coreline: Path,
    parent: Path | None = None,
    bench: Path = BENCH,
    kafka_libs: Path | None = None,
) -> Iterator[Stage]:
    """A stage in a temporary folder. Its servers and the folder end with the block."""
    # Unwinds as Ctrl-C does, so that no server is left behind.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="coreline-rig-", dir=parent) as folder:
        stage = Stage(Path(folder).resolve(), coreline, bench, kafka_libs)
        try:
            yield stage
        finally:
            stage.end_all()


def run(command: Sequence[str | Path], good_codes: Sequence[int] = (0,)) -> str:
    ran = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if ran.returncode not in good_codes:
        line = " ".join(map(str, command))
        raise TrialError(f"`{line}` ended with {ran.returncode}: {ran.stdout[-500:]}{ran.stderr}")
    return ran.stdout


def free_port() -> int:
    while True:
        port = PORTS.pop()
        with contextlib.suppress(OSError), socket.create_server((HOST, port)):
            return port


def free_address() -> str:
    return f"{HOST}:{free_port()}"


def in_turns(sides: Mapping[Side, Callable[[], Result]], rounds: int) -> dict[Side, list[Result]]:
    """Measures each side once a round, in the order A B, B A, and so on."""
    results: dict[Side, list[Result]] = {side: [] for side in sides}
    for number in range(rounds):
        order: Iterator[Side] = reversed(list(sides)) if number % 2 else iter(sides)
        for side in order:
            results[side].append(sides[side]())
    return results
