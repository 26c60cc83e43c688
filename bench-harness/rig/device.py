"""ext4 on a device that can hang, flush slowly and fail.

It is a loop device, whose file a process of ours serves through FUSE from memory. So the fault lies
below the file system, which a frozen file system would not show. Call `network.isolate` first.
"""

import errno
import multiprocessing
import os
import stat
import subprocess
import time
from pathlib import Path
from typing import Any

import mfusepy  # type: ignore[import-untyped]

from rig.stage import PATIENCE_S, TrialError, run

BYTES = 4 << 30
PROCESSES = multiprocessing.get_context("fork")


class Device:
    """`folder` is on it. Call `close` when nothing uses that any more."""

    def __init__(self, home: Path) -> None:
        self.folder = home / "disk"
        self.below = home / "below"
        self.folder.mkdir()
        self.below.mkdir()
        self.answers = PROCESSES.Event()
        self.answers.set()
        self.fails = PROCESSES.Event()
        self.flush_s = PROCESSES.Value("d", 0.0)
        memory = os.memfd_create("disk")
        os.ftruncate(memory, BYTES)
        # ext4 would otherwise fill its tables in the background, during the trial.
        at_once = "lazy_itable_init=0,lazy_journal_init=0"
        run(["mkfs.ext4", "-q", "-E", at_once, f"/proc/{os.getpid()}/fd/{memory}"])
        self.server = PROCESSES.Process(target=self.serve, args=(memory,), daemon=True)
        self.server.start()
        os.close(memory)
        deadline = time.monotonic() + PATIENCE_S
        while not (self.below / "image").exists():
            if not self.server.is_alive() or time.monotonic() > deadline:
                raise TrialError(f"cannot mount FUSE at {self.below}")
            time.sleep(0.02)
        run(["mount", "-o", "loop", self.below / "image", self.folder])

    def serve(self, memory: int) -> None:
        # Ctrl-C must not end it before what uses the device.
        os.setsid()
        image = Image(self, memory)
        mfusepy.FUSE(image, str(self.below), foreground=True, nothreads=True, direct_io=True)

    def hang(self) -> None:
        self.answers.clear()

    def fail(self) -> None:
        self.fails.set()

    def slow_down(self, flush_s: float) -> None:
        self.flush_s.value = flush_s

    def heal(self) -> None:
        self.slow_down(0)
        self.fails.clear()
        self.answers.set()

    def close(self) -> None:
        self.heal()
        # The kernel takes down the rings of a killed process later, and they hold its files.
        subprocess.run(["umount", "--lazy", self.folder, self.below], check=True)
        self.server.kill()
        self.server.join()


class Image(mfusepy.Operations):  # type: ignore[misc]
    """A file system with the one file `image`."""

    use_ns = True

    def __init__(self, device: Device, memory: int) -> None:
        self.device = device
        self.memory = memory

    def getattr(self, path: str, fh: int | None = None) -> dict[str, Any]:
        if path == "/":
            return {"st_mode": stat.S_IFDIR | 0o700, "st_nlink": 2}
        if path == "/image":
            return {"st_mode": stat.S_IFREG | 0o600, "st_nlink": 1, "st_size": BYTES}
        raise mfusepy.FuseOSError(errno.ENOENT)

    def read(self, path: str, size: int, offset: int, fh: int) -> bytes:
        self.meet_fault()
        return os.pread(self.memory, size, offset)

    def write(self, path: str, data: bytes, offset: int, fh: int) -> int:
        self.meet_fault()
        return os.pwrite(self.memory, data, offset)

    def fsync(self, path: str, datasync: int, fh: int) -> int:
        self.meet_fault()
        time.sleep(self.device.flush_s.value)
        return 0

    def meet_fault(self) -> None:
        self.device.answers.wait()
        if self.device.fails.is_set():
            raise mfusepy.FuseOSError(errno.EIO)
