"""`grapevine backup FILE.rdb` and `redis-cli --rdb` give Redis what plain clients see on three shards."""

import random
import subprocess
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest
import trio
from redis import Redis

from client.errors import Failed
from foundation.slots import SLOT_COUNT, slot_of
from node.backups.redis_file import ShardReader, merge
from tests.cluster.access import open_socket
from tests.cluster.asking import ask, last
from tests.cluster.local import grapevine, running_cluster
from tests.support.oracle import RedisServer
from tests.support.peers import SYSTEM, needs, peers
from tests.support.redis_files import redis_on
from tests.support.seeds import one_seed, seeds

pytestmark = [pytest.mark.slow, pytest.mark.extended, needs(SYSTEM)]

LIBRARY = "#!lua name=shop\nredis.register_function('answer', function() return 42 end)"
LATER_MS = 4_000_000_000_000
CONTENT = "DEBUG DIGEST|FUNCTION LIST WITHCODE|SELECT 9|PEXPIRETIME hash:1|XPENDING stream:3000 workers"


def fill(port):
    """All types, from tiny to several pieces of a snapshot, with the same names in each database."""
    rng = random.Random(one_seed(1))
    for database in (0, 1, 2, 9):
        with Redis(port=port, db=database) as client, client.pipeline(transaction=False) as pipe:
            for size in (1, 2, 100, 3000):
                items = [rng.randbytes(rng.choice((4, 30, 300))) for _ in range(size)]
                pipe.set(f"text:{size}", rng.randbytes(size * 500)).set(f"packed:{size}", "ab" * size)
                pipe.set(f"number:{size}", size).set("", "").sadd(f"numbers:{size}", *range(size))
                pipe.rpush(f"list:{size}", *items).sadd(f"set:{size}", *items)
                pipe.hset(f"hash:{size}", mapping=dict.fromkeys(items, size)).pexpireat(
                    f"hash:{size}", LATER_MS
                )
                pipe.zadd(f"ranks:{size}", {item: rng.randrange(99) for item in items})
                for number, item in enumerate(items, 1):
                    pipe.xadd(f"stream:{size}", {"item": item}, id=number)
                pipe.xgroup_create(f"stream:{size}", "workers", 0)
                pipe.xreadgroup("workers", "one", {f"stream:{size}": ">"}, count=7)
            pipe.execute()
            client.function_load(LIBRARY, replace=True)
    ask(port, "SELECT 9|SET {db1}:odd name")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    settings = ("spread-databases=1 2", "appendonly=no")
    with running_cluster(
        tmp_path_factory.mktemp("file"), replicas=0, secured=False, settings=settings
    ) as made:
        fill(made.proxy_port)
        yield made


@pytest.fixture(scope="module")
def expected():
    with RedisServer() as server:
        fill(server.port)
        return ask(server.port, CONTENT)


def back_up(cluster, path, *options):
    return grapevine("backup", str(path), "--port", str(cluster.port), *options)


def fetch(cluster, path, *options, kind="--rdb"):
    words = ["redis-cli", "-p", str(cluster.proxy_port), *options, kind, str(path)]
    return subprocess.run(words, capture_output=True, text=True, timeout=60, check=False)


def read(path, lines, peer=SYSTEM):
    with redis_on(path, peer) as port:
        return ask(port, lines)


@pytest.mark.parametrize("peer", peers(SYSTEM, "redis-8.8"))
@pytest.mark.parametrize("way", [back_up, fetch])
def test_redis_finds_what_the_clients_wrote(cluster, expected, tmp_path, way, peer):
    done = way(cluster, tmp_path / "all.rdb")
    assert done.returncode == 0, done.stderr
    assert [each.name for each in tmp_path.iterdir()] == ["all.rdb"]
    assert read(tmp_path / "all.rdb", CONTENT, peer) == expected


@pytest.fixture(scope="module")
def snapshots(cluster, tmp_path_factory):
    directory = tmp_path_factory.mktemp("snapshots")
    assert back_up(cluster, directory).returncode == 0
    return [each.read_bytes() for each in sorted(directory.glob("*.rdb"))]


def merged(snapshots, rng):
    def reader(content):
        rest = memoryview(content)

        async def read_some():
            nonlocal rest
            piece = rest[: rng.choice((1, 2, 9, 100, 5_000, 70_000))]
            rest = rest[len(piece) :]
            return bytes(piece)

        return ShardReader("a shard", read_some, range(SLOT_COUNT))

    async def write(piece):
        pieces.append(piece)

    pieces = []
    trio.run(merge, list(map(reader, snapshots)), write)
    return pieces


@pytest.mark.parametrize("seed", seeds(3))
def test_snapshots_may_be_cut_anywhere_and_large_values_pass_in_pieces(snapshots, expected, tmp_path, seed):
    pieces = merged(snapshots, random.Random(seed))
    assert max(map(len, pieces)) < 200_000
    (tmp_path / "all.rdb").write_bytes(b"".join(pieces))
    assert read(tmp_path / "all.rdb", CONTENT) == expected


@pytest.mark.parametrize("seed", seeds(5))
def test_a_damaged_snapshot_gives_no_file(snapshots, seed):
    rng = random.Random(seed)
    content = bytearray(snapshots[0])
    at = rng.randrange(len(content))
    content[at] ^= 1 << rng.randrange(8)
    for damaged in (content, content[:at]):
        with pytest.raises(Failed, match="the snapshot of a shard"):
            merged([damaged], rng)


def test_all_shards_show_one_moment(cluster, tmp_path):
    names = [f"turn:{number}" for number in range(12)]
    stop = Event()

    def count():
        with Redis(port=cluster.proxy_port, db=1) as client:
            while not stop.is_set():
                for name in names:
                    client.incr(name)
            client.delete(*names)

    with ThreadPoolExecutor(1) as pool:
        counting = pool.submit(count)
        fetch(cluster, tmp_path / "all.rdb")
        stop.set()
        counting.result()
    counts = [int(each or 0) for each in read(tmp_path / "all.rdb", f"SELECT 1|MGET {' '.join(names)}")[1]]
    assert counts == sorted(counts, reverse=True)
    assert counts[0] - counts[-1] <= 1


def test_keys_that_no_client_can_read_stay_out(cluster, expected, tmp_path):
    ask(cluster.proxy_port, "SET page html TAGS 1 old|INVALIDATE GONE old")
    slot = slot_of(b"text:1")
    owner, other, _ = sorted(cluster.ports, key=lambda port: last(port, "SELECT 1|EXISTS text:1") != 1)
    importing = f"CLUSTER SETSLOT {slot} IMPORTING {last(owner, 'CLUSTER MYID')}"
    assert last(other, f"{importing}|SELECT 1|ASKING|SET text:1 abandoned") == "OK"
    done = back_up(cluster, tmp_path / "all.rdb")
    ask(other, f"SELECT 1|ASKING|DEL text:1|CLUSTER SETSLOT {slot} STABLE")
    assert "lacks 1 key" in done.stdout
    assert read(tmp_path / "all.rdb", CONTENT) == expected


@needs("redis-8.8")
def test_one_shard_with_newer_data_decides_the_version(cluster, tmp_path):
    ask(cluster.proxy_port, f"SELECT 1|HSET a f v|HPEXPIREAT a {LATER_MS} FIELDS 1 f")
    fetch(cluster, tmp_path / "all.rdb")
    ask(cluster.proxy_port, "SELECT 1|DEL a")
    assert read(tmp_path / "all.rdb", "SELECT 1|HPEXPIRETIME a FIELDS 1 f", "redis-8.8")[1] == [LATER_MS]


@pytest.mark.parametrize("rules", ["+sync", "+sync +replconf", "+@all -sync ~*", "+@all -@dangerous ~*"])
def test_the_permissions_are_those_of_redis(cluster, tmp_path, rules):
    login = ("--user", "job", "--pass", "secret")
    with RedisServer("--repl-diskless-sync-delay", "0") as redis:
        for port in (redis.port, cluster.proxy_port):
            assert last(port, f"ACL SETUSER job reset on >secret {rules}") == "OK"
        theirs = fetch(cluster, tmp_path / "theirs.rdb", *login, "-p", str(redis.port))
    assert fetch(cluster, tmp_path / "ours.rdb", *login).returncode == theirs.returncode
    if theirs.returncode == 0:
        assert b"users-1" not in (tmp_path / "ours.rdb").read_bytes()


def test_functions_alone_and_no_replica(cluster, tmp_path):
    assert fetch(cluster, tmp_path / "code.rdb", kind="--functions-rdb").returncode == 0
    assert read(tmp_path / "code.rdb", "FCALL answer 0|DBSIZE") == [42, 0]
    for reply in ask(cluster.proxy_port, "REPLCONF listening-port 1|REPLCONF rdb-only 0|SYNC")[::2]:
        assert "A replica needs a primary" in reply


def test_a_reader_that_stalls_or_leaves_holds_nothing(cluster, tmp_path):
    with open_socket(cluster.proxy_port) as link, link.makefile("rb") as replies:
        link.sendall(b"REPLCONF rdb-only 1\r\nSYNC\r\n")
        assert replies.readline() == b"+OK\r\n"
        assert next(filter(bytes.strip, replies)).startswith(b"$EOF:")
        assert last(cluster.proxy_port, "SET number:1 1") == "OK"
    assert fetch(cluster, tmp_path / "all.rdb").returncode == 0


def test_a_file_is_never_overwritten_and_goes_back_into_a_cluster(cluster, expected, tmp_path):
    path = tmp_path / "all.rdb"
    (tmp_path / "key").write_text("ab" * 32)
    key = ("--encryption-key-file", str(tmp_path / "key"))
    assert "--no-encryption" in back_up(cluster, path, *key).stdout
    assert "already exists" in back_up(cluster, path).stderr
    assert path.read_bytes().startswith(b"GVSEALED")

    last(cluster.proxy_port, "FLUSHALL|FUNCTION FLUSH")
    assert grapevine("restore", "--from", str(path), "--port", str(cluster.port), *key).returncode == 0
    fetch(cluster, path)
    assert read(path, CONTENT) == expected
