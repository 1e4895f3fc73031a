"""What clients are told of a cluster in trouble: pure functions of a topology."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from urllib.parse import unquote

import pytest
from redis._parsers.helpers import parse_cluster_info

from client.topology import parse_fields
from gossip.topology import MemberView, ShardView, Topology
from gossip.votes import VoterSet
from node.cluster.replies import info_text, leads, nodes_text, shards_reply, shown_members, slots_reply
from node.slots.shard_ids import shard_id_of

P, Q, R, ROUTER, LONER = ("p" * 40, "q" * 40, "r" * 40, "f" * 40, "e" * 40)


def member(member_id: str, port: int, **more: object) -> MemberView:
    facts: dict[str, object] = {"shard_id": "s", "offset": 7} | more
    return MemberView(member_id, "10.0.0.1", port, port + 10000, **facts)  # type: ignore[arg-type]


def info_fields(*args, **options):
    fields = parse_fields(info_text(*args, **options))
    return [(name, int(value) if value.isdecimal() else value) for name, value in fields.items()]


def topology(**changes: object) -> Topology:
    tables: dict[str, Any] = {
        "version": 1,
        "cluster_id": "k",
        "members": {
            P: member(P, 7000),
            Q: member(Q, 7001),
            R: member(R, 7002, offset=-1),
            LONER: member(LONER, 7003, shard_id=""),
            ROUTER: member(ROUTER, 6379, kind="router", shard_id=""),
        },
        "shards": {"s": ShardView("s", P, (P, Q), 4)},
        "ranges": ((0, 99, "s"), (200, 200, "s")),
        "voter_set": VoterSet(1, (P, Q, ROUTER)),
    }
    return Topology.build(**(tables | changes))


def with_status(status: str) -> Topology:
    sound = topology()
    return topology(members={**sound.members, P: member(P, 7000, status=status)})


def rows(reported: bytes) -> dict[str, list[str]]:
    return {line.split(" ")[0]: line.split(" ")[1:] for line in reported.decode().splitlines()}


def test_cluster_nodes_has_the_format_of_redis() -> None:
    assert rows(nodes_text(topology(), P, {Q: 123}, moving=["[5->-x]"])) == {
        P: [
            "10.0.0.1:7000@17000",
            "myself,master",
            "-",
            "0",
            "0",
            "4",
            "connected",
            "0-99",
            "200",
            "[5->-x]",
        ],
        Q: ["10.0.0.1:7001@17001", "slave", P, "0", "123", "4", "connected"],
        R: ["10.0.0.1:7002@17002", "slave", P, "0", "0", "4", "connected"],
        LONER: ["10.0.0.1:7003@17003", "master", "-", "0", "0", "0", "connected"],
    }


def test_a_router_shows_itself_and_nobody_else_shows_it() -> None:
    assert ROUTER not in rows(nodes_text(topology(), P, {}))
    reported = rows(nodes_text(topology(), ROUTER, {}))
    assert list(reported) == [ROUTER, LONER, P, Q, R]
    assert reported[ROUTER][1:3] == ["myself,slave,nofailover", "-"]


def test_joining_voters_do_not_count_yet() -> None:
    """`up` waits for three, so that one may fail."""
    seen = replace(topology(), voter_set=VoterSet(2, (P,), (P, Q, R)))
    assert dict(info_fields(seen, Q, ok=True, messages_sent=1, messages_received=2))["cluster_voters"] == 1


def test_no_value_of_cluster_info_has_a_colon() -> None:
    """Clients split there (redis-py, at every one)."""
    for field, value in info_fields(topology(), Q, ok=True, messages_sent=1, messages_received=2):
        assert ":" not in f"{field}{value}"


def test_trouble_shows_in_flags_and_health() -> None:
    for status, flags, link, health in [
        ("suspect", "master,fail?", "connected", b"online"),
        ("dead", "master,fail", "disconnected", b"fail"),
        ("left", "master,fail", "disconnected", b"fail"),
    ]:
        seen = with_status(status)
        reported = rows(nodes_text(seen, Q, {}))
        assert (reported[P][1], reported[P][6]) == (flags, link)
        shard = next(each for each in shards_reply(seen, Q) if each[b"slots"])  # type: ignore[union-attr]
        assert [each[b"health"] for each in shard[b"nodes"]] == [health, b"online", b"loading"]


def test_slots_name_readable_replicas_only() -> None:
    expected = [[b"10.0.0.1", 7000, P.encode(), {}], [b"10.0.0.1", 7001, Q.encode(), {}]]
    assert slots_reply(topology()) == [[0, 99, *expected], [200, 200, *expected]]
    # The decided primary is named also while it is dead: nobody else may take its writes.
    assert slots_reply(with_status("dead")) == slots_reply(topology())


def test_a_primary_without_an_address_is_left_out() -> None:
    shards = {"s": ShardView("s", "a" * 40, (), 4)}
    assert slots_reply(topology(shards=shards)) == []


def test_members_that_left_are_shown_only_while_they_own_something() -> None:
    sound = topology()
    members = {**sound.members, Q: member(Q, 7001, status="left")}
    assert Q not in [view.id for view in shown_members(topology(members=members), P)]
    assert P in [view.id for view in shown_members(with_status("left"), Q)]


def test_a_member_without_a_shard_is_a_shard_of_its_own() -> None:
    seen = topology()
    assert shard_id_of(seen, LONER) == LONER
    assert shard_id_of(seen, "nobody") == "nobody"
    assert leads(seen, seen.members[LONER])
    assert not leads(seen, seen.members[Q])
    lone = shards_reply(seen, P)[-1]  # type: ignore[index]
    assert lone[b"slots"] == []
    assert [each[b"role"] for each in lone[b"nodes"]] == [b"master"]


def test_a_founder_that_left_its_shard_is_no_replica_of_it() -> None:
    """A first shard has its founder's id, and keeps it when others lead it or nobody does."""
    for successor in (P, ""):
        seen = topology(shards={"s": ShardView("s", P, (P, Q), 4), LONER: ShardView(LONER, successor, (), 9)})
        reported = rows(nodes_text(seen, P, {}))
        assert reported[LONER][1:3] == ["master", "-"]
        assert reported[LONER][5] == "0"
        own = shard_id_of(seen, LONER)
        assert own not in seen.shards
        assert len(own) == 40
        lone = next(
            shard
            for shard in shards_reply(seen, P)  # type: ignore[union-attr]
            if LONER.encode() in [each[b"id"] for each in shard[b"nodes"]]  # type: ignore[index, call-overload]
        )
        assert [each[b"role"] for each in lone[b"nodes"]] == [b"master"]  # type: ignore[index, call-overload]
        again = topology(shards={**seen.shards, own: ShardView(own, P, (), 10)})
        assert shard_id_of(again, LONER) not in again.shards


def test_info_counts_slots_by_the_state_of_their_primary() -> None:
    def reported(seen: Topology) -> dict[str, object]:
        return dict(info_fields(seen, Q, ok=True, messages_sent=1, messages_received=2))

    sound = reported(topology())
    assert sound["cluster_slots_assigned"] == sound["cluster_slots_ok"] == 101
    assert (sound["cluster_known_nodes"], sound["cluster_size"]) == (4, 1)
    assert (sound["cluster_current_epoch"], sound["cluster_my_epoch"]) == (4, 4)
    assert reported(with_status("suspect"))["cluster_slots_pfail"] == 101
    assert reported(with_status("dead"))["cluster_slots_fail"] == 101
    assert reported(with_status("dead"))["cluster_slots_ok"] == 0


@pytest.mark.parametrize("me", [P, Q])
def test_the_epoch_of_a_primary_and_its_replica_rises_when_they_gain_slots(me: str) -> None:
    def epoch(seen: Topology) -> int:
        info = dict(info_fields(seen, me, ok=True, messages_sent=0, messages_received=0))
        listed = int(rows(nodes_text(seen, me, {}))[me][5])
        assert info["cluster_my_epoch"] == info["cluster_current_epoch"] == listed
        assert info["cluster_shard_epoch"] == seen.shards["s"].epoch < listed
        return listed

    assert epoch(topology(ranges=((0, 300, "s"),), slots_version=8)) > epoch(topology(slots_version=7))


def test_redis_py_can_parse_the_work_that_remains(monkeypatch):
    monkeypatch.setattr("node.cluster.replies.to_do", lambda _: "waits for [::1]:7000 to be in sync")
    wish = SimpleNamespace(shape=SimpleNamespace(shards=1, replicas=1))
    fields = info_fields(replace(topology(), wish=wish), P, ok=True, messages_sent=0, messages_received=0)

    parsed = parse_cluster_info("".join(f"{name}:{value}\r\n" for name, value in fields))

    assert unquote(parsed["cluster_shape_to_do"]) == "waits for [::1]:7000 to be in sync"
