"""`grapevine up --engine memcached`: independent nodes, found through any of them."""

from __future__ import annotations

import os
import socket
import ssl
from dataclasses import replace
from pathlib import Path

import pytest
import redis
from pymemcache.client.base import Client
from pymemcache.client.hash import HashClient
from pymemcache.exceptions import MemcacheServerError
from pymemcache.serde import pickle_serde

from client.ports import BUS_OFFSET, can_bind, free_ports
from deploy.launch.resolve import resolve
from deploy.spec.arguments import node_arguments
from deploy.spec.plan import MEMCACHED, ClusterPlan, PlanError
from tests.cluster.local import grapevine, kill_leftovers, launched, threaded_cache
from tests.support.memcached import told_nodes
from tests.support.specs import facts_of, planned


def test_the_wish_is_filled_up(tmp_path: Path) -> None:
    plan = planned(engine=MEMCACHED)
    assert (plan.shards, plan.replicas, plan.port, plan.router_port) == (1, 0, 11211, 0)
    assert planned(plan).engine == MEMCACHED
    with pytest.raises(PlanError, match="--engine redis"):
        planned(plan, engine="redis")
    with pytest.raises(PlanError, match="no replicas"):
        planned(engine=MEMCACHED, replicas=1)
    with pytest.raises(PlanError, match="no replicas"):
        ClusterPlan(1, 1, 11211, 0, tmp_path, engine=MEMCACHED)


def test_a_port_for_memcached_clients_speaks_tls_if_that_was_said(tmp_path: Path) -> None:
    plain, secure = planned(engine=MEMCACHED), planned(engine=MEMCACHED, tls=True)
    assert (plain.memcached_tls, secure.memcached_tls) == (False, True)
    for plan, words in ((plain, "memcached-port=11211"), (secure, "memcached-tls-port=11211")):
        assert words in node_arguments(plan, next(plan.nodes()))

    def has_tls(known: ClusterPlan, **options) -> bool:
        return resolve(replace(facts_of(known, **options), has_tls=True)).plan.memcached_tls

    # A cluster that speaks TLS, from before there was any for memcached clients.
    shared = ClusterPlan(3, 1, 7000, 6379, tmp_path, memcached_port=11211)
    assert not has_tls(shared)
    assert has_tls(shared, tls=True)
    assert has_tls(replace(shared, memcached_port=0), memcached_port=11211)


@pytest.mark.extended
def test_a_cache_whose_clients_speak_tls(tmp_path: Path) -> None:
    port = free_ports(1).start
    words = ("--engine", "memcached", "--tls", "--port", str(port), "--dir", str(tmp_path))
    started = grapevine("up", "--detach", *words)
    try:
        assert started.returncode == 0, started.stdout + started.stderr
        assert "tls_context=" in started.stdout
        assert "grapevine console --dir " in started.stdout
        trusted = ssl.create_default_context(cafile=tmp_path / "tls" / "ca.crt")
        cache = Client(("localhost", port), tls_context=trusted, timeout=30)
        big = os.urandom(1_000_000)
        assert cache.set("big", big, noreply=False)
        assert cache.get("big") == big
        assert cache.stats("settings")[b"tcpport"] == port
        cache.close()
        plain = Client(("127.0.0.1", port), timeout=30)
        with pytest.raises((MemcacheServerError, ConnectionError)):
            plain.version()
    finally:
        ended = grapevine("down", "--dir", str(tmp_path))
        leftovers = kill_leftovers(tmp_path)
    assert (ended.returncode, leftovers) == (0, []), ended.stdout + ended.stderr


@pytest.mark.extended
def test_three_nodes(tmp_path: Path) -> None:
    directory = tmp_path / "cache"
    ports = free_ports(3)
    words = ("--engine", "memcached", "--nodes", "3", "--port", str(ports.start), "--dir", str(directory))
    started = grapevine("up", "--detach", *words)
    try:
        assert started.returncode == 0, started.stdout + started.stderr
        assert f"127.0.0.1:{ports.start}" in started.stdout
        nodes = told_nodes(ports.stop - 1)
        assert nodes == [("127.0.0.1", port) for port in ports]
        cache = HashClient(nodes, timeout=30)
        cache.set_many({f"key:{number}": "x" for number in range(300)}, noreply=False)
        assert len(cache.get_many([f"key:{number}" for number in range(300)])) == 300
        counts = []
        for port in ports:
            with redis.Redis(port=port + BUS_OFFSET) as node:
                counts.append(node.dbsize())
                assert node.config_get("maxmemory") == {"maxmemory": str(64 << 20)}
        assert sum(counts) == 300
        assert min(counts) > 30, "each has its part"
        cache.close()
        again = grapevine("up", "--detach", *words)
        assert again.returncode == 1
        assert "already running" in again.stdout + again.stderr
    finally:
        ended = grapevine("down", "--dir", str(directory))
        leftovers = kill_leftovers(directory)
    assert (ended.returncode, leftovers) == (0, []), ended.stdout + ended.stderr


@pytest.mark.slow
@pytest.mark.long
def test_nodes_come_and_go(tmp_path: Path) -> None:
    directory = tmp_path / "cache"
    port = free_ports(4).start
    words = ("--engine", "memcached", "--nodes", "2", "--port", str(port), "--dir", str(directory))
    started = grapevine("up", "--detach", *words)
    try:
        assert started.returncode == 0, started.stdout + started.stderr
        seen = told_nodes(port)
        for count in (4, 1):
            scaled = grapevine("scale", "--yes", "--nodes", str(count), "--dir", str(directory))
            assert scaled.returncode == 0, scaled.stdout + scaled.stderr
            nodes = told_nodes(port)
            assert nodes == [("127.0.0.1", port + number) for number in range(count)]
            assert all(told_nodes(each) == nodes for _, each in nodes)
            gone = set(seen) - set(nodes)
            assert all(can_bind(each, socket.SOCK_STREAM) for _, each in gone)
            seen = nodes
        refused = grapevine("scale", "--nodes", "0", "--dir", str(directory))
        assert (refused.returncode, "choose 1 to" in refused.stderr) == (1, True)
    finally:
        ended = grapevine("down", "--dir", str(directory))
        leftovers = kill_leftovers(directory)
    assert (ended.returncode, leftovers) == (0, []), ended.stdout + ended.stderr


def test_the_wish_for_several_cores_is_filled_up() -> None:
    plan = planned(engine=MEMCACHED, threads=2)
    assert (plan.shards, plan.replicas, plan.routers, plan.memcached_port) == (2, 0, 2, 11211)
    assert planned(plan, engine=MEMCACHED, threads=2, port=11211) == plan
    assert [each.port for each in plan.processes()] == [11212, 11213, 11214, 11215]
    for wrong in ({"threads": 2}, {"engine": MEMCACHED, "threads": 2, "shards": 3}):
        with pytest.raises(PlanError, match="--threads"):
            planned(**wrong)
    with pytest.raises(PlanError, match="--threads 3"):
        planned(plan, threads=3)
    assert planned(engine=MEMCACHED, threads=1).engine == MEMCACHED


@pytest.mark.extended
def test_one_cache_on_two_cores(tmp_path: Path) -> None:
    with threaded_cache(tmp_path, 2) as port:
        caches = [Client(("127.0.0.1", port), serde=pickle_serde, timeout=30) for _ in range(16)]
        values = {f"key:{number}": {"number": number} for number in range(400)}
        for number, cache in enumerate(caches):
            some = dict(list(values.items())[number::16])
            assert cache.set_many(some, noreply=False) == []
        for cache in caches:
            assert cache.get_many([*values, "missing"]) == values
        counts = []
        for each in (port + 1, port + 2):
            with redis.Redis(port=each) as node:
                counts.append(node.dbsize())
        assert sum(counts) == 400
        assert min(counts) > 100, "each key lives once, and both have some"
        routers = {connections(each) for each in (port + 3, port + 4)}
        assert 0 not in routers, "both take clients"
        value, cas = caches[0].gets("key:1")
        assert caches[1].cas("key:1", {"number": "new"}, cas) is True
        assert caches[2].cas("key:1", value, cas) is False
        stats = caches[3].stats()
        assert (stats[b"curr_items"], stats[b"limit_maxbytes"]) == (400, 64 << 20)
        assert told_nodes(port) == [("127.0.0.1", port)]
        assert caches[0].flush_all(noreply=False)
        assert caches[5].get_many(list(values)) == {}
        for cache in caches:
            cache.close()


def connections(port: int) -> int:
    """How many clients a router carries."""
    with redis.Redis(port=port) as router:
        return int(router.info("cluster")["grapevine_carried_clients"])


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize("shape", ["--nodes=1", "--threads=2"])
def test_a_full_cache_evicts_items_that_never_expire(tmp_path: Path, shape: str) -> None:
    port = free_ports(5).start
    with launched(tmp_path, "--engine=memcached", shape, f"--port={port}", "--set=maxmemory=2mb"):
        cache = Client(("127.0.0.1", port), default_noreply=False, timeout=30)
        assert all(cache.set(f"item:{number}", bytes(10_000)) for number in range(800))
        assert cache.stats()[b"evictions"] > 100
        cache.close()


@pytest.mark.extended
@pytest.mark.parametrize(("settings", "found"), [((), None), (("--set", "shutdown-on-sigterm=save"), b"old")])
def test_a_snapshot_returns_only_if_the_cache_saves(tmp_path: Path, settings, found) -> None:
    port = free_ports(1).start
    options = ("--engine", "memcached", "--nodes", "1", "--port", str(port), *settings)
    with launched(tmp_path, *options), redis.Redis(port=port + BUS_OFFSET) as node:
        assert node.set("price", "old")
        assert node.save()
        assert grapevine("down", "--yes", "--dir", str(tmp_path)).returncode == 0
        assert list(tmp_path.glob("*/dump.rdb"))

        assert grapevine("up", "--detach", "--dir", str(tmp_path)).returncode == 0
        assert node.get("price") == found
        assert node.config_get("maxmemory-policy") == {"maxmemory-policy": "allkeys-s3fifo"}
