"""Django and Celery work on through a rolling restart, a scale and a frozen primary (busy_shop.py)."""

import os
import signal
import subprocess
import sys
from collections import Counter
from contextlib import contextmanager

import pytest

from foundation.slots import slot_of
from tests.cluster.local import HERE, grapevine, running_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]

LIMIT_S = 120
SLOW_MAX = 2  # visits that wait over a second in routine work; a loaded machine may cause so many
MODULE = "tests.examples.busy_shop"


class Shop:
    def __init__(self, notes, port):
        self._notes, self._children = notes, []
        self._variables = {"PLAIN_REDIS_URL": f"redis://127.0.0.1:{port}", "SHOP_NOTES": str(notes)}

    @contextmanager
    def running(self, words):
        where = {"cwd": HERE, "env": os.environ | self._variables, "stderr": subprocess.STDOUT}
        with (
            (self._notes / "log").open("ab") as log,
            subprocess.Popen([sys.executable, "-m", *words.split()], stdout=log, **where) as child,
        ):
            self._children.append(child)
            try:
                yield
            finally:
                child.kill()

    def log(self):
        return (self._notes / "log").read_text()

    def noted(self, name):
        assert all(each.poll() is None for each in self._children), self.log()
        path = self._notes / name
        return [int(each) for each in path.read_text().split()] if path.exists() else []

    def lost_jobs(self):
        """Waits until later jobs are done. Returns those that were ordered before, and are not."""
        ordered = set(self.noted("ordered"))
        last = max(ordered, default=0)
        wait_until(
            lambda: sum(each > last for each in self.noted("packed")) >= 20,
            "new jobs",
            within_s=LIMIT_S,
            describe=self.log,
        )
        return ordered.difference(self.noted("packed"))

    def doubled_jobs(self):
        return [number for number, runs in Counter(self.noted("packed")).items() if runs > 1]


@contextmanager
def frozen_queue(cluster):
    slot = slot_of(b"{db0}")
    ranges = cluster.node(cluster.router_port).execute_command("CLUSTER", "SLOTS")
    [port] = [primary[1] for first, last, primary, *_ in ranges if first <= slot <= last]
    pid = cluster.pid(port)
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def test_django_and_celery_live_through_a_restart_a_scale_and_a_freeze(tmp_path):
    def operate(line):
        done = grapevine(*line.split(), "--dir", str(cluster.directory), timeout_s=2 * LIMIT_S)
        assert done.returncode == 0, done.stdout + done.stderr

    # The tests' leases are long, so requests must wait longer for a failover.
    settings = ("appendonly=no", "router-timeout-ms=60000")
    with running_cluster(tmp_path / "cluster", settings=settings, secured=False) as cluster:
        operate("config set spread-databases 1")
        operate("config set router-split-batches yes")
        shop = Shop(tmp_path, cluster.proxy_port)
        with shop.running(f"celery -A {MODULE} worker --pool solo"), shop.running(MODULE):
            assert not shop.lost_jobs()

            operate("scale --shards 4")
            assert not shop.lost_jobs(), shop.log()
            assert not shop.noted("disconnected")
            assert len(shop.noted("slow")) <= SLOW_MAX

            operate("restart")
            assert not shop.lost_jobs(), shop.log()
            assert not shop.doubled_jobs(), shop.log()
            # A worker that reconnects may repeat a job. Only the router's own restart may make it do so.
            assert shop.log().count("Connection to broker lost") == 1, shop.log()
            assert len(shop.noted("slow")) <= SLOW_MAX

            # Otherwise a failure may undo the last writes, and the visits could not check their pages.
            operate("config set write-quorum 1")
            operate("config set write-durability quorum")
            with frozen_queue(cluster):
                assert len(shop.lost_jobs()) <= 1, shop.log()  # the one whose reply the worker awaited
            assert len(shop.lost_jobs()) <= 1, shop.log()
