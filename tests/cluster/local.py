"""A cluster of real processes on this machine, started by the launcher as a user would start it.

It runs as production does, with passwords, a user for its members, TLS and an AOF. access.py connects to it.

Ports are searched for below the kernel's ephemeral range, so that no client
socket of another test takes one between the search and the bind.
"""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import redis
import trio
from redis.cluster import RedisCluster

from chaos import launching
from chaos.scenarios.watch import Timeouts, members, wait_whole
from client.inspection.cluster_view import ClusterView
from client.ports import free_ports
from client.topology import Address
from deploy.local.bus_key import bus_key_file
from deploy.local.record import read_record
from deploy.processes import is_alive, send_signal
from tests.cluster.access import client_options, connect, grapevine_options, logged_in, open_socket, securing
from tests.support import preloaded, timings
from tests.support.processes import ServerProcess

HERE = Path(__file__).resolve().parent.parent.parent
START_LIMIT_S = 90.0  # beyond what the launcher itself allows


def grapevine(*words: str, timeout_s: float = START_LIMIT_S) -> subprocess.CompletedProcess[str]:
    """Runs the `grapevine` command of this tree to its end, with the credentials that its address needs."""
    named = (
        None
        if words[:1] == ("up",)
        else re.search(r" (?:--port |-u redis://127.0.0.1:)(\d+)", " ".join(words))
    )
    options, variables = grapevine_options(int(named[1]) if named else 0)
    return preloaded.run(_command(*words, *options), env=os.environ | variables, cwd=HERE, timeout=timeout_s)


def _command(*words: str) -> list[str]:
    """The command line for `grapevine WORDS`. Members and routers get the tests' timings."""
    is_member = words[:1] in (("node",), ("router",)) and not {"--cluster", "--join"}.isdisjoint(words)
    is_cluster = words[:1] == ("up",) and "--detach" in words and "memcached" not in words
    if is_member or (is_cluster and not _has_record(words)):
        words = (words[0], *timings.options(), *words[1:])
    return [sys.executable, "-m", "deploy.cli", *words]


def bus_key_of(directory: Path) -> str:
    """The option for a member that joins the cluster in this directory by hand."""
    return f"--set=gossip-key-file={bus_key_file(directory)}"


def _has_record(words: tuple[str, ...]) -> bool:
    """An existing cluster keeps its settings."""
    directory = re.search(r"--dir[ =](\S+)", " ".join(words))
    return directory is not None and Path(directory[1], "cluster.json").exists()


@dataclass
class LocalCluster:
    """A running cluster and what tests ask of it."""

    directory: Path
    port: int
    router_port: int
    shards: int = 3
    replicas: int = 1
    settings: tuple[str, ...] = ()
    zones: tuple[str, ...] = ()
    memcached_port: int = 0  # of the router
    secured: bool = False
    routers: int = 1
    _clients: list[redis.Redis] = field(default_factory=list)

    @property
    def ports(self) -> list[int]:
        return list(range(self.port, self.port + self.shards * (1 + self.replicas)))

    @property
    def proxy_port(self) -> int:
        """The router's port for plain clients; 0 if it has none."""
        record = read_record(self.directory)
        return record.proxy_port if record else 0

    def all_ports(self) -> set[int]:
        """Of every process, also after scaling."""
        record = read_record(self.directory)
        return {*self.ports, self.router_port, *(record.ports + record.own_ports if record else ())}

    def node(self, port: int, **options: object) -> redis.Redis:
        """A plain connection to one process, closed with the fixture."""
        client = connect(port, **{"socket_timeout": 30, **options})
        self._clients.append(client)
        return client

    @contextmanager
    def client(self, port: int | None = None) -> Iterator[RedisCluster]:
        """redis-py's cluster client, entering by `port` (the router when not given)."""
        client = RedisCluster(
            host="127.0.0.1", port=port or self.router_port, socket_timeout=30, **client_options(self.port)
        )
        try:
            yield client
        finally:
            client.close()

    def whole(self, limit_s: float = 30.0) -> ClusterView:
        """Waits until the cluster is whole and returns the view that showed it."""
        timeouts = Timeouts(whole_ms=limit_s * 1000, restart_ms=limit_s * 1000)

        async def wait() -> ClusterView:
            addresses = [Address("127.0.0.1", port) for port in self.ports]
            return await wait_whole(addresses, timeouts)

        with logged_in(self.port):
            return trio.run(wait)

    def member_addresses(self) -> list[Address]:
        with logged_in(self.port):
            return trio.run(partial(members, Address("127.0.0.1", self.port), timeout_ms=30_000))

    def primaries(self) -> list[Address]:
        """Owners of slots in slot order."""
        return [line.address for line in self.whole().primaries()]

    def pid(self, port: int) -> int:
        return int(self.node(port).info("server")["process_id"])

    def close(self) -> None:
        for client in self._clients:
            client.close()
        self._clients.clear()

    def logs(self, lines: int = 15) -> str:
        return _logs(self.directory, lines)


def _logs(directory: Path, lines: int = 15) -> str:
    """The ends of all logs, for a failure that should explain itself."""
    parts = []
    for path in sorted(directory.glob("*/node.log")):
        tail = path.read_text(errors="replace").splitlines()[-lines:]
        parts.append(f"--- {path.parent.name}\n" + "\n".join(tail))
    return "\n".join(parts)


@contextmanager
def launched(directory: Path, *options: str) -> Iterator[str]:
    """A cluster with the tests' timings. Yields what `up OPTIONS` printed. No process outlives the block."""
    printed = []

    def run(words: Sequence[str]) -> None:
        done = grapevine(*words)
        printed.append(done.stdout)
        if done.returncode:
            raise launching.ServerFailed(f"{done.stdout}{done.stderr}\n{_logs(directory)}")

    try:
        with launching.launched(directory, options, run):
            yield printed[0]
    finally:
        leftovers = kill_leftovers(directory)
    assert leftovers == []


@contextmanager
def running_cluster(
    directory: Path,
    *,
    shards: int = 3,
    replicas: int = 1,
    restart: bool = True,
    settings: tuple[str, ...] = (),
    zones: tuple[str, ...] = (),
    memcached: bool = False,
    secured: bool = True,
    routers: int = 1,
) -> Iterator[LocalCluster]:
    """Starts a cluster detached and ends it, whatever happens.

    Args:
        settings: of all nodes, as `name=value`. `appendonly=no` turns the AOF off.
        secured: with passwords and TLS. Turn it off for a test of their absence, or of a tool without them.
    """
    first = free_ports(shards * (1 + replicas) + 2).start
    router_port = first + shards * (1 + replicas)
    memcached_port = router_port + 1 if memcached else 0
    if not any(each.startswith("appendonly=") for each in settings):
        settings = ("appendonly=yes", *settings)
    cluster = LocalCluster(
        directory,
        first,
        router_port,
        shards,
        replicas,
        settings,
        zones,
        memcached_port,
        secured,
        routers,
    )
    with (
        securing(directory, lambda: {*cluster.all_ports(), cluster.proxy_port} - {0})
        if secured
        else nullcontext(),
        launched(directory, *_options(cluster, restart=restart)),
        closing(cluster),
    ):
        yield cluster


@contextmanager
def threaded_cache(directory: Path, threads: int) -> Iterator[int]:
    """One cache for memcached clients on several cores; its port."""
    port = free_ports(2 * threads + 1).start
    with launched(directory, "--engine", "memcached", "--threads", str(threads), "--port", str(port)) as said:
        assert f"127.0.0.1:{port}" in said
        yield port


def up(cluster: LocalCluster, *, restart: bool = True) -> subprocess.CompletedProcess[str]:
    """`grapevine up --detach` for this cluster, for the first time or again."""
    return grapevine("up", "--detach", "--dir", str(cluster.directory), *_options(cluster, restart=restart))


def _options(cluster: LocalCluster, *, restart: bool) -> list[str]:
    words = ["--shards", str(cluster.shards), "--replicas", str(cluster.replicas)]
    words += ["--port", str(cluster.port), "--router-port", str(cluster.router_port)]
    for setting in cluster.settings:
        words += ["--set", setting]
    if cluster.secured:
        words.append("--tls")
    if cluster.memcached_port:
        words += ["--memcached-port", str(cluster.memcached_port)]
    if cluster.routers > 1:
        words += ["--routers", str(cluster.routers)]
    if cluster.zones:
        words += ["--zones", ",".join(cluster.zones)]
    return words if restart else [*words, "--no-restart"]


def kill_leftovers(directory: Path) -> list[str]:
    """Kills what the record of this directory says was started and still runs; their names."""
    record = read_record(directory)
    alive = [each for each in record.started if is_alive(each.key)] if record else []
    for each in alive:
        send_signal(each.key, signal.SIGKILL)
    if record and record.launcher and is_alive(record.launcher):
        send_signal(record.launcher, signal.SIGKILL)
        return [*(each.name for each in alive), "launcher"]
    return [each.name for each in alive]


def raw(port: int, *lines: str) -> list[str]:
    """Replies to inline commands, one line each, exactly as they come."""
    with open_socket(port) as client, client.makefile("rwb") as file:
        replies = []
        for line in lines:
            file.write(line.encode() + b"\r\n")
            file.flush()
            reply = file.readline().decode().rstrip("\r\n")
            if reply.startswith("$") and reply != "$-1":
                reply = file.readline().decode().rstrip("\r\n")
            replies.append(reply)
        return replies


@contextmanager
def process(*words: str, log: Path) -> Iterator[ServerProcess]:
    """One `grapevine` process in the foreground, ended with the block."""
    environment = {**os.environ, "PYTHONPATH": str(HERE)}
    with ServerProcess(words[0], _command(*words), log, cwd=HERE, env=environment) as child:
        yield child
