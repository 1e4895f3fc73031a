"""A local cluster for a benchmark, by `grapevine up`."""

import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from bench.harness.servers import ServerFailed
from client.ports import free_ports
from deploy.local.spawn import child_environment, grapevine_argv

START_S: Final = 120.0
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
    words = ["up", "--detach", "--port", str(first), "--router-port", str(router), "--dir", str(directory)]
    words += ["--shards", str(shards), "--replicas", str(replicas)]
    words += [word for setting in settings for word in ("--set", setting)]
    began = time.monotonic()
    try:
        grapevine(words)
        yield first, time.monotonic() - began
    finally:
        grapevine(["down", "--dir", str(directory)])


def grapevine(words: Sequence[str], program: str | None = None) -> None:
    """Runs our command, or the `program` of another installation. Raises ServerFailed if it fails."""
    done = subprocess.run(
        [program, *words] if program else grapevine_argv(words),
        env=None if program else child_environment(),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=START_S,
        check=False,
    )
    if done.returncode:
        raise ServerFailed(f"grapevine {words[0]}: {(done.stderr or done.stdout).strip()}")
