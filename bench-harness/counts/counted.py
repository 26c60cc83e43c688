"""Starts the nodes of a case under callgrind, holds their clock, and reads their counts."""

import mmap
import re
import shutil
import ssl
import tempfile
import time
from pathlib import Path

from counts.cases import Case
from rig.protocol import Link
from rig.stage import HOST, Server, Stage, TrialError, free_port, run

# With 3.19 the broker hangs.
VALGRIND_MIN = (3, 27)
CALLGRIND = ["--tool=callgrind", "--instr-atstart=no", "--separate-threads=yes", "--fair-sched=yes"]
ROUND_NS = 200_000
# Under valgrind a node is too slow for the usual times.
PATIENT = ["cluster.election.timeout.ms=1200", "broker.session.timeout.ms=60000"]


def check_valgrind() -> None:
    found = run(["valgrind", "--version"]).strip() if shutil.which("valgrind") else "none"
    if tuple(map(int, re.findall(r"\d+", found))) < VALGRIND_MIN:
        how = "micromamba create -p DIR -c conda-forge valgrind=3.27, and put DIR/bin on the PATH"
        raise TrialError(f"this needs valgrind 3.27 or later, and found {found}: {how}")


class Counted:
    def __init__(self, stage: Stage, case: Case, durability: str) -> None:
        self.stage, self.case = stage, case
        shim, clock = stage.folder / "held_clock.so", stage.folder / "clock"
        source = Path(__file__).with_name("held_clock.c")
        run(["cc", "-O2", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", source, "-o", shim])
        clock.write_bytes(bytes(8))
        with clock.open("r+b") as file:
            self.held_ns = memoryview(mmap.mmap(file.fileno(), 8)).cast("q")
        self.before = ["env", f"LD_PRELOAD={shim}", f"HELD_CLOCK={clock}", "valgrind", *CALLGRIND]
        self.settings = [f"log.durability.class={durability}", *self.secure()]
        self.tls_port = 0
        # A node that is killed leaves its files there. They go with this object.
        self.memory = tempfile.TemporaryDirectory(prefix="coreline-counts-", dir="/dev/shm")
        peers = [f"{HOST}:{free_port()}" for _ in range(case.nodes)]
        self.nodes = [self.start(number, peers) for number in range(1, case.nodes + 1)]
        stage.await_cluster(self.nodes)

    def secure(self) -> list[str]:
        if not self.case.is_secured:
            return []
        key, certificate = self.stage.folder / "key.pem", self.stage.folder / "certificate.pem"
        kind = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=c"]
        run(["openssl", "req", "-x509", *kind, "-keyout", key, "-out", certificate])
        key.write_text(key.read_text() + certificate.read_text())
        return [f"ssl.keystore.location={key}", "allow.everyone.if.no.acl.found=true"]

    def start(self, number: int, peers: list[str]) -> Server:
        port = free_port()
        listeners = f"PLAINTEXT://{HOST}:{port}"
        if self.case.is_secured:
            self.tls_port = free_port()
            listeners += f",SSL://{HOST}:{self.tls_port}"
        options = ["--data-dir=data", f"--listen={listeners}", f"--shards={self.case.shards}"]
        options += [f"--{name}-listen={HOST}:{free_port()}" for name in ("admin", "console")]
        settings = [*self.settings, f"journal.memory.dir={self.memory.name}"]
        if len(peers) > 1:
            options += [f"--node-id={number}", f"--cluster-listen={peers[number - 1]}"]
            options += [f"--join={','.join(peers)}"]
            settings += PATIENT
        options += [f"--set={setting}" for setting in settings]
        command = [*self.before, "--callgrind-out-file=profile", str(self.stage.coreline), "serve"]
        return self.stage.start(f"node-{number}", port, [*command, *options])

    def create(self, topic: str) -> None:
        first, case = self.nodes[0], self.case
        sizes = [f"--partitions={case.partitions}", f"--replicas={case.nodes}"]
        self.stage.ask(first, "topic", "create", topic, *sizes)
        if case.is_secured:
            rights = [f"--produce={topic}", f"--consume={topic}", "--group=readers"]
            self.stage.ask(first, "acl", "mode", "report")
            self.stage.ask(first, "acl", "add", "ANONYMOUS", *rights)
            self.stage.ask(first, "acl", "mode", "on", "--force")

    def connect(self, node_id: int) -> Link:
        link = Link(HOST, self.tls_port or self.nodes[node_id - 1].port)
        if self.tls_port:
            context = ssl.create_default_context(cafile=self.stage.folder / "certificate.pem")
            context.check_hostname = False
            link.socket = context.wrap_socket(link.socket)
        return link

    def next_round(self) -> None:
        """From the first call on, the shards' time moves only by this."""
        self.held_ns[0] = (self.held_ns[0] or time.monotonic_ns()) + ROUND_NS

    def await_rest(self) -> None:
        """Returns when no thread of any node has work, so that a fetch that was sent waits."""
        for node in self.nodes:
            node.until("a rest", lambda: all(map(is_at_rest, self.nodes)), pause_s=0.001)

    def tell(self, *words: str) -> None:
        for node in self.nodes:
            run(["vgdb", f"--pid={node.process.pid}", *words])

    def profiles(self) -> list[Path]:
        """Those of the shards, for the time since `zero`. The other threads do far less."""
        self.tell("dump")
        of_nodes = (sorted(node.folder.glob("profile.*"), key=instructions) for node in self.nodes)
        return [path for paths in of_nodes for path in paths[-self.case.shards :]]


def is_at_rest(node: Server) -> bool:
    threads = Path(f"/proc/{node.process.pid}/task").glob("*/stat")
    return all(stat.read_text().rpartition(") ")[2][0] == "S" for stat in threads)


def instructions(profile: Path) -> int:
    return int(profile.read_text().rpartition("totals:")[2].split()[0])
