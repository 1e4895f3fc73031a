"""Cost of the proxy beside twemproxy (`measure_proxies`), and of each route to a node (`measure_routes`).

    client -> node                        directly
    client -> router, mode proxy -> node  each request read, its slot found, replies put in order
    client -> router, endpoint -> node    bytes carried unread, to a cluster with one shard
    client -> redis-server                directly
    client -> nutcracker -> redis-server  twemproxy, Debian's package

The servers of a comparison run at once on one machine, and are measured in turns. The processor time is that
of the process that the client talks to.
"""

import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from bench.compare import Comparison, compare
from bench.harness.load import Case
from bench.harness.servers import NO_SNAPSHOTS, Kind, Server, running
from chaos.launching import launched
from client.ports import free_port, free_ports

PIPELINES: Final = (1, 16)
REPEATS: Final = 3
SECONDS: Final = 2.0  # 50 connections are made first, and through an endpoint that takes longer

SHARDS: Final = 3
ROUNDS_MAX: Final = 20
TURN_S: Final = 0.25
PROXY_CASES: Final = [
    Case(command, connections, pipeline, value_bytes, keys)
    for connections, pipeline, value_bytes, keys in (
        (1, 1, 256, 10_000), (50, 1, 256, 10_000), (50, 16, 256, 10_000), (50, 1, 64 << 10, 1_000)
    )
    for command in ("set", "get")
]  # fmt: skip


def nutcracker_kind(redis_ports: Sequence[int]) -> Kind | None:
    """twemproxy in front of these redis-servers; None when it is not installed."""
    program = shutil.which("nutcracker") or shutil.which("nutcracker", path="/usr/sbin")
    if program is None:
        return None

    def argv(port: int, directory: Path) -> list[str]:
        file = directory / "nutcracker.yml"
        file.write_text(
            f"pool:\n  listen: 127.0.0.1:{port}\n  redis: true\n  hash: fnv1a_64\n  distribution: ketama\n"
            + "  servers:\n"
            + "".join(f"   - 127.0.0.1:{each}:1\n" for each in redis_ports)
        )
        return [program, "-c", str(file), "-a", "127.0.0.1", "-s", str(free_port())]

    output = subprocess.run([program, "-V"], capture_output=True, text=True, check=False)
    version = (output.stderr or output.stdout).split("-")[-1].split()[0]
    return Kind("nutcracker", version, argv, b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n", b"$")


@contextmanager
def carrying(directory: Path, *options: str, shards: int = 1) -> Iterator[list[Server]]:
    """A cluster's router in mode proxy, the same router's endpoint, and the first node.

    The endpoint works only with one shard.

    Raises:
        ServerFailed: it does not come up.
    """
    node, *_, router, _, endpoint = free_ports(shards + 3)
    words = ["--port", str(node), "--router-port", str(router)]
    words += ["--shards", str(shards), "--replicas", "0", "--router-mode", "proxy", NO_SNAPSHOTS, *options]
    words += ["--set", f"router-primary-port={endpoint}"] if shards == 1 else []
    with launched(directory, words) as record:
        pids = {each.name: each.key.pid for each in record.started}
        yield [
            Server("grapevine", router, pids[f"router-{router}"]),
            Server("endpoint", endpoint, pids[f"router-{router}"]),
            Server("node", node, pids[f"node-{node}"]),
        ]


def measure_proxies(redis: Kind | None, directory: Path, *, quick: bool) -> Iterator[Comparison]:
    """PROXY_CASES, with SHARDS behind each proxy. Raises: LoadFailed, ServerFailed."""
    with ExitStack() as stack:
        servers = stack.enter_context(carrying(directory / "cluster", shards=SHARDS))[:1]
        if redis is not None:
            behind = [stack.enter_context(running(redis, directory / f"redis{at}")) for at in range(SHARDS)]
            if (twemproxy := nutcracker_kind([each.port for each in behind])) is not None:
                servers.append(stack.enter_context(running(twemproxy, directory / "nutcracker")))
        repeats, seconds = (1, 0.05) if quick else (ROUNDS_MAX, TURN_S)
        yield from compare(PROXY_CASES, servers, repeats=repeats, seconds=seconds)


def measure_routes(redis: Kind | None, directory: Path, *, quick: bool) -> Iterator[Comparison]:
    """SET and GET of 64 bytes, 50 connections. Raises: LoadFailed, ServerFailed."""
    cases = [Case(command, 50, pipeline) for command in ("set", "get") for pipeline in PIPELINES]
    with ExitStack() as stack:
        servers = stack.enter_context(carrying(directory / "cluster"))
        if redis is not None:
            servers.append(stack.enter_context(running(redis, directory / "redis")))
            twemproxy = nutcracker_kind([servers[-1].port])
            if twemproxy is not None:
                servers.append(stack.enter_context(running(twemproxy, directory / "nutcracker")))
        repeats, seconds = (1, 0.05) if quick else (REPEATS, SECONDS)
        yield from compare(cases, servers, repeats=repeats, seconds=seconds)
