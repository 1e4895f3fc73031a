"""Where the sweep of growth measures, and the things that it multiplies there."""

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from bench.harness.client import Client
from bench.harness.servers import NO_SNAPSHOTS, Kind, grapevine_kind, in_cluster, running, with_settings
from chaos.launching import READY_S, ServerFailed, launched
from client.resp import encode_command
from client.topology import parse_fields
from deploy.local.bus_key import bus_key_file
from deploy.local.spawn import grapevine_argv
from foundation.slots import SLOT_COUNT, slot_of

DATABASES: Final = 512
TAG: Final = b"{sweep-5}"  # in a slot of the first shard, with up to 100 shards
CLIENTS_MAX: Final = 15_000
SETTINGS: Final = {"databases": DATABASES, "maxclients": CLIENTS_MAX, "enable-debug-command": "yes"}
CLUSTER_SETTINGS: Final = {**SETTINGS, "spread-databases": 0, "router-mode": "proxy"}
TOGETHER: Final = 1_000  # requests in one pipeline
DAY_S: Final = 86_400


@dataclass(frozen=True, slots=True)
class Site:
    """A port with a database, as a client sees it.

    Attributes:
        pid: the process that has the port.
        node_pids, node_ports: the nodes behind a proxy.
        door: a port that reaches all keys and databases.
        node_id: of a primary in its cluster.
    """

    name: str
    port: int
    pid: int
    door: int
    database: int = 0
    node_id: bytes = b""
    node_pids: tuple[int, ...] = ()
    node_ports: tuple[int, ...] = ()

    def connect(self) -> Client:
        client = Client(self.port)
        if self.database:
            client.ask([encode_command("SELECT", self.database)])
        return client


def _await(trouble: str, is_done: Callable[[], bool]) -> None:
    deadline_s = time.monotonic() + READY_S
    while not is_done():
        if time.monotonic() > deadline_s:
            raise ServerFailed(f"{trouble} after {READY_S:.0f} s")
        time.sleep(0.02)


# --- servers ------------------------------------------------------------------------------------------------


@contextmanager
def stand_alone(kind: Kind, directory: Path) -> Iterator[Site]:
    """One server of ours or of a peer."""
    with running(with_settings(kind, SETTINGS), directory) as server:
        yield Site(f"a stand-alone {kind.name}", server.port, server.pid, server.port)


@contextmanager
def cluster(shards: int, directory: Path) -> Iterator[list[Site]]:
    """The first shard of a cluster without replicas, and its proxy in a spread and in a whole database."""
    options = ["--port=0", f"--shards={shards}", "--replicas=0", "--no-router", "--fork", NO_SNAPSHOTS]
    options += (f"--set={name}={value}" for name, value in CLUSTER_SETTINGS.items())
    with launched(directory / "nodes", options) as record:
        first = next(each for each in record.started if _owns_tag(each.port))
        with running(
            _router_of(first.port, bus_key_file(directory / "nodes")), directory / "router"
        ) as router:
            shard = Site("a shard", first.port, first.key.pid, router.port, node_id=_id_at(first.port))
            proxy = replace(
                shard,
                name="the proxy, spread",
                port=router.port,
                pid=router.pid,
                node_pids=tuple(each.key.pid for each in record.started),
                node_ports=tuple(each.port for each in record.started),
            )
            yield [shard, proxy, replace(proxy, name="the proxy, whole", database=1)]


def _router_of(node_port: int, bus_key: Path) -> Kind:
    """It does not vote. Otherwise chance would give that work to one of two routers that are compared."""

    def argv(port: int, directory: Path) -> list[str]:
        return grapevine_argv(
            ["router", f"--port={port}", f"--dir={directory}", f"--join=127.0.0.1:{node_port}"]
        )

    router = replace(grapevine_kind(), argv=argv, greeting=encode_command("DBSIZE"), welcome=b":")
    return with_settings(router, {**CLUSTER_SETTINGS, "router-votes": "no", "gossip-key-file": str(bus_key)})


def _id_at(port: int) -> bytes:
    with Client(port) as client:
        return client.ask([encode_command("CLUSTER", "MYID")])[0] or b""


def _owns_tag(port: int) -> bool:
    with Client(port) as client:
        return not client.lines([encode_command("EXISTS", TAG)])[0].startswith(b"-")


@contextmanager
def peer_cluster(kind: Kind, shards: int, directory: Path) -> Iterator[Site]:
    """The first shard of a peer's cluster."""
    assert slot_of(TAG) < SLOT_COUNT // shards
    kind = with_settings(in_cluster(kind), SETTINGS)
    with ExitStack() as stack:
        servers = [stack.enter_context(running(kind, directory / str(at))) for at in range(shards)]
        first, *others = clients = [stack.enter_context(Client(each.port)) for each in servers]
        for at, client in enumerate(clients):
            slots = SLOT_COUNT * at // shards, SLOT_COUNT * (at + 1) // shards - 1
            client.ask([encode_command("CLUSTER", "ADDSLOTSRANGE", *slots)])
        for client in others:
            client.ask([encode_command("CLUSTER", "MEET", "127.0.0.1", servers[0].port)])

        def is_whole() -> bool:
            return (
                parse_fields(first.ask([encode_command("CLUSTER", "INFO")])[0] or b"")["cluster_state"]
                == "ok"
            )

        _await(f"the cluster of {kind.name} is not complete", is_whole)
        port = servers[0].port
        yield Site(f"a shard of {kind.name}", port, servers[0].pid, port, node_id=_id_at(port))


# --- data ---------------------------------------------------------------------------------------------------


def _set(name: str, number: int) -> bytes:
    """Every second key expires, long after the sweep."""
    return encode_command("SET", name, "x", *(("EX", DAY_S) if number % 2 else ()))


@contextmanager
def _stored(site: Site, requests: Sequence[bytes]) -> Iterator[None]:
    with Client(site.door) as client:
        for at in range(0, len(requests), TOGETHER):
            client.ask(requests[at : at + TOGETHER])
    yield
    with Client(site.door) as client:
        client.ask([encode_command("FLUSHALL", "SYNC")])


@contextmanager
def keys(site: Site, count: int, database: int | None = None) -> Iterator[None]:
    """So many keys, by default in the site's database."""
    select = encode_command("SELECT", site.database if database is None else database)
    with _stored(site, [select, *(_set(f"stored:{number}", number) for number in range(count))]):
        yield


@contextmanager
def keys_elsewhere(site: Site, count: int) -> Iterator[None]:
    """So many keys in another database. In a cluster, one of the two is whole and one is spread."""
    with keys(site, count, 1 - site.database):
        yield


@contextmanager
def databases(site: Site, count: int) -> Iterator[None]:
    """So many other databases in use: each has two keys, and the client that has written them."""
    with _stored(site, []), ExitStack() as stack:
        for number in range(2, 2 + count):
            client = stack.enter_context(Client(site.door))
            client.ask([encode_command("SELECT", number), _set("a", 0), _set("b", 1)])
        yield


# --- clients ------------------------------------------------------------------------------------------------

# What each client of a crowd asks. `#` stands for its number.
CROWDS: Final = {
    "idle": ["PING"],
    "blocked": ["PING", "BLPOP TAGqueue:# 0"],
    "subscribed": ["SUBSCRIBE channel:#"],
    "tracking": ["HELLO 3", "CLIENT TRACKING ON", "GET TAGcached:#"],
    "watching": ["WATCH TAGwatched:#"],
}


def _count_at_nodes(site: Site, field: str) -> int:
    total = 0
    for port in site.node_ports or (site.port,):
        with Client(port) as client:
            total += int(client.info("clients")[field])
    return total


@contextmanager
def crowd(kind: str, site: Site, count: int) -> Iterator[None]:
    """So many clients of one of the kinds in CROWDS."""
    blocks = kind == "blocked"
    with ExitStack() as stack:
        for number in range(count):
            lines = [line.replace("TAG", TAG.decode()).replace("#", str(number)) for line in CROWDS[kind]]
            client = stack.enter_context(site.connect())
            client.send([encode_command(*line.split()) for line in lines])
            client.receive(len(lines) - blocks)
        if blocks:
            _await("the clients do not block", lambda: _count_at_nodes(site, "blocked_clients") == count)
        yield

    if blocks:
        _await("the clients stay blocked", lambda: _count_at_nodes(site, "blocked_clients") == 0)
