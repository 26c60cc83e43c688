"""The processes of a trial on loopback: nodes of Kafka and Coreline, and a path that can be cut."""

import contextlib
import os
import shutil
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from rig.kafka import CLUSTER_ID
from rig.stage import free_address

TOOLS = Path(os.environ["MIGRATION_TOOLS"])
JAVA = ["java", "-cp", f"{TOOLS}/kafka/*:{TOOLS}"]
# For programs whose speed is not measured.
SMALL_JAVA = [*JAVA, "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]


def until(what: str, is_so: Callable[[], object], seconds: float = 120) -> None:
    deadline = time.monotonic() + seconds
    while not is_so():
        assert time.monotonic() < deadline, f"waited in vain for: {what}"
        time.sleep(0.1)


class Stage:
    """A folder, and named processes that run and log in it."""

    def __init__(self, program: str) -> None:
        self.program = str(Path(program).resolve())
        self.folder = Path(tempfile.mkdtemp(prefix="migration-"))
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.commands: dict[str, list[str]] = {}

    def start(self, name: str, command: list[str], piped: bool = False) -> subprocess.Popen[bytes]:
        with (self.folder / f"{name}.log").open("a") as log:
            out = subprocess.PIPE if piped else log
            process = subprocess.Popen(command, cwd=self.folder, stdout=out, stderr=log)
        self.processes[name], self.commands[name] = process, command
        return process

    def kill(self, name: str) -> None:
        self.processes[name].kill()
        self.processes[name].wait()

    def restart(self, name: str) -> None:
        self.kill(name)
        self.start(name, self.commands[name])

    def log(self, name: str) -> str:
        return (self.folder / f"{name}.log").read_text()

    def run(self, command: list[str], text: str = "") -> str:
        ran = subprocess.run(command, cwd=self.folder, input=text, capture_output=True, text=True)
        assert ran.returncode == 0, f"{command}: {ran.stdout}{ran.stderr}"
        return ran.stdout

    def coreline(self, line: str, text: str = "") -> str:
        return self.run([self.program, *line.split()], text)

    def await_brokers(self, options: str, count: int) -> None:
        def is_whole() -> bool:
            for name, process in self.processes.items():
                assert not process.poll(), self.log(name)[-1000:]
            with contextlib.suppress(AssertionError):
                return len(self.coreline(f"cluster brokers {options}").splitlines()) > count
            time.sleep(0.5)
            return False

        until(f"{count} brokers at {options}", is_whole)

    def kafka(self, node: int, properties: str) -> None:
        name = f"kafka{node}"
        own = f"node.id={node}\nlog.dirs={name}\ncontroller.listener.names=CONTROLLER\n"
        (self.folder / f"{name}.properties").write_text(own + properties)
        options = f"format -t {CLUSTER_ID} -c {name}.properties"
        self.run([*SMALL_JAVA, "kafka.tools.StorageTool", *options.split()])
        self.start(name, [*SMALL_JAVA, "kafka.Kafka", f"{name}.properties"])

    def serve(self, name: str, options: str) -> None:
        own = f"--data-dir {name} --admin-listen {free_address()} --shards 1"
        self.start(name, [self.program, "serve", *own.split(), *options.split()])


@contextlib.contextmanager
def staged(program: str) -> Iterator[Stage]:
    """Ends all processes afterwards. A failed trial leaves its folder."""
    stage = Stage(program)
    print(f"logs and data are in {stage.folder}", flush=True)
    try:
        yield stage
    finally:
        for name in stage.processes:
            stage.kill(name)
    shutil.rmtree(stage.folder)


class Relay:
    """Forwards the connections to one address to another, until it is cut."""

    def __init__(self, address: str, to: str) -> None:
        self.sockets = [socket.create_server(self.parse(address))]
        self.thread = threading.Thread(target=self.accept, args=[to], daemon=True)
        self.thread.start()

    @staticmethod
    def parse(address: str) -> tuple[str, int]:
        host, port = address.split(":")
        return host, int(port)

    def accept(self, to: str) -> None:
        with contextlib.suppress(OSError), self.sockets[0] as listener:
            while True:
                pair = [listener.accept()[0], socket.socket()]
                pair[1].connect_ex(self.parse(to))
                self.sockets += pair
                for ends in (pair, pair[::-1]):
                    threading.Thread(target=self.forward, args=ends, daemon=True).start()

    @staticmethod
    def forward(source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
        source.close()

    def cut(self) -> None:
        self.sockets[0].shutdown(socket.SHUT_RDWR)
        self.thread.join()
        for one in self.sockets[1:]:
            with contextlib.suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)
