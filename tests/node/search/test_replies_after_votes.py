"""A flush, transaction or script in a whole database is answered only when the voters have its indexes."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from client.resp import ErrorReply
from gossip.register import NoMajority
from gossip.search_register import SEARCH_REGISTER
from node.engine.structures.whole_databases import home_of
from node.search import cluster_catalog
from node.search_hooks import search_service
from tests.node.follow.clusters import ask, run, start_ours
from tests.support.in_process import call, pipeline
from tests.support.waiting import until

CREATE = "FT.CREATE i SCHEMA n NUMERIC"
IN_WHOLE = "CLIENT PREFIX {db1}:"
AS_ROUTER = "CLIENT SETNAME grapevine-router"
SCRIPT = "EVAL return(redis.call(unpack(ARGV))) 1 a"
LIBRARY = (
    "#!lua name=lib\nredis.register_function('run', function(_, words) return redis.call(unpack(words)) end)"
)


def catalog_of(node):
    return search_service(node.engine).cluster


@asynccontextmanager
async def vote_delayed(node, address, *lines: str) -> AsyncIterator[SimpleNamespace]:
    """Sends the lines, and enters when their reply is held. The result has the last `reply` afterwards."""
    catalog, result = catalog_of(node), SimpleNamespace(reply=None)

    async def send() -> None:
        result.reply = (await pipeline(address, IN_WHOLE, *lines))[-1]

    async with trio.open_nursery() as nursery, catalog._changing:
        count = len(catalog._held)
        nursery.start_soon(send)
        await until(lambda: len(catalog._held) > count or result.reply is not None)
        assert await call(address, "PING") == b"PONG"
        assert result.reply is None, "the reply did not wait for the vote"
        yield result


def is_unknown(reply: object, why: str) -> bool:
    return isinstance(reply, ErrorReply) and reply.code == "UNKNOWN" and why in reply.text


@pytest.mark.parametrize("save", ["", "3600 1"])
async def test_every_kind_of_change_is_recorded_before_its_reply(nursery, tmp_path, save: str) -> None:
    ours = await start_ours(nursery, tmp_path, 1, f"save={save}", replica=True)
    assert await ask(ours.address, "FUNCTION", "LOAD", LIBRARY) == b"lib"
    primary, replica = (search_service(node.engine).indexes for node in ours.nodes)

    for lines, reply in (
        (f"MULTI|{CREATE}|HSET a n 1|EXEC", [b"OK", 1]),
        ("MULTI|FT.ALIASADD a i|EXEC", [b"OK"]),
        (f"{SCRIPT} FT.SYNUPDATE i g red pink", b"OK"),
        ("FCALL run 1 a FT.ALTER i SCHEMA ADD t TAG", b"OK"),
        ("FLUSHDB", b"OK"),
        (f"MULTI|{SCRIPT} {CREATE}|EXEC", [b"OK"]),
        ("FLUSHALL", b"OK"),
        (f"FCALL run 0 {CREATE}", b"OK"),
        ("MULTI|FLUSHALL|EXEC", [b"OK"]),
    ):
        before = primary.catalog
        async with vote_delayed(ours.nodes[0], ours.address, *lines.split("|")) as result:
            assert replica.catalog == before
        assert result.reply == reply, lines
        assert replica.catalog == primary.catalog != before, lines


async def test_a_flush_waits_for_the_drop_that_another_has_made(nursery, tmp_path) -> None:
    ours = await start_ours(nursery, tmp_path, 1)
    await pipeline(ours.address, IN_WHOLE, CREATE)
    async with trio.open_nursery() as clients, vote_delayed(ours.nodes[0], ours.address, "FLUSHDB"):
        assert await pipeline(ours.address, "CLIENT PREFIX {db2}:", "FLUSHDB") == [b"OK"] * 2
        clients.start_soon(pipeline, ours.address, IN_WHOLE, "FLUSHDB")
        await until(lambda: len(catalog_of(ours.nodes[0])._held) == 2)


@pytest.mark.extended
async def test_a_planned_failover_waits_for_the_vote(nursery, tmp_path) -> None:
    ours = await start_ours(nursery, tmp_path, 1, replica=True)
    old, new = map(catalog_of, ours.nodes)
    assert await pipeline(ours.address, IN_WHOLE, CREATE, "FT.DROPINDEX i") == [b"OK"] * 3
    await until(lambda: len(ours.nodes[0].cluster.shard_role.election.shard.in_sync) == 2)
    is_settled, polls = old.is_settled, []
    old.is_settled = lambda slots: polls.append(slots) or is_settled(slots)

    async with vote_delayed(ours.nodes[0], ours.address, "MULTI", CREATE, "EXEC") as result:
        await run(ours.addresses[1], "CLUSTER FAILOVER")
        await until(lambda: len(polls) > 10 or new.leads(1), "the handover waits, or is over")

    assert result.reply == [b"OK"]
    await until(lambda: new.leads(1), "the failover")
    assert await pipeline(ours.addresses[1], IN_WHOLE, "FT._LIST") == [b"OK", [b"i"]]
    await until(lambda: ours.nodes[0].replication.link_up, "the old primary follows")
    assert ours.nodes[1].replication.feeder.full_sync_count == 0


@pytest.mark.extended
async def test_a_change_that_a_failover_undoes_is_not_acknowledged(nursery, tmp_path) -> None:
    ours = await start_ours(nursery, tmp_path, 1, replica=True)
    assert await pipeline(ours.address, IN_WHOLE, CREATE, "FT.DROPINDEX i") == [b"OK"] * 3
    await until(lambda: len(ours.nodes[0].cluster.shard_role.election.shard.in_sync) == 2)

    async with vote_delayed(ours.nodes[0], ours.address, "MULTI", CREATE, "EXEC") as result:
        await run(ours.addresses[1], "CLUSTER FAILOVER FORCE")
        await until(lambda: result.reply is not None, "the failover")
    assert is_unknown(result.reply, "another primary")


@pytest.mark.parametrize(
    ("prefix", "why"), [("CLIENT PREFIX {db2}:", "exceed the limit"), (IN_WHOLE, "changed meanwhile")]
)
async def test_a_change_that_loses_a_race_is_not_acknowledged(nursery, tmp_path, monkeypatch, prefix, why):
    monkeypatch.setattr("node.search.catalog.INDEXES_MAX", 1)
    ours = await start_ours(nursery, tmp_path, 2)
    at = home_of(1) // 8192
    await pipeline(ours.addresses[at], IN_WHOLE, CREATE, "FT.DROPINDEX i")

    async with vote_delayed(ours.nodes[at], ours.addresses[at], "MULTI", CREATE, "EXEC") as result:
        assert await pipeline(ours.addresses[1 - at], prefix, CREATE) == [b"OK"] * 2
        winner = search_service(ours.nodes[1 - at].engine).indexes.catalog

    assert is_unknown(result.reply, why)
    assert [search_service(node.engine).indexes.catalog for node in ours.nodes] == [winner] * 2


async def test_a_silent_node_delays_no_reply_to_a_router(nursery, tmp_path, monkeypatch) -> None:
    """The router's other clients wait behind that reply. A direct client may ask the silent node next."""
    monkeypatch.setattr(cluster_catalog, "ANSWER_MS", 600_000)
    ours = await start_ours(nursery, tmp_path, 2)
    at = home_of(1) // 8192
    home, catalog, is_back = ours.addresses[at], catalog_of(ours.nodes[at]), trio.Event()
    ask_member = catalog._ask

    async def ask_late(member):
        await is_back.wait()
        return await ask_member(member)

    monkeypatch.setattr(catalog, "_ask", ask_late)
    for lines, reply in (
        (f"MULTI|{CREATE}|EXEC", [b"OK"]),
        (f"{SCRIPT} FT.ALIASADD a i", b"OK"),
        ("FLUSHDB", b"OK"),
    ):
        revision = catalog.revision
        assert (await pipeline(home, AS_ROUTER, IN_WHOLE, *lines.split("|")))[-1] == reply
        assert catalog.revision > revision, "the reply did not wait for the vote"
        assert not catalog.is_settled([home_of(1)])

    revision = catalog.revision
    async with trio.open_nursery() as clients:
        clients.start_soon(pipeline, home, IN_WHOLE, "MULTI", CREATE, "EXEC")
        await until(lambda: catalog.revision > revision, "the vote")
        assert len(catalog._held) == 1
        is_back.set()
    assert await pipeline(ours.addresses[1 - at], IN_WHOLE, "FT._LIST") == [b"OK", [b"i"]]
    assert catalog.is_settled([home_of(1)])


async def test_a_reply_does_not_wait_for_the_voters_for_ever(nursery, tmp_path, monkeypatch) -> None:
    ours = await start_ours(nursery, tmp_path, 1, "router-timeout-ms=200")
    catalog = catalog_of(ours.nodes[0])

    async def propose(*_):
        raise NoMajority(SEARCH_REGISTER, ours.nodes[0].service.topology.voter_set, (), {}, unknown=True)

    with monkeypatch.context() as patch:
        patch.setattr(ours.nodes[0].service, "propose", propose)
        replies = await pipeline(ours.address, IN_WHOLE, "MULTI", CREATE, "EXEC", "PING")
    assert is_unknown(replies[-2], "within 100 ms")
    assert replies[-1] == b"PONG"

    await until(lambda: catalog.is_settled([home_of(1)]), "a later vote")
    assert await pipeline(ours.address, IN_WHOLE, "FT._LIST") == [b"OK", [b"i"]]


async def test_a_lost_vote_fails_no_other_reply_of_its_connection(nursery, tmp_path) -> None:
    ours = await start_ours(nursery, tmp_path, 1, "router-timeout-ms=200")
    engine, catalog, large = ours.nodes[0].engine, catalog_of(ours.nodes[0]), b"v" * 300_000
    assert await pipeline(ours.address, IN_WHOLE, f"SET large {large.decode()}") == [b"OK"] * 2
    engine.effects.activate()
    engine.gate.log(engine.effects.offset)  # as if the disk hung from now on
    others = ("INCR n", "GET large", "PING")

    async def commit_after_the_loss() -> None:
        await until(lambda: b"UNKNOWN" in engine.errors_by_code, "the lost vote")
        engine.gate.log(None)
        ours.nodes[0].pump.interrupt()

    async with catalog._changing:
        nursery.start_soon(commit_after_the_loss)
        replies = await pipeline(ours.address, IN_WHOLE, *others, f"{SCRIPT} {CREATE}", *others)
    assert is_unknown(replies.pop(4), "voters")
    assert replies == [b"OK", 1, large, b"PONG", 2, large, b"PONG"]
