"""Runs each application through kill -9 of the broker and of itself, and checks every result."""

import json
import random
import signal
import socket
import subprocess
import tempfile
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from kit.broker import Broker
from kit.kafka import Kafka, Record, header, text

# Below the ports that the kernel gives out, which another trial could get meanwhile.
PORTS = random.sample(range(12000, 20000), 100)


class Trial:
    """One application with a broker of its own."""

    def __init__(self, name: str, cleanup: ExitStack) -> None:
        self.cleanup = cleanup
        self.folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        self.output = self.folder / "output"
        self.output.touch()
        address = f"127.0.0.1:{free_port(socket.SOCK_STREAM)}"
        self.broker = Broker(address, self.folder, "--admin-listen=127.0.0.1:0")
        cleanup.callback(self.broker.close)
        self.kafka = Kafka({"bootstrap.servers": address, "log_level": 0})
        self.command = [str(Path(__file__).with_name("run")), name, "-b", address]

    def start(self, *words: str) -> None:
        with self.output.open("w") as out:
            command = [*self.command, *words]
            self.app = subprocess.Popen(command, cwd=self.folder, stdout=out, stderr=out)
        self.cleanup.callback(self.app.kill)

    def refuses(self, content: bytes, message: str) -> None:
        (self.folder / "bad").write_bytes(content)
        self.start("bad")
        assert self.app.wait(60) == 1 and message in self.output.read_text()

    def until(self, condition: Callable[[], object], pause: float = 0.3) -> None:
        limit = time.monotonic() + 120
        while not condition():
            assert self.app.poll() is None, "the application has ended"
            assert time.monotonic() < limit, "no result in time"
            time.sleep(pause)

    def says(self, words: str) -> None:
        self.until(lambda: words in self.output.read_text(), pause=0.01)

    def kill_broker(self, meanwhile: Callable[[], object] = lambda: None) -> None:
        self.broker.process.kill()
        self.broker.process.wait()
        meanwhile()
        self.broker.start()

    def kill_app(self) -> None:
        self.app.kill()
        self.app.wait()

    def interrupt(self) -> None:
        self.app.send_signal(signal.SIGINT)
        assert self.app.wait(60) == 0

    def values(self, topic: str) -> list[bytes]:
        return [message.value() or b"" for message in self.kafka.read(topic)]


def log_collection(trial: Trial) -> str:
    trial.refuses(b"\x1f\x8b...", "bad is compressed")
    log, port = trial.folder / "my app.log", free_port(socket.SOCK_DGRAM)
    lines = [b"", b"caf\xe9 \0", b"x" * 300_000, *(b"%0200d" % n for n in range(20_000))]

    def write(mode: str, line: bytes, end: bytes = b"\n") -> None:
        lines.append(line)
        with log.open(mode) as file:
            file.write(line + end)

    def rotate_and_send_syslog() -> None:
        write("ab", b"last of the old file, without an end", end=b"")
        log.rename(f"{log}.1")
        write("wb", b"first of the new file")
        with socket.socket(type=socket.SOCK_DGRAM) as sender:
            sender.sendto(b"<13>the broker is away\n", ("127.0.0.1", port))

    def copy(name: str) -> bytes:
        return b"".join(path.read_bytes() for path in trial.folder.glob(f"out/*{name}_*"))

    log.write_bytes(b"\r\n".join([*lines, b""]))
    trial.start(log.name, f"--syslog={port}", "--out=out")
    trial.until(lambda: copy("app.log"), pause=0.01)
    trial.kill_broker(rotate_and_send_syslog)
    trial.until(lambda: lines[-1] in copy("app.log") and copy("syslog"))
    assert copy("app.log") == b"\n".join([*lines, b""])
    assert copy("syslog") == b"<13>the broker is away\n"
    trial.kill_app()
    write("ab", b"the collector is away")
    trial.start(log.name, "--out=out")
    trial.until(lambda: lines[-1] in copy("app.log"))
    write("wb", b"truncated, and longer than before" * 5)
    trial.until(lambda: lines[-1] in copy("app.log"))
    trial.interrupt()
    assert [line for line in trial.values("logs") if not line.startswith(b"<13>")] == lines
    trial.start("--topic=demo")
    trial.says(" GET /")
    return f"{len(lines)} lines, each once and in order"


def stream_processing(trial: Trial) -> str:
    trial.refuses(b"time,shop,amount\n2026-01-01,a,1\n01/02/26,a,1", "bad:3: time '01/02/26'")
    trial.refuses(b'time,shop,amount\n2026-01-01,a,"1,234"', "bad:2: amount '1,234'")
    table, wanted, count = ["Time;Shop;Amount", ""], defaultdict(list), 20_000
    for n in range(count):
        shop, minute, cents = f"Zürich {n % 7}", n * 3 % 5, n % 977
        table.append(f"2026-01-01T13:0{minute}:{n % 60:02}+01:00;{shop};{cents / 100:.2f}")
        wanted[shop, f"2026-01-01T12:0{minute}:00Z"].append(cents)
    (trial.folder / "sales.csv").write_text("\r\n".join(table), encoding="utf-16")
    trial.start("sales.csv", "--window=60")
    trial.says('"total"')
    trial.kill_broker()
    done = len(trial.values("sales.totals"))
    trial.until(lambda: len(trial.values("sales")) == count)
    trial.until(lambda: len(trial.values("sales.totals")) >= min(done + 1, count))
    trial.kill_app()
    late = json.dumps({"time": 1767268859999, "shop": "Zürich 0", "amount": -0.1})
    wanted["Zürich 0", "2026-01-01T12:00:00Z"].append(-10)
    trial.kafka.send("check", [Record("sales", "Zürich 0", value) for value in (late, b"\xff")])
    trial.start("--no-samples", "--window=60")
    trial.says("rejected sales:")
    trial.until(lambda: len(trial.values("sales.totals")) > count)
    trial.interrupt()
    totals = map(json.loads, trial.values("sales.totals"))
    found = {(t["key"], t["window"]): (t["count"], Decimal(t["total"])) for t in totals}
    assert found == {name: (len(c), Decimal(sum(c)) / 100) for name, c in wanted.items()}
    assert trial.values("sales.rejected") == [b"\xff"]
    trial.start("--topic=demo")
    trial.says('"total"')
    return f"{len(found)} exact totals of {count + 1} events; the broker was killed after {done}"


def event_driven(trial: Trial) -> str:
    trial.refuses(b'{"id": 1}\n{"amount": 1}', "bad:2: no value for 'id'")
    # The gateway's answers to an order, of which the last one stays.
    answers = {str(n): [[200], [503, 429, 200], [503], [402]][n % 4] for n in range(200)}
    calls: Counter[str] = Counter()
    gate = threading.Semaphore(60)

    class Gateway(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            calls[key := self.headers["Idempotency-Key"]] += 1
            gate.acquire()  # Holds the payments, so that both kills come in the middle of a batch.
            self.send_response_only(answers[key][: calls[key]][-1])
            with suppress(ConnectionError):
                self.end_headers()

    def ended(topic: str) -> list[tuple[str, str]]:
        return sorted((text(m.key()), header(m, "error")[:14]) for m in trial.kafka.read(topic))

    gateway = ThreadingHTTPServer(("127.0.0.1", 0), Gateway)
    threading.Thread(target=gateway.serve_forever, daemon=True).start()
    flags = [f"--gateway=http://127.0.0.1:{gateway.server_port}", "--backoff=0.1"]
    orders = (json.dumps({"id": key, "amount": 9.5}) for key in answers)
    (trial.folder / "orders.jsonl").write_text("\n".join(orders))
    trial.start("orders.jsonl", *flags)
    trial.until(lambda: calls.total() > 60)
    trial.kill_broker(lambda: gate.release(200))
    trial.until(lambda: calls.total() > 260 and len(trial.values("orders")) == len(answers))
    trial.kill_app()
    gate.release(10_000)
    trial.kafka.send("check", [Record("orders", "unreadable", "{")])
    trial.start("--no-samples", *flags)
    trial.until(lambda: len(ended("orders.shipped") + ended("orders.dead")) > len(answers))
    trial.interrupt()
    errors = {200: "", 503: "HTTP Error 503", 402: "declined: HTTP"}
    wanted = sorted((key, errors[codes[-1]]) for key, codes in answers.items())
    shipped, dead = ended("orders.shipped"), ended("orders.dead")
    assert shipped == [end for end in wanted if not end[1]]
    assert dead == [*(end for end in wanted if end[1]), ("unreadable", "expected one J")]
    assert all(calls[key] >= 4 for key in answers if answers[key] == [503])
    trial.start("--topic=demo")
    trial.says("demo.shipped ")
    return f"{len(shipped)} orders shipped and {len(dead)} dead letters, each once"


def free_port(kind: socket.SocketKind) -> int:
    while True:
        port = PORTS.pop()
        with suppress(OSError), socket.socket(type=kind) as probe:
            probe.bind(("127.0.0.1", port))
            return port


def run(scenario: Callable[[Trial], str]) -> None:
    name = scenario.__name__.replace("_", "-")
    with ExitStack() as cleanup:
        trial = Trial(name, cleanup)
        try:
            print(f"{name}: {scenario(trial)}")
        except Exception:
            print(f"{name} FAILED. Its last output:\n{trial.output.read_text()[-3000:]}")
            raise


if __name__ == "__main__":
    with ThreadPoolExecutor() as pool:
        list(pool.map(run, [log_collection, stream_processing, event_driven]))
