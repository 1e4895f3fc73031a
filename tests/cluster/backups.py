"""Restores a backup into a cluster, and compares the data."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from client.ports import free_ports
from tests.cluster.local import LocalCluster, launched

DEBUG = ("enable-debug-command=yes",)


def digest(cluster: LocalCluster) -> int:
    """Equal for clusters with the same data, whatever their shards."""
    total = 0
    for address in cluster.primaries():
        total += int(cluster.node(address.port).execute_command("DEBUG", "DIGEST"), 16)
    return total % (1 << 64)


@contextmanager
def restored(
    directory: Path, *words: str, shards: int, replicas: int = 0, restore: Path | None = None
) -> Iterator[LocalCluster]:
    """A new cluster, with the data of a backup when `restore` says so."""
    ports = free_ports(shards * (1 + replicas) + 1)
    cluster = LocalCluster(directory, ports[0], ports[-1], shards, replicas)
    shape = ["--shards", str(shards), "--replicas", str(replicas), "--port", str(cluster.port)]
    shape += ["--router-port", str(cluster.router_port), "--set", *DEBUG]
    source = [] if restore is None else ["--restore", str(restore)]
    with launched(directory, "--fork", *shape, *source, *words), closing(cluster):
        yield cluster
