"""node/slots/routes.py: what clients hear of a slot, as the topology says."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from foundation.slots import slot_of
from gossip.topology import MemberView, Range, ShardView, Topology
from gossip.votes import VoterSet
from node.commands import strings
from node.engine.compiled_commands import install_compiled
from node.engine.requests.engine import Engine
from node.engine.requests.session import Session
from node.slots.routes import Routes
from tests.support.seeds import seeds

ME, OTHER = "0" * 40, "a" * 40
OURS, THEIRS = ShardView("s", ME, (ME,), 1), ShardView("t", OTHER, (OTHER,), 1)
SLOT = slot_of(b"k")
MOVED = b"-MOVED %d 10.0.0.2:7000\r\n" % SLOT


def view(member: str, number: int) -> MemberView:
    return MemberView(
        id=member,
        host=f"10.0.0.{number}",
        port=7000,
        bus_port=17000,
        kind="node",
        status="alive",
        incarnation=1,
        shard_id="",
        zone="",
        offset=0,
        epoch_seen=0,
        started_ms=1,
        version="test",
    )


def topology(*ranges: Range) -> Topology:
    return Topology.build(
        version=1,
        cluster_id="c" * 40,
        members={ME: view(ME, 1), OTHER: view(OTHER, 2)},
        shards={"s": OURS, "t": THEIRS},
        ranges=ranges,
        voter_set=VoterSet(1, (ME,)),
    )


ALL_OURS = topology((0, 16383, "s"))
ALL_THEIRS = topology((0, 16383, "t"))


@pytest.fixture
def engine() -> Engine:
    engine = Engine(cluster=True, hash_key=bytes(16), clock_ms=1_700_000_000_000)
    install_compiled(engine.registry)
    for spec in strings.COMMANDS:
        engine.add_command(spec)
    return engine


def test_an_owner_serves_and_sends_others_on(engine: Engine) -> None:
    routes, client = Routes(engine), Session(engine)
    assert client.feed(b"GET k\r\n") == b"-CLUSTERDOWN Hash slot not served\r\n"
    assert routes.apply(ALL_OURS, OURS, leads=True)
    assert client.feed(b"SET k v\r\n") == b"+OK\r\n"
    assert routes.apply(topology((0, SLOT - 1, "s"), (SLOT, 16383, "t")), OURS, leads=True)
    assert client.feed(b"GET k\r\n") == MOVED


def test_what_is_no_news_touches_nothing(engine: Engine) -> None:
    routes = Routes(engine)
    assert routes.apply(ALL_OURS, OURS, leads=True)
    assert not routes.apply(ALL_OURS, OURS, leads=True)
    assert routes.apply(ALL_OURS, OURS, leads=False)


def test_what_was_decided_for_us_counts_before_gossip_comes_round(engine: Engine) -> None:
    routes, client = Routes(engine), Session(engine)
    routes.apply(ALL_THEIRS, ShardView("t", ME, (ME,), 2), leads=True)
    assert client.feed(b"SET k v\r\n") == b"+OK\r\n"
    routes.apply(ALL_THEIRS, ShardView("t", OTHER, (OTHER,), 3), leads=False)
    assert client.feed(b"GET k\r\n") == MOVED


@pytest.mark.parametrize("role", ["follows", "stands"])
def test_a_copy_does_not_answer_for_a_slot_that_its_stream_has_not_named(engine: Engine, role: str) -> None:
    routes, client = Routes(engine), Session(engine)
    client.readonly_mode = True
    for last, reply in ((SLOT, b"$-1\r\n"), (SLOT - 1, MOVED)):
        routes.replicated.hear(b"0-%d" % last)
        routes.apply(ALL_THEIRS, THEIRS, leads=False, **{role: True})
        assert client.feed(b"GET k\r\n") == reply


def test_an_address_that_leads_another_shard_now_is_news(engine: Engine) -> None:
    routes, client = Routes(engine), Session(engine)
    nobody = ShardView("t", "", (), 2)

    def seen(*shards: ShardView) -> Topology:
        return Topology.build(
            version=1,
            cluster_id="c" * 40,
            members={ME: view(ME, 1), OTHER: view(OTHER, 2)},
            shards={shard.id: shard for shard in shards},
            ranges=((0, 16383, "t"),),
            voter_set=VoterSet(1, (ME,)),
        )

    assert routes.apply(seen(OURS, nobody), OURS, leads=True)
    theirs = ShardView("t", ME, (ME,), 3)
    assert routes.apply(seen(replace(OURS, primary=""), theirs), theirs, leads=True)
    assert client.feed(b"SET k v\r\n") == b"+OK\r\n"


def test_after_a_failover_clients_are_sent_to_the_successor(engine: Engine) -> None:
    """Its address, and that of a primary that moved, is news though every range stays where it was."""
    routes, client = Routes(engine), Session(engine)
    third = "b" * 40
    views = {ME: view(ME, 1), OTHER: view(OTHER, 2), third: view(third, 3)}

    def seen(primary: str, epoch: int) -> Topology:
        return Topology.build(
            version=epoch,
            cluster_id="c" * 40,
            members=views,
            shards={"s": OURS, "t": ShardView("t", primary, (primary,), epoch)},
            ranges=((0, 16383, "t"),),
            voter_set=VoterSet(1, (ME,)),
        )

    assert routes.apply(seen(OTHER, 1), OURS, leads=True)
    assert client.feed(b"GET k\r\n") == MOVED
    assert routes.apply(seen(third, 2), OURS, leads=True)
    assert client.feed(b"GET k\r\n") == b"-MOVED %d 10.0.0.3:7000\r\n" % SLOT
    views[third] = replace(views[third], host="10.0.0.4", port=7001)
    assert routes.apply(seen(third, 2), OURS, leads=True)
    assert client.feed(b"GET k\r\n") == b"-MOVED %d 10.0.0.4:7001\r\n" % SLOT


NAMES = (b"k", b"a", b"foo", b"b")  # of slots 7629, 15495, 12182 and 3300


@pytest.mark.parametrize("seed", seeds(30))
def test_what_was_told_before_makes_no_difference(engine: Engine, seed: int) -> None:
    """Owners, addresses, epochs and moves change at random: clients hear what the last picture says."""
    rng = random.Random(seed)
    routes, client = Routes(engine), Session(engine)
    ids = [ME, OTHER, "b" * 40]
    owners, epoch = dict.fromkeys(NAMES, "s"), 1
    primaries = dict(zip("stu", ids, strict=True))
    places = {member: view(member, number) for number, member in enumerate(ids)}
    for _ in range(40):
        what = rng.randrange(5)
        if what == 0:
            owners[rng.choice(NAMES)] = rng.choice("stu")
        elif what == 1:
            one, other = rng.sample("stu", 2)
            primaries[one], primaries[other] = primaries[other], primaries[one]
            epoch += 1
        elif what == 2:
            member = rng.choice(ids)
            places[member] = replace(places[member], port=rng.randrange(1, 9))
        elif what == 3:
            routes.migrating[slot_of(rng.choice(NAMES))] = rng.choice(ids[1:])
        else:
            routes.migrating.clear()
        mine = next(shard for shard, primary in primaries.items() if primary == ME)
        seen = Topology.build(
            version=1,
            cluster_id="c" * 40,
            members=places,
            shards={shard: ShardView(shard, primary, (), epoch) for shard, primary in primaries.items()},
            ranges=tuple(sorted((slot_of(name), slot_of(name), shard) for name, shard in owners.items())),
            voter_set=VoterSet(1, (ME,)),
        )
        routes.apply(seen, seen.shards[mine], leads=True)
        for name, shard in owners.items():
            slot, target = slot_of(name), primaries[shard]
            expected = b"$-1\r\n"
            if target != ME:
                expected = b"-MOVED %d %s:%d\r\n" % (slot, places[target].host.encode(), places[target].port)
            elif slot in routes.migrating:
                target = routes.migrating[slot]
                expected = b"-ASK %d %s:%d\r\n" % (slot, places[target].host.encode(), places[target].port)
            assert client.feed(b"GET " + name + b"\r\n") == expected


def test_slots_on_the_move(engine: Engine) -> None:
    """Missing keys of a slot that leaves are asked for there; one that comes is served to who asks so."""
    routes, client = Routes(engine), Session(engine)
    routes.migrating[SLOT] = OTHER
    routes.apply(ALL_OURS, OURS, leads=True)
    assert list(routes.moving()) == [f"[{SLOT}->-{OTHER}]"]
    assert client.feed(b"GET k\r\n") == b"-ASK %d 10.0.0.2:7000\r\n" % SLOT
    routes.apply(ALL_THEIRS, OURS, leads=True)
    assert list(routes.moving()) == []  # it has left
    assert client.feed(b"GET k\r\n") == MOVED
    routes.importing[SLOT] = OTHER
    routes.apply(ALL_THEIRS, OURS, leads=True)
    assert list(routes.moving()) == [f"[{SLOT}-<-{OTHER}]"]
    assert client.feed(b"GET k\r\n") == MOVED
    routes.apply(ALL_OURS, OURS, leads=True)
    assert list(routes.moving()) == []  # it is ours
    assert client.feed(b"GET k\r\n") == b"$-1\r\n"


def test_a_slot_that_is_leaving_is_used_by_nobody(engine: Engine) -> None:
    """With or without MIGRATING before it."""
    routes, client = Routes(engine), Session(engine)
    routes.apply(ALL_OURS, OURS, leads=True)
    routes.migrating[SLOT] = OTHER
    routes.leaving.add(SLOT)
    assert routes.apply(ALL_OURS, OURS, leads=True)
    assert engine.slot_state(SLOT)[1] == -2
    for words in (b"GET k", b"SET k v", b"MGET k k"):
        assert client.feed(words + b"\r\n").startswith(b"-TRYAGAIN Slot %d is being given" % SLOT)
    assert client.feed(b"SET a v\r\n") == b"+OK\r\n"
    routes.leaving.discard(SLOT)
    assert routes.apply(ALL_OURS, OURS, leads=True)
    assert client.feed(b"GET k\r\n").startswith(b"-ASK")
    routes.leaving.add(SLOT)
    routes.apply(ALL_THEIRS, OURS, leads=True)
    assert (routes.leaving, client.feed(b"GET k\r\n")) == (set(), MOVED)
