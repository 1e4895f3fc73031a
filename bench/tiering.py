"""Data tiering beside memcached's extstore and fio, on the same disk.

grapevine bench tiering [--dir DIR] [--ram-mb 100] [--seconds 3] [--rounds 3]

Keys have 16 bytes and values 1,000. The data is ten times the RAM. extstore reads through the page cache, so
its file is dropped from that cache every 20 ms.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import median
from typing import Final

from bench.harness.client import Client, CommandRefused
from bench.harness.load import LoadFailed
from bench.harness.measure import cpu_ns
from bench.harness.probe import Phase, Probe
from bench.harness.servers import Kind, Server, grapevine_kind, memcached_kind, running
from chaos.launching import ServerFailed
from client.resp import encode_command

MB: Final = 1 << 20
VALUE_BYTES: Final = 1000
DATA_PER_RAM: Final = 10
HOT_PARTS: Final = 100  # one key in so many is hot
THREADS: Final = 16  # as many as a node's readers
PAIRS_PER_ROUND: Final = 7  # one pair of loads differs by up to a quarter
LOAD_S_MIN: Final = 0.2  # the load generator needs a moment to start
RATE_PER_S: Final = 5000
DROP_CACHE_S: Final = 0.02
FIO_START_S: Final = 0.5
EXTSTORE_FILL_KEYS: Final = 10_000
EXTSTORE_FILL_S: Final = 0.1  # extstore evicts if writes come faster than it moves them out


@dataclass(frozen=True, slots=True)
class Setup:
    directory: Path
    probe: Probe
    ram_mb: int
    seconds: float
    rounds: int

    @property
    def keys(self) -> int:
        return self.ram_mb * MB * DATA_PER_RAM // VALUE_BYTES

    def load(self, server: Server, **options: int | str | bool) -> tuple[Phase, float]:
        """A load of `seconds`, and the server's processor time per request in us."""
        before_ns = cpu_ns(server.pid)
        with self.probe.start(server.port, seed=time.monotonic_ns() % (1 << 31), **options) as load:
            while True:
                time.sleep(self.seconds)
                phase = load.end_phase("load")
                if phase.requests:  # a busy machine may not run the load at all in a short phase
                    break
        return phase, (cpu_ns(server.pid) - before_ns) / 1000 / phase.requests


def _with(kind: Kind, *words: str) -> Kind:
    return replace(kind, argv=lambda port, home: [*kind.argv(port, home), *words])


def _tiered(ram_mb: int, disk_mb: int) -> Kind:
    settings = "tiering-dir=tier", f"maxmemory={ram_mb}mb", f"tiering-max-bytes={disk_mb}mb"
    return _with(grapevine_kind(), *(f"--set={each}" for each in settings))


def _fill(setup: Setup, server: Server, keys: int, **options: int | str) -> Phase:
    return setup.probe.run(
        server.port,
        fill=True,
        sets=100,
        keys=keys,
        value_bytes=VALUE_BYTES,
        connections=4,
        pipeline=16,
        **options,
    )


def _counters(server: Server) -> dict[str, str]:
    with Client(server.port) as client:
        return client.info("tiering")


def disk_reads(setup: Setup, threads: int, *options: str) -> tuple[float, float] | None:
    """Random direct reads of 1,536 bytes by fio: their number per second and mean us. None without fio."""
    if shutil.which("fio") is None:
        return None
    words = [
        "fio", "--name=reads", f"--filename={setup.directory / 'fio'}", f"--size={setup.keys * VALUE_BYTES}",
        "--rw=randread", "--bs=1536", "--direct=1", "--ioengine=psync", "--thread", f"--numjobs={threads}",
        f"--runtime={round(setup.seconds * 1000)}ms", "--time_based", "--group_reporting", "--randrepeat=0",
        "--norandommap", "--output-format=json", *options,
    ]  # fmt: skip
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    if done.returncode:
        raise LoadFailed(f"fio: {done.stderr.strip()}")
    reads = json.loads(done.stdout)["jobs"][0]["read"]
    return reads["iops"], reads["lat_ns"]["mean"] / 1000


@contextmanager
def _uncached(path: Path) -> Iterator[None]:
    stop = threading.Event()

    def drop(fd: int) -> None:
        while not stop.wait(DROP_CACHE_S):
            os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)

    with path.open("rb") as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        thread = threading.Thread(target=drop, args=(file.fileno(),))
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()


@contextmanager
def extstore(setup: Setup) -> Iterator[Server | None]:
    """A filled memcached with extstore; None if memcached is not installed."""
    kind = memcached_kind()
    if kind is None:
        yield None
        return
    disk_mb = max(setup.ram_mb * DATA_PER_RAM * 2, 1024)
    options = f"ext_path={setup.directory / 'extstore'}:{disk_mb}m,ext_threads={THREADS},ext_item_age=0"
    # It needs about 100 bytes of RAM for each cold key, which is all of a node's RAM here.
    kind = _with(kind, "-m", str(max(2 * setup.ram_mb, 64)), "-o", f"{options},ext_max_sleep=1000")
    with running(kind, setup.directory / "memcached") as server:
        for first in range(0, setup.keys, EXTSTORE_FILL_KEYS):
            count = min(EXTSTORE_FILL_KEYS, setup.keys - first)
            _fill(setup, server, count, protocol="memcached", first_key=first)
            time.sleep(EXTSTORE_FILL_S)
        yield server


def cold_reads(setup: Setup, ours: Server) -> Iterator[str]:
    """GETs of random keys. The disk serves about nineteen of twenty."""
    with extstore(setup) as theirs:
        for connections in (1, 50):
            found: dict[str, list[tuple[float, ...]]] = {}
            for _ in range(setup.rounds):
                if reads := disk_reads(setup, min(connections, THREADS)):
                    found.setdefault("fio", []).append(reads)
                for server, protocol in ((ours, "resp"), (theirs, "memcached-get")):
                    if server is None:
                        continue
                    with ExitStack() as stack:
                        if server is theirs:
                            stack.enter_context(_uncached(setup.directory / "extstore"))
                        phase, cpu_us = setup.load(
                            server, connections=connections, keys=setup.keys, protocol=protocol
                        )
                    misses = 100 * phase.gets.misses / phase.requests
                    found.setdefault(server.name, []).append(
                        (phase.requests / phase.seconds, phase.gets.mean_us, cpu_us, misses)
                    )
            for name, rounds in found.items():
                rate, mean_us, *rest = (median(each) for each in zip(*rounds, strict=True))
                more = f", {rest[0]:.1f} us of CPU, {rest[1]:.1f} % misses" if rest else ""
                yield f"cold reads by {connections}, {name}: {rate:,.0f}/s, mean {mean_us:.0f} us{more}"


def hot_reads(setup: Setup, ours: Server) -> Iterator[str]:
    """GETs of keys in RAM: their cost and latency beside a node without tiering."""
    hot = setup.keys // HOT_PARTS
    with running(grapevine_kind(), setup.directory / "plain") as plain:
        _fill(setup, plain, setup.keys)
        _fill(setup, ours, hot)
        short = replace(setup, seconds=max(setup.seconds / PAIRS_PER_ROUND, LOAD_S_MIN))
        for pipeline in (1, 16):
            ratios = [
                short.load(ours, keys=hot, pipeline=pipeline)[1]
                / short.load(plain, keys=hot, pipeline=pipeline)[1]
                for _ in range(setup.rounds * PAIRS_PER_ROUND)
            ]
            yield f"hot reads, pipeline {pipeline}: {median(ratios):.2f} times the CPU without tiering"
        yield from hot_latency(setup, ours, plain)


def hot_latency(setup: Setup, ours: Server, plain: Server) -> Iterator[str]:
    """The p99 of hot GETs. Reads of a virtual disk can pause the whole machine, so fio makes as many beside
    the node without tiering."""
    hot = setup.keys // HOT_PARTS

    def p99_us(server: Server) -> float:
        return setup.load(server, keys=hot, rate=RATE_PER_S)[0].gets.percentiles_us["99"]

    def busy_p99_us(server: Server) -> float:
        with setup.probe.start(
            server.port, keys=setup.keys - hot, first_key=hot, rate=RATE_PER_S, sets=50,
            value_bytes=VALUE_BYTES, seed=time.monotonic_ns() % (1 << 31),
        ):  # fmt: skip
            return p99_us(server)

    quiet, busy, control = [], [], []
    for _ in range(setup.rounds):
        quiet.append(p99_us(ours))
        busy.append(busy_p99_us(ours))
        with ThreadPoolExecutor(1) as pool:
            longer = replace(setup, seconds=setup.seconds + 2 * FIO_START_S)
            reads = pool.submit(disk_reads, longer, 1, f"--rate_iops={RATE_PER_S // 2}")
            time.sleep(FIO_START_S)
            found_us = busy_p99_us(plain)
            if reads.result():
                control.append(found_us)
    yield f"hot reads, p99: {median(quiet):.0f} us alone, {median(busy):.0f} us beside cold reads and writes"
    if control:
        yield f"hot reads, p99: {median(control):.0f} us without tiering, beside that load and fio's reads"


def key_bytes(ours: Server) -> float:
    """The RAM of a key, with every value on disk."""
    with Client(ours.port) as client:
        client.ask([encode_command("CONFIG", "SET", "debug-tiering", "yes"), encode_command("PING")])
        return int(client.info("memory")["used_memory_dataset"]) / client.integer(b"DBSIZE")


def write_amplification(setup: Setup) -> float:
    """Bytes written per byte spilled, under random overwrites in a file that is half full."""
    small = replace(setup, ram_mb=max(setup.ram_mb // 8, 4))
    with running(_tiered(small.ram_mb, 2 * small.ram_mb * DATA_PER_RAM), setup.directory / "small") as server:
        _fill(small, server, small.keys)
        counts = []
        for seed in (1, 2):  # the first round fills the file
            setup.probe.run(
                server.port, keys=small.keys, sets=100, value_bytes=VALUE_BYTES, pipeline=16,
                count=3 * small.keys, seed=seed,
            )  # fmt: skip
            counts.append(_counters(server))
    written, spilled = (
        int(counts[1][name]) - int(counts[0][name])
        for name in ("tiering_written_bytes", "tiering_spilled_bytes")
    )
    return written / spilled


def measure(setup: Setup) -> Iterator[str]:
    """The lines of the report."""
    with running(_tiered(setup.ram_mb, 2 * setup.ram_mb * DATA_PER_RAM), setup.directory / "ours") as ours:
        filled = _fill(setup, ours, setup.keys)
        yield f"{setup.keys:,} keys in {setup.ram_mb} MB, set at {filled.requests / filled.seconds:,.0f}/s"
        yield from cold_reads(setup, ours)
        yield from hot_reads(setup, ours)
        yield f"RAM for a cold key: {key_bytes(ours):.1f} bytes"
    yield f"bytes written per byte spilled, half full: {write_amplification(setup):.2f}"


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="grapevine bench tiering", description=__doc__.partition("\n")[0])
    parser.add_argument(
        "--dir", type=Path, help="a directory on the disk to measure (default: the temporary one)"
    )
    parser.add_argument("--ram-mb", type=int, default=100, help="maxmemory (default: 100)")
    parser.add_argument("--seconds", type=float, default=3, help="the length of each load (default: 3)")
    parser.add_argument("--rounds", type=int, default=3, help="the median of so many (default: 3)")
    options = parser.parse_args(words)
    try:
        with tempfile.TemporaryDirectory(dir=options.dir) as name:
            directory = Path(name).resolve()
            for line in measure(
                Setup(directory, Probe(directory), options.ram_mb, options.seconds, options.rounds)
            ):
                print(line, flush=True)
    except (CommandRefused, LoadFailed, OSError, ServerFailed) as error:
        print(f"grapevine bench tiering: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
