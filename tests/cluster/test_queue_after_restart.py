"""With `fsync`, a primary leads as soon as it has loaded its log. Its replicas may take much longer."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

from client.ports import free_port
from deploy.processes import identify, is_alive
from tests.cluster.local import grapevine, running_cluster, up
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

JOBS = 10
SETTINGS = ("write-durability=fsync", "write-quorum-timeout-ms=2000", "router-timeout-ms=60000")


def test_no_pop_runs_before_a_replica_can_confirm_it(tmp_path):
    settings = (*SETTINGS, "router-timeout-ms=20000")  # the pop waits for most of it
    with running_cluster(tmp_path, shards=1, settings=settings) as cluster:
        [primary] = cluster.primaries()
        [replica_pid] = [cluster.pid(port) for port in cluster.ports if port != primary.port]
        node = cluster.node(primary.port)
        wait_until(lambda: node.info("cluster")["grapevine_write_durability"] == "fsync", "fsync is decided")
        worker = cluster.node(cluster.proxy_port, db=1, retry=None, socket_timeout=90)
        worker.lpush("jobs", *range(JOBS))
        key = identify(cluster.pid(primary.port))
        os.kill(replica_pid, signal.SIGSTOP)
        try:
            os.kill(key.pid, signal.SIGKILL)  # the launcher starts it again
            wait_until(lambda: not is_alive(key), "the primary has ended")
            with pytest.raises(redis.ResponseError, match="NOREPLICAS not applied"):
                worker.brpop("jobs", 0)
        finally:
            os.kill(replica_pid, signal.SIGCONT)
        assert worker.llen("jobs") == JOBS


def test_a_write_that_waits_for_the_start_gets_no_error(tmp_path):
    settings = (*SETTINGS, "write-quorum-timeout-ms=60000", f"router-proxy-port={free_port()}")
    with running_cluster(tmp_path, shards=1, settings=settings) as cluster, ThreadPoolExecutor(1) as thread:
        retry = Retry(ConstantBackoff(0.02), 3_000)
        producer = cluster.node(cluster.proxy_port, db=1, retry=retry, socket_timeout=90)
        producer.lpush("jobs", 1)
        for job in (2, 3, 4):
            assert grapevine("down", "--dir", str(tmp_path)).returncode == 0
            pushed = thread.submit(producer.lpush, "jobs", job)
            assert up(cluster).returncode == 0
            assert pushed.result() == job
