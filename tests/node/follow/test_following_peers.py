"""A cluster follows real Redis and Valkey servers."""

import pytest
import trio

from client.ports import free_port
from foundation.slots import slot_of
from node.engine.memory.checkpoints import set_debug_halts
from node.follow import staged_copy
from tests.node.follow.clusters import LIBRARY, Peer, ask, run, start_ours, until_reply
from tests.support.certificates import Authority
from tests.support.foreign_module import foreign_module
from tests.support.in_process import call, pipeline
from tests.support.live_files import read_files
from tests.support.peers import SYSTEM, needs, peers
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.oracle, needs(SYSTEM)]


@pytest.mark.extended
@pytest.mark.parametrize("name", peers())
async def test_a_single_server_is_spread_over_shards(nursery, tmp_path, name: str) -> None:
    new = await start_ours(nursery, tmp_path, 2)
    with Peer(name) as old:
        await run(old.address, "DEBUG POPULATE 3000", "ZADD z 1.5 m", "ACL SETUSER app on >pw ~a* +get")
        await ask(old.address, "FUNCTION", "LOAD", LIBRARY)
        await run(new.address, f"FOLLOW START {old.address} USERS")
        await new.caught_up()
        await pipeline(old.address, "MSET a 1 b 2 c 3 d 4", "MULTI", "INCR a", "DEL c d", "INCR b", "EXEC")
        await run(old.address, "PFADD p 1", "PFCOUNT p", "PUBLISH c m", "CLIENT KILL TYPE replica", "INCR a")
        await new.caught_up()
        assert [await ask(new.address, "GET", key) for key in "abcd"] == [b"3", b"3", None, None]
        assert (new.keys(), new.full_syncs(), await call(new.address, "FCALL_RO f 0")) == (3004, 2, 7)
        assert await pipeline(old.address, "RENAME a b", "WAIT 1 1") == [b"OK", 0]
        await new.caught_up()
        assert [await ask(new.address, "GET", key) for key in "ab"] == [None, b"3"]
        await until(lambda: "app" in new.nodes[1].users.accounts, describe=new.statuses)
        await run(old.address, "FLUSHALL")
        await until(lambda: not new.keys())


@pytest.mark.extended
@pytest.mark.parametrize("name", peers(SYSTEM, "redis-8", "valkey-9"))
async def test_keys_stay_while_a_cluster_moves_their_slot(nursery, tmp_path, name: str) -> None:
    with Peer(name, "--cluster-enabled", "yes") as one, Peer(name, "--cluster-enabled", "yes") as two:
        await run(one.address, "CLUSTER ADDSLOTSRANGE 0 9999", f"CLUSTER MEET 127.0.0.1 {two.port}")
        await run(two.address, "CLUSTER ADDSLOTSRANGE 10000 16383")
        new = await start_ours(nursery, tmp_path, 1)
        for peer in (one, two):
            await until_reply(peer, "CLUSTER INFO", b"state:ok")
        first, second = [(await call(peer.address, "CLUSTER MYID")).decode() for peer in (one, two)]
        await run(one.address, "SET a 1", "SET b 1", "SET c 1")
        await run(new.address, f"FOLLOW START {one.address}")
        await new.caught_up()
        slot, other = slot_of(b"b"), slot_of(b"c")
        await run(two.address, f"CLUSTER SETSLOT {slot} IMPORTING {first}")
        await run(one.address, f"CLUSTER SETSLOT {slot} MIGRATING {second}")
        await run(one.address, f"MIGRATE 127.0.0.1 {two.port} b 0 5000", "INCR c")
        await until(lambda: new.nodes[0].engine.keyspace.get(0, b"c") == b"2")
        assert (await call(new.address, "GET b"), new.statuses()[0].in_sync) == (b"1", False)
        for peer in (two, one):
            await run(peer.address, f"CLUSTER SETSLOT {slot} NODE {second}")
        if name == "valkey-9":
            await run(one.address, f"CLUSTER MIGRATESLOTS SLOTSRANGE {other} {other} NODE {second}")
        if name == "redis-8":
            await run(two.address, f"CLUSTER MIGRATION IMPORT {other} {other}")
        if name != SYSTEM:
            await until_reply(one, "CLUSTER NODES", b" %d " % other)
        await run(one.address, "INCR b", "INCR c")
        await until(lambda: new.keys() < 3 or new.statuses()[0].in_sync)
        assert new.keys() == 3
        await new.caught_up()
        assert [await ask(new.address, "GET", key) for key in "abc"] == [b"1", b"2", b"3"]


async def test_a_command_of_the_source_can_halt(nursery, tmp_path) -> None:
    new = await start_ours(nursery, tmp_path, 1)
    engine = new.nodes[0].engine
    with Peer(SYSTEM) as old:
        await run(new.address, f"FOLLOW START {old.address}")
        await new.caught_up()
        entries = []

        async def read() -> None:
            entries.extend((await call(new.address, "XREAD BLOCK 0 STREAMS s 0"))[0][1])

        nursery.start_soon(read)
        await until(lambda: engine.waiters.count)
        before_ms = engine.halt_ended_ms
        set_debug_halts(1)
        try:
            await run(old.address, "SADD set a b")
            await until(lambda: engine.halt_ended_ms > before_ms, "a halt")
            await pipeline(old.address, "MULTI", "XADD s * f 1", "XADD s * f 2", "EXEC")
            await until(lambda: entries, "the blocked client's reply")
        finally:
            set_debug_halts(0)
        assert len(entries) == 2, "it has seen half a transaction"


async def test_a_full_sync_can_halt_while_it_lists_a_large_slot(nursery, tmp_path, monkeypatch) -> None:
    new = await start_ours(nursery, tmp_path, 1)
    await ask(new.address, "MSET", *(f"{{a}}{number // 2}" for number in range(20_000)))
    engine, names = new.nodes[0].engine, staged_copy._names
    before_ms = engine.halt_ended_ms

    def list_with_halts(*place) -> list[bytes]:
        set_debug_halts(1)
        try:
            return names(*place)
        finally:
            set_debug_halts(0)

    monkeypatch.setattr(staged_copy, "_names", list_with_halts)
    with Peer(SYSTEM) as old:
        await run(old.address, "SET a 1")
        await run(new.address, f"FOLLOW START {old.address} REPLACE")
        await new.caught_up()
    assert engine.halt_ended_ms > before_ms
    assert new.keys() == 1


@pytest.mark.extended
async def test_a_failover_in_a_cluster_needs_no_full_sync(nursery, tmp_path) -> None:
    options = SYSTEM, "--cluster-enabled", "yes"
    with Peer(*options) as two:
        with Peer(*options) as one:
            await run(one.address, "CLUSTER ADDSLOTSRANGE 0 16383", f"CLUSTER MEET 127.0.0.1 {two.port}")
            new = await start_ours(nursery, tmp_path, 1)
            await until_reply(two, "CLUSTER NODES", b"0-16383")
            await ask(two.address, "CLUSTER", "REPLICATE", await call(one.address, "CLUSTER MYID"))
            await until_reply(two, "INFO replication", b"link_status:up")
            await until_reply(one, "CLUSTER INFO", b"state:ok")
            await run(new.address, f"FOLLOW START {one.address}")
            await run(one.address, "INCR k")
            await new.caught_up()
        await run(two.address, "CLUSTER FAILOVER TAKEOVER")
        await until_reply(two, "CLUSTER INFO", b"state:ok")
        await run(two.address, "INCR k")
        await new.caught_up()
        assert (await call(new.address, "GET k"), new.full_syncs()) == (b"2", 0)


async def test_a_failover_is_followed_and_a_source_that_lost_its_data_is_not(nursery, tmp_path) -> None:
    new = await start_ours(nursery, tmp_path, 1)
    with Peer(SYSTEM) as one, Peer(SYSTEM) as two:
        await run(one.address, "DEBUG POPULATE 100")
        await run(two.address, f"REPLICAOF 127.0.0.1 {one.port}")
        await until_reply(two, "INFO replication", b"link_status:up")
        await run(new.address, f"FOLLOW START {one.address}")
        await new.caught_up()
        await run(one.address, f"FAILOVER TO 127.0.0.1 {two.port}")
        await until_reply(two, "INFO replication", b"role:master")
        await run(two.address, "SET k v")
        await new.caught_up()
        assert (new.keys(), new.full_syncs()) == (101, 0)
        await pipeline(two.address, "CLIENT KILL TYPE replica", "FLUSHALL", "DEBUG CHANGE-REPL-ID")
        await new.reports("lost its data")
        assert new.keys() == 101
        await run(new.address, f"FOLLOW START {one.address} REPLACE")
        await until(lambda: not new.keys(), describe=new.statuses)


async def test_repeated_full_syncs_and_a_lack_of_memory_are_explained(nursery, tmp_path) -> None:
    new = await start_ours(nursery, tmp_path, 1)
    with Peer(SYSTEM, "--repl-backlog-size", "16kb") as old:
        await run(new.address, f"FOLLOW START {old.address}")
        for _ in range(3):
            await new.caught_up()
            await pipeline(old.address, "CLIENT KILL TYPE replica", *[f"SET k {'v' * 9000}"] * 20)
        await new.reports("raise repl-backlog-size")
        await run(new.address, "CONFIG SET maxmemory 2mb")
        await run(old.address, "DEBUG POPULATE 5000 key 1000")
        await run(new.address, f"FOLLOW START {old.address} REPLACE")
        await new.reports("does not fit")
        assert new.keys() == 1


@needs("redis-8")
async def test_the_keys_of_a_module_stop_the_link_until_it_is_started_again(nursery, tmp_path) -> None:
    new = await start_ours(nursery, tmp_path, 1)
    with Peer("redis-8", *foreign_module(tmp_path)) as old:
        await run(old.address, "VADD vectors VALUES 2 1 1 copied")
        await run(new.address, f"FOLLOW START {old.address}")
        await new.caught_up()
        await run(old.address, "VADD vectors VALUES 2 1 0 streamed")
        await run(old.address, "SET k before", "FOREIGN.SET v", "SET k after")
        await new.reports("cannot be loaded")
        assert await pipeline(new.address, "GET k", "VCARD vectors") == [b"before", 2]
        assert [link.state for link in new.statuses()[0].links] == ["stopped"]
        await run(old.address, "DEL v")
        await run(new.address, f"FOLLOW START {old.address}")
        await new.caught_up()
        assert await call(new.address, "GET k") == b"after"


async def test_tls_and_a_login_work_and_the_password_is_not_stored(nursery, tmp_path) -> None:
    authority, port = Authority(tmp_path, "ca"), free_port()
    certificate, key = authority.vouch("old")
    new = await start_ours(nursery, tmp_path, 1)
    options = f"--tls-port {port} --tls-cert-file {certificate} --tls-key-file {key} --tls-auth-clients no"
    with Peer(SYSTEM, *options.split()) as old:
        await run(old.address, "SET k v", "ACL SETUSER copy on >s3cret +info +ping +replconf +psync")
        await run(old.address, "ACL SETUSER default off")
        words = "FOLLOW", "START", f"127.0.0.1:{port}", "USER", "copy", "PASSWORD", "s3cret", "TLS"
        assert "certificate is not accepted" in (await ask(new.address, *words, "SYSTEM")).text
        assert await ask(new.address, *words, await trio.Path(authority.file).read_text()) == b"OK"
        await new.caught_up()
    assert await call(new.address, "GET k") == b"v"
    stored = b"".join(each.data for each in read_files(tmp_path).values())
    assert b"sealed_password" in stored
    assert b"s3cret" not in stored + await call(new.address, "FOLLOW STATUS")
