"""Disks that fail on request: a real tmpfs that fills up, and system calls that fail (faulty_disk.c)."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from tests.support.tmpfs import mount_tmpfs, unmount_tmpfs

FAULTS = ("full", "short", "eio", "fsync")


@contextmanager
def small_disk(directory: Path, size="4m") -> Iterator[Path]:
    """Mounts a tmpfs, or skips the test."""
    try:
        mount_tmpfs(directory, f"size={size}")
    except subprocess.CalledProcessError:
        pytest.skip("mounting a tmpfs needs root")

    try:
        yield directory.resolve()
    finally:
        unmount_tmpfs(directory)


def fill(directory: Path) -> Path:
    """Takes all free space; returns the file that holds it."""
    path = directory / "ballast"
    with path.open("ab", buffering=0) as file, suppress(OSError):
        while True:
            file.write(bytes(4096))
    return path


class BadDisk:
    """`environment` is for the processes that write below `directory`."""

    def __init__(self, directory: Path, fault: str) -> None:
        self.directory, self.fault = directory, fault
        self._control = directory.parent / "fault"
        self.environment = {}
        if fault != "full":
            library = directory.parent / "faulty_disk.so"
            source = Path(__file__).with_name("faulty_disk.c")
            subprocess.run(["cc", "-std=gnu23", "-shared", "-fPIC", "-o", library, source], check=True)
            self.environment = {
                "LD_PRELOAD": str(library),
                "FAULTY_DIRECTORY": str(directory),
                "FAULTY_CONTROL": str(self._control),
            }

    def has_held_a_flush(self) -> bool:
        return self._control.with_suffix(".held").is_symlink()

    @contextmanager
    def failing(self) -> Iterator[None]:
        if self.fault == "full":
            cause = fill(self.directory)
        else:
            cause = self._control
            cause.symlink_to(self.fault)
        try:
            yield
        finally:
            cause.unlink()


@contextmanager
def bad_disk(parent: Path, fault: str) -> Iterator[BadDisk]:
    if fault == "full":
        with small_disk(parent / "disk") as directory:
            yield BadDisk(directory, fault)
    else:
        (parent / "disk").mkdir()
        yield BadDisk(parent / "disk", fault)
