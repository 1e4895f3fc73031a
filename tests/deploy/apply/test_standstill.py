"""The part of `grapevine down -f` that needs no ssh, at a local cluster with two shards and an AOF."""

import os
import resource
import signal
from contextlib import suppress

import pytest
import redis
import trio
import trio.testing

from client.errors import Failed
from client.inspection.node_view import observe_all
from client.topology import Address
from deploy.apply.standstill import PAUSE_MS, Standstill
from deploy.commands.plain_screen import PlainScreen
from tests.cluster.local import running_cluster
from tests.support.waiting import wait_until

KEYS = ("b", "a")  # one in each shard, in the order of the slots


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(
        tmp_path_factory.mktemp("standstill") / "cluster", shards=2, settings=("save=",), secured=False
    ) as running:
        yield running


@pytest.fixture
def primaries(cluster):
    """A write that waits for the end of a pause fails."""
    cluster.whole()
    nodes = [cluster.node(each.port, socket_timeout=PAUSE_MS / 2000) for each in cluster.primaries()]
    yield dict(zip(KEYS, nodes, strict=True))
    for each in nodes:
        each.client_unpause()
        each.execute_command("GRAPEVINE", "CONFIG", "LOCAL", "min-replicas-to-write", 0)


def stop(cluster, end, interrupt, screen=None):
    async def run():
        seen = await observe_all(Address("127.0.0.1", each) for each in cluster.ports)
        return await Standstill(seen.values(), screen or PlainScreen(), force=False).run(end, interrupt)

    return trio.run(run)


async def must_not_end():
    pytest.fail("the processes have ended")


def test_an_early_interrupt_lets_writes_go_on_at_once(cluster, primaries):
    interrupt = trio.Event()

    class Interrupting(PlainScreen):
        def progress(self, text, part=None):
            if text == "saving the data":
                interrupt.set()

    assert stop(cluster, must_not_end, interrupt, Interrupting()) == 130
    assert all(node.set(key, 1) for key, node in primaries.items())


def test_a_late_interrupt_does_not_leave_half_a_cluster(cluster, primaries):
    interrupt, ended = trio.Event(), []

    async def end():
        interrupt.set()
        await trio.testing.wait_all_tasks_blocked()
        ended.append(True)

    assert (stop(cluster, end, interrupt), ended) == (0, [True])


def test_after_a_broken_stop_no_write_is_acknowledged_that_a_stopped_replica_lacks(tmp_path, monkeypatch):
    monkeypatch.setattr("deploy.apply.standstill.PAUSE_MS", 5000)
    with running_cluster(tmp_path / "cluster", shards=2, restart=False, secured=False) as cluster:
        ports = [each.port for each in cluster.primaries()]

        async def end():
            for port in {*cluster.ports} - {*ports}:
                os.kill(cluster.pid(port), signal.SIGTERM)
            raise Failed("a host is gone")

        with pytest.raises(Failed, match="a host is gone"):
            stop(cluster, end, trio.Event())

        for key, node in zip(KEYS, map(cluster.node, ports), strict=True):
            with pytest.raises(redis.ResponseError, match="NOREPLICAS"):
                node.set(key, "alone")


def test_a_primary_that_cannot_write_its_log_calls_the_stop_off(cluster, primaries):
    """Its replica's disk is full too, or that would take over."""
    pids = [cluster.pid(port) for port in cluster.ports]
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    nodes = [cluster.node(port) for port in cluster.ports]
    try:
        for pid in pids:
            resource.prlimit(pid, resource.RLIMIT_FSIZE, (64 << 10, limits[1]))
        with suppress(redis.ResponseError):  # the node may notice it before the reply
            primaries["a"].set("a", "x" * (128 << 10))
        wait_until(
            lambda: sum(each.info("persistence")["aof_last_write_status"] == "err" for each in nodes) == 2
        )

        with pytest.raises(Failed, match="cannot save its data: cannot write the AOF"):
            stop(cluster, must_not_end, trio.Event())
    finally:
        for pid in pids:
            resource.prlimit(pid, resource.RLIMIT_FSIZE, limits)
    assert primaries["b"].set("b", 1)
