"""The processes of a trial on loopback: nodes of Kafka and Coreline, and a path that can be cut."""

import contextlib
import os
import shutil
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import rig.kafka
import rig.stage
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


class Stage(rig.stage.Stage):
    """Its processes are known by their names."""

    def spawn(self, name: str, command: Sequence[str | Path]) -> subprocess.Popen[bytes]:
        return self.start(name, 0, command).process

    def crash(self, name: str) -> None:
        self.kill(name)
        self.restart(self.servers[name])

    def log(self, name: str) -> str:
        return self.servers[name].log()

    def run(self, command: Sequence[str | Path], text: str = "") -> str:
        ran = subprocess.run(command, cwd=self.folder, input=text, capture_output=True, text=True)
        assert ran.returncode == 0, f"{command}: {ran.stdout}{ran.stderr}"
        return ran.stdout

    def command(self, line: str, text: str = "") -> str:
        return self.run([self.coreline, *line.split()], text)

    def await_brokers(self, options: str, count: int) -> None:
        def is_whole() -> bool:
            for server in self.servers.values():
                assert not server.process.poll(), server.log()[-1000:]
            with contextlib.suppress(AssertionError):
                return len(self.command(f"cluster brokers {options}").splitlines()) > count
            time.sleep(0.5)
            return False

        until(f"{count} brokers at {options}", is_whole)

    def kafka(self, node: int, properties: str) -> None:
        own = f"node.id={node}\ncontroller.listener.names=CONTROLLER\n"
        rig.kafka.launch(self, f"kafka{node}", 0, SMALL_JAVA, own + properties)

    def serve(self, name: str, options: str) -> None:
        own = f"--data-dir data --admin-listen {free_address()} --shards 1"
        self.spawn(name, [self.coreline, "serve", *own.split(), *options.split()])


@contextlib.contextmanager
def staged(program: str) -> Iterator[Stage]:
    """Ends all processes afterwards. A failed trial leaves its folder."""
    stage = Stage(Path(tempfile.mkdtemp(prefix="migration-")), Path(program).resolve())
    print(f"logs and data are in {stage.folder}", flush=True)
    try:
        yield stage
    finally:
        stage.kill_all()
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
