"""Health checks and monitors at the proxy: after PONG it works, and INFO has the fields of a Redis."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from deploy.drop_in.preset import PRESET
from deploy.spec.settings import SharedSettings
from tests.cluster.access import connect
from tests.cluster.local import grapevine, running_cluster, up
from tests.support.oracle import RedisServer
from tests.support.peers import SYSTEM, needs
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

KEYS = 400_000
FILL = "for i = ARGV[1], ARGV[1] + 9999 do redis.call('set', 'key:' .. i, i) end"


def client(port):
    return closing(connect(port, socket_timeout=30, retry=Retry(NoBackoff(), 0)))


def health(port):
    try:
        with client(port) as connection:
            return "PONG" if connection.ping() else "wrong"
    except redis.BusyLoadingError:
        return "LOADING"
    except redis.ConnectionError, redis.exceptions.ClusterDownError:
        return "closed"


def fill(cluster):
    with client(cluster.router_port) as proxy:
        for first in range(0, KEYS, 10_000):
            proxy.eval(FILL, 0, first)


def test_pong_waits_for_the_data_of_all_shards(tmp_path):
    with running_cluster(tmp_path, shards=2, replicas=0, settings=SharedSettings.of(PRESET)) as cluster:
        port = cluster.router_port
        assert health(port) == "PONG"
        fill(cluster)
        assert grapevine("down", "--dir", str(tmp_path)).returncode == 0

        with ThreadPoolExecutor() as pool:
            starting = pool.submit(up, cluster)
            wait_until(lambda: health(port) == "PONG", within_s=60)
            assert [health(each) for each in cluster.ports] == ["PONG"] * 2
            assert starting.result().returncode == 0

        owner = max(cluster.ports, key=lambda each: cluster.node(each).info()["used_memory"])
        os.kill(cluster.pid(owner), signal.SIGKILL)
        wait_until(lambda: health(port) == "LOADING")
        with client(port) as proxy:
            wait_until(lambda: proxy.info()["loading"] == 0)
            assert (health(owner), health(port), proxy.dbsize()) == ("PONG", "PONG", KEYS)


@needs(SYSTEM)
def test_a_failover_and_a_sync_are_no_loading_and_monitors_see_the_replica(tmp_path):
    with (
        running_cluster(tmp_path, shards=1, settings=SharedSettings.of(PRESET)) as cluster,
        client(cluster.router_port) as proxy,
    ):
        fill(cluster)
        (primary,) = cluster.primaries()
        os.kill(cluster.pid(primary.port), signal.SIGKILL)

        def with_former_primary_as_replica():
            info = proxy.info()
            assert (proxy.ping(), info["loading"]) == (True, 0)
            wanted = {"port": primary.port, "state": "online", "offset": info["master_repl_offset"]}
            return wanted.items() <= info.get("slave0", {}).items() and info

        info = wait_until(with_former_primary_as_replica, within_s=60)
        assert info["master_repl_offset"] > KEYS
        assert info["sync_full"] + info["sync_partial_ok"] > 0
        with RedisServer() as peer, redis.Redis(port=peer.port) as theirs:
            assert proxy.info("replication").keys() == theirs.info("replication").keys()
