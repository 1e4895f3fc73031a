"""A local cluster for a benchmark, by `grapevine up`."""

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from bench.harness.servers import NO_SNAPSHOTS
from chaos.launching import launched
from client.ports import free_ports

MEMBERS: Final = 6  # of the default shape


@contextmanager
def grapevine_cluster(
    directory: Path, settings: Sequence[str] = (), *, shards: int = 3, replicas: int = 1
) -> Iterator[tuple[int, float]]:
    """The port of its first node and how many seconds `grapevine up` took; ended with the block.

    Args:
        settings: of all members, `name=value`.
    Raises:
        ServerFailed: it does not come up; the text is what the launcher says.
    """
    ports = free_ports(shards * (1 + replicas) + 1)  # the last is the router's
    first, router = ports[0], ports[-1]
    words = ["--port", str(first), "--router-port", str(router)]
    words += ["--shards", str(shards), "--replicas", str(replicas), NO_SNAPSHOTS]
    words += [word for setting in settings for word in ("--set", setting)]
    began = time.monotonic()
    with launched(directory, words):
        yield first, time.monotonic() - began
