"""redis-cli's own resharding, and MIGRATE while clients write."""

from __future__ import annotations

import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis
from redis.cluster import RedisCluster

from bench.harness.writer import Writer
from client.ports import free_ports
from tests.cluster.access import PASSWORD, cli_options
from tests.cluster.local import LocalCluster, process, running_cluster
from tests.cluster.slot_moves import move
from tests.support.oracle import RedisServer
from tests.support.peers import SYSTEM, needs
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


def test_redis_cli_moves_slots_while_clients_write(tmp_path: Path) -> None:
    with running_cluster(tmp_path, shards=2, replicas=1) as cluster:
        first, second = (address.port for address in cluster.primaries())
        keys = [f"{{k}}:{number}" for number in range(300)]
        source = first if cluster.node(first).execute_command("CLUSTER KEYSLOT", "k") < 8192 else second
        target = second if source == first else first
        slot = int(cluster.node(first).execute_command("CLUSTER KEYSLOT", "k"))
        with cluster.client() as client:
            for key in keys:
                client.set(key, 0)
        counted: dict[str, int] = dict.fromkeys(keys, 0)

        def count(number: int) -> None:
            key = keys[number % 20]  # so hot that each changes between its DUMP and its end
            counted[key] = client.incr(key)

        with cluster.client() as client, Writer(count):
            ids = {
                port: cluster.node(port).execute_command("CLUSTER MYID").decode() for port in (source, target)
            }
            move(cluster, slot, source, target, ids)
            cluster.whole()  # replicas hear of the slot a moment later, and redis-cli wants all to agree
            resharded = subprocess.run(
                ["redis-cli", *cli_options(first), "--cluster", "reshard", f"127.0.0.1:{first}",
                 "--cluster-from", ids[source],
                 "--cluster-to", ids[target], "--cluster-slots", "5", "--cluster-yes"],
                capture_output=True, text=True, timeout=120, check=False,
            )  # fmt: skip
        assert resharded.returncode == 0, resharded.stdout + resharded.stderr
        assert cluster.node(source).execute_command("CLUSTER COUNTKEYSINSLOT", slot) == 0
        assert cluster.node(target).execute_command("CLUSTER COUNTKEYSINSLOT", slot) == len(keys)
        with cluster.client() as client:
            assert {key: int(client.get(key)) for key in keys} == counted


@pytest.mark.parametrize("part", [5, 15])
@pytest.mark.long
def test_redis_cli_brings_keys_together_whose_move_was_given_up(cluster: LocalCluster, part: int) -> None:
    """Some of them are with the shard that was to get the slot. Nobody can have it assigned until it has all.
    redis-cli takes whoever has most of them for the owner."""
    counts_before = {line.slot_count for line in cluster.whole().primaries()}
    with cluster.client() as client:
        keys = [f"{{left{part}}}:{number}" for number in range(20)]
        for key in keys:
            client.set(key, key)
        source = client.get_node_from_key(f"{{left{part}}}").port
        slot = client.keyslot(f"{{left{part}}}")
        target = next(address.port for address in cluster.primaries() if address.port != source)
        there, here = cluster.node(target), cluster.node(source)
        ids = {port: cluster.node(port).execute_command("CLUSTER MYID").decode() for port in (source, target)}
        there.execute_command("CLUSTER SETSLOT", slot, "IMPORTING", ids[source])
        here.execute_command("CLUSTER SETSLOT", slot, "MIGRATING", ids[target])
        moved = here.execute_command("CLUSTER GETKEYSINSLOT", slot, part)
        here.execute_command("MIGRATE", "127.0.0.1", target, "", 0, 5000, "AUTH", PASSWORD, "KEYS", *moved)
        there.execute_command("CLUSTER SETSLOT", slot, "NODE", ids[target])  # too early
        there.execute_command("CLUSTER SLOTS")
        assert here.execute_command("CLUSTER COUNTKEYSINSLOT", slot) == 20 - part
        here.execute_command("CLUSTER SETSLOT", slot, "STABLE")
        third = cluster.node(
            next(address.port for address in cluster.primaries() if address.port not in (source, target))
        )
        third.execute_command("CLUSTER SETSLOT", slot, "NODE", ids[target])
        third.execute_command("CLUSTER SLOTS")
        assert here.execute_command("CLUSTER COUNTKEYSINSLOT", slot) == 20 - part
        words = ["redis-cli", *cli_options(source), "--cluster", "fix", f"127.0.0.1:{source}"]
        fixed = subprocess.run(words, capture_output=True, text=True, timeout=60, check=False)
        assert fixed.returncode == 0, fixed.stdout + fixed.stderr
        assert [client.get(key) for key in keys] == [key.encode() for key in keys]
        counts = [node.execute_command("CLUSTER COUNTKEYSINSLOT", slot) for node in (here, there)]
        assert sorted(counts) == [0, 20]
        if counts[1]:  # the next test wants to find the slot where it was
            move(cluster, slot, target, source, ids)
        wait_until(
            lambda: {line.slot_count for line in cluster.whole().primaries()} == counts_before, "it is there"
        )


@pytest.mark.long
def test_redis_cli_creates_a_cluster(tmp_path: Path) -> None:
    ports = free_ports(5)
    with ExitStack() as stack:
        for port in ports:
            home = tmp_path / str(port)
            home.mkdir()
            stack.enter_context(
                process("node", "--cluster", "--port", str(port), "--dir", str(home), log=home / "log")
            )
        clients = [stack.enter_context(redis.Redis(port=port, socket_timeout=20)) for port in ports]
        for client in clients:
            wait_until(lambda client=client: answers(client), "the node answers", within_s=30)
        *created, late = ports
        made = subprocess.run(
            ["redis-cli", "--cluster", "create", *(f"127.0.0.1:{port}" for port in created), "--cluster-yes"],
            capture_output=True, text=True, timeout=60, check=False,
        )  # fmt: skip
        assert "All 16384 slots covered" in made.stdout, made.stdout + made.stderr
        with RedisCluster("127.0.0.1", ports[0], socket_timeout=20) as client:
            for number in range(100):
                assert client.set(number, number)
        # Who owns a slot that somebody serves there stays outside, as it is.
        stranger = clients[-1]
        stranger.execute_command("CLUSTER ADDSLOTS", 5)
        with pytest.raises(redis.ResponseError, match="two clusters are never merged"):
            stranger.execute_command("CLUSTER MEET", "127.0.0.1", ports[0])
        assert f"127.0.0.1:{late}" not in clients[0].execute_command("CLUSTER NODES")
        assert stranger.cluster("INFO")["cluster_slots_assigned"] == "1"


def test_redis_cli_creates_a_cluster_that_wants_a_password(tmp_path: Path) -> None:
    ports = free_ports(3)
    with ExitStack() as stack:
        for port in ports:
            words = ["node", "--cluster", "--port", str(port), "--dir", str(tmp_path / str(port))]
            words += ["--set", "requirepass=secret", "--set", "masterauth=secret"]
            stack.enter_context(process(*words, log=tmp_path / f"{port}.log"))
        clients = [redis.Redis(port=port, password="secret", socket_timeout=20) for port in ports]
        for client in clients:
            stack.enter_context(client)
            wait_until(lambda client=client: answers(client), "the node answers", within_s=30)
        made = subprocess.run(
            ["redis-cli", "--no-auth-warning", "-a", "secret", "--cluster", "create",
             *(f"127.0.0.1:{port}" for port in ports), "--cluster-yes"],
            capture_output=True, text=True, timeout=60, check=False,
        )  # fmt: skip
        assert "All 16384 slots covered" in made.stdout, made.stdout + made.stderr


@pytest.mark.oracle
@needs(SYSTEM)
def test_keys_go_to_a_redis_server(tmp_path: Path) -> None:
    port = free_ports(1).start
    with (
        RedisServer() as server,
        process("node", "--port", str(port), "--dir", str(tmp_path), log=tmp_path / "log"),
        redis.Redis(port=port) as ours,
        redis.Redis(port=server.port, db=3) as theirs,
    ):
        wait_until(lambda: answers(ours), "the node answers", within_s=30)
        ours.set("a", "1", px=60_000)
        ours.rpush("l", *range(500))
        where = ("127.0.0.1", server.port)
        assert ours.execute_command("MIGRATE", *where, "a", 3, 1000, "COPY") == b"OK"
        assert theirs.get("a") == ours.get("a") == b"1"
        assert 0 < theirs.pttl("a") <= 60_000
        with pytest.raises(redis.ResponseError, match="BUSYKEY"):
            ours.execute_command("MIGRATE", *where, "a", 3, 1000)
        assert ours.get("a") == b"1"
        assert (
            ours.execute_command("MIGRATE", *where, "", 3, 1000, "REPLACE", "KEYS", "a", "l", "none") == b"OK"
        )
        assert theirs.lrange("l", 0, -1) == [str(number).encode() for number in range(500)]
        assert ours.exists("a", "l") == 0
        assert ours.execute_command("MIGRATE", *where, "a", 3, 1000) == b"NOKEY"
    with redis.Redis(port=port) as gone, pytest.raises(redis.ConnectionError):
        gone.ping()


def answers(client: redis.Redis) -> bool:
    try:
        return bool(client.ping())
    except redis.ConnectionError:
        return False
