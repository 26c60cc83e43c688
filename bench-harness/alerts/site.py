"""`Site`: the nodes, the watcher, the load and the Prometheus of one row."""

import contextlib
import json
import shutil
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from confluent_kafka import Producer

from alerts.prometheus import Prometheus
from rig.device import Device
from rig.stage import HOST, PATIENCE_S, Server, Stage, TrialError, free_address, free_port, run

SETTINGS = (
    "journal.file.bytes=8388608",
    "journal.memory.dir=",
    "offsets.topic.num.partitions=3",
    "cluster.election.timeout.ms=1200",
)
# Beside its `for`, an alert may need this long: a hanging transaction is found after six minutes.
ALERT_WITHIN_S = 480
LONGEST_WAIT_S = 1800
WATCH_TOPIC = "coreline-bench-watch"


class Site:
    """Nodes are given by their id, from 1 on."""

    def __init__(
        self, stage: Stage, cleanup: contextlib.ExitStack, hurry: int, minutes: int
    ) -> None:
        self.stage = stage
        self.cleanup = cleanup
        self.hurry = hurry
        self.minutes = minutes
        self.nodes: dict[int, Server] = {}
        self.devices: dict[int, Device] = {}
        self.watcher: Server | None = None
        self.fired: set[str] = set()
        self.prometheus: Prometheus

    def start(self, count: int, *settings: str, shards: int = 1, on_devices: bool = False) -> None:
        """A setting overrides the usual one. `{port}` in it is the node's port for clients."""
        peers = [free_address() for _ in range(count)]
        for node in range(1, count + 1) if on_devices else ():
            device = contextlib.closing(Device(self.stage.home(f"node-{node}")))
            self.devices[node] = self.cleanup.enter_context(device)
        # The nodes end before their devices.
        self.cleanup.callback(self.stage.kill_all)
        for own_device in self.devices.values():
            self.cleanup.callback(own_device.heal)
        for node, peer in enumerate(peers, start=1):
            port, admin = free_port(), free_port()
            data = self.devices[node].folder / "data" if on_devices else "data"
            own = [f"node.id={node}", f"log.dirs={data}", f"shards={shards}", "console.listen=off"]
            own += [f"listeners=PLAINTEXT://{HOST}:{port}", f"admin.listen={HOST}:{admin}"]
            own += [f"cluster.listen={peer}", f"cluster.join={','.join(peers)}"] * (count > 1)
            values = dict(
                one.format(port=port).split("=", 1) for one in (*own, *SETTINGS, *settings)
            )
            options = [f"--set={name}={value}" for name, value in values.items()]
            command: list[str | Path] = [self.stage.coreline, "serve", *options]
            self.nodes[node] = self.stage.start(f"node-{node}", port, command, admin_port=admin)
        self.await_ready(*self.nodes)

    def await_ready(self, *nodes: int) -> None:
        for server in (self.nodes[node] for node in nodes):
            ready: list[str | Path] = [self.stage.coreline, "ready", f"{HOST}:{server.admin_port}"]
            server.until("its start", lambda: run(ready, (0, 1)) == "ready\n", 0.3)  # noqa: B023

    def watch(self, objective: str = "p90(e2e) < 2s") -> None:
        port = free_port()
        options = ["--objective", objective, "--period=10", f"--listen={HOST}:{port}"]
        command: list[str | Path] = [self.stage.bench, "watch", "-b", self.bootstrap, *options]
        self.watcher = self.stage.start("watcher", port, command)

    def scrape(self, is_sick: bool = False) -> None:
        """A sick node needs Prometheus' usual timeout of 10 s, which a shorter interval cuts."""
        ports = [node.admin_port for node in self.nodes.values()]
        watcher = self.watcher.port if self.watcher else 0
        self.prometheus = Prometheus(self.stage, ports, watcher, self.hurry, 10 if is_sick else 3)

    @property
    def bootstrap(self) -> str:
        return ",".join(node.address for node in self.nodes.values() if node.process.poll() is None)

    def ask(self, line: str, good_codes: Sequence[int] = (0,)) -> str:
        return run([self.stage.coreline, *line.split(), "-b", self.bootstrap], good_codes)

    def partitions(self, topic: str) -> list[Any]:
        return list(json.loads(self.ask(f"topic describe {topic} --json"))[0]["partitions"])

    def controller(self) -> int:
        self.ask("cluster health --wait=2m")
        return int(json.loads(self.ask("cluster quorum --json"))["leader"])

    def data(self, node: int) -> Path:
        return self.nodes[node].folder / "data"

    def stop(self, node: int) -> None:
        self.nodes[node].process.terminate()
        self.nodes[node].process.wait(PATIENCE_S)

    def kill(self, node: int, wipes: bool = False) -> None:
        self.nodes[node].process.kill()
        self.nodes[node].process.wait()
        if wipes:
            shutil.rmtree(self.data(node))

    def revive(self, node: int) -> None:
        self.nodes[node] = self.stage.restart(self.nodes[node])

    def load(self, topic: str, rate: int) -> None:
        """Writes so many small records a second until the row ends."""
        pace = f"while :; do seq {rate // 10}; sleep 0.1; done"
        source = subprocess.Popen(["bash", "-c", pace], stdout=subprocess.PIPE)
        command: list[str | Path] = [self.stage.coreline, "produce", topic, "--timeout=1h"]
        producer = subprocess.Popen([*command, "-b", self.bootstrap], stdin=source.stdout)
        for process in (source, producer):
            self.cleanup.callback(process.wait)
            self.cleanup.callback(process.kill)

    def leave_open(self, topic: str, timeout_s: int) -> Producer:
        """Begins a transaction, which stays open for as long as the producer is kept."""
        settings = {"transactional.id": topic, "transaction.timeout.ms": timeout_s * 1000}
        producer = Producer({"bootstrap.servers": self.bootstrap, "log_level": 0, **settings})
        producer.init_transactions(PATIENCE_S)
        producer.begin_transaction()
        producer.produce(topic, b"open")
        producer.flush(PATIENCE_S)
        return producer

    def until(
        self, what: str, is_so: Callable[[], object], meanwhile: Callable[[], object]
    ) -> None:
        deadline = time.monotonic() + ALERT_WITHIN_S + LONGEST_WAIT_S / self.hurry
        while not is_so():
            if time.monotonic() > deadline:
                raise TrialError(f"waited in vain for {what}; {self.prometheus.get('alerts')}")
            meanwhile()

    def fires(self, *alerts: str, meanwhile: Callable[[], object] = lambda: time.sleep(1)) -> None:
        began = time.monotonic()

        def have_fired() -> bool:
            for alert in (self.prometheus.active("firing").keys() & alerts) - self.fired:
                print(f"  Coreline{alert} fires after {time.monotonic() - began:.0f} s")
                self.fired.add(alert)
            return self.fired.issuperset(alerts)

        self.until(" and ".join(alerts), have_fired, meanwhile)

    def keeps_waiting(self, alert: str, move: Callable[[], object]) -> None:
        """The alert's wait must not begin anew when the trouble moves to another node."""

        def since() -> str | None:
            return (self.prometheus.active("pending") | self.prometheus.active("firing")).get(alert)

        self.until(alert, since, lambda: time.sleep(1))
        before = since()
        move()
        # Some scrapes and evaluations after the move.
        time.sleep(20)
        if since() != before:
            raise TrialError(f"the wait of {alert} began at {before}, and now at {since()}")

    def has_been_silent(self) -> None:
        fired = self.prometheus.ask('max_over_time(ALERTS{alertstate="firing"}[1d])')
        if fired:
            raise TrialError(f"these have fired: {[series['metric'] for series in fired]}")
        print("  no alert has fired")


Trial = Callable[[Site], None]
