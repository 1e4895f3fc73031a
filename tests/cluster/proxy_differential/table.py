"""Every row of the command table, with arguments from its syntax: alone, in a transaction and in a script.

The one server is Redis. It is a stand-alone node only for the commands, options and kinds of keys that Redis
lacks, and for ABOUT_US. A refusal or a difference that the manual states is the only other outcome.
"""

from __future__ import annotations

import hashlib
import re
from collections import Counter
from collections.abc import Callable
from fnmatch import fnmatchcase
from itertools import cycle
from typing import NamedTuple

from bench.harness.samples import rows
from node.command_table import CommandSpec
from node.commands.command import document
from node.commands.syntax import Argument
from tests.cluster.proxy_differential.dialects import DATABASES
from tests.cluster.proxy_differential.families import REFUSALS
from tests.cluster.proxy_differential.setting import Setting
from tests.support.collections_oracle import equal
from tests.support.command_table import plain, tokens
from tests.support.newer_differences import Reason, known_reason
from tests.support.oracle import LOOSE, Wire, decoded, same
from tests.support.peers import version
from tests.support.protocol import split_replies
from tests.support.sample_requests import samples

LEFT_OUT = {
    "the scenes of state.py use it": "*subscribe monitor client|tracking client|caching",
    "the clients of dialects.py use it, and it changes what follows": "multi quit reset auth hello memcached",
    "it ends, pauses or silences connections": "shutdown debug client|kill client|pause client|reply"
    " script|debug",
    "it changes users, settings or files that all seeds share": "acl|setuser acl|deluser acl|load acl|save"
    " config|set config|rewrite namespace|set namespace|del save bgsave bgrewriteaof backup|* hotkeys|start",
    "one server has no cluster": "cluster|* clusterscan grapevine asking readonly readwrite restore-asking",
    "it is for replication, or needs a second server": "replicaof slaveof failover psync sync replconf"
    " follow|* migrate",
    "it computes for seconds": "pfselftest",
}
# These replies describe the server, or depend on its clock or its chance. Only their types must agree.
OWN_REPLIES = """
    info time lastsave role wait waitaof client|id client|info client|list client|getname acl|genpass acl|list
    acl|log acl|getuser acl|users acl|whoami config|get slowlog|* commandlog|* auditlog|* latency|* memory|*
    hotkeys|* namespace|stats object|idletime object|freq function|stats function|dump dump *ttl *expiretime
    command command|count command|docs command|info command|list bf.info vrandmember vlinks vinfo ft.info
    json.debug|memory
"""
# Redis has these too, but they list what each product has.
ABOUT_US = "*|help lolwut module|list acl|cat"
REDIS = "redis-8.8"  # it has the most rows
PARTS = 6  # so many seeds in a row use every row

SCRIPT = b"return redis.call(unpack(ARGV))"
SHORT_SCRIPT = b"return {#KEYS, #ARGV}"
SHORT_DIGEST = hashlib.sha1(SHORT_SCRIPT).hexdigest()
LIBRARY = (
    b"#!lua name=lib\n"
    b"redis.register_function{function_name='f', callback=function(k) return #k end, flags={'no-writes'}}"
    b" redis.register_function('call', function(_, words) return redis.call(unpack(words)) end)"
)
# For each kind of key: how the names of its commands begin, how it is made and how it is read.
KINDS = {
    "hll": ("pf", "PFADD @ a b", ""),
    "bloom": ("bf.", "BF.MADD @ a b", "BF.CARD @"),
    "json": ("json.", 'JSON.SET @ $ {"a":[1,2],"b":"x","c":1}', "JSON.GET @"),
    "vectors": ("v", "VADD @ VALUES 1 1 a", "VRANGE @ - +"),
    "stream": ("x", "XADD @ 1-1 a 1|XADD @ 2-1 b 2|XGROUP CREATE @ a 0", "XRANGE @ - +"),
    "hash": ("h", "HSET @ a 1 b 2", "HGETALL @"),
    "zset": ("z bz geo", "ZADD @ 1 a 2 b 3 c", "ZRANGE @ 0 -1 WITHSCORES"),
    "list": ("l bl br rp sort", "RPUSH @ 3 1 2", "LRANGE @ 0 -1"),
    "set": ("s", "SADD @ a b c", "SMEMBERS @"),
    "string": ("", "SET @ 7", "GET @"),
}
MODULE_KINDS = ("bloom", "json")  # that Redis has no such modules
CACHED_COUNT = re.compile(rb"HYLL.{12}", re.DOTALL)  # PFCOUNT at a replica or the router leaves none
TYPES = {b"bloomfltr": "bloom", b"ReJSON-RL": "json", b"vectorset": "vectors"}
WORDS = {
    "seconds ttl": [b"100000"],
    "milliseconds ms min-idle-time": [b"100000000"],
    "unix-time-seconds": [b"4000000000", b"1"],
    "unix-time-milliseconds": [b"4000000000000", b"1"],
    "db destination-db": [b"%d" % each for each in DATABASES],
    "id stream-id last-id max_deleted_entry_id": [b"0", b"1-1", b"9-1", b">"],
    "offset": [b"0", b"9"],
    "threshold dimensions": [b"1"],
    "error-rate": [b"0.1"],
    "username": [b"default"],
    "command": [b"ping", b"get"],
    "start end stop min max": [b"0", b"-1", b"2", b"-", b"+"],
    "cursor": [b"0"],
    "path": [b"$", b"$.a", b"$.b", b"$.c"],
    "value vector": [b"1", b"0"],
    "json": [b"1", b'"x"'],
    "script": [SHORT_SCRIPT],
    "sha1": [SHORT_DIGEST.encode()],
    "function": [b"f"],
    "function-code": [LIBRARY],
    "library-name": [b"lib"],
    "query": [b"*", b"@a:[0 5]"],
    "pattern match-pattern": [b"*", b"{a}*"],
}
LIFETIMES = (b"100000", b"100000000")
_WORDS = {name: words for names, words in WORDS.items() for name in names.split()}


def is_among(name: str, patterns: str) -> bool:
    return any(fnmatchcase(name, each) for each in patterns.split())


ROWS = [spec for spec in rows() if not is_among(spec.name, " ".join(LEFT_OUT.values()))]


def lines(text: str, key: bytes = b"") -> list[list[bytes]]:
    return [[key if word == b"@" else word for word in line.encode().split()] for line in text.split("|")]


def keys_of(spec: CommandSpec, words: list[bytes]) -> list[bytes]:
    return [words[at] for at in spec.key_positions(words) if at < len(words)]


def lacking_options(redis: Wire) -> dict[str, set[bytes]]:
    """For each row that Redis has: our options that it lacks. The connection must speak RESP3."""
    found = {}
    for spec, reply in zip(
        ROWS, redis.pipeline([[b"COMMAND", b"DOCS", each.name.encode()] for each in ROWS]), strict=True
    ):
        for theirs in plain(decoded(reply)).values():
            found[spec.name] = set(map(str.encode, tokens(plain(document(spec))) - tokens(theirs)))
    return found


class Request(NamedTuple):
    """`form`: the method that sends it."""

    spec: CommandSpec
    form: Callable[[CommandSpec, list[bytes]], None]
    words: list[bytes]


class Sequence:
    """One seed's share of the rows.

    Args:
        ours, our_reads, redis, node: connections in the same database and protocol.
        lacking: from `lacking_options`.
    Attributes:
        counts: by outcome, and by `ran NAME` for a row that has run without an error.
    """

    has_index = True

    def __init__(
        self,
        setting: Setting,
        ours: Wire,
        our_reads: Wire,
        redis: Wire,
        node: Wire,
        lacking: dict[str, set[bytes]],
    ) -> None:
        self._setting, self._chance = setting, setting.chance
        self._ours, self._our_reads, self._redis, self._node = ours, our_reads, redis, node
        self._theirs, self._lacking = redis, lacking
        self._history: list[object] = []
        self._factors = cycle(1 + 37 * each % 211 for each in range(211))
        self.counts: Counter[str] = Counter()

    def play(self) -> None:
        specs = ROWS[self._setting.seed % PARTS :: PARTS]
        shares: dict[Wire, list[Request]] = {self._redis: [], self._node: []}
        for spec in self._chance.sample(specs, len(specs)):
            for form in (self._alone, self._chance.choice((self._in_transaction, self._in_script))):
                words = self._request(spec)
                shares[self._oracle_for(spec, words)].append(Request(spec, form, words))
        for oracle, requests in shares.items():
            self._theirs = oracle
            for first in range(0, len(requests), 50):
                self._fill()
                self._setting.disturb(0.3)
                for spec, form, words in requests[first : first + 50]:
                    if spec.name == "dbsize":  # each server removes expired keys at its own pace
                        self._compare_data()
                        self._fill()
                    form(spec, words)
                    self._undo_state(spec)
                self._compare_data()

    def _oracle_for(self, spec: CommandSpec, words: list[bytes]) -> Wire:
        is_ours = (
            spec.name not in self._lacking
            or is_among(spec.name, ABOUT_US)
            or not self._lacking[spec.name].isdisjoint(word.upper() for word in words)
            or any(word.decode().endswith(MODULE_KINDS) for word in words)
        )
        return self._node if is_ours else self._redis

    def _both(self, commands: list[list[bytes]]) -> None:
        for side in (self._ours, self._theirs):
            side.pipeline(commands)

    def _fill(self) -> None:
        has_modules = self._theirs is self._node
        commands = lines("FLUSHALL|FUNCTION FLUSH")
        commands += lines("FT.DROPINDEX a|FT.DROPINDEX b") * self.has_index
        commands += lines("FT.CREATE a SCHEMA a NUMERIC") * (has_modules and self.has_index)
        commands += [[b"FUNCTION", b"LOAD", LIBRARY], [b"SCRIPT", b"LOAD", SHORT_SCRIPT]]
        for kind, (_, making, _) in KINDS.items():
            if has_modules or kind not in MODULE_KINDS:
                commands += [each for tag in "ab" for each in lines(making, f"{{{tag}}}{kind}".encode())]
        self._both(commands)

    def _undo_state(self, spec: CommandSpec) -> None:
        """Some commands leave state that the next ones must not meet."""
        if spec.name == "spop":  # each side has chosen other members
            self._fill()
        elif spec.name.startswith("flush"):  # a cluster keeps its search indexes
            self._compare_data()
            self._fill()
        elif spec.name in ("select", "watch", "client|no-touch"):
            self._both(lines(f"UNWATCH|CLIENT NO-TOUCH OFF|SELECT {self._setting.database}"))

    def _request(self, spec: CommandSpec) -> list[bytes]:
        chance, tags = self._chance, self._chance.choice(("a", "b", "a", "ab"))
        is_typed = spec.group not in ("string", "bitmap", "generic") or spec.name.startswith("sort")
        kind = next(each for each, row in KINDS.items() if spec.name.startswith(tuple(row[0].split(" "))))
        kind = kind if is_typed else "string"

        def fill(argument: Argument, _number: int) -> bytes:
            if argument.kind == "key":
                name = chance.choices((kind, "new", chance.choice(list(KINDS)[1:])), (8, 1, 1))[0]
                return f"{{{chance.choice(tags)}}}{name}".encode()
            if argument.name == "timeout" or argument.token == "BLOCK":
                return b"0.001" if argument.kind == "double" else b"1"
            if argument.name.startswith("num") and argument.kind == "integer":
                return b"%d" % repeats
            if spec.name == "select":
                return chance.choice(_WORDS["db"])
            usual = [b"1", b"2", b"0"] if argument.kind in ("integer", "double") else [b"a", b"a", b"b"]
            known = [
                each
                for each in _WORDS.get(argument.name, usual)
                if argument.kind == "string" or each not in b"-+"
            ]
            word = chance.choice(known)
            # With two equal lifetimes, the outcome of GT and LT would depend on each server's clock.
            return b"%d" % (int(word) * next(self._factors)) if word in LIFETIMES else word

        repeats = chance.choice((1, 2))
        found = list(samples(spec, fill, repeats))
        words = chance.choice((found[0], chance.choice(found), chance.choice(found)))
        return [b"9-*" if word == b"*" and spec.name == "xadd" else word for word in words]  # no common clock

    def _is_refused(self, own: bytes) -> bool:
        is_refused = self._setting.arena.is_proxy and b"-" in own and REFUSALS.search(own) is not None
        self.counts["refusals"] += is_refused
        return is_refused

    def _alone(self, spec: CommandSpec, words: list[bytes]) -> None:
        reads = "readonly" in spec.flags and spec.key_specs and spec.group != "scripting"
        own = (self._our_reads if reads else self._ours).call(*words)
        if not self._is_refused(own):
            self._judge(spec, words, "alone", own, self._theirs.call(*words))

    def _in_transaction(self, spec: CommandSpec, words: list[bytes]) -> None:
        commands = [[b"MULTI"], words, [b"EXEC"]]
        own = self._ours.pipeline(commands)
        if any(map(self._is_refused, own)):
            return
        its = self._theirs.pipeline(commands)
        if own[2][:4] == its[2][:4] == b"*1\r\n":
            self._judge(spec, words, "in MULTI", *(split_replies(each[2][4:])[0] for each in (own, its)))
        else:  # the router finds some errors before a node would, and EXECABORT then names the cause
            assert own[2][:10] == its[2][:10], (self._setting, words, own, its)

    def _in_script(self, spec: CommandSpec, words: list[bytes]) -> None:
        keys = keys_of(spec, words)
        script = [b"EVAL", SCRIPT, b"%d" % len(keys), *keys, *words]
        own = self._ours.call(*script)
        if not self._is_refused(own):
            self._judge(spec, words, "in a script", own, self._theirs.call(*script))

    def _judge(self, spec: CommandSpec, words: list[bytes], form: str, own: bytes, its: bytes) -> None:
        has_token = b"LEASE" in words and own[:1] == b"*"  # each server draws its own
        if has_token or is_among(spec.name, OWN_REPLIES):
            is_same = own[:1] == its[:1] or (
                b"-" not in (own[:1], its[:1]) and None in map(decoded, (own, its))
            )
        elif (
            spec.group == "search"
            or spec.name in ("function|list", "acl|cat")
            or spec.name.endswith("channels")
        ):
            is_same = LOOSE[b"keys"](own, its)  # in any order
        else:
            is_same = same(words, own, its)
        self._history.append((form, words))
        if not is_same and (reason := self._stated_difference(words, own, its)):
            is_same = True
            self.counts[f"stated: {reason.text}"] += 1
            if reason.ends_sequence(words):
                self._fill()
        if not is_same or (b"{db" in own and b"{db" not in its):
            self._setting.differs(form, words, own[:400], its[:400], self._history[-8:])
        self.counts["rows beside Redis" if self._theirs is self._redis else "rows beside a node"] += 1
        self.counts[f"ran {spec.name}"] += not own.startswith(b"-")

    def _stated_difference(self, words: list[bytes], own: bytes, its: bytes) -> Reason | None:
        """An error may have another text than Redis's."""
        return known_reason(version(REDIS), words, own, its, equal) if self._theirs is self._redis else None

    def _compare_data(self) -> None:
        ours, theirs = map(self._contents, (self._ours, self._theirs))
        assert ours.keys() == theirs.keys(), (self._setting, ours.keys() ^ theirs.keys(), self._history[-50:])
        for place, (read, own, lasts) in ours.items():
            is_same = same(read, own, theirs[place][1]) and lasts == theirs[place][2]
            assert is_same, (self._setting, place, ours[place], theirs[place], self._history[-50:])

    def _contents(self, side: Wire) -> dict[tuple[int, bytes], tuple[list[bytes], bytes, bool]]:
        """For each key of all databases: how it was read, its value, and whether it has no TTL."""
        found = {}
        for number in DATABASES:
            keys = decoded(side.pipeline([[b"SELECT", b"%d" % number], [b"KEYS", b"*"]])[1])
            types = [each[1:-2] for each in side.pipeline([[b"TYPE", key] for key in keys])]
            kinds = [TYPES.get(each, each.decode()) for each in types]
            reads = [lines(KINDS[kind][2], key)[0] for key, kind in zip(keys, kinds, strict=True)]
            values, ttls = side.pipeline(reads), side.pipeline([[b"TTL", key] for key in keys])
            for key, read, value, ttl in zip(keys, reads, values, ttls, strict=True):
                found[number, key] = read, CACHED_COUNT.sub(b"HYLL", value), ttl == b":-1\r\n"
        side.call(b"SELECT", b"%d" % self._setting.database)
        return found
