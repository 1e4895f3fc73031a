"""A request for every command of the table, which a server accepts again and again.

A call is made from the syntax in the command's row, unless CALLS or ROUNDS has a better one. Its keys hold a
value of the command's type with 100 members, and each write gets keys of its own.
"""

import hashlib
import shlex
from itertools import count
from typing import Final, NamedTuple

from bench.harness.samples import plain_word, sample
from client.resp import encode_command
from node.command_table import CommandSpec
from node.commands.syntax import Argument

_MEMBERS: Final = ["x", *map(str, range(99))]
# By group: the commands that fill a key, whose name takes the place of the empty word.
VALUES: Final[dict[str, list[list[str]]]] = {
    "hash": [["HSET", "", *(word for each in _MEMBERS for word in (each, "1"))]],
    "list": [["RPUSH", "", *_MEMBERS]],
    "set": [["SADD", "", *_MEMBERS]],
    "sorted-set": [["ZADD", "", *(word for at, each in enumerate(_MEMBERS) for word in (str(at), each))]],
    "geo": [["GEOADD", "", *(word for at, each in enumerate(_MEMBERS) for word in (f"1.{at}", "1", each))]],
    "hyperloglog": [["PFADD", "", *_MEMBERS]],
    "json": [["JSON.SET", "", "$", '{"a": [1, 2], "b": true, "n": 1, "s": "x"}']],
    "bloom": [["BF.MADD", "", *_MEMBERS]],
    "vectorset": [["VADD", "", "VALUES", "2", "1", "2", "x"]],
    "stream": [["XADD", "", f"{at}-1", "x", "1"] for at in range(1, 101)]
    + [
        ["XGROUP", "CREATE", "", "x", "0"],
        ["XREADGROUP", "GROUP", "x", "x", "COUNT", "10", "STREAMS", "", ">"],
    ],
}
# The arguments, quoted as for a shell. KEY stands for a key with a value, NEW for one without, and MYID
# for the server's id in its cluster.
CALLS: Final = {
    "acl|deluser": "nobody",
    "acl|dryrun": "default PING",
    "acl|getuser": "default",
    "acl|setuser": "sweep on >secret ~* +@all",
    "auth": "sweep secret",
    "bf.reserve": "NEW 0.01 100",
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
    "clusterscan": "0",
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
    "debug": "SLEEP 0",
    "eval": "return(1) 0",
    "eval_ro": "return(1) 0",
    "ft.aggregate": "x @x:{x}",
    "ft.aliasupdate": "y x",
    "ft.explain": "x @x:{x}",
    "ft.hybrid": "x SEARCH @x:{x} VSIM @v $v PARAMS 2 v xxxx",
    "ft.search": "x @x:{x}",
    "function|restore": "LIBRARIES_DUMP",
    "geosearch": "KEY FROMMEMBER x BYRADIUS 50 km",
    "geosearchstore": "KEY KEY FROMMEMBER x BYRADIUS 50 km",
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
    "pfdebug": "ENCODING KEY",
    "pfmerge": "KEY KEY KEY",
    "restore": "NEW 0 STRING_DUMP",
    "restore-asking": "NEW 0 STRING_DUMP",
    "role": "",
    "script|debug": "NO",
    "script|load": "return(1)",
    "select": "0",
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
    "xsetid": "KEY 200-1",
    "xtrim": "KEY MAXLEN 50",
    "zlexcount": "KEY - +",
    "zrange": "KEY 0 -1",
    "zrangebylex": "KEY - +",
    "zrangestore": "KEY KEY 0 -1",
    "zremrangebylex": "KEY [a [z",
    "zrevrangebylex": "KEY + -",
}
_DUMPS: Final = {
    "STRING_DUMP": bytes.fromhex("0001780c00e9f6b29f47c2d699"),
    "LIBRARIES_DUMP": bytes.fromhex("0c0096ed6880f5553c93"),
}

_SHA: Final = hashlib.sha1(b"return(1)", usedforsecurity=False).hexdigest()
_LOAD: Final = (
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
    "evalsha": f"EVAL return(1) 1 KEY; EVALSHA {_SHA} 1 KEY",
    "evalsha_ro": f"EVAL_RO return(1) 1 KEY; EVALSHA_RO {_SHA} 1 KEY",
    "script|show": f"SCRIPT LOAD return(1); SCRIPT SHOW {_SHA}",
    "function|load function|delete fcall fcall_ro": f"{_LOAD}; FCALL x 0; FCALL_RO x 0; FUNCTION DELETE x",
    "ft.create ft.dropindex": f"{_CREATE}; FT.DROPINDEX y",
    "ft.alter": f"{_CREATE}; FT.ALTER y SCHEMA ADD y TAG; FT.DROPINDEX y",
    "ft.aliasadd ft.aliasdel": "FT.ALIASADD z x; FT.ALIASDEL z",
    "namespace|set namespace|del": "NAMESPACE SET x PREFIX unused:; NAMESPACE DEL x",
    "hotkeys|start hotkeys|stop hotkeys|get": "HOTKEYS START METRICS 1 CPU; HOTKEYS STOP; HOTKEYS GET",
}
ROUNDS: Final = {name: requests for names, requests in _ROUNDS.items() for name in names.split()}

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


class Calls(NamedTuple):
    """
    Attributes:
        fill: the requests that give the keys their values.
        keys: all that `fill` and the calls may create.
        calls: each has one request, or those of a round.
    """

    fill: list[bytes]
    keys: list[bytes]
    calls: list[list[bytes]]


def make_calls(
    spec: CommandSpec, calls: int, *, arguments: str | None = None, prefix: bytes = b"", node_id: bytes = b""
) -> Calls:
    """So many calls of a command.

    Args:
        arguments: as in CALLS, in place of those or of a round.
        prefix: of all keys, for example a hash tag.
        node_id: stands for MYID.
    """
    filled: list[bytes] = []
    unfilled: list[bytes] = []
    numbers = count()

    def key(among: list[bytes]) -> bytes:
        among.append(b"%bkey:%d" % (prefix, next(numbers)))
        return among[-1]

    def sampled(argument: Argument) -> bytes:
        return key(filled) if argument.kind == "key" else plain_word(argument)

    def written(word: str) -> bytes:
        if word in ("KEY", "NEW"):
            return key(filled if word == "KEY" else unfilled)
        return node_id if word == "MYID" else _DUMPS.get(word, word.encode())

    lines = _lines_of(spec, arguments)

    def call() -> list[bytes]:
        if lines is None:
            return [encode_command(*sample(spec, sampled))]
        return [encode_command(*map(written, words)) for words in lines]

    made = [call() for _ in range(calls)] if "write" in spec.flags else [call()] * calls
    if not filled:
        return Calls([], unfilled, made)

    model = key(unfilled)
    value = VALUES.get("list" if spec.name.startswith("sort") else spec.group, [["SET", "", "100"]])
    fill = [encode_command(*(word or model for word in words)) for words in value]
    fill += [encode_command("COPY", model, each) for each in filled]
    return Calls(fill, filled + unfilled, made)


def _lines_of(spec: CommandSpec, arguments: str | None) -> list[list[str]] | None:
    """The words of each request, if they are written down."""
    if arguments is None and spec.name in ROUNDS:
        return [shlex.split(line) for line in ROUNDS[spec.name].split(";")]

    arguments = CALLS.get(spec.name) if arguments is None else arguments
    return None if arguments is None else [[*spec.name.split("|"), *shlex.split(arguments)]]
