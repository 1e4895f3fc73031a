"""Index definitions on replicas, in files and in clusters, with real nodes in the test's process."""

import base64
from pathlib import Path
from random import Random
from types import SimpleNamespace

import msgspec
import pytest
import trio

from client.call import connect
from client.resp import encode_command
from client.topology import Address
from deploy.backups.backup_files import files_with, find_source
from deploy.backups.restore import fill
from foundation.slots import slot_of
from node.engine.requests.followed_stream import applying_session
from node.engine.requests.reply import CommandError
from node.engine.structures.whole_databases import home_of
from node.monitoring.metrics import metrics
from node.search.catalog import Definition
from node.search.gathering import ShardRequest
from node.search_hooks import search_service
from node.server import Node
from tests.node.follow.clusters import Peer, ask, refusal, run, start_ours
from tests.support.in_process import call, code_of, pipeline, start_node
from tests.support.live_files import copy_files
from tests.support.peers import SYSTEM, needs
from tests.support.waiting import until

CREATE = "FT.CREATE i SCHEMA n NUMERIC"
WRITES = ("HSET a n 1", "HSET b n 2", "HSET c n 3")  # in slots 15495, 3300 and 7365
SEARCH = "FT.SEARCH i * NOCONTENT SORTBY n"
ALL = [3, b"a", b"b", b"c"]
IN_WHOLE = "CLIENT PREFIX {db1}:"


async def until_reply(address: Address, line: str, wanted: object) -> None:
    replies = []

    async def matches() -> bool:
        replies.append(await call(address, line))
        return replies[-1] == wanted

    await until(matches, line, within_s=30, describe=lambda: replies[-1:])


def copy_of(node: Node, target: Path) -> str:
    return f"dir={copy_files(node.config.text('dir'), target)}"


async def test_a_replica_follows_every_change_of_the_definitions(nursery, tmp_path) -> None:
    (node, primary), (_, replica) = [await start_node(nursery, tmp_path) for _ in range(2)]
    await run(primary, CREATE, *WRITES)
    await run(replica, "FT.CREATE own SCHEMA n TAG", f"REPLICAOF 127.0.0.1 {primary.port}")
    await until_reply(replica, SEARCH, ALL)
    for line, in_first, in_second, keys in (
        ("SWAPDB 0 1", [], [b"i"], 0),
        ("FT.CREATE j SCHEMA n TAG", [b"j"], [b"i"], 0),
        ("FLUSHDB", [], [b"i"], 0),
        ("SWAPDB 0 1", [b"i"], [], 3),
        ("FT.DROPINDEX i DD", [], [], 0),
        (CREATE, [b"i"], [], 0),
        ("FLUSHALL", [], [], 0),
    ):
        assert await pipeline(primary, line, "WAIT 1 0") == [b"OK", 1]
        for address in (primary, replica):
            replies = await pipeline(address, "DBSIZE", "FT._LIST", "SELECT 1", "FT._LIST")
            assert replies == [keys, in_first, b"OK", in_second], line
    assert node.replication.feeder.full_sync_count == 1


@pytest.mark.parametrize("setting", ["appendonly=no", "appendonly=yes"])
async def test_files_bring_indexes_to_a_server_and_to_a_new_cluster(nursery, tmp_path, setting: str) -> None:
    node, address = await start_node(nursery, tmp_path, setting, "appendfsync=always")
    await run(address, *WRITES, "SAVE")
    assert node.engine.search is None
    assert b"search" not in node.persistence.path.read_bytes()
    await run(address, CREATE + "".join(f" field{number} TAG" for number in range(40)))
    assert b"rdb_changes_since_last_save:1" in await call(address, "INFO persistence")
    await run(address, "SAVE")
    _, restarted = await start_node(nursery, tmp_path, setting, copy_of(node, tmp_path / "alone"))
    assert await call(restarted, SEARCH) == ALL
    cluster = await start_ours(nursery, tmp_path, 1, setting, copy_of(node, tmp_path / "member"))
    await until(lambda: cluster.nodes[0].service.topology.search.revision)
    assert (await pipeline(cluster.address, "MULTI", SEARCH, "EXEC"))[-1] == [ALL]


@needs(SYSTEM)
async def test_redis_replicates_the_keys_of_a_server_with_indexes(nursery, tmp_path) -> None:
    node, primary = await start_node(nursery, tmp_path)
    await run(primary, CREATE, *WRITES)
    with Peer(SYSTEM, "--replicaof", "127.0.0.1", str(primary.port)) as peer:
        await until_reply(peer.address, "DBSIZE", 3)
        await run(primary, "FT.DROPINDEX i DD", CREATE, "SET k v")
        await until_reply(peer.address, "KEYS *", [b"k"])
        assert b"unexpected_error_replies:0" in await call(peer.address, "INFO stats")
    assert node.replication.feeder.full_sync_count == 1


@pytest.mark.extended
async def test_every_node_answers_for_all_shards_or_reports_the_missing_one(nursery, tmp_path) -> None:
    ours = await start_ours(nursery, tmp_path, 2, replica=True)
    first, second, _ = ours.addresses
    await run(first, *WRITES)
    replies = []

    async def create(address: Address) -> None:
        replies.append(await call(address, CREATE))

    async with trio.open_nursery() as creators:
        for address in ours.addresses:
            creators.start_soon(create, address)
    assert ["already exists" in reply.text for reply in replies if reply != b"OK"] == [True, True]
    for address in ours.addresses:
        assert await pipeline(address, SEARCH, "READONLY", SEARCH) == [ALL, b"OK", ALL]
    assert "MULTI" in (await pipeline(first, "MULTI", SEARCH, "EXEC"))[-1][0].text

    slot, source, target = slot_of(b"b"), ours.nodes[0].service.id, ours.nodes[1].service.id
    for address, line in (
        (second, f"CLUSTER SETSLOT {slot} IMPORTING {source}"),
        (first, f"CLUSTER SETSLOT {slot} MIGRATING {target}"),
        (first, f"MIGRATE 127.0.0.1 {second.port} b 0 5000 COPY"),
        (first, f"MIGRATE 127.0.0.1 {second.port} b 0 5000 REPLACE"),
        (second, f"CLUSTER SETSLOT {slot} NODE {target}"),
        (second, "CLUSTER SLOTS"),
        (second, "CLIENT KILL TYPE normal"),
    ):
        await run(address, line)
        assert [await call(each, SEARCH) for each in ours.addresses] == [ALL] * 3, line

    await run(second, "CLIENT PAUSE 60000")
    assert "timeout of 50 ms in shard" in await refusal(first, f"{SEARCH} TIMEOUT 50")
    assert await call(first, f"{SEARCH} TIMEOUT 300 SOMESHARDS") == [1, b"c"]
    exported = await metrics(ours.nodes[0])
    for name in ("partial_results_total", "fanout_failures_total", "total_indexed_documents"):
        assert f"\ngrapevine_search_{name} 1\n" in exported


async def in_whole_databases(ours, numbers, line):
    """The reply in each of these databases, from the node that has it."""
    replies = []
    for number in numbers:
        owner = ours.addresses[home_of(number) * len(ours.addresses) // 16_384]
        replies.append((await pipeline(owner, f"CLIENT PREFIX {{db{number}}}:", line))[-1])
    return replies


async def test_dd_waits_for_durability_on_other_shards_and_spares_prefix_databases(
    nursery, tmp_path, monkeypatch
) -> None:
    monkeypatch.setattr("node.search.node_indexes.KEYS_PER_SEARCH", 1)
    ours = await start_ours(nursery, tmp_path, 2)
    await run(ours.address, CREATE, *WRITES)
    assert await in_whole_databases(ours, range(1, 9), "HSET a n 1") == [1] * 8
    node, gate = ours.nodes[1], ours.nodes[1].engine.gate
    node.engine.effects.activate()
    gate.log(gate.written)  # as if its disk stood still
    async with trio.open_nursery() as dropping:
        dropping.start_soon(run, ours.address, "FT.DROPINDEX i DD")
        await until(lambda: gate.waiting_count)
        assert "timeout" in await refusal(ours.address, f"{SEARCH} TIMEOUT 50")
        gate.log(None)
        node.pump.interrupt()
    assert not any([await call(address, "DBSIZE") for address in ours.addresses])
    assert await in_whole_databases(ours, range(1, 9), "EXISTS a") == [1] * 8


async def test_dd_waits_for_the_log_and_spares_a_database_that_was_swapped_in(nursery, tmp_path) -> None:
    node, address = await start_node(nursery, tmp_path, "appendonly=yes", "appendfsync=always")
    await run(address, CREATE, *WRITES, "FT.DROPINDEX i DD")
    assert node.engine.gate.written == node.engine.effects.offset
    await pipeline(address, CREATE, *WRITES, SEARCH, "SELECT 1", *WRITES)
    indexes = node.engine.search.indexes
    steps = indexes.delete_keys(indexes.built[0, b"i"])
    for _ in range(2):  # it has found the names
        next(steps)
    await run(address, "SWAPDB 0 1")
    with pytest.raises(CommandError, match="dropped or moved"):
        next(steps)
    assert await call(address, "DBSIZE") == 3


async def test_dd_spares_a_key_that_got_another_type_meanwhile(nursery, tmp_path) -> None:
    node, address = await start_node(nursery, tmp_path)
    await run(address, CREATE, *WRITES, SEARCH)
    indexes = node.engine.search.indexes
    steps = indexes.delete_keys(indexes.built[0, b"i"])
    for _ in range(2):  # it has found the names
        next(steps)
    await run(address, "SET a text")
    list(steps)
    assert await call(address, "KEYS *") == [b"a"]


async def test_an_index_that_cannot_be_built_can_be_dropped(nursery, tmp_path) -> None:
    node, address = await start_node(nursery, tmp_path)
    newer = msgspec.msgpack.encode([{"name": b"i", "fields": [], "version": 99}])
    search_service(node.engine).load(msgspec.msgpack.encode([Definition(0, b"i", newer, b"1")]))
    await run(address, *WRITES, "ACL SETUSER app on >pw ~a* +@all")
    assert "cannot build" in await refusal(address, "FT.DROPINDEX i DD")
    assert code_of((await pipeline(address, "AUTH app pw", "FT.DROPINDEX i"))[1]) == "NOPERM"
    await run(address, "FT.DROPINDEX i", CREATE)
    assert await call(address, SEARCH) == ALL


async def test_a_search_shows_no_unconfirmed_writes_after_a_step_down(nursery, tmp_path, monkeypatch) -> None:
    node, address = await start_node(nursery, tmp_path)
    await run(address, CREATE, *WRITES)
    node.engine.gate.close(0)
    assert await call(address, SEARCH) == ALL
    monkeypatch.setattr("node.search.replies._content", lambda *_: node.engine.gate.open() or {})
    assert (await refusal(address, "FT.SEARCH i *")).startswith("TRYAGAIN not answered")


async def test_a_query_cannot_copy_values_without_limit(nursery, tmp_path, monkeypatch) -> None:
    monkeypatch.setattr("node.engine.search.evaluation.COPIED_BYTES_MAX", 2_500)
    _, address = await start_node(nursery, tmp_path)
    await run(address, "FT.CREATE i SCHEMA t TAG", "FT.CREATE j ON JSON SCHEMA $.t TAG")
    for key in "abcd":
        await run(address, f"HSET {key} t {key * 1_000}", f"JSON.SET j{key} $ [{'1,' * 500}1]")
    for words in ("i *", "j *", "i * RETURN 1 t", "i * NOCONTENT SORTBY t", "i * NOCONTENT SORTBY t DESC"):
        assert "more than 2500 bytes" in await refusal(address, f"FT.SEARCH {words}")
        await run(address, f"FT.SEARCH {words} LIMIT 0 2")


async def test_a_switchover_keeps_the_indexes_that_were_just_created(nursery, tmp_path, monkeypatch) -> None:
    # No beat sends the catalog in time.
    monkeypatch.setattr("node.search.service.SearchService.tick", lambda service: service.cluster.tick())
    source, follower = [await start_ours(nursery, tmp_path, shards) for shards in (2, 1)]
    await run(follower.address, f"FOLLOW START {source.address}")
    await follower.caught_up()
    async with search_service(follower.nodes[0].engine).cluster._changing:  # its first vote is slow
        for address, name in zip(source.addresses, "ij", strict=True):
            await run(address, f"FT.CREATE {name} SCHEMA n TAG")
            await follower.caught_up()
        await run(follower.address, "FOLLOW STOP FORCE")
    await until_reply(follower.address, "FT._LIST", [b"i", b"j"])


async def test_the_internal_command_does_not_extend_a_users_permissions(nursery, tmp_path) -> None:
    ours = await start_ours(nursery, tmp_path, 2)
    await run(ours.address, *WRITES, "ACL SETUSER member on >pw ~* +ping")
    await until(lambda: "member" in ours.nodes[1].users.accounts)
    await run(ours.address, "CONFIG SET masteruser member masterauth pw")
    assert "+@search" in await refusal(ours.address, CREATE)
    await run(ours.addresses[1], "ACL SETUSER member +@search")
    await run(ours.address, CREATE)
    (definition,) = ours.nodes[0].engine.search.indexes.catalog.values()
    for action, rules in (
        ("search", "~a* +@all"),
        ("search", "~* +@all -ft.search"),
        ("search", "~* +@read"),
        ("delete", "%R~* +@all"),
        ("delete", "~* +@all -@write"),
    ):
        await run(ours.address, f"ACL SETUSER app reset on >pw {rules}")
        request = msgspec.msgpack.encode(ShardRequest(action, 0, b"i", definition.id))
        async with connect(ours.address) as connection:
            await connection.request("AUTH", "app", "pw")
            assert code_of(await connection.request("FT._SHARD", request)) == "NOPERM", rules
    assert "cannot read" in (await ask(ours.address, "FT._SHARD", request[:-1])).text
    assert await call(ours.address, SEARCH) == ALL


async def test_a_member_without_the_internal_command_prevents_an_index(nursery, tmp_path) -> None:
    ours = await start_ours(nursery, tmp_path, 2)
    ours.nodes[1].engine.renamed = {b"ft._shard": None}
    assert f"{ours.addresses[1]} lacks FT._SHARD" in await refusal(ours.address, CREATE)
    assert await call(ours.address, "FT._LIST") == []


@pytest.mark.extended
@pytest.mark.parametrize("from_group", [False, True])
async def test_a_follower_copies_the_definitions_of_its_source(nursery, tmp_path, from_group: bool) -> None:
    cluster = await start_ours(nursery, tmp_path, 2)
    group = await start_ours(nursery, tmp_path, 1, group=True, replica=True)
    source, follower = (group, cluster) if from_group else (cluster, group)
    await run(source.address, CREATE, *WRITES)
    await run(follower.address, f"FOLLOW START {source.address}")
    await until_reply(follower.addresses[1], SEARCH, ALL)
    assert (await refusal(follower.address, "FT.DROPINDEX i")).startswith("READONLY")
    await run(source.address, "FT.CREATE j SCHEMA n TAG", "FT.DROPINDEX i")
    await until_reply(follower.addresses[1], "FT._LIST", [b"j"])
    await run(source.address, "FLUSHALL")
    await follower.caught_up()
    await until_reply(follower.addresses[1], "FT._LIST", [] if from_group else [b"j"])


@pytest.mark.extended
@pytest.mark.parametrize("from_group", [False, True])
async def test_a_follower_searches_a_database_that_is_whole_on_one_side(
    nursery, tmp_path, from_group
) -> None:
    cluster = await start_ours(nursery, tmp_path, 2)
    group = await start_ours(nursery, tmp_path, 1, group=True)
    sides = [(group.address, "SELECT 1"), (cluster.addresses[home_of(1) // 8192], IN_WHOLE)]
    (source, at_source), (follower, at_follower) = sides if from_group else sides[::-1]
    assert await pipeline(source, at_source, CREATE, *WRITES) == [b"OK", b"OK", 1, 1, 1]
    await run(follower, f"FOLLOW START {source}")

    async def finds_all() -> bool:
        return await pipeline(follower, at_follower, SEARCH) == [b"OK", ALL]

    await until(finds_all)


async def test_only_the_primarys_own_flush_drops_the_index_of_a_whole_database(nursery, tmp_path) -> None:
    ours = await start_ours(nursery, tmp_path, 1, replica=True)
    assert (await pipeline(ours.address, IN_WHOLE, CREATE, *WRITES, SEARCH))[-1] == ALL
    for node in ours.nodes:
        applying_session(node.engine).feed(encode_command("FLUSHALL"))
        assert list(search_service(node.engine).indexes.catalog) == [(1, b"i")]

    await run(ours.address, "FLUSHALL")
    await until(lambda: not any(node.service.topology.search.catalog for node in ours.nodes))
    assert await pipeline(ours.addresses[1], IN_WHOLE, "FT._LIST") == [b"OK", []]


async def test_changes_ahead_of_the_voters_keep_their_order_with_the_others(nursery, tmp_path) -> None:
    ours = await start_ours(nursery, tmp_path, 1, replica=True)
    rng, names = Random(1), set()
    async with connect(ours.address) as connection:
        await connection.request(*IN_WHOLE.split())
        for _ in range(100):
            name = rng.choice((b"i", b"j"))
            words = ("FT.DROPINDEX", name) if name in names else ("FT.CREATE", name, "SCHEMA", "n", "TAG")
            names ^= {name}
            if rng.random() < 0.2:
                assert await connection.request(*words) == b"OK"
            else:
                assert await connection.request("EVAL", "return redis.call(unpack(ARGV))", 0, *words) == b"OK"
            assert await connection.request("FT._LIST") == sorted(names)

    indexes = [search_service(node.engine).indexes for node in ours.nodes]
    await until(lambda: indexes[0].catalog == indexes[1].catalog)
    assert {name for _, name in indexes[1].catalog} == names


async def test_database_0_finds_no_key_of_a_whole_database_with_any_number(nursery, tmp_path) -> None:
    ours = await start_ours(nursery, tmp_path, 1, "databases=2000")
    await run(ours.address, CREATE, "HSET {db2000}:a n 1")
    assert await in_whole_databases(ours, (1, 1999), "HSET a n 1") == [1, 1]
    assert await call(ours.address, SEARCH) == [1, b"{db2000}:a"]
    assert (await pipeline(ours.address, "CLIENT PREFIX {db1999}:", CREATE, SEARCH))[-1] == [1, b"a"]


async def test_a_whole_database_is_searched_while_it_moves_key_by_key(nursery, tmp_path) -> None:
    ours = await start_ours(nursery, tmp_path, 2)
    slot = home_of(1)
    sides = [(address, node.service.id) for address, node in zip(ours.addresses, ours.nodes, strict=True)]
    (source, source_id), (target, target_id) = sides if slot < 8192 else sides[::-1]
    await pipeline(source, IN_WHOLE, CREATE, *WRITES)

    for address, line in (
        (target, f"CLUSTER SETSLOT {slot} IMPORTING {source_id}"),
        (source, f"CLUSTER SETSLOT {slot} MIGRATING {target_id}"),
        (source, f"MIGRATE 127.0.0.1 {target.port} {{db1}}:b 0 5000"),
        (source, f"MIGRATE 127.0.0.1 {target.port} {{db1}}:a 0 5000"),
        (source, f"MIGRATE 127.0.0.1 {target.port} {{db1}}:c 0 5000"),
        (target, f"CLUSTER SETSLOT {slot} NODE {target_id}"),
    ):
        await run(address, line)
        assert [await pipeline(each, IN_WHOLE, SEARCH) for each in ours.addresses] == [[b"OK", ALL]] * 2, line


@pytest.mark.parametrize("module", ["Vk-Search", "ft_index0"])
async def test_a_restore_reports_the_indexes_of_a_peer(nursery, tmp_path, caplog, module: str) -> None:
    _, address = await start_node(nursery, tmp_path)
    module_id, path = base64.urlsafe_b64decode(module + "AA="), tmp_path / "peer.rdb"
    path.write_bytes(b"REDIS0011\xf7\x81%b\x02\x02\x05\x01x\x00\xff%b" % (module_id, bytes(8)))
    notes: list[str] = []
    reporter = SimpleNamespace(note=notes.append, progress=lambda *_: None)
    await fill(address, find_source([path], files_with("")), reporter)
    for text in (notes[0], caplog.text):
        assert f"search indexes of the module {module}" in text
