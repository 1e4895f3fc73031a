"""The largest clusters in the simulator, and the load of their voters beside what a real core can take.

    grapevine bench largest --shapes 250x1,500x0

A topology is shards x replicas. Each forms, gains its last shard and restarts. One with replicas then loses a
zone. The times are virtual, and do not depend on this machine.
"""

from __future__ import annotations

import argparse
import gc
import logging
import socket
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from random import Random
from typing import Final

import trio

from chaos.sim.checkers import Violation
from chaos.sim.largest import LargeCluster
from client.ports import BUS_OFFSET, free_port
from gossip.config import GossipConfig
from gossip.messages import Codec, Envelope, LeaseRequest, MemberRecord, Meta, RegisterNews, Vitals
from gossip.service import SelfMeta, Service
from gossip.shape import Shape
from gossip.topology import ShardView, shard_register

HOST: Final = "127.0.0.1"
PRIMARIES: Final = 500
BATCH: Final = 10  # requests that arrive together, as at a voter that is busy but keeps up
ROUNDS: Final = 10


async def lease_requests_per_s(directory: Path) -> float:
    """How many lease requests of 500 primaries a real voter answers in a second of processor time."""
    port = free_port()
    me = SelfMeta(HOST, port, bus_port=port + BUS_OFFSET)
    voter = Service(GossipConfig(), me, directory, Random(0))

    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as primaries:
        primaries.bind((HOST, 0))
        primaries.setblocking(False)
        ids = _introduce_primaries(voter, primaries.getsockname()[1])
        requests = [_request(voter, each, number) for number in range(1, ROUNDS + 1) for each in ids]

        async with trio.open_nursery() as nursery:
            await nursery.start(voter.run)
            used_s = 0.0
            for first in range(0, len(requests), BATCH):
                for request in requests[first : first + BATCH]:
                    primaries.sendto(request, (HOST, voter.bus_port))
                used_s += await _answering_s(voter, first + BATCH)
            nursery.cancel_scope.cancel()
    return len(requests) / used_s


def _introduce_primaries(voter: Service, bus_port: int) -> list[str]:
    """Tells the voter of PRIMARIES members at one address, each with a shard of its own id."""
    ids = [f"{number:040x}" for number in range(1, PRIMARIES + 1)]
    records = [
        MemberRecord("alive", each, 1, Meta(HOST, 1, bus_port, "node", "", each, 0, ""), 0) for each in ids
    ]
    shards = [
        RegisterNews(shard_register(each), 1, ShardView(each, each, (each,), 1).to_data()) for each in ids
    ]
    voter.core.take(ids[0], tuple(records), tuple(shards), voter.now_ms())
    return ids


def _request(voter: Service, primary: str, number: int) -> bytes:
    request = LeaseRequest(primary, 1, number, voter.config.lease_ms, number - 1)
    return Codec(voter.cluster_id).encode(Envelope(primary, Vitals(1, 0, 1, 0), request))


async def _answering_s(voter: Service, count: int) -> float:
    """The processor time until the voter has got `count` datagrams in all, and answered them."""
    began_s = time.thread_time()
    while voter.statistics().datagrams_in < count:  # it runs in this thread, at the next pass
        await trio.lowlevel.checkpoint()
    return time.thread_time() - began_s


def _shape(text: str) -> Shape:
    shards, _, replicas = text.partition("x")
    if not (shards.isdecimal() and 4 <= int(shards) <= PRIMARIES and replicas in ("0", "1")):
        raise argparse.ArgumentTypeError(f"{text}: write 4 to {PRIMARIES} shards, x, and 0 or 1 replica")
    return Shape(int(shards), int(replicas))


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="grapevine bench largest", description=__doc__)
    parser.add_argument(
        "--shapes",
        default="250x1,500x0",
        type=lambda text: [_shape(each) for each in text.split(",")],
        help="separated by commas",
    )
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args(words)

    with tempfile.TemporaryDirectory() as directory:
        capacity = trio.run(lease_requests_per_s, Path(directory))
    print(f"a real voter answers {capacity:,.0f} lease requests in a second of processor time", flush=True)

    logging.disable(logging.WARNING)
    gc.disable()  # its passes over 500 members would take most of the time
    for shape in options.shapes:
        try:
            for step in LargeCluster(shape, options.seed).routine():
                load = step.voter_datagrams_per_s
                print(
                    f"{shape}: {step.name}: {step.took_ms / 1000:.1f} s, {step.failovers} new terms;"
                    f" a voter gets up to {load:,} datagrams a second, {load / capacity:.0%} of that",
                    flush=True,
                )
        except Violation as violation:
            print(f"{shape}: {violation}")
            return 1
        gc.collect()
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
