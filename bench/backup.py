"""Write latency during a backup of the whole cluster.

Three shards with data, and a process for each that sends SET after SET. First nobody disturbs, then
`grapevine backup` runs, again and again: the longest time that a write took in either is the pause.

grapevine bench backup [--megabytes 300] [--rounds 10]
"""

import argparse
import socket
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final

from bench.harness.client import Client
from bench.harness.cluster import grapevine_cluster
from bench.harness.writer import WriterProcess, now_ms
from chaos.launching import ServerFailed, grapevine
from client.resp import encode_command
from gossip.slots import SLOT_COUNT, slot_of

SHARDS: Final = 3
VALUE_BYTES: Final = 1000
PIPELINE: Final = 500
QUIET_S: Final = 10.0


def set_in_turn(connection: socket.socket, keys: Sequence[bytes]) -> Callable[[int], None]:
    """A function that sets the next of the keys, and waits for the reply."""
    requests = [encode_command(b"SET", key, b"x" * 64) for key in keys]
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def write(number: int) -> None:
        connection.sendall(requests[number % len(requests)])
        if (reply := connection.recv(64)) != b"+OK\r\n":
            raise ServerFailed(f"a write failed: {reply!r}")

    return write


def owner(key: bytes) -> int:
    """Which shard has it, as `grapevine up` hands out slots."""
    return next(n for n in range(SHARDS) if slot_of(key) < (n + 1) * SLOT_COUNT // SHARDS)


def fill(first_port: int, megabytes: int) -> None:
    """Values that do not compress, spread over all shards."""
    waiting: list[list[bytes]] = [[] for _ in range(SHARDS)]
    clients = [Client(first_port + shard) for shard in range(SHARDS)]
    value = bytes(range(256)) * 4
    for number in range(megabytes * 1_000_000 // VALUE_BYTES):
        key = b"data:%d" % number
        at = number % 24
        requests = waiting[owner(key)]
        requests.append(encode_command(b"SET", key, value[at : at + VALUE_BYTES]))
        if len(requests) == PIPELINE:
            clients[owner(key)].ask(requests)
            requests.clear()
    for client, requests in zip(clients, waiting, strict=True):
        if requests:
            client.ask(requests)
        client.close()


@contextmanager
def writing(first_port: int) -> Iterator[list[WriterProcess]]:
    """Writers, one at each shard."""
    names = [b"moving:%d" % number for number in range(3_000)]
    with ExitStack() as stack:
        writers = []
        for shard in range(SHARDS):
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", first_port + shard)))
            write = set_in_turn(connection, [name for name in names if owner(name) == shard])
            writers.append(stack.enter_context(WriterProcess(write)))
        yield writers


def longest_ms(writers: Sequence[WriterProcess], from_ms: float, to_ms: float) -> float:
    """The longest write that ended in this period."""
    return max(writer.history.longest_write_ms(from_ms, to_ms) for writer in writers)


def main(words: Sequence[str] | None = None) -> int:
    """Prints a line for each backup."""
    parser = argparse.ArgumentParser(
        prog="grapevine bench backup", description="Measures write latency during backups."
    )
    parser.add_argument("--megabytes", type=int, default=300, help="of data in all shards (%(default)s)")
    parser.add_argument("--rounds", type=int, default=10, help="backups (%(default)s)")
    options = parser.parse_args(words)
    with TemporaryDirectory() as made:
        directory = Path(made)
        with grapevine_cluster(directory / "cluster") as (port, _):
            fill(port, options.megabytes)
            rounds = []
            with writing(port) as writers:
                for number in range(options.rounds):
                    quiet_from_ms = now_ms()
                    time.sleep(QUIET_S / options.rounds)
                    began_ms = now_ms()
                    grapevine(["backup", "--port", str(port), "--to", str(directory / str(number))])
                    rounds.append((quiet_from_ms, began_ms, now_ms()))
        quiet, disturbed, seconds = [], [], []
        for quiet_from_ms, began_ms, ended_ms in rounds:
            quiet.append(longest_ms(writers, quiet_from_ms, began_ms))
            disturbed.append(longest_ms(writers, began_ms, ended_ms))
            seconds.append((ended_ms - began_ms) / 1000)
            print(f"quiet {quiet[-1]:6.1f} ms   backup {disturbed[-1]:6.1f} ms   in {seconds[-1]:.1f} s")
        written = sum(writer.history.outcomes.acknowledged for writer in writers)
        print(
            f"{options.megabytes} MB, {written} writes; longest write, median and worst of {options.rounds}:"
            f" quiet {median(quiet):.1f} / {max(quiet):.1f} ms, with a backup {median(disturbed):.1f} /"
            f" {max(disturbed):.1f} ms; a backup took {median(seconds):.1f} s"
        )
    return 0


if __name__ == "__main__":
    sys.exit(main())
