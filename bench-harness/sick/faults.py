"""The faults, each with what it may cost. A fault lasts for as long as its block."""

import contextlib
import ctypes
import itertools
import os
import signal
import threading
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from rig.network import CLIENTS, Way
from sick.cluster import Cluster, Node

PTRACE_DETACH = 17
PTRACE_SEIZE = 0x4206
PTRACE_INTERRUPT = 0x4207
CGROUPS = Path("/sys/fs/cgroup")
HOLE = Way(bytes_max=1400)
CUT = Way(loss=1)


@dataclass(frozen=True)
class Fault:
    name: str
    apply: Callable[[Cluster, Node], contextlib.AbstractContextManager[None]]
    hits_controller: bool = False
    stall_s_max: float | None = None
    stalls_max: int | None = None
    # After 10 s the latency is as before.
    must_recover: bool = False
    # The clients lose the node too, and must notice that themselves.
    needs_client_settings: bool = False


@contextlib.contextmanager
def hung_device(cluster: Cluster, node: Node) -> Iterator[None]:
    """the device below ext4 hangs"""
    node.device.hang()
    try:
        yield
    finally:
        node.device.heal()


@contextlib.contextmanager
def stuck_thread(cluster: Cluster, node: Node) -> Iterator[None]:
    """one shard is stuck, or one of Kafka's network threads"""
    libc = ctypes.CDLL(None, use_errno=True)
    thread = cluster.second_thread(node)
    for request in (PTRACE_SEIZE, PTRACE_INTERRUPT):
        if libc.ptrace(request, thread, None, None) != 0:
            raise OSError(ctypes.get_errno(), f"cannot stop thread {thread}")
    try:
        yield
    finally:
        if libc.ptrace(PTRACE_DETACH, thread, None, None) != 0:
            # The watchdog has ended the process, which waits for its tracer to take note.
            os.waitid(os.P_PID, thread, os.WEXITED)


@contextlib.contextmanager
def failed_disk(cluster: Cluster, node: Node) -> Iterator[None]:
    """its disk fails while nobody reads its log"""
    node.log_reader.send_signal(signal.SIGSTOP)
    pipe = os.open(node.log_pipe, os.O_WRONLY | os.O_NONBLOCK)
    with contextlib.suppress(BlockingIOError):
        while True:
            os.write(pipe, b"\n")
    os.close(pipe)
    node.device.fail()
    yield


@contextlib.contextmanager
def hole_around(cluster: Cluster, node: Node) -> Iterator[None]:
    """large packets vanish between it and the other nodes"""
    cluster.network.set_both(node.id, node.peers, HOLE)
    yield


@contextlib.contextmanager
def hole_to(cluster: Cluster, node: Node) -> Iterator[None]:
    """large packets of the other nodes to it vanish"""
    cluster.network.set(node.peers, [node.id], HOLE)
    yield


@contextlib.contextmanager
def hole_from(cluster: Cluster, node: Node) -> Iterator[None]:
    """its large packets to the other nodes vanish"""
    cluster.network.set([node.id], node.peers, HOLE)
    yield


def hiccups(cluster: Cluster, node: Node) -> contextlib.AbstractContextManager[None]:
    """its disk hangs for 4 s in every 15"""
    return repeated((node.device.hang, 4), (node.device.heal, 11))


def flapping(cluster: Cluster, node: Node) -> contextlib.AbstractContextManager[None]:
    """its link to the other nodes is down for 4 s in every 8"""
    network = cluster.network
    return repeated((lambda: network.set_both(node.id, node.peers, CUT), 4), (network.heal, 4))


@contextlib.contextmanager
def slow_flush(cluster: Cluster, node: Node) -> Iterator[None]:
    """its flush takes 0.6 s"""
    node.device.slow_down(0.6)
    try:
        yield
    finally:
        node.device.heal()


@contextlib.contextmanager
def throttled(cluster: Cluster, node: Node) -> Iterator[None]:
    """it has 0.5 % of a CPU"""
    is_unified = (CGROUPS / "cgroup.controllers").exists()
    parent = CGROUPS if is_unified else CGROUPS / "cpu"
    group = parent / f"coreline-rig-{uuid.uuid4()}"
    limits = {"cpu.max": "1000 200000"}
    if not is_unified:
        limits = {"cpu.cfs_period_us": "200000", "cpu.cfs_quota_us": "1000"}
    group.mkdir()
    try:
        # Some kernels refuse a process with a real-time thread, unless the group has time for that.
        if (group / "cpu.rt_runtime_us").exists():
            limits["cpu.rt_runtime_us"] = "5000"
        for name, value in (*limits.items(), ("cgroup.procs", str(node.server.process.pid))):
            (group / name).write_text(value)
        yield
    finally:
        for pid in (group / "cgroup.procs").read_text().split():
            (parent / "cgroup.procs").write_text(pid)
        group.rmdir()


@contextlib.contextmanager
def vanished(cluster: Cluster, node: Node) -> Iterator[None]:
    """its host vanishes, also for the clients"""
    cluster.network.set_both(node.id, [CLIENTS, *node.peers], CUT)
    yield


@contextlib.contextmanager
def repeated(*phases: tuple[Callable[[], None], float]) -> Iterator[None]:
    """Takes the phases in turn, each for its seconds. It ends in the last one."""
    has_ended = threading.Event()

    def go_round() -> None:
        for begin, seconds in itertools.cycle(phases):
            begin()
            if has_ended.wait(seconds):
                return phases[-1][0]()

    thread = threading.Thread(target=go_round)
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()


ALL = (
    Fault("hung", hung_device, stall_s_max=5),
    Fault("stuck", stuck_thread, stall_s_max=5),
    Fault("stuck-controller", stuck_thread, hits_controller=True, stall_s_max=5),
    Fault("failed", failed_disk, stall_s_max=5),
    Fault("hole-controller", hole_around, hits_controller=True, stall_s_max=6, stalls_max=1),
    Fault("hole-to", hole_to, stall_s_max=6, stalls_max=1),
    Fault("hole-from", hole_from, stall_s_max=6, stalls_max=1),
    Fault("hiccups", hiccups, stalls_max=2),
    Fault("flapping", flapping, stalls_max=2),
    Fault("slow-flush", slow_flush, must_recover=True),
    Fault("throttled", throttled, must_recover=True),
    Fault("vanished", vanished, stall_s_max=10, needs_client_settings=True),
)
