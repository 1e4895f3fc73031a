# ruff: noqa: E501 (tables of Lua text)
"""Fuzzes Lua scripts: the parser, and every library function with awkward arguments."""

from __future__ import annotations

import random
import time
import zlib

from node.engine.scripts.scripts import scripts_in
from tests.fuzz.blocks import fed
from tests.fuzz.grammar import encode
from tests.fuzz.target import HASH_KEY, Alone, Target, must
from tests.support.protocol import split_replies

PATTERN_ITEMS = (
    *("a", "b", " ", ".", "%a", "%d", "%s", "%W", "%p", "%z", "%u", "%x", "%c", "%.", "%%", "%", "[ab]", "[^a]", "[a-c1]"),
    *("[%d%s]", "[]]", "[^]", "[a-]", "[%", "[", "]", "*", "*", "+", "+", "-", "-", "?", "?", "(", "(", ")", ")", "()"),
    *("(a*)", "(.-)", "(%w+)", "%1", "%2", "%0", "%b()", "%baa", "%b", "%f[%w]", "%f[%z]", "%f", "^", "$", "\\0", "\\200"),
)  # fmt: skip
SUBJECT_ITEMS = ("a", "a", "aa", "b", "ab", " ", "1", "B", "(", ")", "]", "-", ".", "%", "^", "\\0", "\\200")
REPLACEMENTS = (
    *("''", "'x'", "'%0%0'", "'<%1>'", "'%2'", "'%%'", "'%'", "'%a'", "5", "{a = 'A', b = false, [1] = 2}", "{a = {}}"),
    *("string.upper", "function() end", "function(...) return (table.concat({...}):gsub('.', '%0.')) end", "true"),
)  # fmt: skip
NUMBERS = (
    *("0", "1", "2", "3", "-1", "-2", "1.5", "255", "7999", "8001", "1e6", "2^31 - 1", "2^31", "-2^31", "2^32 + 1"),
    *("2^53", "2^63", "-2^63", "1e308", "1/0", "-1/0", "0/0"),
)  # fmt: skip
STRINGS = (
    *("''", "'k'", "'#'", "'count'", "'step'", "'%s%q%d'", "'%99.99f'", "'%c%5s'", "'>!4i3c0sd'", "'bc0'", "'I32'"),
    *("'{\"a\":[1,null,\"\\\\ud83d\"]}'", "'\\147\\1\\129\\161a\\203'", "'\\221\\255\\255\\255\\255'", "'return ...'"),
    *("'get'", "'rpush'", "'hgetall'", "('ab '):rep(3000)", "('['):rep(999)", "ARGV[1]"),
)  # fmt: skip
OTHERS = (
    *("nil", "true", "a", "a", "b", "b", "c", "{}", "KEYS", "_G", "string", "cjson.null", "coroutine.create(f)", "f"),
    *("{3, 1, 2, 1}", "{map = a}", "{set = b}", "{double = 1}", "{err = a}", "setmetatable({}, {__mode = 'kv'})"),
    "setmetatable({}, {__index = f, __lt = f, __tostring = f, __call = f, __concat = f})",
)  # fmt: skip
FUNCTIONS = [
    prefix + name
    for prefix, names in {
        "": "assert collectgarbage error f gcinfo getmetatable ipairs load loadstring next pairs pcall rawequal"
        " rawget rawset select setmetatable tonumber tostring type unpack xpcall",
        "string.": "byte char dump find format gmatch gsub len lower match rep reverse sub upper",
        "table.": "concat foreach foreachi getn insert maxn remove setn sort",
        "coroutine.": "create resume running status wrap yield",
        "math.": "floor fmod frexp ldexp max random randomseed",
        "cjson.": "decode encode encode_sparse_array encode_max_depth decode_max_depth encode_invalid_numbers",
        "cmsgpack.": "pack unpack unpack_one unpack_limit",
        "struct.": "pack unpack size",
        "bit.": "band rol arshift tohex bswap",
        "redis.": "call pcall sha1hex setresp error_reply status_reply acl_check_cmd register_function",
    }.items()
    for name in names.split()
]


def pattern_call(chance: random.Random) -> str:
    """An expression that calls one of the pattern functions."""
    subject = "".join(chance.choices(SUBJECT_ITEMS, k=chance.randrange(9)))
    pattern = "".join(chance.choices(PATTERN_ITEMS, k=chance.randrange(6)))
    both, start = f"'{subject}', '{pattern}'", chance.choice(("nil", "nil", "2", "-2", "0", "20", "-20"))
    return chance.choice(
        (
            f"string.find({both}, {start}, {chance.choice(('nil', 'nil', 'true'))})",
            f"string.match({both}, {start})",
            f"string.gsub({both}, {chance.choice(REPLACEMENTS)}, {start})",
            f"(function(t) for a, b in string.gmatch({both}) do t[#t + 1] = {{a, b}} end return t end)({{}})",
        )
    )


def _value(chance: random.Random, depth: int) -> str:
    kind = chance.randrange(9 if depth else 5)
    if kind < 5:
        return chance.choice((NUMBERS, STRINGS, OTHERS, OTHERS, FUNCTIONS)[kind])
    values = ", ".join(_value(chance, depth - 1) for _ in range(chance.randrange(5)))
    if kind == 5:
        return f"{{{values}}}"
    return pattern_call(chance) if kind == 6 else f"{chance.choice(FUNCTIONS)}({values})"


def _statement(chance: random.Random) -> str:
    values = ", ".join(_value(chance, 2) for _ in range(chance.randrange(1, 5)))
    call = f"select(2, pcall({chance.choice(FUNCTIONS)}, {values}))"
    parameters = "".join(f"p{number}, " for number in range(chance.choice((0, 2, 3, 60, 190))))
    return chance.choice(
        (
            *(f"a = {call}", f"b, c = {call}", f"a = {{a, {call}}}", f"for i = 1, 200 do b = {{b, {call}}} end"),
            f"pcall(function() a[{_value(chance, 0)}] = b .. {_value(chance, 0)} end)",
            f"c = coroutine.wrap(function({parameters}...) coroutine.yield(...) return {call} end) a = c(a)",
            f"f = function({parameters}...) return {call} end",
        )
    )  # fmt: skip


class Lua(Target):
    """An input is a script. It runs with little memory, and is killed if it takes long."""

    name = "lua"
    words = tuple(
        word.encode() for word in (*NUMBERS, *OTHERS, *FUNCTIONS, " end ", "...", "[==[", "--[[", "\n")
    )

    def __init__(self) -> None:
        self.renew()

    def renew(self) -> None:
        self._ours = Alone(hash_key=HASH_KEY)
        self._scripts = scripts_in(self._ours.engine)
        self._scripts.halt = self._kill
        self._scripts.slice_us = 20_000
        while not self._ours.pump.measure_ticks():
            time.sleep(0.002)

    def _kill(self) -> None:
        self._scripts.kill(function=False)

    def generate(self, chance: random.Random) -> bytes:
        lines = [_statement(chance) for _ in range(chance.randrange(1, 8))]
        return "\n".join(["local a, b, c, f = {}, {1}, 'c', type", *lines, "return {a, b, c}"]).encode()

    def run(self, data: bytes) -> None:
        ours, scripts, seed = self._ours, self._scripts, zlib.crc32(data)
        scripts.memory_limit_bytes = scripts.used_bytes + (seed % 30_000 if seed % 4 == 0 else 2 << 20)
        ours.session.set_protocol(2 + (seed >> 8) % 2)
        with fed(encode([[b"EVAL_RO", data, b"1", b"k", b"a\0b"]])) as block:
            reply = ours.session.feed(block)
        must(not ours.errors, ours.errors)
        must(reply.count(b"*") > 200 or len(split_replies(reply)) == 1, "not one reply")
        scripts.memory_limit_bytes = 64 << 20
        scripts.slice_us = 60_000_000
        check = b"collectgarbage() return redis.call('ECHO', cjson.encode({(('ab'):gsub('a', 'c'))}))"
        must(ours.value(b"EVAL", check, b"0") == b'["cb"]', "the script has harmed the next one")
        scripts.slice_us = 20_000
