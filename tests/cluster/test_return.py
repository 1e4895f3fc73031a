"""A whole cluster ends and comes back from its disks."""

from __future__ import annotations

import shutil
import signal
import threading
from contextlib import suppress
from pathlib import Path

import pytest
import redis

from client.topology import NodeLine
from deploy.local.record import read_record
from deploy.processes import is_alive, send_signal
from foundation.slots import slot_of
from tests.cluster.access import connect
from tests.cluster.local import LocalCluster, grapevine, running_cluster, up
from tests.support.power_switch import PowerSwitch
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


def test_data_is_there_after_down_and_up(tmp_path: Path) -> None:
    with running_cluster(tmp_path, shards=2, settings=("save=3600 1", "appendonly=no")) as cluster:
        with cluster.client() as client:
            for number in range(200):
                client.set(f"key:{number}", number)
        before = cluster.primaries()
        cluster.close()
        assert grapevine("down", "--dir", str(tmp_path)).returncode == 0
        assert up(cluster).returncode == 0
        assert cluster.primaries() == before
        with cluster.client() as client:
            assert [client.get(f"key:{number}") for number in range(200)] == [b"%d" % n for n in range(200)]
            assert client.incr("key:7") == 8


class Counter(threading.Thread):
    """Counts up at one primary until that is gone."""

    def __init__(self, primary: NodeLine) -> None:
        super().__init__(daemon=True)
        self.key = next(f"c{n}" for n in range(1_000_000) if slot_of(b"c%d" % n) == primary.first_slot)
        # Of its own: redis-py fails in unexpected ways when somebody else closes it within a request.
        self.client = connect(primary.address.port, socket_timeout=30)
        self.count = 0
        self.start()

    def run(self) -> None:
        with self.client, suppress(redis.ConnectionError):
            while True:
                self.count = int(self.client.incr(self.key))


def kill_all(cluster: LocalCluster) -> None:
    """Every process at once, its launcher first: nobody has time to say anything."""
    record = read_record(cluster.directory)
    assert record is not None
    assert record.launcher is not None
    cluster.close()
    for key in (record.launcher, *(each.key for each in record.started)):
        send_signal(key, signal.SIGKILL)
    wait_until(lambda: not any(is_alive(each.key) for each in record.started))


def start_again(cluster: LocalCluster) -> None:
    started = up(cluster)
    assert started.returncode == 0, f"{started.stdout}{started.stderr}\n{cluster.logs()}"


@pytest.mark.long
def test_nothing_that_was_acknowledged_is_missing_after_all_were_killed(tmp_path: Path) -> None:
    with running_cluster(tmp_path, shards=2, settings=("appendonly=yes",)) as cluster:
        for life in range(3):
            counters = [Counter(primary) for primary in cluster.whole().primaries()]
            wait_until(lambda counters=counters: min(each.count for each in counters) > 100)
            kill_all(cluster)
            for counter in counters:
                counter.join(30)
            start_again(cluster)
            with cluster.client() as client:
                for counter in counters:
                    assert int(client.get(counter.key)) >= counter.count, cluster.logs(30)
            if life:
                partial = [
                    cluster.node(each.port).info("stats")["sync_partial_ok"] for each in cluster.primaries()
                ]
                assert min(partial) >= 1, cluster.logs(30)  # one that broke off goes on partially, too


@pytest.mark.skipif(shutil.which("cc") is None, reason="no C compiler")
@pytest.mark.long
def test_fsync_loses_nothing_with_the_power(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = ("appendonly=yes", "write-durability=fsync")
    with PowerSwitch(tmp_path) as power:
        for name, value in power.environment().items():
            monkeypatch.setenv(name, value)
        with running_cluster(tmp_path / "cluster", shards=2, settings=settings) as cluster:
            for _ in range(2):
                counters = [Counter(primary) for primary in cluster.whole().primaries()]
                wait_until(lambda counters=counters: min(each.count for each in counters) > 100)
                kill_all(cluster)
                for counter in counters:
                    counter.join(30)
                for folder in cluster.directory.glob("node-*"):
                    power.cut(folder)
                start_again(cluster)
                with cluster.client() as client:
                    for counter in counters:
                        assert int(client.get(counter.key)) >= counter.count, cluster.logs(30)
