"""One of two routers stalls under load, at any point of its turn."""

import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from itertools import count, cycle

import pytest
import redis

from deploy.local.record import existing_record
from deploy.processes import send_signal
from tests.cluster.access import connect
from tests.cluster.local import running_cluster

pytestmark = [pytest.mark.slow, pytest.mark.long]

TIMEOUT_S = 0.15
STALLS = 40


def test_no_late_write_lands_and_patient_clients_only_wait(tmp_path):
    done = threading.Event()

    def count_patiently(key):
        with closing(connect(cluster.proxy_port, retry=None, socket_timeout=30)) as client:
            for number in count(1):
                assert client.incr(key) == number
                if done.is_set():
                    return

    def write_until_retried(key):
        """Returns the value of the first write that has succeeded after a timeout; None if none timed out."""
        has_timed_out = False
        with closing(connect(cluster.proxy_port, retry=None, socket_timeout=TIMEOUT_S)) as client:
            for number in count():
                if resumed.is_set() and not has_timed_out:
                    break
                with suppress(redis.TimeoutError):
                    client.set(key, number)
                    if has_timed_out:
                        return number
                    continue
                has_timed_out = True
        return None

    with (
        running_cluster(tmp_path, shards=1, replicas=0, routers=2, secured=False) as cluster,
        ThreadPoolExecutor(16) as pool,
    ):
        routers = cycle(each.key for each in existing_record(tmp_path).started if each.kind == "router")
        patient = [pool.submit(count_patiently, f"count:{number}") for number in range(8)]
        retried = {}
        try:
            for stall in range(STALLS):
                router, resumed = next(routers), threading.Event()
                keys = [f"key:{stall}:{number}" for number in range(8)]
                writers = pool.map(write_until_retried, keys)
                time.sleep(TIMEOUT_S)  # they write meanwhile
                send_signal(router, signal.SIGSTOP)
                time.sleep(3 * TIMEOUT_S)
                send_signal(router, signal.SIGCONT)
                resumed.set()
                retried |= {key: number for key, number in zip(keys, writers, strict=True) if number}
        finally:
            done.set()

        for each in patient:
            each.result()
        stored = map(int, cluster.node(cluster.proxy_port).mget(list(retried)))
        assert dict(zip(retried, stored, strict=True)) == retried
        assert len(retried) > STALLS
