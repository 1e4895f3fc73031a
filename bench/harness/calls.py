"""A request for every command of the table, which a server accepts again and again.

A call is made from the syntax in the command's row, unless CALLS or ROUNDS has a better one. Its keys hold a
value of the command's type and of the chosen size, and each write gets keys of its own.
"""

import hashlib
import json
import shlex
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from itertools import chain, count, cycle
from typing import Final, NamedTuple

from bench.harness.samples import plain_word, sample
from client.resp import encode_command
from node.command_table import CommandSpec
from node.commands.syntax import Argument


class Size(NamedTuple):
    """
    Attributes:
        members: of a collection.
        text: the value of a string.
        repeats: how often a call has an argument that may be repeated.
    """

    name: str
    members: tuple[str, ...]
    text: str
    repeats: int


SMALL: Final = Size("small", ("x", *map(str, range(99))), "100", 1)
LARGE: Final = Size("large", ("x", *(f"m{number}" for number in range(999))), "v" * 16_000, 100)
# With the members that a call adds, these stay within the default `set-max-intset-entries`.
INTEGERS: Final = Size("integers", tuple(str(7 * number) for number in range(400)), "100", 100)
KEYS_COMBINED_MAX: Final = 3  # collections in one call


def numbered(template: str, times: int, between: str = " ") -> str:
    """The template so many times, with 0, 1, 2, ... in place of `#`."""
    return between.join(template.replace("#", str(number)) for number in range(times))


def _document(size: Size) -> str:
    return json.dumps({"a": [*range(2 * size.repeats)], "b": True, "n": 1, "s": size.text[:1_000]})


@cache
def value_requests(group: str, size: Size, key: bytes) -> list[bytes]:
    """The requests that give a key a value for the commands of this group."""
    return [encode_command(*words) for words in _value_commands(group, size, key)]


def _value_commands(group: str, size: Size, key: bytes) -> Iterator[Sequence[bytes | str | int]]:
    members = size.members
    match group:
        case "list":
            yield "RPUSH", key, *members

        case "set":
            yield "SADD", key, *members

        case "hash":
            pairs = [(member, "1") for member in members]
            yield "HSET", key, *chain(*pairs)

        case "sorted-set":
            pairs = [(str(at), member) for at, member in enumerate(members)]
            yield "ZADD", key, *chain(*pairs)

        case "geo":
            places = [(f"1.{at}", "1", member) for at, member in enumerate(members)]
            yield "GEOADD", key, *chain(*places)

        case "hyperloglog":
            yield "PFADD", key, *members
            yield "PFADD", key, *numbered("more#", 50 * (size.repeats - 1)).split()

        case "json":
            yield "JSON.SET", key, "$", _document(size)

        case "bloom":
            yield "BF.RESERVE", key, "0.01", 2 * len(members)  # a call must not make the filter grow
            yield "BF.MADD", key, *members

        case "vectorset":
            for at, member in enumerate(members[: size.repeats]):
                yield "VADD", key, "VALUES", 2, 1, 2 + at, member

        case "stream":
            for at in range(len(members)):
                yield "XADD", key, f"{at + 1}-1", "x", "1"
            yield "XGROUP", "CREATE", key, "x", "0"
            yield "XREADGROUP", "GROUP", "x", "x", "COUNT", len(members) // 10, "STREAMS", key, ">"

        case _:
            yield "SET", key, size.text


# The arguments, quoted as for a shell. KEY stands for a key with a value, NEW for one without, and MYID
# for the server's id in its cluster.
CALLS: Final = {
    "acl|deluser": "nobody",
    "acl|dryrun": "default PING",
    "acl|getuser": "default",
    "acl|setuser": "sweep on >secret ~* +@all",
    "auth": "sweep secret",
    "bf.insert": "KEY ITEMS new",
    "bf.reserve": "NEW 0.01 100",
    "bitfield": "KEY INCRBY u8 0 1",
    "bitfield_ro": "KEY GET u8 0",
    "blmove": "KEY KEY LEFT LEFT 1",
    "blmpop": "1 1 KEY LEFT",
    "blpop": "KEY 1",
    "brpop": "KEY 1",
    "bzmpop": "1 1 KEY MIN",
    "client|capa": "none",
    "client|import-source": "OFF",
    "client|kill": "ID 999999999",
    "client|list": "",
    "client|no-evict": "OFF",
    "client|no-touch": "OFF",
    "client|setinfo": "LIB-NAME sweep",
    "client|setname": "sweep",
    "client|unblock": "999999999",
    "clusterscan": "0-{b}-0",
    "cluster|count-failure-reports": "MYID",
    "cluster|getkeysinslot": "1 1",
    "cluster|replicas": "MYID",
    "cluster|slaves": "MYID",
    "cluster|slot-stats": "SLOTSRANGE 0 9",
    "command|docs": "get",
    "command|getkeys": "GET x",
    "command|getkeysandflags": "GET x",
    "command|info": "get",
    "config|get": "maxmemory",
    "config|set": "slowlog-max-len 128",
    "copy": "KEY NEW",
    "debug": "SLEEP 0",
    "delifeq": "KEY 100",
    "eval": "return(1) 0",
    "eval_ro": "return(1) 0",
    "ft.aggregate": "x @x:{x}",
    "ft.aliasupdate": "y x",
    "ft.explain": "x @x:{x}",
    "ft.hybrid": "x SEARCH @x:{x} VSIM @v $v PARAMS 2 v xxxx",
    "ft.mget": "x doc:0",
    "ft.search": "x @x:{x}",
    "function|restore": "LIBRARIES_DUMP",
    "geosearch": "KEY FROMMEMBER x BYRADIUS 50 km",
    "geosearchstore": "KEY KEY FROMMEMBER x BYRADIUS 50 km",
    "getex": "KEY EX 600",
    "grapevine": "CLUSTER KEYSLOT x",
    "hello": "2",
    "json.arrappend": "KEY $.a 1",
    "json.arrindex": "KEY $.a 1",
    "json.arrinsert": "KEY $.a 0 1",
    "json.arrlen": "KEY $.a",
    "json.arrpop": "KEY $.a",
    "json.arrtrim": "KEY $.a 0 0",
    "json.merge": "KEY $.n 2",
    "json.mget": "KEY $",
    "json.mset": "KEY $ 1",
    "json.numincrby": "KEY $.n 1",
    "json.nummultby": "KEY $.n 1",
    "json.set": "KEY $ 1",
    "json.strappend": "KEY $.s '\"x\"'",
    "json.strlen": "KEY $.s",
    "json.toggle": "KEY $.b",
    "keys": "other:1*",
    "latency|latest": "",
    "msetnx": "NEW x",
    "pfadd": "KEY new",
    "pfdebug": "ENCODING KEY",
    "pfmerge": "KEY KEY KEY",
    "renamenx": "KEY NEW",
    "restore": "NEW 0 STRING_DUMP",
    "restore-asking": "NEW 0 STRING_DUMP",
    "role": "",
    "script|debug": "NO",
    "script|load": "return(1)",
    "select": "0",
    "setnx": "NEW x",
    "slowlog|get": "",
    "slowlog|len": "",
    "sort": "KEY ALPHA",
    "sort_ro": "KEY ALPHA",
    "swapdb": "14 15",
    "vadd": "KEY VALUES 2 1 1 y",
    "vrange": "KEY - +",
    "vsetattr": "KEY x {}",
    "wait": "0 0",
    "waitaof": "0 0 0",
    "xack": "KEY x 1-1",
    "xackdel": "KEY x IDS 1 1-1",
    "xadd": "KEY * x 1",
    "xautoclaim": "KEY x y 0 0",
    "xcfgset": "KEY IDMP-MAXSIZE 10",
    "xclaim": "KEY x y 0 1-1",
    "xdel": "KEY 1-1",
    "xdelex": "KEY IDS 1 1-1",
    "xgroup|create": "KEY other 0",
    "xgroup|createconsumer": "KEY x y",
    "xgroup|setid": "KEY x 0",
    "xidmprecord": "KEY x x 1-1",
    "xnack": "KEY x FAIL IDS 1 1-1",
    "xpending": "KEY x",
    "xrange": "KEY - +",
    "xread": "STREAMS KEY 0",
    "xreadgroup": "GROUP x x COUNT 10 STREAMS KEY >",
    "xrevrange": "KEY + -",
    "xsetid": "KEY 2000-1",
    "xtrim": "KEY MAXLEN 50",
    "zlexcount": "KEY - +",
    "zrange": "KEY 0 -1",
    "zrangebylex": "KEY - +",
    "zrangestore": "KEY KEY 0 -1",
    "zremrangebylex": "KEY - +",
    "zrevrangebylex": "KEY + -",
}
_IDS: Final = " ".join(f"{number}-1" for number in range(1, 101))
_NUMBERS: Final = numbered("#", 100)
_TEXT: Final = LARGE.text
# The same for the sizes beyond SMALL, where the syntax or CALLS would give a small call or a wrong one.
LARGE_CALLS: Final = {
    "bf.add": "KEY new",
    "bf.insert": "KEY ITEMS " + numbered("new#", 100),
    "bitcount": "KEY",
    "bitfield": "KEY " + numbered("INCRBY u8 1#0 1", 100),
    "bitfield_ro": "KEY " + numbered("GET u8 1#0", 100),
    "blmpop": "1 1 KEY LEFT COUNT 100",
    "bzmpop": "1 1 KEY MIN COUNT 100",
    "command|docs": "",
    "command|info": "",
    "config|get": "*",
    "delifeq": f"KEY {_TEXT}",
    "echo": _TEXT,
    "eval": f"return(ARGV) 0 {_NUMBERS}",
    "eval_ro": f"return(ARGV) 0 {_NUMBERS}",
    "ft.aggregate": "x * GROUPBY 1 @x REDUCE SUM 1 @n AS total",
    "ft.search": "x * SORTBY n LIMIT 0 100",
    "hrandfield": "KEY 100 WITHVALUES",
    "hscan": "KEY 0 COUNT 500",
    "info": "everything",
    "json.arrappend": f"KEY $.a {_NUMBERS}",
    "json.arrindex": "KEY $.a 199",
    "json.arrinsert": f"KEY $.a 0 {_NUMBERS}",
    "json.mget": "KEY KEY KEY $",
    "json.mset": numbered(f"KEY $ '{_document(LARGE)}'", KEYS_COMBINED_MAX),
    "json.set": f"KEY $ '{_document(LARGE)}'",
    "lindex": "KEY 500",
    "linsert": "KEY BEFORE m500 y",
    "lmpop": "1 KEY LEFT COUNT 100",
    "lpop": "KEY 100",
    "lpos": "KEY m900",
    "lrem": "KEY 0 m500",
    "lset": "KEY 500 y",
    "ltrim": "KEY 100 -100",
    "msetnx": numbered("NEW x", 100),
    "pfadd": "KEY " + numbered("new#", 100),
    "ping": _TEXT,
    "publish": f"x {_TEXT}",
    "rpop": "KEY 100",
    "scan": "0 COUNT 1000",
    "setnx": f"NEW {_TEXT}",
    "sort": "KEY ALPHA LIMIT 0 10",
    "spop": "KEY 100",
    "spublish": f"x {_TEXT}",
    "srandmember": "KEY 100",
    "sscan": "KEY 0 COUNT 500",
    "xack": f"KEY x {_IDS}",
    "xackdel": f"KEY x IDS 100 {_IDS}",
    "xadd": "KEY * " + numbered("field# value#", 100),
    "xclaim": f"KEY x y 0 {_IDS}",
    "xdel": f"KEY {_IDS}",
    "xdelex": f"KEY IDS 100 {_IDS}",
    "xinfo|stream": "KEY FULL",
    "xnack": f"KEY x FAIL IDS 100 {_IDS}",
    "xpending": "KEY x - + 100",
    "xreadgroup": "GROUP x x COUNT 100 STREAMS KEY >",
    "zmpop": "1 KEY MIN COUNT 100",
    "zpopmax": "KEY 100",
    "zpopmin": "KEY 100",
    "zrandmember": "KEY 100 WITHSCORES",
    "zscan": "KEY 0 COUNT 500",
}
# By the argument's name. A large range is the whole value.
_WORDS: Final = {"cursor": b"0"}
_LARGE_WORDS: Final = {**_WORDS, "start": b"0", "stop": b"-1", "end": b"-1", "min": b"-inf", "max": b"+inf"}
# These get members that the value lacks.
INSERTING: Final = ("sadd", "hset", "hmset", "hsetnx", "hsetex", "zadd", "geoadd", "bf.add", "bf.madd")
_DUMPS: Final = {
    "STRING_DUMP": bytes.fromhex("0001780c00e9f6b29f47c2d699"),
    "LIBRARIES_DUMP": bytes.fromhex("0c0096ed6880f5553c93"),
}

SCRIPT_SHA: Final = hashlib.sha1(b"return(1)", usedforsecurity=False).hexdigest()
FUNCTION_LOAD: Final = (
    "FUNCTION LOAD REPLACE \"#!lua name=x\nredis.register_function{function_name='x',"
    " callback=function() return 1 end, flags={'no-writes'}}\""
)
_CREATE: Final = "FT.CREATE y PREFIX 1 unused: SCHEMA x TAG"
# For commands that need others around them: requests that leave the connection as it was. Each has one reply.
_ROUNDS: Final = {
    "multi exec": "MULTI; SET KEY x; EXEC",
    "wait": "SET KEY x; WAIT 0 0",
    "waitaof": "SET KEY x; WAITAOF 0 0 0",
    "discard": "MULTI; DISCARD",
    "watch": "WATCH KEY; UNWATCH",
    "subscribe unsubscribe": "SUBSCRIBE x; UNSUBSCRIBE x",
    "psubscribe punsubscribe": "PSUBSCRIBE x*; PUNSUBSCRIBE x*",
    "ssubscribe sunsubscribe": "SSUBSCRIBE KEY; SUNSUBSCRIBE",
    "client|tracking client|caching": (
        "CLIENT TRACKING ON OPTIN; CLIENT CACHING YES; GET KEY; CLIENT TRACKING OFF"
    ),
    "client|pause": "CLIENT PAUSE 0 WRITE; CLIENT UNPAUSE",
    "client|prefix": "CLIENT PREFIX {x}:; RESET",
    "evalsha": f"EVAL return(1) 1 KEY; EVALSHA {SCRIPT_SHA} 1 KEY",
    "evalsha_ro": f"EVAL_RO return(1) 1 KEY; EVALSHA_RO {SCRIPT_SHA} 1 KEY",
    "script|show": f"SCRIPT LOAD return(1); SCRIPT SHOW {SCRIPT_SHA}",
    "function|load function|delete fcall fcall_ro": (
        f"{FUNCTION_LOAD}; FCALL x 0; FCALL_RO x 0; FUNCTION DELETE x"
    ),
    "ft.create ft.dropindex": f"{_CREATE}; FT.DROPINDEX y",
    "ft.alter": f"{_CREATE}; FT.ALTER y SCHEMA ADD y TAG; FT.DROPINDEX y",
    "ft.aliasadd ft.aliasdel": "FT.ALIASADD z x; FT.ALIASDEL z",
    "namespace|set namespace|del": "NAMESPACE SET x PREFIX unused:; NAMESPACE DEL x",
    "hotkeys|start hotkeys|stop hotkeys|get": "HOTKEYS START METRICS 1 CPU; HOTKEYS STOP; HOTKEYS GET",
}
ROUNDS: Final = {name: requests for names, requests in _ROUNDS.items() for name in names.split()}

_VOTED: Final = ("acl|setuser", "acl|deluser", "namespace|set")  # every member learns of the change

# The commands without a request, by the reason. A container's name stands for all its subcommands.
_LEFT_OUT: Final = {
    "changes a server's role, its cluster or its life": (
        "shutdown replicaof slaveof failover migrate follow cluster|addslots cluster|addslotsrange"
        " cluster|addshard cluster|assignslots cluster|bumpepoch cluster|delslots cluster|delslotsrange"
        " cluster|failover cluster|flushslots cluster|forget cluster|meet cluster|recovery cluster|replicate"
        " cluster|reset cluster|set-config-epoch cluster|setslot cluster|cancelslotmigrations"
        " cluster|migrateslots cluster|migration"
    ),
    "writes or reads files, or copies all data": (
        "save bgsave bgrewriteaof backup sync psync replconf acl|load acl|save"
        " config|rewrite cluster|saveconfig"
    ),
    "takes over or ends the connection": "monitor quit",
    "tests the server itself": "pfselftest",
    "needs a running script, an open cursor, a slow event, an LFU policy or a filter's dump": (
        "script|kill function|kill ft.cursor latency|graph object|freq bf.load"
    ),
    "only routers send it": "memcached",
}


def left_out(spec: CommandSpec) -> str:
    """Why the command has no request; empty if it has one."""
    if "members_only" in spec.internal_flags:
        return "only members send it"

    names = {spec.name, spec.name.partition("|")[0]}
    return next((reason for reason, listed in _LEFT_OUT.items() if names & set(listed.split())), "")


def asks_all_primaries(spec: CommandSpec, *, is_at_proxy: bool) -> bool:
    """Whether a shard, or the proxy, must ask every primary for this command, or tell every member."""
    if spec.group == "search" or "cluster_wide" in spec.internal_flags or spec.name in _VOTED:
        return True

    if spec.name == "psubscribe":  # any primary may publish on a channel that matches
        return is_at_proxy
    if spec.name == "ssubscribe":  # every node has it, so that a migration has no subscription to move
        return is_at_proxy

    is_fanned_out = spec.fan_out not in (None, "any_primary") or spec.report is not None
    return is_at_proxy and (is_fanned_out or spec.proxy in ("report", "all_primaries"))


class Calls(NamedTuple):
    """
    Attributes:
        model: the requests that make a key with the value.
        copies: the requests that give the calls' keys that value.
        keys: all that the copies and the calls may create.
        calls: each has one request, or those of a round.
    """

    model: list[bytes]
    copies: list[bytes]
    keys: list[bytes]
    calls: list[list[bytes]]


def model_key(tag: bytes) -> bytes:
    """The key that `Calls.model` makes."""
    return tag + b"model"


def make_calls(
    spec: CommandSpec,
    calls: int,
    *,
    size: Size = SMALL,
    tag: bytes = b"",
    suffix: bytes = b"",
    node_id: bytes = b"",
) -> Calls:
    """So many calls of a command.

    Args:
        tag: begins all keys, so that they can have one slot.
        suffix: ends the keys of the calls.
        node_id: stands for MYID.
    """
    filled: list[bytes] = []
    unfilled: list[bytes] = []
    numbers = count()

    def key(among: list[bytes]) -> bytes:
        among.append(b"%bkey:%d%b" % (tag, next(numbers), suffix))
        return among[-1]

    def written(word: str) -> bytes:
        if word in ("KEY", "NEW"):
            return key(filled if word == "KEY" else unfilled)
        return node_id if word == "MYID" else _DUMPS.get(word, word.encode())

    lines = _lines_of(spec, size)

    def call() -> list[bytes]:
        if lines is None:
            return [encode_command(*_from_syntax(spec, size, lambda: key(filled)))]
        return [encode_command(*map(written, words)) for words in lines]

    made = [call() for _ in range(calls)] if "write" in spec.flags else [call()] * calls
    if not filled:
        return Calls([], [], unfilled, made)

    if spec.group == "vectorset":  # Redis cannot copy these
        fill = [request for each in filled for request in value_requests(spec.group, size, each)]
        return Calls([], fill, filled + unfilled, made)

    group = "list" if spec.name.startswith("sort") else spec.group
    model = value_requests(group, SMALL if _has_many_keys(spec) else size, model_key(tag))
    copies = [encode_command("COPY", model_key(tag), each) for each in filled]
    return Calls(model, copies, filled + unfilled, made)


def _has_many_keys(spec: CommandSpec) -> bool:
    """Whether a large call has many small strings, as one of MGET does."""
    return spec.group in ("string", "generic") and len(spec.key_specs) == 1 and spec.last_key != 1


def _from_syntax(spec: CommandSpec, size: Size, new_key: Callable[[], bytes]) -> list[bytes]:
    members: dict[str, Iterator[str]] = defaultdict(lambda: cycle(size.members))
    key_count = size.repeats if _has_many_keys(spec) else min(size.repeats, KEYS_COMBINED_MAX)

    def repeats(argument: Argument) -> int:
        has_key = any(each.kind == "key" for each in (argument, *argument.children))
        return key_count if has_key else size.repeats

    def word(argument: Argument) -> bytes:
        if argument.kind == "key":
            return new_key()
        if argument.name in ("numkeys", "numfields", "numtags"):
            return b"%d" % (key_count if argument.name == "numkeys" else size.repeats)
        if argument.name in ("member", "field", "element", "item"):
            member = next(members[argument.name])
            return (_absent(member) if spec.name in INSERTING else member).encode()
        if size is SMALL:
            return _WORDS.get(argument.name) or plain_word(argument)

        if argument.name == "value" and spec.group == "string" and not _has_many_keys(spec):
            return size.text.encode()
        return _LARGE_WORDS.get(argument.name) or plain_word(argument)

    return sample(spec, word, repeats=repeats)


def _absent(member: str) -> str:
    """A member that no Size has. An integer stays one, and sorts before all that are there."""
    if member.removeprefix("-").isdecimal():
        return str(-2 - abs(int(member)))
    return f"new-{member}"


def _lines_of(spec: CommandSpec, size: Size) -> list[list[str]] | None:
    """The words of each request, if they are written down."""
    if spec.name in ROUNDS:
        return [shlex.split(line) for line in ROUNDS[spec.name].split(";")]

    arguments = CALLS.get(spec.name)
    if size is not SMALL:
        arguments = LARGE_CALLS.get(spec.name, arguments)
    return None if arguments is None else [[*spec.name.split("|"), *shlex.split(arguments)]]
