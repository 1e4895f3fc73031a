"""Real clients at a real port."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from pymemcache import serde
from pymemcache.client.base import Client
from redis import Redis

from client.ports import free_port
from tests.support.memcached import node, told_nodes

pytestmark = pytest.mark.slow


def test_pymemcache_and_redis_py_share_a_node() -> None:
    redis_port = free_port()
    with node("maxmemory=64mb", redis_port=redis_port) as server:
        cache = Client(("127.0.0.1", server.port), serde=serde.pickle_serde, timeout=30)
        with Redis(port=redis_port) as redis:
            cache.set("user", {"name": "Ada"}, expire=100, noreply=False)
            cache.set("text", "Ada", noreply=False)
            assert cache.get("user") == {"name": "Ada"}
            assert redis.get("text") == b"Ada"
            assert 0 < redis.ttl("user") <= 100
            redis.set("text", "Grace")
            assert cache.get("text") == b"Grace"
            big = "x" * 1_000_000
            cache.set("big", big, noreply=False)
            assert cache.get("big") == big
            assert redis.strlen("big") == 1_000_000
            stats = cache.stats()
            assert (stats[b"curr_items"], stats[b"limit_maxbytes"]) == (3, 64 << 20)
            assert cache.stats("settings")[b"item_size_max"] == 1 << 20
            redis.config_set("memcached-nodes", f"127.0.0.1:{server.port} 127.0.0.2:{server.port}")
            assert told_nodes(server.port) == [("127.0.0.1", server.port), ("127.0.0.2", server.port)]
            assert cache.raw_command("gets AmazonElastiCache:cluster", b"END\r\n").startswith(b"VALUE Amazon")
            cache.flush_all(noreply=False)
            assert redis.dbsize() == 0
        cache.close()


@pytest.mark.extended
def test_a_member_of_a_cluster_has_no_such_port(tmp_path: Path) -> None:
    words = [sys.executable, "-m", "node", "--cluster", "--port", str(free_port()), "--dir", str(tmp_path)]
    done = subprocess.run(
        [*words, "--set", f"memcached-port={free_port()}"],
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    assert done.returncode == 1
    assert "memcached clients do not support slots" in done.stderr
