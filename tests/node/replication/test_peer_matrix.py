"""The matrix of docs/reference/compatibility.md: every way that data travels, with every peer."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import cache
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio

from client.ports import free_port
from client.resp import ErrorReply, Reply
from client.topology import Address
from deploy.backups.restore import restore
from node.engine.data.audit import audit
from node.engine.data.digest import digest
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import Decoder
from node.engine.memory.crc64 import crc64
from tests.node.replication.parts import clients
from tests.support.foreign_module import foreign_module
from tests.support.in_process import call, pipeline, start_node
from tests.support.live_files import copy_files
from tests.support.oracle import Ours
from tests.support.peers import SYSTEM, USUAL, needs, peers, program
from tests.support.processes import ServerProcess, has_loaded
from tests.support.waiting import until

pytestmark = [pytest.mark.oracle, pytest.mark.slow]

LATER = 4_000_000_000_000
LONG = "x" * 100  # too long for a listpack
LIBRARY = b"#!lua name=lib\nredis.register_function('one', function() return 1 end)"

# Every server understands these. `@` stands for a prefix of the keys.
PLAIN = (
    f"SET @text {LONG} PXAT {LATER}", "INCRBY @number 7", "INCRBYFLOAT @float 1.5", "PFADD @hll a b",
    f"RPUSH @list 1 a {LONG}", "SADD @integers 1 2 3", "SADD @set a b c", f"SADD @large-set a b c {LONG}",
    "SPOP @set", "HSET @hash a 1 b c", "HINCRBYFLOAT @hash a 0.5", f"HSET @large-hash a {LONG}",
    "ZADD @zset 1.5 a inf b", f"ZADD @large-zset 2 {LONG}", "XADD @stream 1-1 f a", "XADD @stream 2-1 f b",
    "XADD @stream MAXLEN ~ 9 3-* g c", "XGROUP CREATE @stream g 0", "XREADGROUP GROUP g c STREAMS @stream >",
    "XACK @stream g 1-1", "XCLAIM @stream g d 0 2-1", "XDEL @stream 1-1", "XGROUP CREATE @empty g $ MKSTREAM",
)  # fmt: skip
FIELDS = (
    "HSET @ttl a 1 b 2 c 3 d 4", f"HPEXPIREAT @ttl {LATER} FIELDS 3 a b c", "HPERSIST @ttl FIELDS 1 b",
    "HINCRBYFLOAT @ttl c 1.5", "HINCRBY @ttl a 1", "HEXPIRE @ttl 0 FIELDS 1 d",
    f"HSET @large-ttl a {LONG} b 2", "HEXPIRE @large-ttl 9000 NX FIELDS 2 a z",
)  # fmt: skip
IDEMPOTENT = ("XADD @once 1-1 f v", "XCFGSET @once IDMP-DURATION 9000", "XADD @once IDMP p i * f v",
              "XADD @once IDMPAUTO p * f w")  # fmt: skip
REDIS_8 = (
    "HEXPIRE @ttl 9000 FIELDS 2 a b NX", "HSETEX @ttl FIELDS 1 e 5 EX 9000 FNX", "HGETDEL @hash FIELDS 1 b",
    "HSETEX @ttl FIELDS 1 a 7 KEEPTTL", "HGETEX @ttl FIELDS 1 c EX 8000", "MSETEX 2 @m 1 @n 2 NX EX 9000",
    "SET @number 8 IFEQ 7", "SET @number 9 IFNE 7", "DELEX @m IFEQ 1", "BITOP DIFF @bits @text @number",
    "XACKDEL @stream g DELREF IDS 1 2-1", "XADD @stream ACKED MAXLEN 9 4-1 f v", "XADD @stream 5-1 f v",
    "XDELEX @stream KEEPREF IDS 1 4-1",
)  # fmt: skip
VECTORS = (
    "VADD @q8 VALUES 2 1 -3 a SETATTR {}", "VADD @q8 VALUES 2 4 3 7", "VADD @q8 VALUES 2 0 1 c", "VREM @q8 c",
    "VADD @binary VALUES 3 1 -1 2 a BIN M 5", "VSETATTR @binary a [1]",
    "VADD @reduced REDUCE 2 VALUES 4 1 2 3 5 a NOQUANT",
)  # fmt: skip
VALKEY_9 = (
    "HEXPIRE @ttl 9000 XX LT FIELDS 2 a b", "HSETEX @ttl XX FNX EX 9000 FIELDS 1 e 5",
    "HSETEX @ttl KEEPTTL FIELDS 1 a 7", "HGETEX @ttl PERSIST FIELDS 1 c", "HGETDEL @hash FIELDS 1 b",
    "MSETEX 2 @m 1 @n 2 NX EX 9000", "SET @number 8 IFEQ 7", "DELIFEQ @m 1",
)  # fmt: skip
WRITES = {
    SYSTEM: PLAIN,
    "redis-7.0": PLAIN,
    "redis-7.4": PLAIN + FIELDS,
    "redis-8": PLAIN + FIELDS + IDEMPOTENT + REDIS_8 + VECTORS,
    "valkey-8": PLAIN,
    "valkey-9": PLAIN + FIELDS + VALKEY_9,
}
# Our parameters for a peer, as the manual prescribes them.
ASSUMED = {"redis-7.4": "7.4", "redis-8": "8.6"}
DIALECT = {"valkey-9": "valkey"}

every_peer = pytest.mark.parametrize("peer", peers())
both_ways = pytest.mark.parametrize("inwards", [True, False], ids=["to us", "from us"])


def start_peer(stack: ExitStack, peer: str, directory: Path, *options: str, port: int = 0) -> Address:
    address = Address("127.0.0.1", port or free_port())
    words = [program(peer), "--port", str(address.port), "--bind", address.host, "--dir", str(directory)]
    words += ["--save", "", "--repl-diskless-sync-delay", "0", "--hz", "100", *options]
    process = ServerProcess(peer, words, directory / "log")
    stack.callback(process.kill_and_wait)
    process.wait_ready(lambda: has_loaded(address.port))
    return address


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], Address]]:
    with ExitStack() as stack:
        yield cache(lambda peer: start_peer(stack, peer, tmp_path_factory.mktemp(peer)))


@pytest.fixture
async def other(shared: Callable[[str], Address], peer: str) -> Address:
    """The peer's server, empty."""
    await do(shared(peer), "REPLICAOF NO ONE", "CONFIG SET appendonly no", "FLUSHALL", "FUNCTION FLUSH")
    await do(shared(peer), "CONFIG RESETSTAT")
    return shared(peer)


@pytest.fixture
async def node(nursery: trio.Nursery, tmp_path: Path) -> Address:
    return (await start_node(nursery, tmp_path))[1]


async def do(server: Address, *lines: str, prefix: str = "") -> list[Reply]:
    replies = await pipeline(server, *(line.replace("@", prefix) for line in lines))
    assert not [each for each in zip(lines, replies, strict=True) if isinstance(each[1], ErrorReply)]
    return replies


async def binary(server: Address, *words: bytes) -> object:
    async with clients(server.port) as (client,):
        return await client(*words)


async def fill(server: Address, peer: str) -> None:
    await do(server, *WRITES[peer])
    assert await binary(server, b"FUNCTION", b"LOAD", LIBRARY) == b"lib"


def pairs(reply: Reply) -> dict:
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))


async def value_of(server: Address, key: str, kind: bytes) -> object:
    match kind:
        case b"string":
            return await do(server, f"GET {key}")
        case b"list":
            return await do(server, f"LRANGE {key} 0 -1")
        case b"set":
            return sorted(await call(server, f"SMEMBERS {key}"))
        case b"zset":
            return await do(server, f"ZRANGE {key} 0 -1 WITHSCORES")
        case b"vectorset":
            names = map(bytes.decode, await call(server, f"VRANGE {key} - +"))
            return {n: await do(server, f"VEMB {key} {n} RAW", f"VGETATTR {key} {n}") for n in names}
        case b"hash":
            times = await do(server, f"HPEXPIRETIME {key} FIELDS 5 a b c d e") if "ttl" in key else None
            return pairs(await call(server, f"HGETALL {key}")), times
    facts = pairs(await call(server, f"XINFO STREAM {key} FULL"))
    names = [b"entries", b"last-generated-id", b"max-deleted-entry-id", b"entries-added"]
    names += [b"idmp-duration", b"idmp-maxsize", b"pids-tracked", b"iids-tracked"] if "once" in key else []
    groups = [pairs(group) for group in facts[b"groups"]]
    return [facts[name] for name in names], [(g[b"last-delivered-id"], g[b"pending"]) for g in groups]


async def contents(server: Address) -> dict[str, object]:
    found: dict[str, object] = {"functions": await call(server, "FUNCTION LIST WITHCODE")}
    for key in map(bytes.decode, await call(server, "KEYS *")):
        kind, expiry_ms = await do(server, f"TYPE {key}", f"PEXPIRETIME {key}")
        found[key] = expiry_ms, await value_of(server, key, kind)
    return found


async def shows(server: Address, *texts: str) -> None:
    """Waits until INFO has all of them."""
    info = ""

    async def holds() -> bool:
        nonlocal info
        info = (await call(server, "INFO replication persistence")).decode()
        return all(text in info for text in texts)

    await until(holds, str(texts), describe=lambda: info)


async def replicate_from(replica: Address, primary: Address) -> None:
    await do(replica, f"REPLICAOF {primary.host} {primary.port}")
    await shows(replica, "master_link_status:up")


async def replicate(primary: Address, *lines: str) -> None:
    assert (await do(primary, *lines, "WAIT 1 10000", prefix="later:"))[-1] == 1


async def write_files(server: Address, peer: str, form: str, target: Path) -> Path:
    """Fills the server and copies its files to `target`. An AOF has data in its base and its increment."""
    await fill(server, peer)
    directory = Path(pairs(await call(server, "CONFIG GET dir"))[b"dir"].decode())
    if form == "rdb":
        await do(server, "SAVE")
        return Path(shutil.copy(directory / "dump.rdb", target))
    preamble = "no" if form == "aof of commands" else "yes"
    if preamble == "no":
        await do(server, "DEL q8 binary reduced")  # Redis cannot rewrite a vector set as commands
    await do(server, f"CONFIG SET aof-use-rdb-preamble {preamble} appendfsync always appendonly yes")
    await shows(server, "aof_enabled:1", "aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0")
    await do(server, *WRITES[peer], prefix="later:")
    return copy_files(directory / "appendonlydir", target / "appendonlydir")


async def load(nursery: trio.Nursery, directory: Path, form: str) -> Address:
    settings = f"dir={directory}", f"appendonly={'no' if form == 'rdb' else 'yes'}"
    _, address = await start_node(nursery, directory, *settings)
    await shows(address, "\nloading:0")
    return address


@pytest.mark.extended
@every_peer
@both_ways
async def test_a_replica_gets_the_snapshot_and_the_stream(node, other, peer, inwards):
    primary, replica = (other, node) if inwards else (node, other)
    await do(node, f"CONFIG SET repl-assumed-version {ASSUMED.get(peer, '7.2')}")
    await fill(primary, peer)
    await replicate_from(replica, primary)
    for key in await call(primary, "KEYS *"):
        payload = await binary(primary, b"DUMP", key)
        assert await binary(primary, b"RESTORE", b"copy:" + key, b"0", payload) == b"OK"
    await replicate(primary, *WRITES[peer])
    assert await contents(replica) == await contents(primary)
    assert b"sync_full:1\r" in await call(primary, "INFO stats")  # a second one would hide a refused command
    if peer == "redis-8":
        await do(replica, "REPLICAOF NO ONE")
        for prefix in ("", "copy:", "later:"):
            assert (await do(replica, *IDEMPOTENT[2:], "XLEN @once", prefix=prefix))[-1] == 3


@pytest.mark.extended
@every_peer
@both_ways
@pytest.mark.parametrize("way", ["RESTORE", "MIGRATE"])
async def test_keys_and_functions_arrive_as_payloads(node, other, peer, inwards, way):
    source, target = (other, node) if inwards else (node, other)
    await fill(source, peer)
    await do(source, *(f"PERSIST {key}" for key in ("text", "n")))  # MIGRATE sends a relative TTL
    wanted, keys = await contents(source), await call(source, "KEYS *")
    if way == "MIGRATE":
        words = b"127.0.0.1", b"%d" % target.port, b"", b"0", b"10000", b"KEYS"
        assert await binary(source, b"MIGRATE", *words, *keys) == b"OK"
        assert await call(source, "DBSIZE") == 0
    else:
        await do(node, f"CONFIG SET rdb-dialect {DIALECT.get(peer, 'redis')}")
        for key in keys:
            assert await binary(target, b"RESTORE", key, b"0", await binary(source, b"DUMP", key)) == b"OK"
    assert await binary(target, b"FUNCTION", b"RESTORE", await call(source, "FUNCTION DUMP")) == b"OK"
    assert await contents(target) == wanted


@pytest.mark.extended
@every_peer
@pytest.mark.parametrize("form", ["rdb", "aof", "aof of commands"])
async def test_we_start_from_their_files(nursery, other, peer, form, tmp_path):
    await write_files(other, peer, form, tmp_path)
    assert await contents(await load(nursery, tmp_path, form)) == await contents(other)


@pytest.mark.extended
@every_peer
@pytest.mark.parametrize("form", ["rdb", "aof"])
async def test_they_start_from_our_files(node, peer, form, tmp_path):
    await do(node, f"CONFIG SET rdb-dialect {DIALECT.get(peer, 'redis')}")
    await write_files(node, peer, form, tmp_path)
    with ExitStack() as stack:
        other = start_peer(stack, peer, tmp_path, "--appendonly", "no" if form == "rdb" else "yes")
        assert await contents(other) == await contents(node)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("peer", "form"),
    [
        pytest.param(peer, form, marks=needs(peer))
        # An AOF costs a process, which loads it as the tests above do.
        for form, names in (("rdb", USUAL), ("aof", ("redis-8", "valkey-9")))
        for peer in names
    ],
)
async def test_grapevine_restore_takes_their_files(node, other, peer, form, tmp_path):
    path, reporter = await write_files(other, peer, form, tmp_path), Mock()
    assert await trio.to_thread.run_sync(restore, node, [path], None, reporter) == 0, reporter.mock_calls
    assert await contents(node) == await contents(other)


@pytest.mark.parametrize(
    ("peer", "lines", "key", "named"),
    [
        pytest.param(peer, lines, key, named, marks=needs(peer), id=f"{peer} {key}")
        for lines, key, named in ((FIELDS, "ttl", "field"), (IDEMPOTENT, "once", "idempotency data"))
        for peer in ("redis-7.0", "redis-7.4", "valkey-8", "valkey-9")
        if lines[0] not in WRITES[peer]
    ],
)
async def test_a_peer_that_is_too_old_gets_a_reason_and_no_data(node, other, lines, key, named, caplog):
    await do(node, "CONFIG SET repl-assumed-version " + ("7.4" if key == "once" else "7.2"))
    await replicate_from(other, node)
    await replicate(node, "SET before 1")
    await do(node, *lines, "SET after 1")
    await until(lambda: [line for line in caplog.messages if "refused" in line and named in line])
    assert await do(other, "GET before", "GET after") == [b"1", None]
    await do(other, "REPLICAOF NO ONE", "FLUSHALL")
    assert named in (await call(node, f"MIGRATE {other.host} {other.port} {key} 0 10000")).text
    assert (await call(node, f"EXISTS {key}"), await call(other, "DBSIZE")) == (1, 0)


@pytest.mark.parametrize("peer", peers("redis-8"))
async def test_plain_streams_of_redis_8_stay_readable_for_older_servers(node, other):
    await do(other, *PLAIN)
    await replicate_from(node, other)
    assert (await call(node, "DUMP stream"))[-10:-8] == b"\x0a\x00"


@pytest.mark.parametrize("peer", peers("valkey-9"))
async def test_field_ttls_that_only_valkey_accepts_survive(node, other):
    await replicate_from(node, other)
    await replicate(other, "HSET ttl a 1 b 2", f"HPEXPIREAT ttl {2**63 - 1} FIELDS 1 a")
    await replicate(other, f"HSETEX ttl PXAT {LATER} PXAT {LATER + 1} FIELDS 1 b 3")
    assert b"sync_full:1\r" in await call(other, "INFO stats")
    await do(node, "REPLICAOF NO ONE")
    assert await binary(node, b"RESTORE", b"ttl", b"0", await call(node, "DUMP ttl"), b"REPLACE") == b"OK"
    assert await contents(node) == await contents(other)


@pytest.fixture
def with_module(peer: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Address]:
    directory = tmp_path_factory.mktemp("module")
    with ExitStack() as stack:
        yield start_peer(stack, peer, directory, *foreign_module(directory))


@pytest.mark.extended
@pytest.mark.parametrize("peer", peers("redis-8"))
async def test_an_unknown_type_is_refused_by_name_everywhere(node, with_module, peer, tmp_path, caplog):
    other = with_module
    await replicate_from(node, other)
    log = await write_files(other, peer, "aof", tmp_path)
    await do(other, "FOREIGN.SET strange", "SAVE")
    await shows(node, "master_link_status:down", "key b'strange' in database 0", "foreigner")
    assert "refuses the command 'foreign.set'" in caplog.text
    await do(node, "REPLICAOF NO ONE", "FLUSHALL", "FUNCTION FLUSH")
    assert "foreigner" in (await call(other, f"MIGRATE {node.host} {node.port} strange 0 10000")).text
    directory = Path(pairs(await call(other, "CONFIG GET dir"))[b"dir"].decode())
    for name, named in (("dump.rdb", "foreigner"), (log.name, "'foreign.set'")):
        reporter = Mock()
        assert await trio.to_thread.run_sync(restore, node, [directory / name], None, reporter) == 1
        (line,) = reporter.failed.call_args.args[0].splitlines()
        assert named in line
    await shows(node, "\nloading:0")
    assert await call(node, "DBSIZE") == 0


@pytest.mark.parametrize("peer", peers("redis-7.4", "redis-8", "valkey-9"))
async def test_a_file_or_payload_cut_at_any_byte_leaves_no_half_value(other, peer, tmp_path):
    data = (await write_files(other, peer, "rdb", tmp_path)).read_bytes()
    keyspace = Keyspace()
    for end in range(len(data) + 1):
        decoder = Decoder(keyspace, keep_expired=True)
        decoder.feed(data[:end])
        assert (decoder.done, keyspace.size(0)) == (end == len(data), decoder.key_count)
    del decoder
    assert audit(keyspace) == []
    ours = Ours()
    for key in await call(other, "KEYS *"):
        payload = await binary(other, b"DUMP", key)
        for end in range(len(payload) - 10):
            cut = payload[:end] + payload[-10:-8]
            reply = ours.call(b"RESTORE", key, b"0", cut + crc64(cut).to_bytes(8, "little"))
            assert reply == b"-ERR Bad data format\r\n"
    assert (ours.call(b"DBSIZE"), audit(ours.engine.keyspace)) == (b":0\r\n", [])
    # A node feeds its decoder in pieces, which may end anywhere too.
    decoder = Decoder(ours.engine.keyspace, keep_expired=True)
    for at in range(len(data)):
        decoder.feed(data[at : at + 1])
    assert digest(ours.engine.keyspace) == digest(keyspace)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        pytest.param(old, new, marks=[needs(old), needs(new)])
        for old, new in (("redis-7.0", "valkey-9"), ("redis-7.4", "redis-8"), ("valkey-8", "valkey-9"))
    ],
)
async def test_we_keep_following_a_primary_that_is_upgraded(node, old, new, tmp_path):
    with ExitStack() as stack:
        primary = start_peer(stack, old, tmp_path)
        await replicate_from(node, primary)
        await do(primary, *WRITES[old], "WAIT 1 10000", "SAVE")
    with ExitStack() as stack:
        start_peer(stack, new, tmp_path, port=primary.port)
        await replicate(primary, *WRITES[new])
        assert await call(node, "EXISTS stream later:ttl") == 2
        assert await contents(node) == await contents(primary)
