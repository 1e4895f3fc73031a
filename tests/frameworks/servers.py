"""What the jobs run against. Each gets the address that users are told, so a router's if there is one.

single     a stand-alone node
group      a primary and its replica without cluster mode, behind the router's port that leads to the primary
cluster    3 shards with a replica each, in two zones and with two databases, at the port for cluster clients
proxy      the same behind a router that passes requests on, as one server
spread     the same, but the job's database is spread over the shards, with router-split-batches
full-cluster, full-proxy, full-spread  those three at maxmemory, with ballast that is evicted while a job runs
drop-in    grapevine up --drop-in
memcached  a stand-alone node, at its port for memcached clients
memcached-cluster  two cores for one cache, as grapevine up --engine memcached --threads 2 starts them
secure     3 shards that speak TLS and ask for a password: SSL_CERT_FILE, REDISCLI_AUTH
peer       redis-server
peer-cluster  Redis Cluster: 3 shards with a replica each
memcached-peer  memcached
"""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

import trio
from redis import Redis
from redis.cluster import RedisCluster

from chaos.launching import grapevine
from chaos.peers import PeerOptions, form_peers
from chaos.scenarios.watch import Timeouts, wait_whole
from client.ports import free_ports
from client.topology import Address
from deploy.local.record import existing_record
from tests.cluster.group import running_group
from tests.cluster.local import launched, running_cluster, threaded_cache
from tests.support.memcached import node, real_memcached
from tests.support.oracle import NodeServer, RedisServer

MODES: Final = (
    *("single", "group", "cluster", "proxy", "spread", "drop-in", "memcached", "memcached-cluster", "secure"),
    *("full-cluster", "full-proxy", "full-spread"),
    *("peer", "peer-cluster", "memcached-peer"),
)


FULL_BYTES: Final = 4 << 20
# The ballast is older than the keys of a job, so LRU evicts only ballast.
FULL: Final = (f"maxmemory={FULL_BYTES}", "maxmemory-policy=allkeys-lru", "maxmemory-samples=64")


def empty(mode: str, port: int) -> None:
    """Removes what another job has left. A full cluster then gets new ballast."""
    if mode.startswith("memcached") or mode == "secure":
        return
    kind = RedisCluster if mode.endswith("cluster") else Redis
    with kind(host="127.0.0.1", port=port) as client:
        client.flushall()
        client.function_flush()
        if mode.startswith("full"):
            count = 4 * FULL_BYTES // 8_000  # for three shards
            pipeline = client.pipeline(transaction=False)
            for number in range(count):
                pipeline.set(f"ballast:{number}", b"v" * 8_000)
            pipeline.execute()
            assert client.exists(*(f"ballast:{number}" for number in range(100))) < 50, "nothing was evicted"


@contextmanager
def _secure(directory: Path) -> Iterator[int]:
    port = free_ports(4).start
    ports = ("--port", str(port), "--router-port", str(port + 3))
    with launched(directory, "--tls", "--auth", "--replicas", "0", *ports):
        os.environ["SSL_CERT_FILE"] = str(directory / "tls" / "ca.crt")
        os.environ["REDISCLI_AUTH"] = (directory / "password").read_text().strip()
        try:
            yield port + 3
        finally:
            os.environ.pop("SSL_CERT_FILE", None)
            os.environ.pop("REDISCLI_AUTH", None)


@contextmanager
def _peer_cluster() -> Iterator[int]:
    with ExitStack() as stack:
        options = ("--cluster-enabled", "yes", "--repl-diskless-sync-delay", "0")
        addresses = [Address("127.0.0.1", stack.enter_context(RedisServer(*options)).port) for _ in range(6)]
        trio.run(form_peers, addresses, PeerOptions())
        trio.run(wait_whole, addresses, Timeouts(whole_ms=30_000, restart_ms=30_000))
        yield addresses[0].port


@contextmanager
def serving(mode: str) -> Iterator[int]:
    """A server of that kind; the port that clients are told."""
    full, mode = FULL * mode.startswith("full-"), mode.removeprefix("full-")
    with ExitStack() as stack:
        if mode == "single":
            yield stack.enter_context(NodeServer()).port
        elif mode == "memcached":
            yield stack.enter_context(node()).port
        elif mode == "memcached-peer":
            yield stack.enter_context(real_memcached()).port
        elif mode == "peer":
            yield stack.enter_context(RedisServer()).port
        elif mode == "peer-cluster":
            yield stack.enter_context(_peer_cluster())
        else:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="grapevine-frameworks-")))
            if mode == "secure":
                yield stack.enter_context(_secure(directory))
            elif mode == "drop-in":
                stack.enter_context(launched(directory, "--drop-in", "--port", "0"))
                yield existing_record(directory).router_port
            elif mode == "memcached-cluster":
                yield stack.enter_context(threaded_cache(directory, 2))
            elif mode in ("proxy", "spread"):
                cluster = stack.enter_context(running_cluster(directory, settings=full, secured=False))
                if mode == "spread":
                    grapevine(["database", "spread", "1", "--split-batches", "--dir", str(directory)])
                yield cluster.proxy_port
            elif mode == "cluster":
                cluster = running_cluster(
                    directory, settings=("cluster-databases=2", *full), zones=("a", "b"), secured=False
                )
                yield stack.enter_context(cluster).router_port
            else:
                yield stack.enter_context(running_group(directory, replicas=1)).primary
