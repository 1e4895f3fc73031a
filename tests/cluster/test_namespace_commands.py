"""Namespaces in a cluster and through its proxy. The lifecycle test takes them through every event."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from deploy.cli import main
from tests.cluster.local import LocalCluster, grapevine, running_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

MEMORY_BYTES = 4_000_000
CONFIGURED = ("namespace=queue DB 1 EVICT no", "namespace=reports PREFIX report: MAXMEMORY 10%")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    settings = (
        "router-mode=proxy",
        f"maxmemory={MEMORY_BYTES}",
        "maxmemory-policy=allkeys-s3fifo",
        *CONFIGURED,
    )
    with running_cluster(tmp_path_factory.mktemp("cluster"), shards=2, settings=settings) as running:
        running.whole()
        yield running


@pytest.fixture
def proxy(cluster: LocalCluster) -> Iterator[redis.Redis]:
    client = cluster.node(cluster.router_port, decode_responses=True, protocol=3)
    yield client
    client.flushall()
    for name in namespace(client, "LIST").keys() - {"queue", "reports"}:
        assert namespace(client, f"DEL {name}") == 1


def namespace(client: redis.Redis, line: str):
    return client.execute_command("NAMESPACE", *line.split())


def fill(client: redis.Redis, prefix: str, count: int) -> None:
    with client.pipeline(transaction=False) as batch:
        for at in range(count):
            batch.set(f"{prefix}{at}", bytes(4_000))
        batch.execute()


def test_concurrent_changes_all_hold_and_one_prefix_gets_one_owner(cluster, proxy) -> None:
    members = [proxy, *(cluster.node(port, decode_responses=True, protocol=3) for port in cluster.ports)]

    def define(at: int) -> str:
        namespace(members[at], f"SET own{at} PREFIX {at}:")
        try:
            return namespace(members[at], f"SET rival{at} PREFIX same:")
        except redis.ResponseError as error:
            return str(error)

    with ThreadPoolExecutor(3) as pool:
        replies = list(pool.map(define, range(3)))
    assert sum("already belongs" in each for each in replies) == 2
    names = {"own0", "own1", "own2", f"rival{replies.index('OK')}", "queue", "reports"}
    for member in members:
        assert namespace(member, "LIST").keys() == names
    assert not proxy.execute_command("GRAPEVINE", "CONFIG", "GET")


def test_the_proxy_adds_up_the_shards_and_its_databases_have_namespaces(cluster, proxy) -> None:
    namespace(proxy, "SET first DB 0")
    namespace(proxy, "SET second DB 2 PREFIX report:")
    for database in range(4):
        client = cluster.node(cluster.router_port, db=database)
        fill(client, "report:", 20)
        fill(client, "other:", 3)
    stats = namespace(proxy, "STATS")
    counts = {"reports": 20, "first": 3, "queue": 23, "second": 20, "default": 26}
    assert {name: each["keys"] for name, each in stats.items()} == counts
    assert stats["reports"]["maxmemory"] == 2 * MEMORY_BYTES // 10

    def complete_info():  # the proxy does not wait for a primary that a busy machine makes late
        info = proxy.info("namespaces", "stats")
        return info if info["grapevine_silent_primaries"] == 0 else None

    assert wait_until(complete_info)["namespace_reports"] == {**stats["reports"], "evict": "yes"}
    plain = cluster.node(cluster.router_port, decode_responses=True, protocol=2)
    assert namespace(plain, "STATS queue") == [
        "queue",
        [each for pair in stats["queue"].items() for each in pair],
    ]
    for line, reason in (
        ("STATS none", "no such"),
        ("SET twin PREFIX {db1}:", "belongs to namespace 'queue'"),
    ):
        with pytest.raises(redis.ResponseError, match=reason):
            namespace(proxy, line)


def test_a_protected_database_survives_a_flood(cluster, proxy) -> None:
    queue = cluster.node(cluster.router_port, db=1)
    fill(queue, "job:", 100)
    fill(proxy, "flood:", 5_000)
    assert namespace(proxy, "STATS")["default"]["evictions"] > 2_500
    assert queue.dbsize() == 100


def test_restored_keys_are_protected_as_in_the_backup(cluster, proxy, tmp_path) -> None:
    namespace(proxy, "SET jobs PREFIX job: EVICT no")
    fill(proxy, "job:", 100)
    assert grapevine("backup", "--port", str(cluster.port), "--to", str(tmp_path / "backup")).returncode == 0
    proxy.flushall()
    namespace(proxy, "DEL jobs")
    done = grapevine("restore", "--port", str(cluster.port), "--from", str(tmp_path / "backup"))
    assert done.returncode == 0, done.stdout + done.stderr
    fill(proxy, "flood:", 3_000)
    assert namespace(proxy, "STATS")["jobs"]["keys"] == 100


@pytest.mark.long
def test_a_restore_into_fewer_shards_warns_of_quotas(cluster, proxy, tmp_path) -> None:
    namespace(proxy, "SET pages PREFIX page: MAXMEMORY 1mb")
    fill(proxy, "page:", 10)
    assert grapevine("backup", "--port", str(cluster.port), "--to", str(tmp_path / "backup")).returncode == 0
    with running_cluster(tmp_path / "smaller", shards=1) as smaller:
        done = grapevine("restore", "--port", str(smaller.port), "--from", str(tmp_path / "backup"))
    assert done.returncode == 0, done.stdout + done.stderr
    assert "the quota of pages holds on each shard" in done.stdout + done.stderr


@pytest.mark.long
def test_the_largest_definitions_reach_every_member(cluster, proxy) -> None:
    lines = [f"SET n{n}" + "".join(f" PREFIX {n}{at:0255}" for at in range(64)) for n in range(8)]
    for line in lines[:-1]:
        namespace(proxy, line)
    with pytest.raises(redis.ResponseError, match="bytes together"):
        namespace(proxy, lines[-1])
    for port in cluster.ports:
        assert "namespace_n6" in cluster.node(port).info("namespaces")


def test_a_shard_refuses_slots_whose_protected_keys_do_not_fit(cluster, proxy) -> None:
    namespace(proxy, "SET kept PREFIX kept: EVICT no")
    fill(proxy, "kept:", 1_400)
    first, second = cluster.whole().primaries()
    source = cluster.node(first.address.port)
    source.execute_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 8_000, "NODE", second.id)
    wait_until(
        lambda: "they are full" in repr(source.execute_command("CLUSTER", "GETSLOTMIGRATIONS")), "a refusal"
    )
    assert proxy.dbsize() == 1_400


@pytest.mark.long
def test_a_scale_in_does_not_wait_out_a_full_shard(tmp_path, monkeypatch, capsys) -> None:
    monkeypatch.setattr("deploy.operations.scale_local.STALL_TIMEOUT_S", 3_600)
    settings = ("router-mode=proxy", f"maxmemory={MEMORY_BYTES}", "namespace=kept DB 0 EVICT no")
    with running_cluster(tmp_path, shards=2, settings=settings, secured=False) as full:
        fill(full.node(full.router_port), "kept:", 1_400)
        assert main(["scale", "--yes", "--shards", "1", "--dir", str(tmp_path)]) == 1
        assert "they are full" in capsys.readouterr().err
        assert full.node(full.router_port).dbsize() == 1_400
