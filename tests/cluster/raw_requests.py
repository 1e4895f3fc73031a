"""Raw requests to the nodes of a test cluster."""

from __future__ import annotations

import subprocess
from pathlib import Path

from client.topology import parse_fields
from tests.cluster.local import raw
from tests.support.waiting import wait_until


def words(port: int, directory: Path, *more: str) -> list[str]:
    return ["node", "--port", str(port), "--dir", str(directory), "--cluster", *more]


def answers(port: int) -> bool:
    try:
        return raw(port, "PING") == ["+PONG"]
    except OSError:
        return False


def info(port: int) -> dict[str, str]:
    """CLUSTER INFO; nothing of it while the node still reads its files."""
    done = subprocess.run(
        ["redis-cli", "-p", str(port), "CLUSTER", "INFO"],
        capture_output=True,
        text=True,
        timeout=30,
        check=True,
    )
    return parse_fields(done.stdout)


def founded(port: int, log: Path, key: str) -> str:
    """The node owns all slots and holds a key; its cluster's id."""
    wait_until(lambda: answers(port), describe=log.read_text)
    assert raw(port, "CLUSTER ADDSLOTSRANGE 0 16383") == ["+OK"]
    wait_until(lambda: info(port)["cluster_state"] == "ok", describe=log.read_text)
    assert raw(port, f"SET {key} mine") == ["+OK"]
    return info(port)["cluster_id"]
