"""Turns `memory-limit auto` and a percentage in `maxmemory-clients` into bytes."""

from __future__ import annotations

from typing import Final

from node.config.config import Config

CLIENTS_BYTES_MIN: Final = 128 << 10  # as in Redis: a lower limit would close the client that corrects it


def clients_limit_bytes(config: Config, memory_limit_bytes: int) -> int:
    """maxmemory-clients; 0: no limit. `memory_limit_bytes` is the base of a percentage without maxmemory."""
    value = config.integer("maxmemory-clients")
    if value < 0:
        value = -value * (config.integer("maxmemory") or memory_limit_bytes) // 100
    return value and max(value, CLIENTS_BYTES_MIN)
