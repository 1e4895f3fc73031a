"""Django and Celery, unmodified but for the port, on a new cluster."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

import pytest

from client.ports import free_port
from tests.cluster.local import HERE, grapevine, running_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]

LIMIT_S = 90


@contextmanager
def running(words, port, log):
    environment = {**os.environ, "PLAIN_REDIS_URL": f"redis://127.0.0.1:{port}"}
    where = {"cwd": HERE / "examples", "env": environment, "stderr": subprocess.STDOUT}
    with (
        log.open("ab") as out,
        subprocess.Popen([sys.executable, *words.split()], stdout=out, **where) as child,
    ):
        try:
            yield
        finally:
            child.kill()


def test_the_cache_uses_all_shards_and_no_job_is_lost(tmp_path):
    web, log, browser = free_port(), tmp_path / "log", build_opener(ProxyHandler({}), HTTPCookieProcessor())

    def visit(path, data=None):
        with browser.open(f"http://127.0.0.1:{web}/{path}", data, LIMIT_S) as reply:
            return reply.read()

    def is_up():
        with suppress(OSError):
            return visit("products/0")

    def order(count):
        return [json.loads(visit("orders", b"")) for _ in range(count)]

    def shards_with_pages():
        for number in range(60):
            assert visit(f"products/{number}") == b"<h1>Product %d</h1>" % number
        return sum(cluster.node(each.port, db=1).dbsize() > 0 for each in cluster.primaries())

    with running_cluster(tmp_path / "cluster", settings=("appendonly=no",), secured=False) as cluster:
        router = ("--port", str(cluster.router_port))
        for change in (("whole", "0"), ("spread", "1")):
            changed = grapevine("database", *change, *router)
            assert changed.returncode == 0, changed.stderr
        with running(f"django_celery.py runserver --noreload 127.0.0.1:{web}", cluster.proxy_port, log):
            wait_until(is_up, "Django", within_s=LIMIT_S, describe=log.read_text)
            assert shards_with_pages() == 3
            orders = order(10)
            assert orders[-1]["number"] == 10  # the session counts them
            visit("clear", b"")
            assert cluster.node(cluster.proxy_port, db=1).dbsize() == 0

            status = json.loads(grapevine("status", "--json", *router).stdout)
            [queue] = [each for each in status["databases"] if each["kind"] == "whole"]
            [primary] = [
                each
                for each in status["members"]
                if (each["role"], each["shard"]) == ("primary", queue["shard"])
            ]
            with cluster.node(cluster.proxy_port) as proxy:  # replication is asynchronous, as in Redis
                assert proxy.pipeline(transaction=False).set("mark", 1).wait(1, 4000).execute() == [True, 1]
            os.kill(primary["pid"], signal.SIGKILL)
            cluster.whole(LIMIT_S)
            orders += order(10)

            scaled = grapevine("scale", "--shards", "4", "--dir", str(cluster.directory))
            assert scaled.returncode == 0, scaled.stdout + scaled.stderr
            assert shards_with_pages() == 4
            with running("-m celery -A django_celery worker --pool solo", cluster.proxy_port, log):
                orders += order(10)
                for each in orders:
                    wait_until(
                        lambda each=each: json.loads(visit(f"jobs/{each['job']}"))["state"] == "SUCCESS",
                        f"order {each}",
                        within_s=LIMIT_S,
                        describe=log.read_text,
                    )
            assert orders[-1]["number"] == 20
