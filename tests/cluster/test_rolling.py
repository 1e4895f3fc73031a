"""One process after the other gets SIGTERM and comes back: clients write on, and nothing is lost."""

from __future__ import annotations

import signal
import statistics
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial

import pytest
import redis

from bench.harness.writer import Writer
from deploy.processes import identify, is_alive, send_signal
from foundation.slots import slot_of
from tests.cluster.access import open_socket
from tests.cluster.local import LocalCluster, running_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.failure_detection]

PAUSE_LIMIT_MS = 50.0  # on a machine that is not busy
NOISE_MAX = 3  # elsewhere: so many of the pauses that the other shards saw in the same moments come on top


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Without TLS: redis-py loads the system's CAs for each connection, which takes longer than the pause."""
    with running_cluster(tmp_path_factory.mktemp("cluster"), secured=False) as running:
        yield running


@contextmanager
def counting(cluster: LocalCluster, keys: list[str]) -> Iterator[list[Writer]]:
    """For each key, a redis-py client of its own that stores 1, 2, 3, ... in it."""
    with ExitStack() as stack:
        writes = [partial(stack.enter_context(cluster.client()).set, key) for key in keys]
        yield [
            stack.enter_context(Writer(each, every_s=0.001, survives=(redis.RedisError,))) for each in writes
        ]


def end(cluster: LocalCluster, port: int, how: str) -> tuple[float, float]:
    """Ends a process, which its launcher starts again. Returns when it was told to, and when it was gone."""
    key = identify(cluster.pid(port))
    assert key is not None
    began_s = time.monotonic()
    if how == "SIGTERM":
        assert send_signal(key, signal.SIGTERM)
    else:
        with open_socket(port, 10) as client:
            client.sendall(how.encode() + b"\r\n")
            assert client.recv(100) == b"", "never answered: the connection ends"
    wait_until(lambda: not is_alive(key))
    return began_s, time.monotonic()


@pytest.mark.parametrize("how", ["SIGTERM", "SHUTDOWN"])
@pytest.mark.long
@pytest.mark.alone
def test_clients_write_on_while_every_process_is_restarted(cluster: LocalCluster, how: str) -> None:
    slots = [each.first_slot for each in cluster.whole().primaries()]
    keys = [next(f"w{n}" for n in range(1_000_000) if slot_of(b"w%d" % n) == slot) for slot in slots]
    with counting(cluster, keys) as writers:
        wait_until(lambda: all(writer.count > 100 for writer in writers))
        pauses_ms, others_ms = [], []
        for port in cluster.ports:
            view = cluster.whole()
            ports = [line.address.port for line in view.primaries()]
            began_s, gone_s = end(cluster, port, how)
            counts = [writer.count for writer in writers]
            wait_until(
                lambda counts=counts: all(w.count > n + 20 for w, n in zip(writers, counts, strict=True))
            )
            for number, writer in enumerate(writers):
                pause_ms = 1000 * writer.longest_gap_s(began_s - 0.05, gone_s + 0.2)
                (pauses_ms if ports[number] == port else others_ms).append(pause_ms)
        cluster.whole()
    assert [writer.errors for writer in writers] == [[], [], []], cluster.logs()
    with cluster.client() as client:
        assert [int(client.get(key)) for key in keys] == [writer.count for writer in writers]
    assert len(pauses_ms) >= len(writers)
    noise_ms = statistics.median(others_ms)
    assert statistics.median(pauses_ms) < PAUSE_LIMIT_MS + NOISE_MAX * noise_ms, (pauses_ms, others_ms)


@pytest.mark.alone
def test_all_at_once_end_at_once(own_cluster: LocalCluster) -> None:
    """Who is about to end is no heir: otherwise each would wait for the next."""
    keys = [identify(own_cluster.pid(port)) for port in own_cluster.ports]
    own_cluster.close()
    began_s = time.monotonic()
    for key in keys:
        assert key is not None
        assert send_signal(key, signal.SIGTERM)
    wait_until(lambda: not any(is_alive(key) for key in keys if key is not None))
    assert time.monotonic() - began_s < 2.5, own_cluster.logs()
