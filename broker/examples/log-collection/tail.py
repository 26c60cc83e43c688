"""Reads the next lines of a log file from a stored position, also after a rotation."""

import os
import time
import zlib
from pathlib import Path
from typing import NamedTuple

# The most that is read at once. A longer line is split.
CHUNK_BYTES = 512 * 1024
# After this time without a write, a line without an end is complete, and a renamed file is done.
QUIET_SECONDS = 3
# How gzip, zstd, xz and UTF-16 begin.
NOT_TEXT = (b"\x1f\x8b", b"\x28\xb5\x2f\xfd", b"\xfd7zXZ", b"\xff\xfe", b"\xfe\xff")


class Position(NamedTuple):
    inode: int = 0
    byte: int = 0
    # Of the bytes just before it. It tells that the file was truncated, even if it has grown again.
    checksum: int = 0


def check(path: Path) -> None:
    if not path.is_file():
        raise ValueError(f"{path} is missing, or no regular file")
    with path.open("rb") as file:
        if file.read(8).startswith(NOT_TEXT):
            raise ValueError(f"{path} is compressed or UTF-16: unpack or convert it first")


def read(path: Path, at: Position) -> tuple[list[bytes], Position]:
    try:
        if not path.exists() or path.stat().st_ino != at.inode:
            for old in path.parent.glob("*"):
                if old.lstat().st_ino == at.inode and is_continued(old, at):
                    lines, after = read_chunk(old, at)
                    if lines or not is_quiet(old):
                        return lines, after
        return read_chunk(path, at)
    except FileNotFoundError:  # In the middle of a rotation.
        return [], at


def read_chunk(path: Path, at: Position) -> tuple[list[bytes], Position]:
    with path.open("rb") as file:
        fd = file.fileno()
        start = at.byte if position(fd, at.byte) == at else 0
        data = os.pread(fd, CHUNK_BYTES, start)
        if b"\n" in data or not (len(data) == CHUNK_BYTES or is_quiet(path)):
            data = data[: data.rfind(b"\n") + 1]
        lines = data.removesuffix(b"\n").split(b"\n") if data else []
        return [line.removesuffix(b"\r") for line in lines], position(fd, start + len(data))


def position(fd: int, byte: int) -> Position:
    size = min(byte, 1024)
    return Position(os.fstat(fd).st_ino, byte, zlib.crc32(os.pread(fd, size, byte - size)))


def is_continued(path: Path, at: Position) -> bool:
    """Whether this is the file of that position, and not another that has inherited its inode."""
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return position(file.fileno(), at.byte) == at and not file.read(8).startswith(NOT_TEXT)


def is_quiet(path: Path) -> bool:
    return abs(time.time() - path.stat().st_mtime) > QUIET_SECONDS
