"""Tags across a cluster, with a real client: whoever is told, the keys of every shard are gone for good."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest
from redis import Redis, RedisError
from redis.cluster import RedisCluster

from bench.harness.servers import grapevine_kind, running
from bench.slot_migration import in_cluster
from chaos.faults.processes import freeze, prove, thaw
from client.topology import Address
from foundation.slots import slot_of
from tests.cluster.local import LocalCluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.failure_detection]

KEYS = [f"page:{number}" for number in range(60)]  # of all shards


def fill(client: RedisCluster, tag: str) -> None:
    for key in KEYS:
        assert client.execute_command("SET", key, "v", "EX", 600, "TAGS", 2, tag, f"of:{key}")


def left(client: RedisCluster) -> int:
    return sum(client.exists(key) for key in KEYS)


def test_every_member_can_be_told(cluster: LocalCluster) -> None:
    cluster.whole()
    with cluster.client() as client:
        for port in cluster.ports:
            fill(client, "all")
            assert cluster.node(port).execute_command("INVALIDATE", "GONE", "all") == b"OK"
            assert left(client) == 0, f"told at {port}"
        fill(client, "all")
        assert cluster.node(cluster.router_port).execute_command("INVALIDATE", "STALE", "all") == b"OK"
        assert left(client) == len(KEYS)
        for key in KEYS:
            assert client.execute_command("GET", key, "LEASE", 1_000)[1] == b"stale"
        assert cluster.node(cluster.ports[0]).execute_command("INVALIDATE", "GONE", f"of:{KEYS[0]}") == b"OK"
        assert left(client) == len(KEYS) - 1


def test_a_primary_that_stood_still_meanwhile(cluster: LocalCluster) -> None:
    view = cluster.whole()
    victim = view.primaries()[0]
    others = [each for each in view.primaries() if each.id != victim.id]
    with cluster.client() as client:
        fill(client, "all")
        cluster.whole()
        target = prove(Address("127.0.0.1", victim.address.port), cluster.pid(victim.address.port))
        freeze(target)
        try:
            assert cluster.node(others[0].address.port).execute_command("INVALIDATE", "GONE", "all") == b"OK"
        finally:
            thaw(target)
        cluster.whole()
        assert left(client) == 0
        wait_until(
            lambda: all(cluster.node(each.port).dbsize() == 0 for each in cluster.primaries()),
            "their memory is free",
            within_s=20,
        )


def test_a_shard_that_imports_its_first_slot_is_told(tmp_path: Path) -> None:
    def accepted(client: Redis, *words: object) -> None:
        def is_accepted() -> bool:
            try:
                client.execute_command(*words)
            except RedisError:
                return False
            return True

        wait_until(is_accepted, str(words))

    with ExitStack() as stack:
        kind = in_cluster(grapevine_kind())
        ports = [stack.enter_context(running(kind, tmp_path / name)).port for name in "ab"]
        source, target = (
            stack.enter_context(Redis(port=port, single_connection_client=True)) for port in ports
        )
        accepted(source, "CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        accepted(target, "CLUSTER", "MEET", "127.0.0.1", ports[0])
        accepted(source, "SET", "page", "old", "TAGS", 1, "t")
        source_id, target_id = (each.execute_command("CLUSTER", "MYID") for each in (source, target))
        accepted(target, "CLUSTER", "SETSLOT", slot_of(b"page"), "IMPORTING", source_id)
        accepted(source, "CLUSTER", "SETSLOT", slot_of(b"page"), "MIGRATING", target_id)
        accepted(source, "MIGRATE", "127.0.0.1", ports[1], "page", 0, 30_000)
        target.execute_command("ASKING")
        assert target.get("page") == b"old"
        assert source.execute_command("INVALIDATE", "GONE", "t") == b"OK"
        target.execute_command("ASKING")
        assert target.get("page") is None
