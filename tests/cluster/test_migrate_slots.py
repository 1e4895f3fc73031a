"""CLUSTER MIGRATESLOTS between real nodes."""

from __future__ import annotations

import time

import pytest
import redis

from tests.cluster.checked_writer import checked_writer
from tests.cluster.local import LocalCluster
from tests.cluster.slot_moves import facts, reported, until_over
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


def ids(cluster: LocalCluster) -> dict[int, str]:
    return {
        address.port: cluster.node(address.port).execute_command("CLUSTER MYID").decode()
        for address in cluster.primaries()
    }


@pytest.mark.alone
def test_slots_move_as_one_while_a_client_writes(cluster: LocalCluster) -> None:
    first, second, _ = ids(cluster).items()
    source, target = cluster.node(first[0]), cluster.node(second[0])
    with checked_writer(cluster) as writer:
        wait_until(lambda: writer.count > 1_000, "the writer writes")
        source.execute_command(
            "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 2000, 3000, 3500, "NODE", second[1]
        )
        ended = until_over(source)
        assert ended["state"] == b"success", ended
        assert (ended["operation"], ended["slot_ranges"]) == (b"EXPORT", b"0-2000 3000-3500")
        calls = writer.count
        wait_until(lambda: writer.count > calls + 1_000, "the writer writes on")
        wait_until(lambda: reported(target)[0]["state"] == b"success", "the target says the same")
        target.execute_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 2000, 3000, 3500, "NODE", first[1])
        assert until_over(target)["state"] == b"success"
    assert writer.longest_call_s() < 1


def test_what_cannot_move_is_refused_by_name(cluster: LocalCluster) -> None:
    first, second, _ = ids(cluster).items()
    source = cluster.node(first[0])
    for words, complaint in (
        (["SLOTSRANGE", 16000, 16001, "NODE", second[1]], "not served by this node: 16000"),
        (["SLOTSRANGE", 0, 16384, "NODE", second[1]], "Invalid or out of range slot"),
        (["SLOTSRANGE", 0, 1, "NODE", first[1]], "can not be this node itself"),
        (["SLOTSRANGE", 0, 1, "NODE", "0" * 40], "Unknown node"),
        (["SLOTSRANGE", 0, 5, 5, 6, "NODE", second[1]], "overlap"),
        (["SLOTSRANGE", 0, 1, "TO", second[1]], "Invalid or out of range slot"),
    ):
        with pytest.raises(redis.ResponseError, match=complaint):
            source.execute_command("CLUSTER", "MIGRATESLOTS", *words)
    with pytest.raises(redis.ResponseError, match="No migrations ongoing"):
        source.execute_command("CLUSTER", "CANCELSLOTMIGRATIONS")


def test_a_move_that_is_called_off_leaves_everything_where_it_was(cluster: LocalCluster) -> None:
    first, second, _ = ids(cluster).items()
    source, target = cluster.node(first[0]), cluster.node(second[0])
    with cluster.client() as client:
        name = next(f"big:{number}" for number in range(100) if client.keyslot(f"big:{number}") < 5000)
        for _ in range(40):
            client.rpush(name, *[b"x" * 1000] * 2_500)
        slot = client.keyslot(name)
        source.execute_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", second[1])
        source.execute_command("CLUSTER", "CANCELSLOTMIGRATIONS")
        assert until_over(source)["state"] == b"cancelled"
        assert client.llen(name) == 100_000
        assert target.dbsize() == sum(1 for _ in target.scan_iter(count=10_000))
        wait_until(lambda: not _hidden(target), "what had arrived is dropped")
        began = time.monotonic()
        source.execute_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", second[1])
        assert until_over(source)["state"] == b"success"
        assert time.monotonic() - began < 20
        assert client.llen(name) == 100_000
        client.delete(name)
        target.execute_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", first[1])
        assert until_over(target)["state"] == b"success"


def _hidden(node: redis.Redis) -> bool:
    """Whether it refuses slots because keys of them are still there."""
    return b"receiving-snapshot" in {each["state"] for each in reported(node)}


def test_slot_stats(cluster: LocalCluster) -> None:
    port = cluster.primaries()[0].port
    node = cluster.node(port)
    with cluster.client() as client:
        client.set("{slots}a", 1)
        client.set("{slots}b", 1)
        slot = client.keyslot("{slots}a")
        owner = cluster.node(client.get_node_from_key("{slots}a").port)
        owner.config_set("cluster-slot-stats-enabled", "yes")
        client.get("{slots}a")
        ((found, row),) = owner.execute_command("CLUSTER", "SLOT-STATS", "SLOTSRANGE", slot, slot)
        costs = facts(row)
        assert (found, costs["key-count"]) == (slot, 2)
        assert min(costs[name] for name in ("memory-bytes", "network-bytes-in", "network-bytes-out")) > 0
        top = owner.execute_command("CLUSTER", "SLOT-STATS", "ORDERBY", "network-bytes-in", "LIMIT", 1)
        assert top[0][0] == slot
        owner.config_set("cluster-slot-stats-enabled", "no")
    with pytest.raises(redis.ResponseError, match="Unrecognized sort metric"):
        node.execute_command("CLUSTER", "SLOT-STATS", "ORDERBY", "cpu-usec")
