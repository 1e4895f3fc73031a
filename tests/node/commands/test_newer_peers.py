"""What Redis 8, Valkey 9, memcached 1.6.22 and their tools do or send, where the oracles are too old."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from node.commands import all_commands
from node.commands.slot_migration import _read_moves
from node.engine.memory.crc64 import crc64
from tests.node.persistence.parts import Lasting, LastingRedis
from tests.support import memcached
from tests.support.engines import answers, effects_since
from tests.support.oracle import Ours, RedisServer, Wire, compare
from tests.support.peers import SYSTEM, needs, peers
from tests.support.waiting import wait_until

LIBRARY = b"#!lua name=lib\nredis.register_function('one', function() return 1 end)"


@pytest.mark.parametrize(
    ("line", "events"),
    [
        ("HPEXPIRE h 0 FIELDS 1 a", "hdel"),
        ("HEXPIREAT h 1 FIELDS 2 a b", "hdel del"),
        ("HEXPIRE h 100 FIELDS 1 a", "hexpire"),
        ("HEXPIRE h 100 FIELDS 1 missing", ""),
        ("HPERSIST h FIELDS 1 a", "hpersist"),
        ("HGETEX h PERSIST FIELDS 1 a", "hpersist"),
        ("HGETEX h PXAT 1 FIELDS 1 a", "hdel"),
        ("HGETDEL h FIELDS 2 a b", "hdel del"),
        ("HDEL h a b", "hdel del"),
        ("HSETEX h EX 100 FIELDS 1 a 1", "hset hexpire"),
        ("HSETEX h PXAT 1 FIELDS 1 a 1", "hset hdel"),
        ("MSETEX 2 a 1 b 2 EX 100", "set expire set expire"),
        ("MSETEX 2 h 1 ex px", "set set"),
        ("XREADGROUP GROUP g c STREAMS s >", "xgroup-createconsumer"),
    ],
)
def test_keyspace_events_say_what_happened(ours: Ours, line: str, events: str) -> None:
    answers(ours, "HSETEX h EX 1000 FIELDS 2 a 1 b 2|XGROUP CREATE s g $ MKSTREAM")
    ours.engine.observer.notify("Eght$")
    subscriber = ours.connect()
    subscriber.feed(b"PSUBSCRIBE *\r\n")
    answers(ours, line)
    assert re.findall(r"__:(\S+)", subscriber.feed(b"PING\r\n").decode()) == events.split()


@pytest.mark.parametrize("line", ["BITCOUNT k a b", "BITCOUNT k 1", "BITCOUNT k -1 -2 x", "BITPOS k 1 a"])
def test_a_wrong_bit_range_is_the_same_error_for_any_key(ours: Ours, line: str) -> None:
    missing, _, of_list, _, of_string = answers(ours, f"{line}|RPUSH k a|{line}|SET k a|{line}")
    assert missing == of_list == of_string
    assert "ERR" in repr(missing)


@pytest.mark.oracle
def test_getkeys_of_commands_without_keys(ours: Ours, theirs: Wire) -> None:
    names = [spec.name.encode() for spec in all_commands() if "no_mandatory_keys" in spec.flags]
    asked = [[name, b"x", count] for name in (*names, b"spublish", b"ssubscribe") for count in (b"0", b"1")]
    assert names
    compare(ours, theirs, [[b"COMMAND", b"GETKEYS", *words] for words in asked])


def test_function_restore_reads_the_versions_that_restore_reads(ours: Ours) -> None:
    def stamped(payload: object, version: int) -> bytes:
        assert isinstance(payload, bytes)
        content = payload[:-10] + version.to_bytes(2, "little")
        return content + crc64(content).to_bytes(8, "little")

    ours.call(b"FUNCTION", b"LOAD", LIBRARY)
    _, value, functions = answers(ours, "SET k v|DUMP k|FUNCTION DUMP")
    ours.engine.effects.activate()
    for version in range(100):
        wanted = ours.call(b"RESTORE", b"k", b"0", stamped(value, version), b"REPLACE")
        assert ours.call(b"FUNCTION", b"RESTORE", stamped(functions, version), b"FLUSH") == wanted
    assert {words[2] for words in effects_since(ours.engine, 0) if words[0] == b"FUNCTION"} == {functions}


def test_valkey_cli_may_end_slotsrange_with_a_nul() -> None:
    assert _read_moves([b"SLOTSRANGE\0", b"1", b"2", b"NODE", b"id"]) == [(((1, 2),), b"id")]


@pytest.mark.parametrize(("mode", "value"), [(b"MA", b"abcd"), (b"MP", b"cdab")])
def test_memcached_append_with_n_creates_a_missing_item(mode: bytes, value: bytes) -> None:
    session = memcached.Ours().connect()
    assert session.feed(b"ms k 2 %b\r\nab\r\n" % mode) == b"NS\r\n"
    assert session.feed(b"ms k 2 %b N30 T99 F5\r\nab\r\n" % mode) == b"HD\r\n"
    assert session.feed(b"ms k 2 %b N70\r\ncd\r\n" % mode) == b"HD\r\n"
    assert session.feed(b"mg k t f v\r\n") == b"VA 4 t30 f5\r\n%b\r\n" % value


@pytest.mark.slow
@needs(SYSTEM)
def test_redis_loads_what_redis_cli_downloads(tmp_path: Path) -> None:
    with Lasting(tmp_path / "ours").start() as node:
        node.call(b"FUNCTION", b"LOAD", LIBRARY)
        node.call(b"SET", b"k", b"v" * 5_000_000)
        for option, keys in (("--functions-rdb", 0), ("--rdb", 1)):
            with LastingRedis(tmp_path / f"redis{option}") as redis:
                command = ["redis-cli", "-p", str(node.port), option, str(redis.directory / "dump.rdb")]
                done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
                assert "error" not in done.stderr
                assert (redis.start().call(b"FCALL", b"one", b"0"), redis.call(b"DBSIZE")) == (1, keys)


@pytest.mark.slow
@needs(SYSTEM)
def test_bgrewriteaof_writes_a_base_while_the_log_is_off(tmp_path: Path) -> None:
    with Lasting(tmp_path, "appendonly=yes").start() as node:
        node.call(b"SET", b"of an older log", b"v")
    with Lasting(tmp_path).start() as node:
        node.call(b"SET", b"k", b"v")
        node.call(b"BGREWRITEAOF")
        wait_until(lambda: node.info("aof_rewrite_in_progress") == "0")
        assert (node.info("aof_rewrites"), node.info("aof_enabled")) == ("1", "0")
    assert len(list((tmp_path / "appendonlydir").iterdir())) == 2
    for kind in (Lasting, LastingRedis):
        with kind(tmp_path, "appendonly=yes").start() as server:
            assert server.call(b"KEYS", b"*") == [b"k"]


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        *((f"{count} a 1", "invalid numkeys value") for count in ("0", "-1", "x", "99999999999")),
        ("2 a 1 b", "wrong number of key-value pairs"),
        *(
            (f"1 a 1 {options}", "syntax error")
            for options in ("NX XX", "GET", "EX", "EX 1 KEEPTTL", "TAGS 1 t")
        ),
        ("1 a 1 EX 0", "invalid expire time in 'msetex' command"),
    ],
)
def test_a_malformed_msetex_stores_nothing(ours: Ours, arguments: str, error: str) -> None:
    assert ours.call(b"MSETEX", *arguments.encode().split()) == f"-ERR {error}\r\n".encode()
    assert answers(ours, "DBSIZE") == [0]


def test_msetex_keepttl_over_an_expired_key_stores_the_value(ours: Ours) -> None:
    assert answers(ours, "MSETEX 1 a old PXAT 1|MSETEX 1 a new KEEPTTL|TTL a") == [1, 1, -1]


# As Redis 8.8 and Valkey 9.1 write them.
LUA_NUMBERS = {
    "19.99": "19.99", "0.1 + 0.2": "0.30000000000000004", "-1 / 3": "-0.3333333333333333", "1e-7": "1e-7",
    "0.00001": "0.00001", "-zero": "0", "math.ceil(-0.5)": "0", "1e17": "100000000000000000",
    "2^62": "4611686018427387904", "-2^62": "-4611686018427387904", "2^63": "9223372036854776000",
    "1e300": "1e+300", "1 / zero": "inf", "-1 / zero": "-inf", "2^-1074": "5e-324",
}  # fmt: skip


def passed_numbers(call) -> dict[str, str]:
    script = "local zero = 0 return redis.call('ECHO', %s)"
    return {each: call(b"EVAL", (script % each).encode(), b"0").split()[1].decode() for each in LUA_NUMBERS}


def test_a_script_passes_numbers_in_their_shortest_form(ours: Ours) -> None:
    assert passed_numbers(ours.call) == LUA_NUMBERS


@pytest.mark.parametrize("peer", peers("redis-8.8", "valkey-9"))
def test_the_peers_write_those_numbers_alike(peer: str) -> None:
    with RedisServer(peer=peer) as server, server.connect() as wire:
        assert passed_numbers(wire.call) == LUA_NUMBERS
