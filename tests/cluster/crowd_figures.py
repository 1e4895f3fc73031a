"""Thousands of workers or subscribers wait at the proxy while their primary is replaced.

Two shards with one replica each. Another client reads from the second shard every 5 ms. The primary changes
twice, because a client that has been through one change may wait in another way.
"""

from __future__ import annotations

import argparse
import os
import resource
import signal
import socket
import ssl
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from bench.harness.measure import cpu_ns, resident_bytes
from client.resp import encode_command
from client.tls import trusting
from deploy.local.access.tls_files import ca_file
from tests.cluster.access import HOST, PASSWORD, open_socket
from tests.cluster.local import LocalCluster, running_cluster
from tests.support.waiting import wait_until

NAME, OTHER_KEY = "b", "a"  # in the first and in the second shard
REQUESTS = {"workers": encode_command("BRPOP", NAME, 0), "subscribers": encode_command("SUBSCRIBE", NAME)}
PATIENCE_S = 120


@dataclass(frozen=True, slots=True)
class Failover:
    """From the order until all wait at the new primary. `dials` includes a few of other members."""

    elapsed_s: float
    router_cpu_s: float
    dials: int
    other_shard_ms: float


@dataclass(slots=True)
class Figures:
    """The router's resident bytes for each client, before and after the failovers, and the clients served."""

    client_bytes: list[int] = field(default_factory=list)
    failovers: list[Failover] = field(default_factory=list)
    served: int = 0


@contextmanager
def reading_other_shard(cluster: LocalCluster) -> Iterator[list[float]]:
    """Yields a list that fills with the duration of each read, in seconds."""
    durations_s, done = [0.0], threading.Event()

    def read() -> None:
        while not done.wait(0.005):
            begun_s = time.monotonic()
            connection.sendall(encode_command("EXISTS", OTHER_KEY))
            assert connection.recv(200) == b":0\r\n"
            durations_s.append(time.monotonic() - begun_s)

    with open_socket(cluster.router_port) as connection, ThreadPoolExecutor(1) as pool:
        reader = pool.submit(read)
        try:
            yield durations_s
        finally:
            done.set()
        reader.result()


def connect(context: ssl.SSLContext | None, port: int) -> socket.socket:
    """Unlike `open_socket`, it shares one TLS context among all connections."""
    connection = socket.create_connection((HOST, port), PATIENCE_S)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if context is not None:
        connection = context.wrap_socket(connection)
        connection.sendall(encode_command("AUTH", PASSWORD))
        assert connection.recv(200) == b"+OK\r\n"
    return connection


def await_crowd(cluster: LocalCluster, port: int, kind: str, count: int) -> None:
    node = cluster.node(port)

    def waiting() -> int:
        return (
            node.info("clients")["blocked_clients"] if kind == "workers" else node.pubsub_numsub(NAME)[0][1]
        )

    wait_until(lambda: waiting() == count, f"{count} {kind} wait", within_s=PATIENCE_S, describe=waiting)


def replica_of(cluster: LocalCluster, port: int) -> int:
    return next(
        each for each in cluster.ports if cluster.node(each).info("replication").get("master_port") == port
    )


def fail_over(cluster: LocalCluster, kind: str, count: int, *, kills: bool) -> Failover:
    old_port = cluster.primaries()[0].port
    new_port, router = replica_of(cluster, old_port), cluster.pid(cluster.router_port)
    successor, old_pid = cluster.node(new_port), cluster.pid(old_port)
    connections = successor.info("stats")["total_connections_received"]
    with reading_other_shard(cluster) as durations_s:
        begun_s, before_ns = time.monotonic(), cpu_ns(router)
        if kills:
            os.kill(old_pid, signal.SIGKILL)
        else:
            successor.execute_command("CLUSTER", "FAILOVER")
        await_crowd(cluster, new_port, kind, count)
        elapsed_s, router_cpu_s = time.monotonic() - begun_s, (cpu_ns(router) - before_ns) / 1e9
    dials = successor.info("stats")["total_connections_received"] - connections
    return Failover(elapsed_s, router_cpu_s, dials, max(durations_s) * 1000)


def measure(directory: Path, kind: str, count: int, *, tls: bool, kills: bool = False) -> Figures:
    """Takes `count` clients of one of REQUESTS through two failovers, and then serves them."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    settings, figures = ("router-mode=proxy", "appendonly=no"), Figures()
    with (
        running_cluster(directory, shards=2, settings=settings, secured=tls) as cluster,
        ExitStack() as stack,
    ):
        router, proxy = cluster.pid(cluster.router_port), cluster.node(cluster.router_port)
        proxy.exists(OTHER_KEY)
        empty_bytes = resident_bytes(router)
        context = trusting(str(ca_file(directory))) if tls else None
        with ThreadPoolExecutor(16) as pool:
            connections = pool.map(partial(connect, context), [cluster.router_port] * count)
            crowd = [stack.enter_context(each) for each in connections]
        for client in crowd:
            client.sendall(REQUESTS[kind])
        assert kind == "workers" or all(b"subscribe" in client.recv(200) for client in crowd)
        await_crowd(cluster, cluster.primaries()[0].port, kind, count)
        figures.client_bytes.append((resident_bytes(router) - empty_bytes) // count)
        figures.failovers = [fail_over(cluster, kind, count, kills=kills) for _ in range(2)]
        figures.client_bytes.append((resident_bytes(router) - empty_bytes) // count)
        if kind == "workers":
            proxy.lpush(NAME, *["job"] * count)
        else:
            proxy.publish(NAME, "job")
        figures.served = sum(each.recv(200).endswith(b"\r\njob\r\n") for each in crowd)
    return figures


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="grapevine bench crowds", description=__doc__.partition("\n")[0])
    parser.add_argument("--clients", type=int, default=5_000, help="default: %(default)s")
    parser.add_argument("--only", choices=REQUESTS, help="one kind of client")
    parser.add_argument("--tls", action="store_true", help="with TLS and passwords")
    parser.add_argument("--kill", action="store_true", help="workers, whose primary is killed")
    options = parser.parse_args(words)
    if options.clients < 1:
        parser.error("--clients must be at least 1")
    unserved = 0
    for kind in ["workers"] if options.kill else [options.only] if options.only else REQUESTS:
        with tempfile.TemporaryDirectory(prefix="grapevine-bench-") as directory:
            figures = measure(Path(directory), kind, options.clients, tls=options.tls, kills=options.kill)
        unserved += options.clients - figures.served
        print(f"{options.clients:,} {kind}: {figures.served:,} served without an error")
        print("  router's bytes for each: {:,} at first, {:,} at the end".format(*figures.client_bytes))
        for each in figures.failovers:
            print(
                f"  all wait again after {each.elapsed_s:.2f} s (router CPU {each.router_cpu_s:.2f} s),"
                f" {each.dials:,} dials, the other shard's slowest read {each.other_shard_ms:.0f} ms",
                flush=True,
            )
    return int(unserved > 0)


if __name__ == "__main__":
    raise SystemExit(main())
