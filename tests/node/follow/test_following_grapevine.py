"""One Grapevine cluster follows another. chaos/scenarios/second-region.toml adds random faults."""

import re

import pytest
import trio

from client.call import connect
from client.follow_status import parse_promotion
from client.ports import free_port
from client.resp import ErrorReply
from node.engine.data.digest import digest
from node.follow import staged_copy
from node.monitoring.metrics import metrics
from tests.node.follow.clusters import LIBRARY, ask, refusal, run, start_ours
from tests.support.in_process import call, pipeline, start_node, start_scripted
from tests.support.waiting import until

pytestmark = pytest.mark.slow


@pytest.mark.extended
async def test_a_copied_user_stays_when_it_becomes_the_members_login(nursery, tmp_path) -> None:
    old, new = await start_ours(nursery, tmp_path, 1), await start_ours(nursery, tmp_path, 1)
    await run(old.address, "ACL SETUSER members on >pw ~* &* +@all", "ACL SETUSER app on >pw")
    await run(new.address, f"FOLLOW START {old.address} USERS")
    accounts = new.nodes[0].users.accounts
    await until(lambda: {"members", "app"} <= accounts.keys())
    await run(new.address, "CONFIG SET masteruser members")
    await run(old.address, "ACL DELUSER app", "ACL SETUSER later on >pw")
    await until(lambda: "later" in accounts)
    assert sorted(accounts) == ["default", "later", "members"]


@pytest.mark.extended
async def test_a_second_region_copies_everything_takes_over_and_is_followed(nursery, tmp_path) -> None:
    old, new = await start_ours(nursery, tmp_path, 2), await start_ours(nursery, tmp_path, 3, replica=True)
    await run(old.address, *(f"SET k{n} {'v' * 500}" for n in range(50)), "SET early 1 TAGS 1 red")
    await run(old.address, "XADD s * a 1", "XGROUP CREATE s g 0", "HSET h a 1", "HEXPIRE h 999 FIELDS 1 a")
    await ask(old.address, "RPUSH", "long", *range(2000))
    await run(old.address, "ACL SETUSER app on >pw ~* +@read")
    await run(new.address, f"FOLLOW START {old.address} COMPRESS yes USERS WRITES-TO old.example:6379")
    await new.caught_up()
    for address in old.addresses:
        await ask(address, "FUNCTION", "LOAD", LIBRARY)
    await run(
        old.address, "SET late 1 TAGS 1 blue", "INVALIDATE GONE red", "XREADGROUP GROUP g c STREAMS s >"
    )
    await new.caught_up()
    assert new.digest() == old.digest()
    assert (await ask(new.address, "GET", "early"), await ask(new.address, "FCALL_RO", "f", 0)) == (None, 7)
    refused = await ask(new.address, "SET", "k", 1)
    assert refused.text.endswith("write to old.example:6379 [cause=writes-elsewhere]")
    links = [link for each in new.statuses() for link in each.links]
    assert 3 * sum(link.wire_bytes for link in links) < sum(link.data_bytes for link in links)
    assert await call(old.address, "WAIT 1 1") == 0
    await until(lambda: "app" in new.nodes[1].users.accounts)
    await run(old.address, "ACL DELUSER app")
    await until(lambda: "app" not in new.nodes[1].users.accounts)
    for address in old.addresses:
        await run(address, "FUNCTION DELETE lib")
    await new.caught_up()
    assert new.full_syncs() == 4

    for _ in range(5):  # a primary gives a handover up if the machine stalls
        await call(new.addresses[-1], "CLUSTER FAILOVER")
        with trio.move_on_after(6):
            await until(lambda: new.nodes[0].is_replica and not new.nodes[-1].is_replica)
            break
    else:
        pytest.fail("the replica did not take over")
    await run(old.address, *(f"APPEND k{n} x" for n in range(20)), f"FOLLOW FENCE {new.address}")
    await new.caught_up()
    assert [link.full_syncs for link in new.statuses()[-1].links] == [0]
    assert str(new.address) in (await ask(old.address, "SET", "k", 1)).text
    assert "follows this cluster" in await refusal(old.address, f"FOLLOW START {new.address} REPLACE")
    report = parse_promotion(await call(new.address, "FOLLOW STOP"))
    assert [(each.in_sync, each.slots_unsynced) for each in report.shards] == [(True, 0)] * 3
    assert new.digest() == old.digest()

    await run(new.address, "DEL k1", "INCR fresh", "INVALIDATE GONE blue")
    assert await ask(new.address, "GET", "late") is None
    assert "Add REPLACE" in await refusal(old.address, f"FOLLOW START {new.address}")
    await run(old.address, f"FOLLOW START {new.address} REPLACE")
    await old.caught_up()
    assert old.digest() == new.digest()


async def test_a_group_replaces_its_databases_and_passes_memcached_flags_on(nursery, tmp_path) -> None:
    ports = free_port(), free_port()
    old = await start_ours(nursery, tmp_path, 1, f"memcached-port={ports[0]}", group=True)
    new = await start_ours(nursery, tmp_path, 1, group=True)
    replica, _ = await start_node(nursery, tmp_path, f"memcached-port={ports[1]}")
    replica.replication.replicate(*new.address)
    await until(lambda: replica.replication.link_up)

    async def memcached(port: int, request: bytes) -> bytes:
        async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
            await stream.send_all(request)
            return await stream.receive_some()

    await memcached(ports[0], b"set m1 41 0 1\r\nx\r\n")
    await pipeline(old.address, "SET a 1", "SELECT 9", f"RPUSH l {'1 ' * 600}", "SET b 2")
    await pipeline(new.address, "SET stale 1", "SELECT 9", "RPUSH l 0", "SELECT 4", "SET stale 1")
    await run(new.address, f"FOLLOW START {old.address} REPLACE")
    await new.caught_up()
    await memcached(ports[0], b"set m2 42 0 1\r\nx\r\n")
    await pipeline(old.address, "RENAME a z", "MOVE z 3", "SWAPDB 3 9", "SELECT 9", "FLUSHDB")
    await new.caught_up()
    assert await call(new.address, "WAIT 1 5000") == 1
    assert (new.digest(), digest(replica.engine.keyspace), new.full_syncs()) == (
        old.digest(),
        old.digest(),
        1,
    )
    assert await memcached(ports[1], b"gets m1 m2\r\n") == await memcached(ports[0], b"gets m1 m2\r\n")


@pytest.mark.extended
async def test_one_shard_keeps_the_keys_of_other_sources_when_one_is_flushed(nursery, tmp_path, monkeypatch):
    monkeypatch.setattr(staged_copy, "ATOMIC_BYTES_MAX", 0)
    old = await start_ours(nursery, tmp_path, 2)
    await run(old.address, *(f"SET k{n} v" for n in range(20)))
    followers = [await start_ours(nursery, tmp_path, 1, group=group) for group in (False, True)]
    for new in followers:
        await run(new.address, f"FOLLOW START {old.address}")
        await new.caught_up()
    await run(old.address, "FLUSHALL")
    for new in followers:
        await new.caught_up()
        assert new.digest() == old.digest() != 0


@pytest.mark.extended
async def test_the_databases_of_a_cluster_survive_slot_moves_on_both_sides(nursery, tmp_path) -> None:
    old = await start_ours(nursery, tmp_path, 2, "cluster-databases=2")
    new = await start_ours(nursery, tmp_path, 2, "cluster-databases=4")
    await pipeline(old.address, "INCR b", "INCR c", "SELECT 1", "INCR b", "XADD c IDMP p 1 * f v")
    await run(new.address, f"FOLLOW START {old.address}")
    await new.caught_up()
    for side, slots in ((old, "0 4000"), (new, "7000 8000")):  # with b, and with c
        await run(side.address, f"CLUSTER MIGRATESLOTS SLOTSRANGE {slots} NODE {side.nodes[1].service.id}")
        await until(lambda side=side: [each.keys for each in side.statuses()] == [2, 2])
    await run(old.address, "INCR b", "INCR c")
    await new.caught_up()
    await until(lambda: new.digest() == old.digest())  # once the exported slots are dropped
    assert "READONLY" in await refusal(new.address, "CLUSTER FLUSHSLOT 3300")
    await run(old.addresses[1], "CLUSTER FLUSHSLOT 3300")
    await new.caught_up()
    assert new.keys() == old.keys() == 2


async def test_every_refused_write_names_the_address_to_use(nursery, tmp_path) -> None:
    old, new = await start_ours(nursery, tmp_path, 1), await start_ours(nursery, tmp_path, 1)
    write = "return redis.call('SET', 'k', 'v')"
    library = f"#!lua name=writer\nredis.register_function('write', function() {write} end)"
    await ask(old.address, "FUNCTION", "LOAD", library)
    await run(new.address, f"FOLLOW START {old.address} WRITES-TO elsewhere:6379")
    await new.caught_up()
    await run(old.address, "FOLLOW FENCE elsewhere:6379")
    for side in (new, old):
        async with connect(side.address) as node:
            for words in (
                ("SET", "k", "v"),
                ("FLUSHALL",),
                ("EVAL", write, 1, "k"),
                ("EVAL", f"#!lua\n{write}", 1, "k"),
                ("FCALL", "write", 1, "k"),
            ):
                reply = await node.request(*words)
                assert re.match("READONLY .*elsewhere:6379", reply.text), words


@pytest.mark.extended
async def test_a_key_outlives_its_expiry_while_the_extension_is_under_way(nursery, tmp_path) -> None:
    old, new = await start_ours(nursery, tmp_path, 1), await start_ours(nursery, tmp_path, 1)
    await run(new.address, f"FOLLOW START {old.address}")
    await new.caught_up()
    await run(old.address, "SET k v PX 1500")
    await until(new.keys)
    await run(new.address, "CLIENT PAUSE 30000 WRITE")
    await run(old.address, "PERSIST k")

    async def hidden() -> bool:
        return await call(new.address, "GET k") is None

    await until(hidden)
    await run(new.address, "CLIENT UNPAUSE")
    await new.caught_up()
    assert await call(new.address, "GET k") == b"v"
    page = await metrics(new.nodes[0])
    assert "\ngrapevine_follow_in_sync 1\n" in page
    assert "\ngrapevine_follow_lag_seconds " in page
    await run(new.address, "FOLLOW STOP", "PEXPIRE k 1")
    await until(lambda: not new.keys())


async def test_bad_sources_and_arguments_are_refused_and_change_nothing(nursery, tmp_path) -> None:
    new = await start_ours(nursery, tmp_path, 1)
    _, alone = await start_node(nursery, tmp_path, "databases=32")
    await pipeline(alone, "SELECT 30", "SET k v")
    proxy = await start_scripted(nursery, lambda _line: ErrorReply("ERR unsupported command"))
    web = await start_scripted(nursery, lambda _line: b"HTTP/1.1 400 Bad Request\r\n\r\n")
    for words, text in (
        (f"{new.address}", "cannot follow itself"),
        (f"{proxy}", "probably a proxy"),
        (f"{web}", "does not speak"),
        (f"{alone}", "database 30"),
        (f"{alone} USER nobody PASSWORD x", "refuses the user or password"),
        (f"127.0.0.1:{free_port()}", "cannot be reached"),
        ("no-port", "host:port"),
        (f"redis://:pw@{alone}", "host:port"),
        (f"{alone} TLS ca.pem", "PEM text"),
        (f"{alone} COMPRESS maybe", "syntax"),
        (f"{alone} USER", "syntax"),
    ):
        assert text in await refusal(new.address, f"FOLLOW START {words}")
    assert "REPLICAOF" in await refusal(alone, f"FOLLOW START {new.address}")
    await run(new.address, "ACL SETUSER app on nopass ~* +@all -replicaof -psync")
    lines = f"FOLLOW START {alone}", "FOLLOW FENCE x", "FOLLOW STOP", "FOLLOW SYNC a ? -1 plain"
    assert {reply.code for reply in (await pipeline(new.address, "AUTH app x", *lines))[1:]} == {"NOPERM"}
    await run(new.address, "SET ours 1")
    for address, text in ((new.address, "cannot follow itself"), (alone, "database 30")):
        await run(new.address, f"FOLLOW START {address} NOCHECK REPLACE")
        await new.reports(text)
    assert "not in sync" in await refusal(new.address, "FOLLOW STOP")
    (shard,) = parse_promotion(await call(new.address, "FOLLOW STOP FORCE")).shards
    assert (shard.slots_unsynced, await call(new.address, "INCR ours")) == (16384, 2)
