"""A flood of ten times the memory beside Celery and a cache, for `grapevine bench namespaces`.

The cluster has three full shards with replicas, a password, TLS, an AOF and `write-durability quorum`. After
a third of the flood the queue's primary is killed, and after two thirds a shard is added.

    flood    has half of the memory as its quota, and uses each key twice
    jobs     Celery's database, with EVICT no. Half of the jobs wait in their queue until the flood has ended
    pages    has no quota. A lone node with the memory that the other two leave gets the same requests

This module is also the application of the Celery workers.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any, Final

import redis

from bench.harness.servers import NO_SNAPSHOTS, grapevine_kind, running
from bench.harness.traces import zipf_trace
from chaos.launching import grapevine, launched
from client.ports import free_ports
from deploy.local.access.password import read_password
from deploy.local.access.tls_files import ca_file

SHARDS: Final = 3
MEMORY_BYTES: Final = 8 << 20
ROUNDS: Final = 600
FLOOD_VALUE: Final = b"f" * 4_000
FLOOD_KEYS: Final = 10 * SHARDS * MEMORY_BYTES // len(FLOOD_VALUE) // ROUNDS + 1  # in one round
PAGE_VALUE: Final = b"p" * 2_000
PAGE_READS: Final = 200  # in one round
PATIENCE_S: Final = 60.0
SETTINGS: Final = (
    f"maxmemory={MEMORY_BYTES}",
    "maxmemory-policy=allkeys-s3fifo",
    "appendonly=yes",
    "write-durability=quorum",
    "router-mode=proxy",
)
DEFINITIONS: Final = ("flood PREFIX flood: MAXMEMORY 50%", "jobs DB 1 EVICT no", "pages PREFIX page:")

app: Final = import_module("celery").Celery(__name__)
app.conf.update(
    task_acks_late=True,
    result_backend_always_retry=True,
    broker_transport_options={"visibility_timeout": 5},
)


def echo(number: int) -> int:
    """The job."""
    return number


_JOB: Final = app.task(echo, name="echo")


def _insist(request: Callable[[], Any]) -> Any:
    """Repeats a request that a failover or a slot move interrupts."""
    end_s = time.monotonic() + PATIENCE_S
    while time.monotonic() < end_s:
        with suppress(redis.RedisError, _JOB.OperationalError):
            return request()
        time.sleep(0.1)
    return request()


class _Cluster:
    """The cluster and its clients, until `stack` closes."""

    def __init__(self, stack: ExitStack, directory: Path) -> None:
        self._stack, self._directory = stack, directory
        self._clients: dict[tuple[int, int], Any] = {}
        self.router_port, first, *_ = free_ports(2 * (SHARDS + 1) + 1)
        words = ["--tls", "--auth", "--port", str(first), "--router-port", str(self.router_port)]
        stack.enter_context(
            launched(directory, [*words, NO_SNAPSHOTS, *(f"--set={each}" for each in SETTINGS)])
        )
        self.proxy = self.client(self.router_port)

    def url(self, port: int, database: int) -> str:
        tls = f"ssl_cert_reqs=required&ssl_ca_certs={ca_file(self._directory)}"
        return f"rediss://:{read_password(self._directory)}@127.0.0.1:{port}/{database}?{tls}"

    def client(self, port: int, database: int = 0) -> Any:
        if (port, database) not in self._clients:
            client = redis.Redis.from_url(self.url(port, database), protocol=3, socket_timeout=PATIENCE_S)
            self._clients[port, database] = self._stack.enter_context(client)
        return self._clients[port, database]

    def shards(self) -> list[tuple[Any, dict[bytes, dict[bytes, int]]]]:
        """Each primary with its NAMESPACE STATS."""
        ports = {row[2][1] for row in self.proxy.execute_command("GRAPEVINE", "CLUSTER", "SLOTS")}
        return [(each, each.execute_command("NAMESPACE", "STATS")) for each in map(self.client, ports)]

    def kill_primary_of_jobs(self) -> None:
        primary = next(each for each, stats in self.shards() if stats[b"jobs"][b"keys"])
        os.kill(primary.info("server")["process_id"], signal.SIGKILL)

    def scale_out(self) -> None:
        grapevine(["scale", "--dir", str(self._directory), "--shards", str(SHARDS + 1)])


@contextmanager
def _worker(url: str, queue: str) -> Iterator[None]:
    words = ["-q", "-A", __name__, "worker", "-P", "solo", "-Q", queue, "-n", queue, "-l", "critical"]
    variables = {**os.environ, "CELERY_BROKER_URL": url, "CELERY_RESULT_BACKEND": url}
    with subprocess.Popen([sys.executable, "-m", "celery", *words], env=variables) as worker:
        try:
            yield
        finally:
            worker.kill()


def _write_flood(proxy: Any, number: int) -> None:
    keys = [f"flood:{number}:{at}" for at in range(FLOOD_KEYS)]
    proxy.mset(dict.fromkeys(keys, FLOOD_VALUE))
    proxy.touch(*keys, *keys)


def _read_pages(cache: Any, pages: Sequence[int]) -> int:
    """Stores those that are missing. Returns the hits."""
    keys = [f"page:{each}" for each in pages]
    missing = [key for key, value in zip(keys, cache.mget(keys), strict=True) if value is None]
    batch = cache.pipeline(transaction=False)
    for key in missing:
        batch.set(key, PAGE_VALUE)
    batch.execute()
    return len(keys) - len(missing)


def _run_rounds(cluster: _Cluster, alone: Any) -> None:
    requests = zipf_trace(ROUNDS * PAGE_READS, 1).requests
    hits, hits_alone, worst = 0, 0, 0.0
    with ThreadPoolExecutor(1) as pool:
        for number in range(ROUNDS):
            if number == ROUNDS // 3:
                cluster.kill_primary_of_jobs()
            if number == 2 * ROUNDS // 3:
                scaling = pool.submit(cluster.scale_out)
            if number == 9 * ROUNDS // 10:
                scaling.result()
            for queue in ("now", "later"):
                _insist(partial(_JOB.apply_async, (number,), queue=queue, task_id=f"{queue}-{number}"))
            _insist(partial(_write_flood, cluster.proxy, number))
            shards = [stats for _, stats in _insist(cluster.shards)]
            worst = max(worst, *(each[b"flood"][b"bytes"] / each[b"flood"][b"maxmemory"] for each in shards))
            alone.config_set("maxmemory", sum(MEMORY_BYTES // 2 - each[b"jobs"][b"bytes"] for each in shards))
            pages = requests[number * PAGE_READS : (number + 1) * PAGE_READS]
            hits += _insist(partial(_read_pages, cluster.proxy, pages))
            hits_alone += _read_pages(alone, pages)
    print(f"hit ratio of pages: {hits / len(requests):.1%}; on a lone node {hits_alone / len(requests):.1%}")
    print(f"the flood's bytes on a shard against its quota: at most {worst:.3f}")


def _recount(cluster: _Cluster) -> None:
    shards = cluster.shards()
    for name, pattern in ((b"flood", "flood:*"), (b"pages", "page:*"), (b"jobs", "{db1}:*")):
        exact_bytes = 0
        for primary, _ in shards:
            batch = primary.pipeline(transaction=False)
            for key in primary.keys(pattern):
                batch.memory_usage(key, samples=0)
            exact_bytes += sum(filter(None, batch.execute()))
        used, evicted = (sum(stats[name][field] for _, stats in shards) for field in (b"bytes", b"evictions"))
        print(f"{name.decode()}: {used:,} bytes, {exact_bytes:,} by MEMORY USAGE; {evicted:,} evictions")


def flood(directory: Path) -> int:
    """Prints the figures. Returns the number of jobs without a result."""
    with ExitStack() as stack:
        cluster = _Cluster(stack, directory / "shared")
        alone = stack.enter_context(running(grapevine_kind(), directory / "alone"))
        for each in DEFINITIONS:
            cluster.proxy.execute_command("NAMESPACE", "SET", *each.split())
        url, jobs = cluster.url(cluster.router_port, 1), cluster.client(cluster.router_port, 1)
        app.conf.broker_read_url = app.conf.broker_write_url = url
        with _worker(url, "now"):
            _run_rounds(cluster, stack.enter_context(redis.Redis("127.0.0.1", alone.port)))
            with _worker(url, "later"):
                end_s = time.monotonic() + PATIENCE_S
                while (
                    lost := 2 * ROUNDS - len(jobs.keys("celery-task-meta-*"))
                ) and time.monotonic() < end_s:
                    time.sleep(0.5)
        print(f"jobs lost: {lost} of {2 * ROUNDS:,}")
        _recount(cluster)
    return lost
