"""Servers as people run them: with a replica, a log, TLS, a memory limit, or as a shard of a cluster."""

import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from bench.harness.client import Client
from bench.harness.measure import resting_cpu_ns
from bench.harness.servers import Kind, in_cluster, running, with_settings, with_tls
from chaos.launching import READY_S, ServerFailed
from client.ports import free_port
from client.resp import encode_command
from client.topology import parse_fields
from foundation.slots import SLOT_COUNT

PASSWORD: Final = "secret"
SHARDS: Final = [range(SLOT_COUNT * at // 3, SLOT_COUNT * (at + 1) // 3) for at in range(3)]
TIGHTER_PERCENT: Final = 1
SHARD_KEY: Final = "key:{b}"  # in the first of SHARDS


@dataclass(frozen=True, slots=True)
class Shape:
    title: str
    replica: bool = False
    log: bool = False
    tls: bool = False  # for clients
    evicting: bool = False
    restricted: bool = False  # the clients' user may only use some commands and keys
    shard: bool = False  # the first of SHARDS, with a password

    @property
    def login(self) -> tuple[str, str] | None:
        return ("app" if self.restricted else "default", PASSWORD) if self.restricted or self.shard else None


SHAPES: Final = {
    "shard": Shape("a full shard", replica=True, evicting=True, shard=True),
    "shard-tls-aof": Shape(
        "a full shard with TLS and AOF", replica=True, log=True, tls=True, evicting=True, shard=True
    ),
    "bare": Shape("a bare node"),
    "replica": Shape("a node with a replica", replica=True),
    "aof": Shape("a node with AOF", log=True),
    "tls": Shape("a node with TLS", tls=True),
    "evicting": Shape("a full node", evicting=True),
    "production": Shape(
        "a full node with a replica, TLS, AOF and an ACL",
        replica=True, log=True, tls=True, evicting=True, restricted=True,
    ),
}  # fmt: skip


def _ask(client: Client, *words: object) -> bytes:
    return client.ask([encode_command(*map(str, words))])[0] or b""


class Deployment:
    """The processes of one kind of server in one shape. Its methods raise CommandRefused or ServerFailed.

    Attributes:
        port: where the load goes.
        pids: the primary's first.
    """

    def __init__(self, kind: Kind, shape: Shape, certificates: Path, stack: ExitStack) -> None:
        """Starts the processes, which end with `stack`. Call `connect` next."""
        self.name, self.shape = kind.name, shape
        home = Path(stack.enter_context(TemporaryDirectory(dir=certificates)))
        settings = {"repl-diskless-sync-delay": "0"}
        if shape.log:
            settings |= {"appendonly": "yes", "auto-aof-rewrite-percentage": "0"}
        if shape.evicting:
            settings["maxmemory-policy"] = "allkeys-s3fifo" if shape.shard and kind.ours else "allkeys-lru"
        if shape.shard:
            settings |= {"requirepass": PASSWORD, "masterauth": PASSWORD}
            kind = replace(in_cluster(kind), greeting=encode_command("AUTH", PASSWORD))
        kinds = [with_settings(kind, settings)] * ((len(SHARDS) if shape.shard else 1) + shape.replica)
        tls_ports = [free_port() for _ in kinds] if shape.tls else []
        if shape.tls:
            kinds = [with_tls(kinds[0], certificates, port) for port in tls_ports]
        servers = [stack.enter_context(running(each, home / str(at))) for at, each in enumerate(kinds)]
        self.pids = [server.pid for server in servers]
        self._plain_port = servers[0].port
        self.port = tls_ports[0] if shape.tls else self._plain_port
        self._clients = [stack.enter_context(Client(server.port)) for server in servers]
        self.primary, self._replica = self._clients[0], self._clients[-1]
        self._own_infos = self._limit_bytes = 0
        if shape.restricted:
            rules = ("~key:*", "+@read", "+@write", "+config|get", "+evalsha", "+info", "+wait")
            _ask(self.primary, "ACL", "SETUSER", "app", "on", f">{PASSWORD}", *rules)
        if shape.shard:
            for client in self._clients:
                _ask(client, "AUTH", PASSWORD)
            for client, slots in zip(self._clients, SHARDS, strict=False):
                _ask(client, "CLUSTER", "ADDSLOTSRANGE", slots[0], slots[-1])
            for client in self._clients[1:]:
                _ask(client, "CLUSTER", "MEET", "127.0.0.1", self._plain_port)

    def connect(self) -> None:
        """Waits for the cluster to form, and attaches the replica."""
        if self.shape.shard:
            self._await("the cluster is not complete", self._is_whole)
            _ask(self._replica, "CLUSTER", "REPLICATE", _ask(self.primary, "CLUSTER", "MYID").decode())
        elif self.shape.replica:
            _ask(self._replica, "REPLICAOF", "127.0.0.1", self._plain_port)

    def _is_whole(self) -> bool:
        wanted = {"cluster_state": "ok", "cluster_known_nodes": str(len(self._clients))}.items()
        return all(wanted <= parse_fields(_ask(each, "CLUSTER", "INFO")).items() for each in self._clients)

    def _await(self, trouble: str, is_done: Callable[[], bool]) -> None:
        began_s = time.monotonic()
        while not is_done():
            waited_s = time.monotonic() - began_s
            if waited_s > READY_S:
                raise ServerFailed(f"{self.name}: {trouble} after {READY_S:.0f} s")
            time.sleep(min(0.002 + waited_s / 4, 0.1))

    def _info(self, section: str) -> dict[str, str]:
        self._own_infos += 1
        return self.primary.info(section)

    def _catch_up(self) -> None:
        offset = int(self._info("replication")["master_repl_offset"])

        def has_all() -> bool:
            info = self._replica.info("replication")
            return info.get("master_link_status") == "up" and int(info["slave_repl_offset"]) >= offset

        self._await("the replica is behind", has_all)

    def finished_cpu_ns(self) -> int:
        """The processor time of all processes, once the replica has applied every write and all rest."""
        used_ns = resting_cpu_ns(self.pids)  # first, so that one question is enough: questions cost time too
        if not self.shape.replica:
            return used_ns
        self._catch_up()
        return resting_cpu_ns(self.pids)

    def refill(self, fill: Callable[[], object]) -> None:
        """Replaces the data. A shape that evicts gets the limit at which it is full with just that data.

        So all servers hold about the same keys, and do the same work. With equal limits, the server that
        wastes memory would answer more requests with a cheap miss.
        """
        self._set_limit(0)
        _ask(self.primary, "FLUSHALL", "SYNC")
        self._await(
            "the flush has not ended", lambda: self._info("memory")["lazyfree_pending_objects"] == "0"
        )
        self.finished_cpu_ns()
        fill()
        self.finished_cpu_ns()
        if self.shape.evicting:
            info = self._info("memory")
            self._set_limit(int(info["used_memory"]) - int(info["mem_not_counted_for_evict"]))

    def _set_limit(self, limit_bytes: int) -> None:
        self._limit_bytes = limit_bytes
        _ask(self.primary, "CONFIG", "SET", "maxmemory", limit_bytes)

    def compress(self) -> None:
        """Turns value-compression on. The replica gets the primary's limit, so that it compresses too."""
        for client in (self.primary, self._replica):
            _ask(client, "CONFIG", "SET", "maxmemory", self._limit_bytes, "value-compression", "yes")

    def tighten(self) -> None:
        """Lowers the limit until a write evicts: after a fill, servers free buffers and old tables."""
        evicted, start_bytes = self.counters()["evicted_keys"], self._limit_bytes
        for percent in range(100 - TIGHTER_PERCENT, 0, -TIGHTER_PERCENT):
            self._set_limit(start_bytes * percent // 100)
            _ask(self.primary, "SET", SHARD_KEY, "")
            if self.counters()["evicted_keys"] > evicted:
                return
        raise ServerFailed(f"{self.name} evicts nothing at a maxmemory of {self._limit_bytes} bytes")

    def calls(self, command: str) -> int:
        """How often the load has run a command, which is named in lower case."""
        field = self._info("commandstats").get(f"cmdstat_{command}", "calls=0")
        return int(field.split(",")[0].removeprefix("calls=")) - (self._own_infos - 1) * (command == "info")

    def counters(self) -> Counter[str]:
        """The whole numbers of the primary's INFO stats."""
        return Counter({name: int(value) for name, value in self._info("stats").items() if value.isdigit()})


@contextmanager
def deployed(kinds: Sequence[Kind], shape: Shape, certificates: Path) -> Iterator[list[Deployment]]:
    """Every kind in this shape, while the block runs. Their files go below the directory `certificates`."""
    with ExitStack() as stack:
        found = [Deployment(kind, shape, certificates, stack) for kind in kinds]
        for each in found:  # the clusters have been forming meanwhile
            each.connect()
        yield found
