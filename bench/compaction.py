"""Resident memory of a cache that has been full for long: `grapevine bench compaction`.

    drift     value sizes change six times while a twentieth of each phase's keys stays in use
    deletes   nine of ten keys are deleted at random
    cost      processor time per request with nothing to compact, and latency while there is

Redis 8 runs beside it with `activedefrag yes`, from 10 MB and with at least a tenth of a core. Resident
memory is what exceeds the empty process. The peak is the kernel's own, so no moment is missed.
"""

import argparse
import random
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import islice
from pathlib import Path
from typing import Final

from bench.harness.client import Client, CommandRefused
from bench.harness.load import LoadFailed
from bench.harness.measure import cpu_ns, peak_resident_bytes, reset_peak_resident, resident_bytes
from bench.harness.probe import Probe
from bench.harness.result_files import write_figures
from bench.harness.servers import Kind, Server, grapevine_kind, redis_kind, running
from chaos.launching import ServerFailed
from client.resp import encode_command

SIZES_BYTES: Final = (60, 150, 300, 520, 900, 1_500, 2_600)
ELEMENTS: Final = 8
KEPT_EVERY: Final = 20
READS_PER_PHASE: Final = 8
BATCH_BYTES: Final = 256 << 10
TARGET: Final = 1.15
WAIT_S_PER_GB: Final = 120
REDIS_SETTINGS: Final = "activedefrag yes active-defrag-ignore-bytes 10mb active-defrag-cycle-min 10"
KEY: Final = b"key:%012d"
MARK: Final = b"#" * 16  # stands for the key in a template


def _elements(size_bytes: int, before: Callable[[int], Sequence[bytes]]) -> list[bytes]:
    return [word for n in range(ELEMENTS) for word in (*before(n), (b"e%d" % n).ljust(size_bytes, b"v"))]


# The command that stores a key whose value or elements have this size.
SHAPES: Final[dict[str, Callable[[int], bytes]]] = {
    "strings": lambda size: encode_command(b"SET", MARK, b"v" * size),
    "large-strings": lambda size: encode_command(b"SET", MARK, b"v" * size * 100),
    "hashes": lambda size: encode_command(b"HSET", MARK, *_elements(size, lambda n: (b"f%d" % n,))),
    "sorted-sets": lambda size: encode_command(b"ZADD", MARK, *_elements(size, lambda n: (b"%d" % n,))),
    "lists": lambda size: encode_command(b"RPUSH", MARK, *_elements(size, lambda _: ())),
    "json": lambda size: encode_command(
        b"JSON.SET", MARK, b"$", b'{"id":1,"text":"%b"}' % (b"v" * size * ELEMENTS)
    ),
}


def _send(client: Client, template: bytes, numbers: Iterable[int], *, may_refuse: bool = False) -> None:
    template, left = template.replace(MARK, KEY), iter(numbers)
    while batch := [template % number for number in islice(left, BATCH_BYTES // len(template) + 1)]:
        for reply in client.lines(batch):
            if reply.startswith(b"-") and not (may_refuse and reply.startswith(b"-OOM")):
                raise CommandRefused(reply[1:].decode().strip())


def _set(client: Client, settings: str) -> None:
    client.ask([encode_command(b"CONFIG", b"SET", *settings.encode().split())])


def _info(client: Client, name: str) -> int:
    return int(client.info("memory")[name])


@contextmanager
def _started(kind: Kind) -> Iterator[tuple[Server, Client]]:
    with (
        tempfile.TemporaryDirectory(prefix="grapevine-compaction-") as directory,
        running(kind, Path(directory)) as server,
        Client(server.port) as client,
    ):
        if kind.name == "redis":
            _set(client, REDIS_SETTINGS)
        yield server, client


def drift(kind: Kind, shape: str, limit_bytes: int) -> list[float] | None:
    """The peak of each phase, in units of maxmemory. None: the server lacks this type."""
    with _started(kind) as (server, client):
        if client.lines([SHAPES[shape](1)])[0].startswith(b"-"):
            return None
        _set(client, f"maxmemory {limit_bytes} maxmemory-policy allkeys-lfu")
        empty_bytes, first, peaks = resident_bytes(server.pid), 0, []
        kept: list[int] = []
        for size_bytes in SIZES_BYTES:
            template = SHAPES[shape](size_bytes)
            count = limit_bytes // len(template) // READS_PER_PHASE + 1
            reset_peak_resident(server.pid)
            for _ in range(READS_PER_PHASE + 2):  # a quarter more than fits
                # Redis refuses a few writes although its policy could evict.
                _send(client, template, range(first, first + count), may_refuse=kind.name == "redis")
                kept += range(first, first + count, KEPT_EVERY)
                _send(client, encode_command(b"TOUCH", MARK), kept)
                first += count
            peaks.append((peak_resident_bytes(server.pid) - empty_bytes) / limit_bytes)
        return peaks


def _thin_out(client: Client, size_bytes: int) -> int:
    """Stores so many bytes, deletes nine of ten keys, and returns how many there were."""
    count = size_bytes // 256
    _send(client, encode_command(b"SET", MARK, b"v" * 216), range(count))
    _send(client, encode_command(b"DEL", MARK), random.Random(1).sample(range(count), count * 9 // 10))
    return count


def deletes(kind: Kind, size_bytes: int) -> dict[str, float]:
    """Resident memory per byte of data, once it meets the target or the wait ends; and how long that took."""
    with _started(kind) as (server, client):
        empty_bytes, empty_used_bytes = resident_bytes(server.pid), _info(client, "used_memory")
        _thin_out(client, size_bytes)
        began_s, data_bytes = time.monotonic(), _info(client, "used_memory") - empty_used_bytes
        while True:
            ratio = (resident_bytes(server.pid) - empty_bytes) / data_bytes
            s_per_gb = (time.monotonic() - began_s) * (1 << 30) / size_bytes
            if ratio <= TARGET or s_per_gb > WAIT_S_PER_GB:
                return {"resident_per_data": ratio, "s_per_gb": s_per_gb}
            time.sleep(0.02)


def cost(kind: Kind, size_bytes: int, probe: Probe) -> dict[str, float]:
    """Requests with `activedefrag` on, divided by the same with it off."""
    took_ns: dict[str, list[int]] = {"yes": [], "no": []}
    with _started(kind) as (server, client):
        probe.run(server.port, keys=50_000, fill=True, pipeline=16)
        for setting in ("yes", "no") * 7:
            _set(client, f"activedefrag {setting}")
            before_ns = cpu_ns(server.pid)
            probe.run(server.port, keys=50_000, sets=50, pipeline=16, count=size_bytes // 1000)
            took_ns[setting].append(cpu_ns(server.pid) - before_ns)
        client.ask([encode_command(b"FLUSHALL")])
        count = _thin_out(client, size_bytes)
        with probe.start(server.port, keys=count, sets=0, connections=1, rate=0) as load:
            time.sleep(1)
            load.end_phase("warming")
            time.sleep(1)
            quiet = load.end_phase("quiet")
            wasted_bytes, began_s = _info(client, "allocator_frag_bytes"), time.monotonic()
            _set(client, "activedefrag yes")
            while (
                _info(client, "allocator_frag_bytes") > wasted_bytes // 5 and time.monotonic() < began_s + 30
            ):
                time.sleep(0.25)
            compacting = load.end_phase("compacting")
    return {
        "processor_time_on_to_off": statistics.median(took_ns["yes"]) / statistics.median(took_ns["no"]),
        "quiet_p999_us": quiet.gets.percentiles_us["99.9"],
        "compacting_p999_us": compacting.gets.percentiles_us["99.9"],
    }


def _measure(kind: Kind, part: str, size_bytes: int) -> list[float] | dict[str, float] | None:
    if part == "deletes":
        return deletes(kind, 5 * size_bytes)
    if part == "cost":
        with tempfile.TemporaryDirectory(prefix="grapevine-probe-") as directory:
            return cost(kind, 5 * size_bytes, Probe(Path(directory)))
    return drift(kind, part, size_bytes)


def _line(found: list[float] | dict[str, float] | None) -> str:
    if isinstance(found, dict):
        return ", ".join(f"{name} {value:.3f}" for name, value in found.items())
    return "lacks this type" if found is None else " ".join(f"{peak:.2f}" for peak in found)


def main(words: Sequence[str] | None = None) -> int:
    parts = [*SHAPES, "deletes", "cost"]
    parser = argparse.ArgumentParser(
        prog="grapevine bench compaction", description=__doc__.partition("\n")[0]
    )
    parser.add_argument("parts", nargs="*", metavar="part", help=f"of {', '.join(parts)}; default: all")
    parser.add_argument("--mb", type=int, default=100, help="maxmemory; deletes and cost store 5 x as much")
    parser.add_argument("--alone", action="store_true", help="without Redis")
    parser.add_argument("--json", type=Path, help="where to write the figures")
    options = parser.parse_args(words)
    if unknown := [part for part in options.parts if part not in parts]:
        parser.error(f"no part {unknown[0]!r} (choose from {', '.join(parts)})")
    peer = None if options.alone else redis_kind("redis-server-8")
    if peer is None and not options.alone:
        print("redis-server-8 is not on the PATH: measuring Grapevine alone", file=sys.stderr)
    kinds = [kind for kind in (grapevine_kind(), peer) if kind is not None]
    figures: dict[str, dict[str, object]] = {}
    try:
        for part in options.parts or parts:
            for kind in kinds:
                found = _measure(kind, part, options.mb << 20)
                figures.setdefault(part, {})[kind.name] = found
                print(f"{part:14} {kind.name:10} {_line(found)}", flush=True)
    except (ServerFailed, CommandRefused, LoadFailed) as failure:
        print(failure, file=sys.stderr)
        return 1
    if options.json is not None:
        write_figures(options.json, figures, kinds)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
