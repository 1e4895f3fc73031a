"""The machine's memory, which limits a process outside a container."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self

MEMINFO: Final = Path("/proc/meminfo")
KERNEL_PARTS: Final = 16  # one of them is left to the kernel: page tables, sockets, the code of programs


@dataclass(frozen=True, slots=True)
class MachineLimit:
    """The share of the machine's memory that all its processes may fill. Methods raise OSError."""

    total_bytes: int
    meminfo: Path

    @classmethod
    def read(cls, meminfo: Path = MEMINFO) -> Self | None:
        """None if a sandbox hides the figures, as systemd's ProcSubset=pid does."""
        try:
            total_bytes = _field_bytes(meminfo.read_bytes(), b"MemTotal")
        except FileNotFoundError, PermissionError:
            return None
        return cls(total_bytes, meminfo) if total_bytes else None

    @property
    def limit_bytes(self) -> int:
        return self.total_bytes - self.total_bytes // KERNEL_PARTS

    def used_bytes(self) -> int:
        """The memory of all processes that the kernel can neither drop nor move into the swap space."""
        text = self.meminfo.read_bytes()
        held_bytes = _field_bytes(text, b"AnonPages") + _field_bytes(text, b"Shmem")
        return max(0, held_bytes - _field_bytes(text, b"SwapFree"))


def _field_bytes(meminfo: bytes, name: bytes) -> int:
    return int(meminfo.partition(name + b":")[2].partition(b"kB")[0] or 0) << 10
