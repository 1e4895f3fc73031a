"""router/sentinel_view.py and single_shard.py: what clients that know no cluster are told of one."""

import ssl

import pytest

from client.tls import speak_tls
from foundation.slots import SLOT_COUNT
from gossip.topology import MemberView, Range, ShardView, Topology
from gossip.votes import VoterSet
from router.proxy.slot_owners import routes_of
from router.sentinel_view import (
    MonitoredGroup,
    expects_successor,
    group_of,
    master_fields,
    news,
    replica_fields,
)
from router.single_shard import current_primary, nearest_first, readable

WHOLE = ((0, SLOT_COUNT - 1, "s"),)


def topology(primary: str = "a", *, ranges: tuple[Range, ...] = WHOLE, **status: str) -> Topology:
    """Members a, b and c at the ports 1, 2 and 3; c is not in sync. `status`: of those who are not alive."""
    members = {
        name: MemberView(
            name, "10.0.0.1", port, 0, shard_id="s", status=status.get(name, "alive"), tls_port=100 + port
        )  # type: ignore[arg-type]
        for port, name in enumerate("abc", 1)
    }
    shards = {"s": ShardView("s", primary, ("a", "b"), "abc".index(primary) + 1)}
    voters = VoterSet(1, ("a", "b", "c"))
    return Topology.build(
        version=1, cluster_id="c", members=members, shards=shards, ranges=ranges, voter_set=voters
    )


def group(seen: Topology, *, reaches_majority: bool = True) -> MonitoredGroup:
    found = group_of(seen, "shop", reaches_majority=reaches_majority)
    assert found is not None
    return found


def reported(before: Topology, after: Topology) -> list[tuple[str, str]]:
    return list(news(group(before), group(after)))


def test_a_failover_publishes_sentinels_events() -> None:
    assert reported(topology("a"), topology("b", a="dead")) == [
        ("+new-epoch", "2"),
        ("+failover-end", "master shop 10.0.0.1 1"),
        ("+switch-master", "shop 10.0.0.1 1 10.0.0.1 2"),
        ("+slave", "slave 10.0.0.1:1 10.0.0.1 1 @ shop 10.0.0.1 2"),
        ("+sdown", "slave 10.0.0.1:1 10.0.0.1 1 @ shop 10.0.0.1 2"),
        ("+slave", "slave 10.0.0.1:3 10.0.0.1 3 @ shop 10.0.0.1 2"),
    ]


def test_down_and_up_events_are_published_once() -> None:
    down = reported(topology(), topology(b="dead"))
    assert down == [("+sdown", "slave 10.0.0.1:2 10.0.0.1 2 @ shop 10.0.0.1 1")]
    assert reported(topology(b="dead"), topology(b="dead")) == []
    assert reported(topology(b="dead"), topology()) == [("-sdown", down[0][1])]
    assert [channel for channel, _ in reported(topology(), topology(a="dead"))] == ["+sdown", "+odown"]


def test_flags_mark_instances_that_are_down() -> None:
    alone = group(topology(), reaches_majority=False)
    assert master_fields(alone)["flags"] == "master,s_down,o_down"
    whole = group(topology(b="dead"))
    assert master_fields(whole)["flags"] == "master"
    assert (master_fields(whole)["num-slaves"], master_fields(whole)["quorum"], whole.voters) == (2, 2, 2)
    assert replica_fields(whole, whole.replicas["b"])["flags"] == "slave,s_down"


@pytest.mark.parametrize("ranges", [(), ((0, 9, "s"),), ((0, 99, "s"), (100, SLOT_COUNT - 1, "t"))])
def test_several_shards_are_no_group(ranges: tuple[Range, ...]) -> None:
    seen = topology(ranges=ranges)
    assert (group_of(seen, "shop"), current_primary(seen), readable(seen)) == (None, None, ())


@pytest.mark.parametrize(("dead", "ports"), [("", [2]), ("b", [3]), ("bc", [])])
def test_a_replica_that_is_not_in_sync_stands_in_only_if_none_is(dead: str, ports: list[int]) -> None:
    (replicas,) = routes_of(topology(**dict.fromkeys(dead, "dead")), zone="").replicas
    assert [each.port for each in replicas] == ports


def test_readers_go_to_replicas_in_sync_and_share_them() -> None:
    assert [each.id for each in readable(topology())] == ["b"]
    assert readable(topology(b="dead")) == ()
    replicas = tuple(
        MemberView(name, "10.0.0.1", 1, 2, zone=zone) for name, zone in (("a", "x"), ("b", "y"), ("c", "y"))
    )
    assert [each.id for each in nearest_first(replicas, "y", {"b": 3, "c": 1})] == ["c", "b", "a"]


def test_a_primary_counts_as_down_once_no_successor_can_be_expected() -> None:
    def expected(down_ms: int, **status: str) -> bool:
        return expects_successor(group_of(topology(**status), "shop", down_after_ms=1000), down_ms)

    assert expected(4999, a="dead")
    assert not expected(5000, a="dead")
    assert not expected(0, a="dead", b="dead", c="dead")
    assert not expected(0)


def test_only_a_client_that_asks_over_tls_gets_tls_ports() -> None:
    speak_tls(ssl.create_default_context())  # as with tls-cluster yes
    try:
        found = [group_of(topology(), "shop", secure=secure) for secure in (False, True)]
    finally:
        speak_tls(None)
    ports = [[each.port for each in (seen.primary, *seen.replicas.values())] for seen in found]
    assert ports == [[1, 2, 3], [101, 102, 103]]
