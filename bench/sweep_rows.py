"""The rows of `grapevine bench sweep`: every command, what libraries send, and memcached's requests."""

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from hashlib import sha1
from itertools import cycle
from typing import Final, Literal

from bench.harness import calls
from bench.harness.calls import INTEGERS, LARGE, LARGE_CALLS, ROUNDS, SMALL, Size, numbered
from bench.harness.client import PACKET_HEAD
from bench.harness.samples import rows
from client.resp import encode_command
from node.command_table import CommandSpec

# Which servers answer a row: those without cluster commands, those with them, or memcached's ports.
type Family = Literal["redis", "cluster", "memcached"]
type Trips = Sequence[Sequence[bytes]]

TAG: Final = b"{b}"  # in the first of three shards
SHARD_KEYS: Final = (b"b", b"c", b"a")  # one in each of them
SERIAL: Final = b"@@@@"  # stands for the number of a call that needs keys of its own
REPLY: Final = b"<reply>"  # an argument that stands for the last reply to the row's `setup`
PIPELINED_CALLS: Final = 10

# These have no large input, although they have a key.
_ONLY_SMALL: Final = [
    "incr",
    "incrby",
    "incrbyfloat",
    "increx",
    "decr",
    "decrby",
    "lcs",
    "restore",
    "restore-asking",
]


@dataclass(frozen=True, slots=True)
class Row:
    """One operation. Each request has one reply.

    Attributes:
        trips: its round trips, each with the requests that go out together.
        setup, undo: run once on the row's connection, before and after. A row begins with empty databases.
        refill: runs before each operation, and does not count.
        reconnects: each operation has a new connection.
        is_spread: it needs every shard, so the GETs that it is compared with reach every shard too.
    """

    subject: str
    trips: Trips
    setup: Sequence[bytes] = ()
    undo: Sequence[bytes] = ()
    refill: Sequence[bytes] = ()
    size: str = SMALL.name
    load: str = "alone"
    family: Family = "redis"
    reconnects: bool = False
    is_spread: bool = False

    @property
    def name(self) -> str:
        return f"{self.subject}/{self.size}/{self.load}"


def _requests(script: str) -> list[bytes]:
    """The commands between semicolons, quoted as for a shell."""
    return [encode_command(*shlex.split(line)) for line in script.split(";") if line]


def _gets(family: Family, keys: Sequence[bytes]) -> Iterator[bytes]:
    if family == "memcached":  # it would answer each `get` of a pipeline with a system call of its own
        return cycle(b"mg %b v\r\n" % key for key in keys)
    return cycle(encode_command("GET", key) for key in keys)


def clearing(family: Family) -> list[bytes]:
    """The requests that leave only SHARD_KEYS in a server."""
    if family == "memcached":
        return [b"flush_all\r\n", *(b"set %b 0 0 1\r\nx\r\n" % key for key in SHARD_KEYS)]
    keys = SHARD_KEYS[:1] if family == "cluster" else SHARD_KEYS
    return [encode_command("FLUSHALL", "SYNC"), *(encode_command("SET", key, "x") for key in keys)]


def plain_gets(row: Row) -> Row:
    """The row that has GETs in the place of this one's requests."""
    keys = SHARD_KEYS if row.is_spread and row.family != "cluster" else SHARD_KEYS[:1]
    gets = _gets(row.family, keys)
    trips = tuple(tuple(next(gets) for _ in range(max(len(trip), len(keys)))) for trip in row.trips)
    return Row("get", trips, family=row.family)


def _pipelined(row: Row) -> Row:
    """The row's calls in one pipeline, with a GET after each."""
    [trip] = row.trips
    gets = _gets(row.family, SHARD_KEYS[:1] if row.family == "cluster" else SHARD_KEYS)
    requests: list[bytes] = []
    refill: list[bytes] = []
    for number in range(PIPELINED_CALLS):
        serial = b"%d%b" % (number, SERIAL[1:]) if row.refill else SERIAL
        requests += [each.replace(SERIAL, serial) for each in trip]
        requests.append(next(gets))
        refill += [each.replace(SERIAL, serial) for each in row.refill]
    return replace(row, trips=[requests], refill=refill, load="pipelined", is_spread=True)


def with_serial(requests: Sequence[bytes], number: int) -> list[bytes]:
    """The requests of one operation, whose number is below 1,000."""
    return [each.replace(SERIAL[1:], b"%03d" % number) for each in requests]


# --- the command table --------------------------------------------------------------------------------------


def _sizes_of(spec: CommandSpec) -> list[Size]:
    if spec.group == "set":
        return [SMALL, LARGE, INTEGERS]
    has_keys = spec.key_specs and spec.name not in ROUNDS and spec.name not in _ONLY_SMALL
    return [SMALL, LARGE] if has_keys or spec.name in (*LARGE_CALLS, "keys") else [SMALL]


def _surroundings(spec: CommandSpec, size: Size) -> list[bytes]:
    """What a call needs beside its own keys."""
    count = len(size.members)
    if spec.group == "search":
        index = "FT.CREATE x PREFIX 1 doc: SCHEMA x TAG n NUMERIC SORTABLE"
        index += " v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
        kinds = zip(range(count), cycle("xabcdefghi"), strict=False)
        documents = [encode_command("HSET", f"doc:{at}", "x", x, "n", at, "v", f"{at:04}") for at, x in kinds]
        return _requests(index) + documents
    if spec.name in ("keys", "scan", "randomkey", "dbsize"):
        return [encode_command("MSET", *numbered("other:# x", 10 * count).split())]
    if spec.name == "auth":
        return _requests("ACL SETUSER " + calls.CALLS["acl|setuser"])
    if "MYID" in calls.CALLS.get(spec.name, ""):
        return _requests("CLUSTER MYID")
    return []


def _preparation(spec: CommandSpec, size: Size, key: bytes) -> list[bytes]:
    """What a write needs beside its key's value, so that it changes something each time."""
    match spec.name:
        case "persist":
            return [encode_command("EXPIRE", key, 600)]
        case "hpersist":
            fields = size.members[: size.repeats]
            return [encode_command("HEXPIRE", key, 600, "FIELDS", len(fields), *fields)]
        case "move":
            return [encode_command("SELECT", 1), encode_command("DEL", key), encode_command("SELECT", 0)]
    return []


def _command_row(spec: CommandSpec, size: Size) -> Row:
    made = calls.make_calls(spec, 1, size=size, tag=TAG, suffix=SERIAL, node_id=REPLY)
    setup = made.model + _surroundings(spec, size)
    refill = []
    if "write" in spec.flags and made.keys:
        refill = [encode_command("DEL", *made.keys), *made.copies, *_preparation(spec, size, made.keys[0])]
    else:
        setup += made.copies

    return Row(
        spec.name,
        made.calls,
        setup,
        undo=_requests("FT.DROPINDEX x" if spec.group == "search" else ""),  # a flush may leave it
        refill=refill,
        size=size.name,
        family="cluster" if spec.group == "cluster" else "redis",
        is_spread=calls.asks_all_primaries(spec, is_at_proxy=True),
    )


def _scene(subject: str, *trips: str, setup: str = "", undo: str = "", refill: str = "") -> Row:
    return Row(subject, [*map(_requests, trips)], _requests(setup), _requests(undo), _requests(refill))


def _spread(row: Row) -> Row:
    return replace(row, is_spread=True)


def _connecting(row: Row) -> Row:
    return replace(row, reconnects=True)


def _other_commands() -> Iterator[Row]:
    """Those for which `calls` has no request, and second uses of some others."""
    policy = "CONFIG SET maxmemory-policy"
    yield _scene("object|freq", "OBJECT FREQ b", setup=f"{policy} allkeys-lfu", undo=f"{policy} noeviction")
    yield _connecting(_scene("quit", "QUIT"))
    yield _spread(_connecting(_scene("monitor", "MONITOR")))
    yield _spread(_scene("save", "SAVE"))

    # The rounds of these include the loading, which applications do once.
    for name in ("evalsha", "evalsha_ro"):
        yield _scene(f"{name}:loaded", f"{name} {calls.SCRIPT_SHA} 1 b", setup="SCRIPT LOAD return(1)")
    for name in ("fcall", "fcall_ro"):
        yield _scene(f"{name}:loaded", f"{name} x 1 b", setup=calls.FUNCTION_LOAD, undo="FUNCTION DELETE x")

    fields = numbered("f# v", 100)
    yield _scene(
        "hset:update", f"HSET h f {SERIAL.decode()}", setup=f"HSET h {fields}", refill="HSET h f old"
    )
    yield _scene("zadd:update", "ZADD z INCR 1 m", setup=f"ZADD z 0 m {numbered('# m#', 100)}")
    yield _spread(_scene("flushdb:filled", "FLUSHDB", "GET b", refill=f"MSET {numbered('{b}# v', 1_000)}"))

    sets = f"SADD {{b}}1 {numbered('m#', 1_000)}; SADD {{b}}2 {numbered('m#0', 1_000)}"
    yield replace(_scene("sdiff:overlap", "SDIFF {b}1 {b}2", setup=sets), size=LARGE.name)
    yield replace(_scene("zdiff:overlap", "ZDIFF 2 {b}1 {b}2", setup=sets), size=LARGE.name)

    yield _scene("info:server", "INFO server")
    yield _spread(_scene("info:memory", "INFO memory"))
    yield _spread(_scene("config|set:changed", *(f"CONFIG SET slowlog-max-len {n}" for n in (127, 128))))
    yield _scene("wait:replica", "SET b x", "WAIT 1 1000")
    yield _scene("lcs:text", "LCS {b}1 {b}2", setup=f"MSET {{b}}1 {'abc' * 100} {{b}}2 {'acd' * 100}")
    yield _scene("sort:numbers", "SORT l LIMIT 0 10", setup="RPUSH l " + numbered("#7", 1_000))


def _typed_keys() -> Iterator[Row]:
    """The generic commands that walk a value, for each type."""
    model, copy = calls.model_key(TAG), TAG + SERIAL
    values = [
        (group, size) for group in ("hash", "list", "set", "sorted-set", "stream") for size in (SMALL, LARGE)
    ]
    for group, size in [*values, ("set", INTEGERS)]:
        dump = encode_command("DUMP", model)
        row = Row("", [], [*calls.value_requests(group, size, model), dump], size=size.name)
        copying = encode_command("COPY", model, copy, "REPLACE")
        yield replace(row, subject=f"dump:{group}", trips=[[dump]])
        yield replace(row, subject=f"copy:{group}", trips=[[copying]])
        yield replace(row, subject=f"del:{group}", trips=[[encode_command("DEL", copy)]], refill=[copying])
        yield replace(
            row, subject=f"restore:{group}", trips=[[encode_command("RESTORE", copy, 0, REPLY, "REPLACE")]]
        )


def _across_slots() -> Iterator[Row]:
    """The commands that the proxy splits in a spread database."""
    for size, count in ((SMALL, 3), (LARGE, 100)):
        keys, pairs = numbered("k:#", count), numbered("k:# value", count)
        documents = "JSON.MSET " + numbered("""k:# $ '{"n":#}'""", count)
        counters = numbered(f"PFADD k:# {' '.join(f'#-{at}' for at in range(200))}", count, ";")
        own_keys = keys.replace("k:", f"{SERIAL.decode()}:")
        own_pairs = pairs.replace("k:", f"{SERIAL.decode()}:")
        scenes = [
            *(_scene(name, f"{name} {keys}", setup=f"MSET {pairs}") for name in ("mget", "exists", "touch")),
            *(_scene(name, f"{name} {own_keys}", refill=f"MSET {own_pairs}") for name in ("del", "unlink")),
            _scene("mset", f"MSET {pairs}"),
            _scene("msetex", f"MSETEX {count} {pairs} EX 60"),
            _scene("multi", f"MULTI; {numbered('SET k:# value', count, ';')}; EXEC"),
            _scene("pfcount", f"PFCOUNT {keys}", setup=counters),
            _scene("json.mget", f"JSON.MGET {keys} $.n", setup=documents),
            _scene("json.mset", documents),
        ]
        for row in scenes:
            yield replace(row, subject=f"{row.subject}:slots", size=size.name, is_spread=True)


# --- libraries ----------------------------------------------------------------------------------------------

_UNLOCK: Final = "if redis.call('get',KEYS[1])~=ARGV[1] then return 0 end return redis.call('del',KEYS[1])"
_UNLOCK_SHA: Final = sha1(_UNLOCK.encode(), usedforsecurity=False).hexdigest()


def _libraries() -> Iterator[Row]:
    """The requests that MONITOR shows for each library, with shorter names and values.

    They are those of redis-py 8.2, Celery 5.7, ioredis 6.2, go-redis 9.24, rueidis 1.0, Lettuce 7.9,
    Jedis 8.0 and phpredis 5.3. MONITOR does not show which of them share a round trip.
    """
    names = "CLIENT SETINFO LIB-NAME library; CLIENT SETINFO LIB-VER 1.0"
    tracking = "HELLO 3; CLIENT TRACKING ON OPTIN"
    yield _connecting(_scene("redis-py:connect", "HELLO 3", *names.split(";"), "GET b"))
    yield _connecting(_scene("go-redis:connect", "HELLO 3", names, "GET b"))  # Lettuce sends the same
    yield _connecting(_scene("ioredis:connect", "HELLO 3", names, "INFO", "GET b", "QUIT"))
    yield _connecting(_scene("rueidis:connect", f"{tracking}; {names}", "GET b"))
    yield _connecting(_scene("jedis:connect", names, "GET b"))
    yield _connecting(_scene("phpredis:session", "SELECT 1", "GET s", "SELECT 1", "SETEX s 1440 data"))

    yield _scene("jedis:borrow", "PING", "GET b")  # as redis-py's health check
    yield _scene("phpredis:pconnect", "ECHO phpredis:challenge", "SELECT 1", "GET b")
    yield _scene("redis-py:pipeline", "MULTI; INCRBY n 1; EXPIRE n 60; EXEC")
    yield _scene(
        "redis-py:lock",
        "SET lock token NX PX 5000",
        f"EVALSHA {_UNLOCK_SHA} 1 lock token",
        setup=f'SCRIPT LOAD "{_UNLOCK}"',
    )

    miss = "CLIENT CACHING YES; MULTI; PTTL k:#; GET k:#; EXEC"
    setup = f"MSET {numbered('k:# value', 20)}; {tracking}"
    yield _scene("rueidis:miss", numbered(miss, 1), setup=setup)
    yield replace(_spread(_scene("rueidis:miss", numbered(miss, 20, ";"), setup=setup)), size=LARGE.name)

    # Celery's transactions have keys of several slots, so it needs a whole database.
    job, queues = "j" * 1_000, "celery celery:3 celery:6 celery:9"
    sizes = "".join(f"LLEN {queue};" for queue in queues.split())
    yield _scene("celery:queue-size", f"MULTI; {sizes} EXEC", setup="SELECT 1")
    yield _scene(
        "celery:job",
        f"LPUSH celery {job}",
        f"BRPOP {queues} 1",
        f"MULTI; ZADD unacked_index 1 id; HSET unacked id {job}; EXEC",
        "GET result",
        "MULTI; SETEX result 86400 done; PUBLISH result done; EXEC",
        "MULTI; ZREM unacked_index id; HDEL unacked id; EXEC",
        setup="SELECT 1",
    )


# --- memcached ----------------------------------------------------------------------------------------------

# `K` stands for a key with a value, `NEW` for one without, and `DATA` for a value's length.
# `cas` has a stale token, because each server chooses its own.
_STORES: Final = "set K 0 0 DATA; add NEW 0 0 DATA; replace K 0 0 DATA; cas K 0 0 DATA 1; ms K DATA T60"
_READS: Final = "get K; gets K; gat 60 K; gats 60 K; mg K v f t"
_CHANGES: Final = "append K 0 0 DATA; prepend K 0 0 DATA; delete K; md K"
_OTHERS: Final = "incr K 1; decr K 1; ma K; touch K 60; me K; mn; version; verbosity 0; flush_all; stats"
_BINARY_GET: Final = 0x00
_BINARY_SET: Final = 0x01


def _memcached_request(line: str, key: bytes, value: bytes) -> bytes:
    words = {"K": key, "NEW": b"new" + key, "DATA": b"%d" % len(value)}
    head = b" ".join(words.get(word, word.encode()) for word in line.split())
    return b"%b\r\n%b\r\n" % (head, value) if "DATA" in line else head + b"\r\n"


def _packet(opcode: int, key: bytes, extras: bytes = b"", value: bytes = b"") -> bytes:
    body = extras + key + value
    return PACKET_HEAD.pack(0x80, opcode, len(key), len(extras), 0, len(body)) + body


def _memcached_row(line: str, size: Size) -> Row:
    key, value = b"key" + SERIAL, size.text.encode()
    fill = [_memcached_request(each, key, value) for each in ("set K 0 0 DATA", "delete NEW")]
    name = line.split(maxsplit=1)[0]
    row = Row(
        f"memcached:{name}", [[_memcached_request(line, key, value)]], size=size.name, family="memcached"
    )
    if not {"K", "NEW"}.isdisjoint(line.split()):
        return replace(row, refill=fill)
    return replace(row, is_spread=name in ("flush_all", "stats"))


def _memcached() -> Iterator[Row]:
    for line in _OTHERS.split(";"):
        yield _memcached_row(line, SMALL)
    for size in (SMALL, LARGE):
        for line in f"{_STORES}; {_READS}; {_CHANGES}".split(";"):
            yield _memcached_row(line, size)

        keys = numbered("key#", max(size.repeats, len(SHARD_KEYS))).encode().split()
        fill = [_memcached_request("set K 0 0 DATA", key, b"value") for key in keys]
        row = Row("memcached:get:slots", [[b"get %b\r\n" % b" ".join(keys)]], fill, size=size.name)
        yield replace(row, family="memcached", is_spread=True)


def _memcached_binary() -> Iterator[Row]:
    """A connection keeps the protocol of its first request, so these have no GETs of text between them."""
    for size in (SMALL, LARGE):
        store = _packet(_BINARY_SET, b"key", bytes(8), size.text.encode())
        for name, packet in (("set", store), ("get", _packet(_BINARY_GET, b"key"))):
            row = Row(f"memcached:binary-{name}", [[packet]], [store], size=size.name, family="memcached")
            yield row
            yield replace(row, trips=[[packet] * 2 * PIPELINED_CALLS], load="pipelined")


def all_rows() -> Iterator[Row]:
    """Every row. One with a single round trip on an open connection is followed by its pipelined form."""
    commands = (
        _command_row(spec, size) for spec in rows() if not calls.left_out(spec) for size in _sizes_of(spec)
    )
    for row in (
        *commands,
        *_other_commands(),
        *_typed_keys(),
        *_across_slots(),
        *_libraries(),
        *_memcached(),
    ):
        yield row
        if len(row.trips) == 1 and not row.reconnects:
            yield _pipelined(row)
    yield from _memcached_binary()
