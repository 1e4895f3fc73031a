"""A router that stops answers every request that it runs: no job is lost, and a retry doubles none."""

from __future__ import annotations

import os
import signal
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from itertools import count
from threading import Event

import pytest
from pymemcache.client.base import Client
from pymemcache.exceptions import MemcacheUnexpectedCloseError
from redis.backoff import ConstantBackoff
from redis.retry import Retry

from deploy.processes import identify, is_alive
from tests.cluster.access import connect
from tests.cluster.group import running_group
from tests.cluster.local import running_cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

STOPS = 3


def patient(port, **options):
    return connect(port, socket_timeout=60, retry=Retry(ConstantBackoff(0.05), 1200), **options)


@contextmanager
def repeating(works):
    """Calls each function again and again, in a thread of its own."""
    done = Event()

    def repeat(work):
        while not done.is_set():
            work()

    with ThreadPoolExecutor(len(works)) as threads:
        running = [threads.submit(repeat, work) for work in works]
        try:
            yield
        finally:
            done.set()
        for each in running:
            each.result()


def restart_router(port, progress):
    """Stops it several times, while `progress` grows. The launcher starts it again."""
    with patient(port) as router:
        for _ in range(STOPS):
            router.ping()
            goal = progress() + 700
            wait_until(lambda goal=goal: progress() > goal, "the clients work")
            key = identify(router.info("server")["process_id"])
            os.kill(key.pid, signal.SIGTERM)
            wait_until(lambda key=key: not is_alive(key), "the router has stopped")


def check_queue(port, router_port):
    numbers, taken, recorders = count(), [], {}

    def push(client):
        client.lpush("jobs", next(numbers))

    def push_several(client, *, transaction):
        with client.pipeline(transaction=transaction) as pipeline:
            for _ in range(3):
                push(pipeline)
            pipeline.execute()
        time.sleep(0.002)

    def wait_for_job(client):
        """As Celery does, it records the job over another connection, and loses it if that fails."""
        recorder = recorders[client] = recorders.get(client) or stack.enter_context(connect(port, retry=None))
        if job := client.brpop("jobs", 1):
            recorder.set("running", job[1])
            taken.append(job[1])

    def poll(client):
        taken.extend(client.rpop("jobs", 1) or ())

    works = [push, poll, *(partial(push_several, transaction=each) for each in (True, False))]
    with ExitStack() as stack:
        works = [
            partial(each, stack.enter_context(patient(port, db=1))) for each in works + [wait_for_job] * 8
        ]
        with repeating(works):
            restart_router(router_port, taken.__len__)
        found = Counter(map(int, taken + stack.enter_context(patient(port, db=1)).lrange("jobs", 0, -1)))
    assert {job: found[job] for job in range(next(numbers)) if found[job] != 1} == {}


def test_a_queue_at_the_proxy(tmp_path):
    with running_cluster(tmp_path, replicas=0) as cluster:
        check_queue(cluster.proxy_port, cluster.router_port)
        assert "await replies" not in cluster.logs(1000)


@pytest.mark.parametrize("tunnels", ["yes", "no"])
def test_a_queue_at_the_primary_endpoint(tmp_path, tunnels):
    with running_group(tmp_path, "--set", f"router-tunnels={tunnels}", replicas=1) as group:
        check_queue(group.primary, group.router)


def test_memcached_counters(tmp_path):
    def add(client):
        try:
            counts.append(client.incr("count", 1))
        except OSError, MemcacheUnexpectedCloseError:
            time.sleep(0.05)

    counts = []
    with (
        running_cluster(tmp_path, shards=1, replicas=0, memcached=True, secured=False) as cluster,
        ExitStack() as stack,
    ):
        address = ("127.0.0.1", cluster.memcached_port)
        clients = [stack.enter_context(closing(Client(address, timeout=60))) for _ in range(8)]
        clients[0].set("count", 0, noreply=False)
        with repeating([partial(add, each) for each in clients]):
            restart_router(cluster.router_port, counts.__len__)
    assert sorted(counts) == list(range(1, len(counts) + 1))
