"""How long clients wait while `grapevine database` changes the kind of a database."""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import trio

from chaos.launching import grapevine, launched
from client.call import call_ok, connect
from client.errors import Failed
from client.ports import free_ports
from client.topology import Address

BATCH: Final = 10_000
FILL: Final = "for i = ARGV[1], ARGV[2] do redis.call('set', 'key:' .. i, string.rep('v', 32)) end"
PATIENCE_MS: Final = 120_000


def main(words: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="grapevine bench kind-pause", description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000, help="with values of 32 bytes")
    parser.add_argument("--set", action="append", default=[], metavar="NAME=VALUE", help="for the cluster")
    options = parser.parse_args(words)
    ports = free_ports(7)
    cluster = [f"--port={ports[0]}", f"--router-port={ports[6]}", "--shards=3", "--router-mode=proxy"]
    cluster += (f"--set={each}" for each in ("save=", "spread-databases=none", *options.set))
    with tempfile.TemporaryDirectory() as directory, launched(Path(directory), cluster):
        trio.run(_measure, Address("127.0.0.1", ports[6]), options.keys)
    return 0


async def _measure(proxy: Address, keys: int) -> None:
    for first in range(0, keys, BATCH):
        await call_ok(proxy, "EVAL", FILL, 0, first + 1, min(first + BATCH, keys), timeout_ms=PATIENCE_MS)
    for kind in ("spread", "whole"):
        longest_s = [0.0, 0.0]
        async with trio.open_nursery() as nursery:
            for number in (0, 1):
                nursery.start_soon(_write, proxy, number, longest_s)
            command = ["database", kind, "0", "--yes", f"--port={proxy.port}"]
            await trio.to_thread.run_sync(grapevine, command)
            nursery.cancel_scope.cancel()
        if (found := await call_ok(proxy, "DBSIZE")) != keys + 1:
            raise Failed(f"{found!r} keys are left of {keys + 1}")
        print(
            f"== {kind}, {keys:,} keys: the longest wait was {longest_s[0]:.2f} s in that database, and"
            f" {longest_s[1]:.2f} s in another; load average {os.getloadavg()[0]:.1f}",
            flush=True,
        )


async def _write(proxy: Address, number: int, longest_s: list[float]) -> None:
    """About a hundred writes a second."""
    async with connect(proxy, PATIENCE_MS) as client:
        await client.request("SELECT", number)
        while True:
            began = trio.current_time()
            if not isinstance(reply := await client.request("INCR", "count"), int):
                raise Failed(f"a client of database {number} got {reply!r}")
            longest_s[number] = max(longest_s[number], trio.current_time() - began)
            await trio.sleep(0.01)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
