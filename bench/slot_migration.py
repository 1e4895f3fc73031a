"""Duration of a slot migration between two local nodes, and the pause for writers.

73,000 keys (16 bytes, values of 64) lie in 2,000 slots of the first node. These go to the other one

    as one       CLUSTER MIGRATESLOTS, as grapevine scale and rebalance do it
    key by key   redis-cli --cluster reshard, which redis-server knows alone

while one client writes to them every ms or so, and another one to slots that stay; both follow MOVED and
ASK. The longest time from a write to its OK is the pause. Once more under 30,000 writes a second to the
moving slots.

And redis-cli moves 5,461 slots without keys, a third of a cluster, and makes a cluster of six nodes.
"""

import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from statistics import median
from typing import Final

import trio

from bench.harness.client import Client, CommandRefused
from bench.harness.load import LoadFailed
from bench.harness.servers import Kind, Server, in_cluster, running
from bench.harness.writer import Writer
from chaos.launching import ServerFailed
from client.resp import encode_command
from client.slot_moves import move_group
from client.topology import Address, parse_address, parse_fields
from foundation.slots import SLOT_COUNT, slot_of

MOVING: Final = 2_000  # slots, from 0 on
EMPTY: Final = 5_461
KEYS: Final = 73_000
QUICK_KEYS: Final = 2_000
VALUE: Final = b"v" * 64
HALF: Final = SLOT_COUNT // 2
FILL: Final = 1_000  # keys of one pipeline
CALM_EVERY_S: Final = 0.001
BUSY_BATCH: Final = 50
BUSY_PER_S: Final = 30_000
WARM_S: Final = 0.5
RESHARD_S_MAX: Final = 900.0
READY_S: Final = 60.0
REPEATS: Final = 5


@dataclass(frozen=True, slots=True)
class Move:
    """One way of one server. Medians of all runs, but for the pauses, which are the longest.

    Attributes:
        writes_per_s: to the moving slots, as they came about.
        pause_ms, elsewhere_ms: the longest wait for a write to moving slots, and to others. None: no keys.
    """

    server: str
    what: str
    slots: int
    keys: int
    writes_per_s: float
    seconds: float
    pause_ms: float | None = None
    elsewhere_ms: float | None = None


class RedirectedClient:
    """Writes `batch` keys at a time, and follows MOVED, ASK and TRYAGAIN."""

    def __init__(self, ports: Sequence[int], keys: Sequence[bytes], batch: int = 1) -> None:
        self._clients = {port: Client(port) for port in ports}
        self._at = ports[0]
        self._keys, self._batch = keys, batch

    def write(self, number: int) -> None:
        places = range(number * self._batch, (number + 1) * self._batch)
        left = [(self._keys[place % len(self._keys)], self._at, False) for place in places]
        while left:
            again = []
            for port in dict.fromkeys(port for _, port, _ in left):
                part = [(key, asking) for key, at, asking in left if at == port]
                lines = [line for key, asking in part for line in _write_of(key, asking=asking)]
                replies = iter(self._clients[port].lines(lines))
                for key, asking in part:
                    if asking:
                        next(replies)
                    reply = next(replies)
                    word, *rest = reply.split()
                    if word in (b"-MOVED", b"-ASK"):
                        there = parse_address(rest[1].decode()).port
                        again.append((key, there, word == b"-ASK"))
                        self._at = there if word == b"-MOVED" else self._at
                    elif word == b"-TRYAGAIN":
                        again.append((key, port, asking))
                    elif word != b"+OK":
                        raise CommandRefused(reply.decode("utf-8", "replace"))
            left = again

    def close(self) -> None:
        for client in self._clients.values():
            client.close()


def _write_of(key: bytes, *, asking: bool) -> list[bytes]:
    return [*([encode_command(b"ASKING")] if asking else []), encode_command(b"SET", key, VALUE)]


def _keys_in(slots: range, count: int) -> list[bytes]:
    found: list[bytes] = []
    number = 0
    while len(found) < count:
        key = b"key:%012d" % number
        number += 1
        if slot_of(key) in slots:
            found.append(key)
    return found


@contextmanager
def pair(kind: Kind, directory: Path) -> Iterator[tuple[Server, Server]]:
    """Two primaries, each with half of the slots."""
    with ExitStack() as stack:
        first, second = (stack.enter_context(running(in_cluster(kind), directory / name)) for name in "ab")
        with Client(first.port) as one, Client(second.port) as other:
            for client, start, end in ((one, 0, HALF - 1), (other, HALF, SLOT_COUNT - 1)):
                client.ask([encode_command(b"CLUSTER", b"ADDSLOTSRANGE", b"%d" % start, b"%d" % end)])
            one.ask([encode_command(b"CLUSTER", b"MEET", b"127.0.0.1", b"%d" % second.port)])
            _until_whole((one, other), 2)
        yield first, second


def _until_whole(clients: Sequence[Client], members: int) -> None:
    deadline = time.monotonic() + READY_S
    for client in clients:
        while True:
            info = parse_fields(client.ask([encode_command("CLUSTER", "INFO")])[0] or b"")
            if info["cluster_state"] == "ok" and int(info["cluster_known_nodes"]) == members:
                break
            if time.monotonic() > deadline:
                raise ServerFailed(f"a cluster of {members} nodes is not complete after {READY_S:.0f} s")
            time.sleep(0.02)


def measure(kind: Kind, directory: Path, *, quick: bool) -> Iterator[Move]:
    """All that one server can do.

    Raises:
        LoadFailed, ServerFailed, Refused: it did not come about.
    """
    count = QUICK_KEYS if quick else KEYS
    moving, staying = _keys_in(range(MOVING), count), _keys_in(range(HALF - 100, HALF), 100)
    with pair(kind, directory / "pair") as (first, second):
        with Client(first.port) as client:
            for start in range(0, count, FILL):
                client.ask([encode_command(b"SET", key, VALUE) for key in moving[start : start + FILL]])
        if kind.name == "grapevine":  # the peers are measured with redis-cli alone
            for batch, rate in ((1, 1 / CALM_EVERY_S), (BUSY_BATCH, BUSY_PER_S)):
                runs = []
                for number in range(2 if quick else 2 * ((REPEATS + 1) // 2)):
                    places = (first, second) if number % 2 == 0 else (second, first)
                    runs.append(_watched(kind, places, moving, staying, batch, rate, _migrate))
                yield _summed(runs)
        yield _watched(kind, (first, second), moving, staying, 1, 1 / CALM_EVERY_S, _reshard)
        began = time.monotonic()
        empty = 100 if quick else EMPTY
        _reshard(first, second, empty)
        yield Move(kind.name, "redis-cli reshard", empty, 0, 0, time.monotonic() - began)
    yield _create(kind, directory / "six")


def _summed(runs: Sequence[Move]) -> Move:
    return replace(
        runs[0],
        writes_per_s=median(each.writes_per_s for each in runs),
        seconds=median(each.seconds for each in runs),
        pause_ms=max(each.pause_ms or 0.0 for each in runs),
        elsewhere_ms=max(each.elsewhere_ms or 0.0 for each in runs),
    )


def _watched(
    kind: Kind,
    places: tuple[Server, Server],
    moving: Sequence[bytes],
    staying: Sequence[bytes],
    batch: int,
    rate: float,
    move: Callable[[Server, Server], str],
) -> Move:
    """Moves the slots of `moving` from the first of `places` to the second, under `rate` writes a second."""
    ports = [each.port for each in places]
    with (
        closing(RedirectedClient(ports, moving, batch)) as client,
        closing(RedirectedClient(sorted(ports), staying)) as other_client,
        Writer(client.write, every_s=batch / rate) as writer,
        Writer(other_client.write, every_s=CALM_EVERY_S) as other,
    ):
        time.sleep(WARM_S)
        count, began = writer.count, time.monotonic()
        what = move(*places)
        seconds = time.monotonic() - began
        written = (writer.count - count) * batch
        time.sleep(WARM_S)
    return Move(
        kind.name, what, MOVING, len(moving), written / seconds, seconds, writer.longest_call_s(began) * 1000,
        other.longest_call_s(began) * 1000,
    )  # fmt: skip


def _id_of(server: Server) -> str:
    with Client(server.port) as client:
        return (client.ask([encode_command(b"CLUSTER", b"MYID")])[0] or b"").decode()


def _migrate(source: Server, target: Server) -> str:
    where = Address("127.0.0.1", source.port)
    problem = trio.run(move_group, range(MOVING), _id_of(target), where, trio.Event())
    if problem:
        raise LoadFailed(f"the slots did not move: {problem}")
    return "CLUSTER MIGRATESLOTS"


def _reshard(source: Server, target: Server, slots: int = MOVING) -> str:
    """redis-cli takes the lowest slots first."""
    redis_cli(
        "reshard", f"127.0.0.1:{source.port}", "--cluster-slots", str(slots), "--cluster-yes",
        "--cluster-from", _id_of(source), "--cluster-to", _id_of(target),
    )  # fmt: skip
    return "redis-cli reshard"


def redis_cli(*words: str) -> None:
    """redis-cli --cluster.

    Raises:
        LoadFailed: it says why.
    """
    try:
        done = subprocess.run(
            ["redis-cli", "--cluster", *words], stdin=subprocess.DEVNULL, capture_output=True, text=True,
            timeout=RESHARD_S_MAX, check=False,
        )  # fmt: skip
    except subprocess.TimeoutExpired:
        raise LoadFailed(f"redis-cli --cluster {words[0]} did not end within {RESHARD_S_MAX:.0f} s") from None
    if done.returncode:
        raise LoadFailed(f"redis-cli --cluster {words[0]}: {(done.stdout + done.stderr).strip()[-300:]}")


def _create(kind: Kind, directory: Path) -> Move:
    """Three shards with a replica each, of six nodes that run already."""
    with ExitStack() as stack:
        servers = [
            stack.enter_context(running(in_cluster(kind), directory / str(number))) for number in range(6)
        ]
        addresses = [f"127.0.0.1:{server.port}" for server in servers]
        began = time.monotonic()
        redis_cli("create", *addresses, "--cluster-replicas", "1", "--cluster-yes")
        return Move(kind.name, "redis-cli create", SLOT_COUNT, 0, 0, time.monotonic() - began)


HEAD: Final = (
    f"{'server':11}{'':22}{'slots':>6}{'keys':>8}{'writes/s':>10}{'seconds':>9}{'pause ms':>10}"
    f"{'elsewhere':>11}"
)


def line(each: Move) -> str:
    pauses = "" if each.pause_ms is None else f"{each.pause_ms:10.1f}{each.elsewhere_ms:11.1f}"
    return (
        f"{each.server:11}{each.what:22}{each.slots:6}{each.keys:8}{each.writes_per_s:10.0f}{each.seconds:9.2f}"
        f"{pauses}"
    )


def as_json(moves: Sequence[Move]) -> dict[str, object]:
    return {"moves": [asdict(each) for each in moves]}
