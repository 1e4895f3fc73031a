"""A cluster that follows another one: moving in under load, and a second region behind a slow link.

grapevine bench follow [--only move|region] [--megabytes 1000] [--rate 5000] [--out FILE]

`region` needs root. Every write has a key of its own, and all acknowledged ones are read back at the end.
"""

import argparse
import json
import os
import random
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

import trio

from bench.harness.result_files import write_figures
from bench.harness.servers import grapevine_kind
from bench.harness.slow_link import Site, cut, inside, linked_sites, mend
from bench.harness.writer import now_ms, trio_writer
from chaos.checkers.gaps import longest_gap
from chaos.checkers.losses import missing_writes
from chaos.launching import ServerFailed, grapevine, launched
from chaos.workloads.writer_core import ACKNOWLEDGED, WriterCore
from client.connection import ClusterClient, WriteOutcome, WriteResult
from client.ports import free_ports
from client.resp import encode_command
from client.topology import Address
from deploy.following.follower import FollowProgress, read_progress
from deploy.following.side import Side, survey
from gossip.slots import slot_of

TICK_S: Final = 0.01
LIMIT_S: Final = 600.0
FILL_VALUE_BYTES: Final = 1000
FILL_BATCH: Final = 1000
ROUND_TRIP_MS: Final = 100
LOSS: Final = 0.01


class Cluster(NamedTuple):
    site: Site
    router: Address

    @property
    def url(self) -> str:
        return f"redis://{self.router}"

    def follow(self, *words: str) -> None:
        with inside(self.site):
            grapevine(["follow", "--url", self.url, *words])

    def progress(self) -> FollowProgress:
        with inside(self.site):
            return trio.run(read_progress, trio.run(survey, Side((self.router,))))

    def copy(self, source: Cluster, *words: str) -> float:
        """Follows it. Returns the seconds until this cluster is in sync."""
        began = time.monotonic()
        self.follow(source.url, "--replace", "--no-wait", *words)
        while not (progress := self.progress()).in_sync:
            if time.monotonic() - began > LIMIT_S:
                raise ServerFailed(f"{self.router} is not in sync: {progress.summary()}")
            time.sleep(0.25)
        return round(time.monotonic() - began, 1)

    def client(self) -> ClusterClient:
        return ClusterClient([self.router], op_timeout_ms=30_000)


@contextmanager
def running(site: Site, shards: int) -> Iterator[Cluster]:
    """A cluster with one replica per shard."""
    *ports, router = free_ports(2 * shards + 1)
    router = ports[0] if site.namespace else router  # with --host, each process has an address of its own
    words = ["--shards", str(shards), "--port", str(ports[0]), "--router-port", str(router)]
    if site.namespace:
        words += ["--host", site.host, "--set", "protected-mode=no"]
    words += ["--fork", "--set", "maxmemory=2gb"]

    def run_at_site(command: Sequence[str]) -> None:
        with inside(site):
            grapevine(command)

    with TemporaryDirectory() as directory, launched(Path(directory), words, run_at_site):
        yield Cluster(site, Address(site.host, router))


async def store(client: ClusterClient, values: dict[bytes, bytes]) -> dict[bytes, bytes]:
    """Sends one pipeline to each primary. Returns the writes that were refused."""
    batches: dict[Address | None, list[bytes]] = {}
    if not client.slots.known:
        await client.refresh()
    for key in values:
        batches.setdefault(client.slots.owner(slot_of(key)), []).append(key)
    refused: dict[bytes, bytes] = {}
    for address, keys in batches.items():
        if address is None:
            raise ServerFailed("a slot has no owner")
        node = await client.connection(address)
        replies = await node.pipeline([encode_command("SET", key, values[key]) for key in keys])
        refused |= {key: values[key] for key, reply in zip(keys, replies, strict=True) if reply != b"OK"}
    return refused


async def fill(cluster: Cluster, keys: int) -> None:
    """With values that do not compress."""
    async with cluster.client() as client:
        for first in range(0, keys, FILL_BATCH):
            batch = {b"fill:%d" % n: os.urandom(FILL_VALUE_BYTES) for n in range(first, first + FILL_BATCH)}
            if await store(client, batch):
                raise ServerFailed("the cluster refuses its data")


def entry(number: int) -> tuple[bytes, bytes]:
    """A key, and about 100 bytes of JSON."""
    token = random.Random(number).getrandbits(64)
    value = b'{"user":%d,"token":"%016x","language":"en-US","theme":"dark","cart":[],"active":true}'
    return b"session:%d" % number, value % (number, token)


class Application:
    """Writes batches at a fixed rate. After a refusal it tries the next of its `clusters`, from that site."""

    def __init__(self, clusters: Sequence[Cluster], rate: int) -> None:
        self.clusters = clusters
        self._batch = max(1, int(rate * TICK_S))
        self._core = WriterCore(every_ms=TICK_S * 1000, catch_up_ms=1000, repeats=True)

    @property
    def written(self) -> int:
        return self._core.history.outcomes.acknowledged * self._batch

    def _entries(self, number: int) -> dict[bytes, bytes]:
        return dict(map(entry, range((number - 1) * self._batch, number * self._batch)))

    @contextmanager
    def writing(self) -> Iterator[None]:
        clients = {cluster: cluster.client() for cluster in self.clusters}
        refused: dict[bytes, bytes] = {}
        turn = 0

        async def write(number: int) -> WriteResult:
            nonlocal refused, turn
            clusters = self.clusters
            cluster = clusters[turn % len(clusters)]
            with inside(cluster.site):
                refused = await store(clients[cluster], refused or self._entries(number))
            if not refused:
                return ACKNOWLEDGED
            turn += 1
            return WriteResult(WriteOutcome.UNKNOWN, f"{cluster.router} refused a part of the batch, or all")

        with trio_writer(self._core, write, clients.values(), limit_s=2 * LIMIT_S):
            yield

    def figures(self, since: float) -> dict[str, float]:
        """The rate, and the longest time without an acknowledged batch."""
        from_ms, to_ms = since * 1000, now_ms()
        batches = list(self._core.history.acknowledged(from_ms, to_ms))
        return {
            "writes_per_s": round(len(batches) * self._batch * 1000 / (to_ms - from_ms)),
            "longest_pause_ms": round(longest_gap(batches, 0, from_ms, to_ms).length_ms),
        }

    async def missing(self, cluster: Cluster) -> int:
        writes = [
            replace(batch, key=key, value=value)
            for batch in self._core.history.acknowledged()
            for key, value in self._entries(batch.number).items()
        ]
        keys = [each.key for each in writes]
        with inside(cluster.site):
            async with cluster.client() as client:
                found = await client.read_all(keys, batch=2_000, limit_ms=LIMIT_S * 1000)
        return len(missing_writes(writes, found))


def steady(follower: Cluster, writer: Application, seconds: float) -> dict[str, float]:
    """The lag of the slowest shard as the nodes report it, and the traffic of all links."""
    before, began, lags = follower.progress().links, time.monotonic(), []
    while time.monotonic() - began < seconds:
        time.sleep(0.23)  # out of step with the nodes' own polling
        lags.append(max(each.lag_ms for each in follower.progress().shards.values()))
    after, took_s = follower.progress().links, time.monotonic() - began
    figures = writer.figures(began) | {"lag_median_ms": median(lags), "lag_worst_ms": max(lags)}
    for name in ("wire_bytes", "data_bytes"):
        grown = sum(getattr(link, name) for link in after) - sum(getattr(link, name) for link in before)
        figures[f"{name}_per_s"] = round(grown / took_s)
    return figures


def move(options: argparse.Namespace) -> dict[str, object]:
    """From three shards into five, on loopback."""
    keys = options.megabytes * 1_000_000 // FILL_VALUE_BYTES
    figures: dict[str, object] = {"megabytes": options.megabytes}
    with running(Site(), 3) as old, running(Site(), 5) as new:
        trio.run(fill, old, keys)
        writer = Application([old, new], options.rate)
        with writer.writing():
            began = time.monotonic()
            figures["copy"] = {"seconds": new.copy(old), **writer.figures(began)}
            figures["steady"] = steady(new, writer, options.seconds)
            began = time.monotonic()
            new.follow("--finish", "--no-way-back")
            time.sleep(1)
            figures["switch"] = writer.figures(began)
        present = sum(each.keys for each in new.progress().shards.values())
        return figures | {
            "acknowledged": writer.written,
            "writes_missing": trio.run(writer.missing, new),
            "keys_missing": max(0, keys + writer.written - present),
        }


def region(options: argparse.Namespace, compress: str) -> dict[str, object]:
    """Three shards on each side. The first region drops off the network, and returns as the follower."""
    with (
        linked_sites(ROUND_TRIP_MS, LOSS) as sites,
        running(sites[0], 3) as first,
        running(sites[1], 3) as second,
    ):
        second.copy(first, "--compress", compress)
        writer = Application([first, second], options.rate)
        with writer.writing():
            figures: dict[str, object] = {"steady": steady(second, writer, options.seconds)}
            if compress == "no":
                return figures
            cut(first.site)
            began, writer.clusters = time.monotonic(), [second]
            second.follow("--promote")
            time.sleep(1)
            figures["time_without_writes_ms"] = writer.figures(began)["longest_pause_ms"]
        lost = trio.run(writer.missing, second)
        figures |= {"acknowledged": writer.written, "writes_lost": lost}
        mend(first.site)
        figures["return_s"] = first.copy(second)
        writer.clusters = [second, first]
        with writer.writing():
            began = time.monotonic()
            first.follow("--finish", "--no-way-back")
            time.sleep(1)
            figures["switch_back"] = writer.figures(began)
        return figures | {"writes_lost_in_switch_back": trio.run(writer.missing, first) - lost}


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="grapevine bench follow", description="Measures grapevine follow.")
    parser.add_argument("--only", choices=("move", "region"), help="run one part; region needs root")
    parser.add_argument("--megabytes", type=int, default=1000, help="of data to move (%(default)s)")
    parser.add_argument("--rate", type=int, default=5000, help="writes per second (%(default)s)")
    parser.add_argument("--seconds", type=float, default=20, help="of each lag measurement (%(default)s)")
    parser.add_argument("--out", type=Path, metavar="FILE", help="also write the figures to this JSON file")
    options = parser.parse_args(words)
    congestion = Path("/proc/sys/net/ipv4/tcp_congestion_control").read_text().strip()
    figures: dict[str, object] = {"link": {"round_trip_ms": ROUND_TRIP_MS, "loss": LOSS, "tcp": congestion}}
    for name, compress in (("move", ""), ("region", "auto"), ("region_uncompressed", "no")):
        if name.startswith(options.only or ""):
            load = os.getloadavg()[0]
            found = region(options, compress) if compress else move(options)
            figures[name] = found | {
                "load_before": round(load, 1),
                "load_after": round(os.getloadavg()[0], 1),
            }
            print(name, json.dumps(figures[name]), flush=True)
    if options.out:
        write_figures(options.out, figures, [grapevine_kind()])
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
