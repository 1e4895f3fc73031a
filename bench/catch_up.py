"""A new replica beside clients that write faster than its buffer allows: does it get in sync, at what price?

redis-benchmark SETs 4,000 bytes on 8 connections, in pipelines of 8. Two more clients send one small SET or
GET a millisecond, and note their longest wait.
"""

import argparse
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from bench.harness.client import Client, CommandRefused
from bench.harness.load import Case, arguments
from bench.harness.servers import Kind, grapevine_kind, newest_kinds, running, with_settings
from bench.harness.writer import Writer
from chaos.launching import ServerFailed
from client.resp import encode_command

VALUE_BYTES: Final = 4_000
FILL_BATCH: Final = 200
BEFORE_S: Final = 1.0
POLL_S: Final = 0.05
IN_SYNC_BYTES: Final = 8 << 20  # about what the kernel's buffers hold


@dataclass(frozen=True, slots=True)
class Sync:
    """`seconds`: until the replica was in sync; None if it never was. Rates are those of the writers."""

    seconds: float | None
    full_syncs: int
    before_mb_per_s: float
    during_mb_per_s: float
    longest_set_ms: float
    longest_get_ms: float


@contextmanager
def _loaded(port: int, keys: int) -> Iterator[None]:
    words = arguments(Case("set", 8, 8, VALUE_BYTES, keys), port, 2**31 - 1)
    with subprocess.Popen([*words, "-q"], stdout=subprocess.DEVNULL) as load:
        try:
            yield
        finally:
            load.kill()


@contextmanager
def _waits_s(port: int, *command: str) -> Iterator[list[float]]:
    waits_s: list[float] = []
    with Client(port) as client:

        def ask(_number: int) -> None:
            began_s = time.monotonic()
            client.ask([encode_command(*command)])
            waits_s.append(time.monotonic() - began_s)

        with Writer(ask, every_s=0.001):
            yield waits_s


def _received_mb(primary: Client) -> float:
    return int(primary.info("stats")["total_net_input_bytes"]) / 1e6


def _is_in_sync(primary: Client, replica: Client) -> bool:
    offset, info = int(primary.info("replication")["master_repl_offset"]), replica.info("replication")
    return info["master_link_status"] == "up" and int(info["slave_repl_offset"]) >= offset - IN_SYNC_BYTES


def measure(kind: Kind, directory: Path, data_bytes: int, limit_s: float) -> Sync:
    """Raises: CommandRefused, ServerFailed."""
    keys = data_bytes // VALUE_BYTES
    with (
        running(kind, directory / "primary") as first,
        running(kind, directory / "replica") as second,
        Client(first.port) as primary,
        Client(second.port) as replica,
    ):
        for start in range(0, keys, FILL_BATCH):
            names = (f"key:{number:012}" for number in range(start, start + FILL_BATCH))
            primary.ask([encode_command("SET", name, bytes(VALUE_BYTES)) for name in names])
        with _loaded(first.port, keys):
            filled_mb = _received_mb(primary)
            time.sleep(BEFORE_S)
            began_mb, began_s = _received_mb(primary), time.monotonic()
            with (
                _waits_s(first.port, "SET", "probe", "1") as sets,
                _waits_s(first.port, "GET", "probe") as gets,
            ):
                replica.ask([encode_command("REPLICAOF", "127.0.0.1", first.port)])
                while not (in_sync := _is_in_sync(primary, replica)) and time.monotonic() < began_s + limit_s:
                    time.sleep(POLL_S)
            passed_s, during_mb = time.monotonic() - began_s, _received_mb(primary) - began_mb
        return Sync(
            passed_s if in_sync else None, int(primary.info("stats")["sync_full"]),
            (began_mb - filled_mb) / BEFORE_S, during_mb / passed_s, max(sets) * 1000, max(gets) * 1000,
        )  # fmt: skip


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="grapevine bench catch_up", description=__doc__)
    add = parser.add_argument
    add("--megabytes", type=int, default=800, metavar="MB", help="of data (%(default)s)")
    add("--limit", type=int, default=256, metavar="MB", help="of a replica's buffer (%(default)s)")
    add("--seconds", type=float, default=60, metavar="S", help="give up after this long (%(default)s)")
    add("--alone", action="store_true", help="only Grapevine with throttling")
    options = parser.parse_args(words)
    if min(options.megabytes, options.limit, options.seconds) <= 0:
        parser.error("--megabytes, --limit and --seconds must be above 0")
    kinds = {kind.name: kind for kind in newest_kinds() if kind.ours or not options.alone}
    if not options.alone:
        kinds["grapevine, not throttled"] = with_settings(grapevine_kind(), {"repl-throttling-enabled": "no"})
    limit = f"replica {options.limit}mb 0 0"
    print("server | in sync after s | full syncs | MB/s before | during | longest SET ms | longest GET ms")
    try:
        for name, kind in kinds.items():
            limited = with_settings(
                kind, {"client-output-buffer-limit": limit, "repl-diskless-sync-delay": 0}
            )
            with tempfile.TemporaryDirectory(prefix="grapevine-bench-") as directory:
                found = measure(limited, Path(directory), options.megabytes * 10**6, options.seconds)
            rest = found.before_mb_per_s, found.during_mb_per_s, found.longest_set_ms, found.longest_get_ms
            seconds = "never" if found.seconds is None else f"{found.seconds:.1f}"
            print(name, seconds, found.full_syncs, *(f"{each:.0f}" for each in rest), sep=" | ", flush=True)
    except (CommandRefused, ServerFailed, OSError) as error:
        print(f"grapevine bench catch_up: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
