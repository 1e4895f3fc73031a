"""Measures whether a server stays within its memory: with stalled clients, and in a cgroup.

    grapevine bench memory_limit clients    peak resident memory / maxmemory, beside Redis 8
    grapevine bench memory_limit cgroup     whether the kernel kills a primary or its replica; needs root
    grapevine bench memory_limit drop-in    the size of an empty drop-in, and what it holds in a small cgroup

It makes the cgroups below its own, for its servers only, and removes them.
"""

from __future__ import annotations

import argparse
import random
import socket
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from bench import small_drop_in
from bench.harness.cgroups import entering, memory_cgroup, own_cgroup
from bench.harness.client import Client
from bench.harness.servers import Kind, Server, grapevine_kind, redis_kind, running
from chaos.launching import ServerFailed
from client.resp import encode_command

MB: Final = 1 << 20
SIZES: Final = (60, 150, 300, 520, 900, 1500, 2600)
BATCH_BYTES: Final = 256 << 10
SYNC_WAIT_S: Final = 120


def _connect(stack: ExitStack, port: int) -> socket.socket:
    return stack.enter_context(socket.create_connection(("127.0.0.1", port), 60))


def _send(link: socket.socket, data: bytes) -> None:
    with suppress(ConnectionError):  # the server has evicted it
        link.sendall(data)


def unread_replies(stack: ExitStack, port: int, count: int, size_bytes: int) -> None:
    """Clients that do not read an HGETALL of two thirds of this size."""
    with Client(port) as admin:
        fields = range(size_bytes * 2 // 3 // 1000)
        admin.lines([encode_command(b"HSET", b"wide", b"%d" % field, bytes(1000)) for field in fields])
        for _ in range(count * 3 // 2):
            _send(_connect(stack, port), encode_command(b"HGETALL", b"wide"))
            admin.lines([encode_command(b"PING")])


def deaf_subscribers(stack: ExitStack, port: int, count: int, size_bytes: int) -> None:
    """Subscribers that do not read twice this many bytes of messages."""
    for _ in range(count):
        link = _connect(stack, port)
        link.sendall(encode_command(b"SUBSCRIBE", b"news"))
        link.recv(100)
    with Client(port) as admin:
        for _ in range(2 * size_bytes // 20_000):
            admin.lines([encode_command(b"PUBLISH", b"news", bytes(20_000))])


def unfinished_uploads(stack: ExitStack, port: int, count: int, size_bytes: int) -> None:
    """SETs that stop before their end."""
    request = encode_command(b"SET", b"upload", bytes(size_bytes))[:-100]
    for _ in range(count):
        _send(_connect(stack, port), request)


def open_transactions(stack: ExitStack, port: int, count: int, size_bytes: int) -> None:
    """MULTI and many SETs, without EXEC."""
    request = encode_command(b"MULTI") + encode_command(b"SET", b"queued", bytes(10_000)) * (
        size_bytes // 10_000
    )
    for _ in range(count):
        _send(_connect(stack, port), request)


STALLS: Final[dict[str, Callable[[ExitStack, int, int, int], None]]] = {
    "unread replies": unread_replies,
    "deaf subscribers": deaf_subscribers,
    "unfinished uploads": unfinished_uploads,
    "open transactions": open_transactions,
}


def write(client: Client, prefix: bytes, value_bytes: int, total_bytes: int) -> Counter[bytes]:
    """SETs new keys; returns how often each first word of a reply came."""
    replies: Counter[bytes] = Counter()
    batch, value = BATCH_BYTES // value_bytes + 1, random.randbytes(value_bytes)
    for first in range(0, total_bytes // (value_bytes + 40), batch):
        sets = [
            encode_command(b"SET", b"%b:%d" % (prefix, key), value) for key in range(first, first + batch)
        ]
        replies.update(line.split()[0] for line in client.lines(sets))
    return replies


def status_bytes(server: Server, field: str) -> int:
    """VmRSS, or its peak VmHWM."""
    lines = Path(f"/proc/{server.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) << 10 for line in lines if line.startswith(field))


def stalled(kind: Kind, directory: Path, stall: str, maxmemory: int) -> tuple[float, int]:
    """Returns the peak resident memory above the empty process / maxmemory, and evicted_clients."""
    with running(kind, directory) as server, Client(server.port) as admin, ExitStack() as stack:
        empty_bytes = status_bytes(server, "VmRSS")
        settings = (b"maxmemory", b"%d" % maxmemory, b"maxmemory-policy", b"allkeys-lfu")
        admin.ask([encode_command(b"CONFIG", b"SET", *settings, b"maxmemory-clients", b"10%")])
        write(admin, b"key", 1000, maxmemory * 11 // 10)
        STALLS[stall](stack, server.port, 40, maxmemory * 6 // 100)
        evicted = int(admin.info("stats")["evicted_clients"])
        return (status_bytes(server, "VmHWM") - empty_bytes) / maxmemory, evicted


@contextmanager
def confined(
    parent: Path, directory: Path, limit_bytes: int, *settings: str
) -> Iterator[tuple[Server, Path]]:
    """A node that is alone in a new cgroup below `parent`, and that cgroup."""
    with memory_cgroup(parent, limit_bytes) as group:
        ours = grapevine_kind()
        options = [f"--set={each}" for each in settings]
        kind = replace(ours, argv=lambda port, home: [*entering(group), *ours.argv(port, home), *options])
        with running(kind, directory) as server:
            yield server, group


def _wait_until(done: Callable[[], bool]) -> bool:
    deadline_s = time.monotonic() + SYNC_WAIT_S
    while not done():
        if time.monotonic() > deadline_s:
            return False
        time.sleep(0.1)
    return True


def ordeal(parent: Path, directory: Path, limit_bytes: int, *settings: str) -> dict[str, object]:
    """Drifting sizes beside stalled clients, snapshots and full syncs.

    Raises:
        OSError: a server was killed.
    """
    with (
        confined(parent, directory / "primary", limit_bytes, *settings) as (primary, _),
        confined(parent, directory / "replica", limit_bytes, *settings) as (replica, _),
        Client(primary.port) as writer,
        Client(replica.port) as on_replica,
        ExitStack() as stack,
    ):
        replies = write(writer, b"first", 1000, limit_bytes // 2)
        stalls = list(STALLS.values())
        for phase, size in enumerate(SIZES):
            if phase in (2, 5):
                on_replica.lines([encode_command(b"REPLICAOF", b"NO", b"ONE"), encode_command(b"FLUSHALL")])
                on_replica.lines([encode_command(b"REPLICAOF", b"127.0.0.1", b"%d" % primary.port)])
            writer.lines([encode_command(b"BGSAVE")])
            stalling = threading.Thread(
                target=stalls[phase % len(stalls)], args=(stack, primary.port, 40, limit_bytes * 3 // 128)
            )
            stalling.start()
            total_bytes = min(limit_bytes * 3 // 4, size * limit_bytes // 1000)
            replies += write(writer, b"%d" % size, size, total_bytes)
            stalling.join()
            if not int(writer.info("memory")["maxmemory"]):  # the application makes room itself
                keys = [key for key in range(total_bytes // (size + 40)) if key % 20]
                for first in range(0, len(keys), 1000):
                    names = (b"%d:%d" % (size, key) for key in keys[first : first + 1000])
                    writer.lines([encode_command(b"DEL", *names)])
        in_sync = _wait_until(
            lambda: (
                on_replica.info("replication")["master_link_status"] == "up"
                and on_replica.integer(b"DBSIZE") == writer.integer(b"DBSIZE")
            )
        )
        info = writer.info("everything")
        return {
            "primary's peak, MB": status_bytes(primary, "VmHWM") // MB,
            "replica's peak, MB": status_bytes(replica, "VmHWM") // MB,
            "replica in sync": in_sync,
            "data, MB": int(info["used_memory"]) // MB,
            "replies": {word.decode(): count for word, count in replies.items()},
            **{
                name: int(info[name])
                for name in ("evicted_keys", "evicted_clients", "rdb_saves", "sync_full")
            },
            **{
                name: value
                for name, value in info.items()
                if name.startswith(("memory_limit", "mem_account"))
            },
        }


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="grapevine bench memory_limit", description=__doc__.partition("\n")[0]
    )
    parser.add_argument("what", choices=("clients", "cgroup", "drop-in"))
    parser.add_argument("--mb", type=int, help="maxmemory (200), or the cgroup's limit (512, drop-in 192)")
    parser.add_argument(
        "--set", action="append", default=[], metavar="NAME=VALUE", help="for the nodes in the cgroups"
    )
    options = parser.parse_args(words)
    with tempfile.TemporaryDirectory(prefix="grapevine-memory-") as root:
        if options.what == "clients":
            for number, stall in enumerate(STALLS):
                for kind in filter(None, (grapevine_kind(), redis_kind("redis-server-8"))):
                    home = Path(root, f"{kind.name}-{number}")
                    ratio, evicted = stalled(kind, home, stall, (options.mb or 200) * MB)
                    print(
                        f"{stall:20} {kind.name:10} {kind.version:8} {ratio:.2f} x, {evicted} evicted",
                        flush=True,
                    )
            return 0
        if options.what == "drop-in":
            print(f"empty, with a replica (PSS), MB: {small_drop_in.empty_bytes(Path(root, 'empty')) // MB}")
        if (parent := own_cgroup()) is None:
            print("cannot make a memory cgroup below this process's: run as root", file=sys.stderr)
            return 1
        run, default_mb = (small_drop_in.routine, 192) if options.what == "drop-in" else (ordeal, 512)
        try:
            figures = run(parent, Path(root), (options.mb or default_mb) * MB, *options.set)
        except ServerFailed as error:
            print(error, file=sys.stderr)
            return 1
        for name, value in figures.items():
            print(f"{name}: {value}")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
