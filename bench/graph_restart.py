"""`grapevine bench graph_restart`: what a restart costs a node that has an HNSW index.

It links seeded random vectors, saves a snapshot, and starts a node from it. Times are processor time until
the node is idle. That of the restart includes starting the process and loading the keys.
"""

import argparse
import struct
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from random import Random
from typing import Final

from bench.harness.client import Client, CommandRefused
from bench.harness.result_files import write_figures
from bench.harness.servers import Kind, grapevine_kind, running
from chaos.launching import ServerFailed
from client.resp import encode_command

DIMENSIONS: Final = 128
FREE_DIMENSIONS: Final = 16  # the others repeat them: embeddings, too, vary in few directions
BATCH: Final = 500
POLL_S: Final = 1.0
IDLE_SHARE: Final = 0.01  # of a processor. On a busy machine, background work gets little more
CREATE: Final = b"FT.CREATE i SCHEMA v VECTOR HNSW 6 TYPE FLOAT32 DIM %d DISTANCE_METRIC L2" % DIMENSIONS
_VECTOR: Final = struct.Struct(f"<{FREE_DIMENSIONS}f")


def _vector(random: Random) -> bytes:
    return _VECTOR.pack(*random.randbytes(FREE_DIMENSIONS)) * (DIMENSIONS // FREE_DIMENSIONS)


def _busy_s(client: Client) -> float:
    """Waits until the node is idle, and returns its processor time since its start."""
    before_s = -1.0
    while True:
        info = client.info("cpu")
        used_s = float(info["used_cpu_sys"]) + float(info["used_cpu_user"])
        if used_s - before_s < IDLE_SHARE * POLL_S:
            return before_s
        before_s = used_s
        time.sleep(POLL_S)


def _measure(kind: Kind, count: int, directory: Path) -> dict[str, float]:
    random = Random(1)
    with running(kind, directory) as server, Client(server.port) as client:
        for first in range(0, count, BATCH):
            numbers = range(first, min(first + BATCH, count))
            client.ask([encode_command(b"HSET", b"%d" % each, b"v", _vector(random)) for each in numbers])
        began_s = _busy_s(client)
        client.ask([encode_command(*CREATE.split())])
        linking_s = _busy_s(client) - began_s
        client.ask([encode_command(b"SAVE")])
    with running(kind, directory) as server, Client(server.port) as client:
        restart_s = _busy_s(client)
        indexed = int(client.info("search").get("search_total_indexed_documents", 0))
    if indexed != count:
        raise ServerFailed(f"the index has {indexed} of {count} vectors after the restart")
    return {"count": count, "linking_s": linking_s, "restart_s": restart_s}


def main(words: Sequence[str] | None = None) -> int:
    """Measures and prints; returns the exit status."""
    parser = argparse.ArgumentParser(
        prog="grapevine bench graph_restart", description="The restart of a node with an HNSW index."
    )
    parser.add_argument("--count", type=int, default=100_000, help="vectors (default: %(default)s)")
    parser.add_argument("--out", type=Path, metavar="FILE", help="also write the results as JSON")
    options, kind = parser.parse_args(words), grapevine_kind()
    if options.count < 1:
        parser.error("--count must be at least 1")
    try:
        with tempfile.TemporaryDirectory(prefix="grapevine-bench-") as directory:
            figures = _measure(kind, options.count, Path(directory))
    except (ServerFailed, CommandRefused, OSError) as error:
        print(f"{parser.prog}: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    print(f"{options.count:,} vectors of {DIMENSIONS} dimensions, in processor time")
    print(f"first linking {figures['linking_s']:8.2f} s\nrestart       {figures['restart_s']:8.2f} s")
    if options.out is not None:
        write_figures(options.out, figures, [kind])
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
