"""Hosts in network namespaces, and a switch between them that delays and drops packets.

Each host has one TUN device, whose other end is the switch. So this needs root, but no netem.
"""

import fcntl
import heapq
import itertools
import multiprocessing
import os
import random
import select
import struct
import sys
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from multiprocessing.connection import Connection

from rig.stage import Host, TrialError, run

# The number of the host on which the caller and its clients run.
CLIENTS = 0
MTU = 1500
# The switch drops what it would have to hold beyond this, as a real one does.
HELD_PACKETS_MAX = 100_000
TUNSETIFF = 0x400454CA
IFF_TUN_NO_PI = 0x1001
# Where an IPv4 header has the last byte of its destination.
DESTINATION_AT = 19
ISOLATED = "RIG_IS_ISOLATED"


@dataclass(frozen=True)
class Way:
    """What happens to the packets from one host to another."""

    delay_s: float = 0
    # The share that vanishes. 1 cuts the way.
    loss: float = 0
    # Longer ones vanish, and nobody is told.
    bytes_max: int = MTU

    def passes(self, size: int, draw: float) -> bool:
        """`draw` is from 0 to below 1.

        >>> Way().passes(MTU, 0), Way(loss=1).passes(40, 0.99), Way(bytes_max=1400).passes(MTU, 0)
        (True, False, False)
        """
        return size <= self.bytes_max and draw >= self.loss


def isolate() -> None:
    """Starts this program again in namespaces of its own. Its mounts and processes end with it."""
    if ISOLATED in os.environ:
        run(["ip", "link", "set", "lo", "up"])
        os.makedirs("/run/netns", exist_ok=True)
        run(["mount", "-t", "tmpfs", "none", "/run/netns"])
        return
    if os.geteuid() != 0:
        raise TrialError("namespaces and loop devices need root")
    own = ["--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
    os.execvpe("unshare", ["unshare", *own, *sys.orig_argv], os.environ | {ISOLATED: "1"})


def address(host: int) -> str:
    # A range that is set aside for benchmarks. The host is the last byte, less one.
    return f"198.18.0.{host + 1}"


class Network:
    """The caller's host and hosts 1 to `count`. Call `isolate` first, and `close` at the end."""

    def __init__(self, count: int) -> None:
        self.hosts = {
            host: Host(address(host), ("nsenter", f"--net=/run/netns/host-{host}"))
            for host in range(1, count + 1)
        }
        self.ways: dict[tuple[int, int], Way] = {}
        ports = {host: self.plug_in(host) for host in (CLIENTS, *self.hosts)}
        processes = multiprocessing.get_context("fork")
        changes, self.changes = processes.Pipe(duplex=False)
        self.switch = processes.Process(target=switch, args=(ports, changes), daemon=True)
        self.switch.start()
        for port in ports.values():
            os.close(port)

    def plug_in(self, host: int) -> int:
        """Gives a host its device, and returns the switch's end."""
        device = f"port-{host}"
        port = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(port, TUNSETIFF, struct.pack("16sH22x", device.encode(), IFF_TUN_NO_PI))
        ip = ["ip"]
        if host != CLIENTS:
            run(["ip", "netns", "add", f"host-{host}"])
            run(["ip", "link", "set", device, "netns", f"host-{host}"])
            ip += ["-n", f"host-{host}"]
        run([*ip, "address", "add", f"{address(host)}/24", "dev", device])
        run([*ip, "link", "set", device, "mtu", str(MTU), "txqueuelen", "10000", "up"])
        run([*ip, "link", "set", "lo", "up"])
        return port

    def set(self, senders: Iterable[int], receivers: Iterable[int], way: Way) -> None:
        """In this direction only."""
        self.ways.update(dict.fromkeys(itertools.product(senders, receivers), way))
        self.changes.send(self.ways)

    def set_both(self, host: int, others: Iterable[int], way: Way) -> None:
        others = list(others)
        self.set([host], others, way)
        self.set(others, [host], way)

    def heal(self) -> None:
        self.ways.clear()
        self.changes.send(self.ways)

    def close(self) -> None:
        self.switch.kill()
        self.switch.join()
        for host in self.hosts:
            run(["ip", "netns", "delete", f"host-{host}"])


def switch(ports: Mapping[int, int], changes: Connection) -> None:
    """Carries packets until it is killed."""
    # Ctrl-C is for the caller, which closes the network.
    os.setsid()
    ways: dict[tuple[int, int], Way] = {}
    # When each is due, its number, its port and its bytes.
    held: list[tuple[float, int, int, bytes]] = []
    numbers = itertools.count()
    while True:
        wait_s = max(0, held[0][0] - time.monotonic()) if held else None
        ready, _, _ = select.select([changes.fileno(), *ports.values()], [], [], wait_s)
        if changes.fileno() in ready:
            ways = changes.recv()
        now = time.monotonic()
        for sender in (host for host, port in ports.items() if port in ready):
            packet = os.read(ports[sender], MTU)
            receiver = packet[DESTINATION_AT] - 1
            way = ways.get((sender, receiver), Way())
            is_known = packet[0] >> 4 == 4 and receiver in ports
            has_room = len(held) < HELD_PACKETS_MAX
            if is_known and has_room and way.passes(len(packet), random.random()):
                heapq.heappush(held, (now + way.delay_s, next(numbers), ports[receiver], packet))
        while held and held[0][0] <= now:
            _, _, port, packet = heapq.heappop(held)
            os.write(port, packet)
