"""A member's machine: the failure domain within its zone."""

from typing import Final

UNKNOWN_MACHINE: Final = "unknown"
"""The name that a member gives if its address says nothing about its machine, as in a container."""


def machine_of(name: str, host: str) -> str:
    """The machine of a member with this parameter `machine`. Without a name, its address stands for it."""
    return host if name in ("", UNKNOWN_MACHINE) else name
