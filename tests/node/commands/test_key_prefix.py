"""A connection with a prefix (CLIENT PREFIX) finds a server of its own: a real one gives the same replies."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.collections_oracle import Pair, Rolled, Script, difference, families, script, smaller
from tests.support.held_clock import HeldClock
from tests.support.oracle import NodeServer, Ours, RedisServer
from tests.support.protocol import request
from tests.support.seeds import seeds

PREFIX = b"{db1}:"
FAMILIES = families()


class PrefixedPair(Pair):
    """Our client sees a part of what is there."""

    def begin(self, wanted: Script) -> None:
        super().begin(wanted)
        other = self.ours.connect()
        other.feed(b"SET a theirs\r\nSET {db1}a theirs\r\nRPUSH {db1}l theirs\r\n")
        self.ours.session.prefix = PREFIX


@pytest.fixture(scope="module")
def pair(redis_server: object) -> Iterator[PrefixedPair]:
    with HeldClock() as clock, RedisServer(clock=clock) as server, server.connect() as theirs:
        yield PrefixedPair(theirs, clock)


@pytest.mark.oracle
@pytest.mark.slow
@pytest.mark.parametrize("name", FAMILIES)
@pytest.mark.extended
def test_random_sequences(pair: PrefixedPair, name: str) -> None:
    for seed in seeds(25):
        wanted = script(FAMILIES[name], Rolled(seed), 50, 50)
        steps = [step for step in wanted.steps if step != [b"RESET"]]  # that takes the prefix away
        wanted = Script(wanted.resp, wanted.settings, steps)
        if difference(pair, FAMILIES[name], wanted):
            pytest.fail(f"seed {seed}: " + smaller(pair, FAMILIES[name], wanted))


def test_who_sees_which_keys(ours: Ours) -> None:
    other = ours.connect()
    assert ours.call(b"CLIENT", b"PREFIX", PREFIX) == b"+OK\r\n"
    ours.pipeline([[b"MSET", b"a", b"1", b"b", b"2"], [b"RPUSH", b"list", b"x"]])
    assert sorted(ours.value(b"KEYS", b"*")) == [b"a", b"b", b"list"]  # type: ignore[arg-type, type-var]
    assert ours.value(b"BLPOP", b"none", b"list", b"1") == [b"list", b"x"]
    assert other.feed(b"SET c 1\r\nDBSIZE\r\nMGET {db1}:a a\r\n") == b"+OK\r\n:3\r\n*2\r\n$1\r\n1\r\n$-1\r\n"
    assert ours.value(b"DBSIZE") == 2
    assert ours.value(b"RANDOMKEY") in (b"a", b"b")
    assert ours.value(b"GET", b"a", b"LEASE", b"100") == [b"1", b"fresh", None]
    assert ours.call(b"FLUSHDB") == b"+OK\r\n"
    assert ours.call(b"RANDOMKEY") == b"$-1\r\n"
    assert other.feed(b"KEYS *\r\n") == b"*1\r\n$1\r\nc\r\n"
    assert ours.call(b"CLIENT", b"PREFIX", b"") == b"+OK\r\n"
    assert ours.value(b"KEYS", b"*") == [b"c"]


def test_scripts_find_keys_whose_names_they_make(ours: Ours) -> None:
    ours.call(b"CLIENT", b"PREFIX", PREFIX)
    body = b"redis.call('SET', KEYS[1] .. ':made', 1) return {KEYS[1], redis.call('KEYS', '*')}"
    assert ours.value(b"EVAL", body, b"1", b"k") == [b"k", [b"k:made"]]
    assert ours.value(b"GET", b"k:made") == b"1"


def test_only_a_prefix_lets_a_cluster_run_a_script_with_no_cluster() -> None:
    ours = Ours("cluster-enabled=yes")
    ours.engine.set_owners([b"primary:1"])
    ours.engine.set_slot_range(0, 16383, 0)
    ours.engine.set_self_owner(0, True)
    script = b"#!lua flags=no-cluster\nreturn 1"
    assert b"'no-cluster' flag" in ours.call(b"EVAL", script, b"0")

    ours.call(b"CLIENT", b"PREFIX", PREFIX)
    assert ours.value(b"EVAL", script, b"0") == 1
    assert ours.call(b"EVAL_RO", script, b"0").startswith(b"-ERR Can not execute a script with write flag")


@pytest.mark.slow
def test_logs_drop_the_prefix_of_keys_and_not_that_of_values() -> None:
    with (
        NodeServer("--set=slowlog-log-slower-than=0") as node,
        node.connect() as client,
        node.connect() as monitor,
    ):
        client.call(b"CLIENT", b"PREFIX", PREFIX)
        monitor.call(b"MONITOR")
        client.call(b"SET", b"k", PREFIX + b"v")

        assert b'"SET" "k" "{db1}:v"' in monitor.receive()
        assert request([b"SET", b"k", PREFIX + b"v"]) in client.call(b"SLOWLOG", b"GET")


def test_a_prefix_needs_a_hash_tag(ours: Ours) -> None:
    for text in (b"app:", b"{}:", b"{app", b"}a{"):
        assert ours.call(b"CLIENT", b"PREFIX", text).startswith(b"-ERR a prefix needs a hash tag"), text


def test_replicas_are_told_the_whole_names(ours: Ours) -> None:
    ours.engine.effects.activate()
    ours.call(b"CLIENT", b"PREFIX", b"{app}:")
    begin = ours.engine.effects.offset
    ours.pipeline([[b"SET", b"a", b"1"], [b"FLUSHDB"]])
    reported = ours.engine.effects.read(begin, 1 << 16)
    assert reported.count(b"{app}:a") == 2
    assert b"FLUSHDB" not in reported


def test_each_request_of_a_pipeline_gets_the_prefix_that_is_in_force(ours: Ours) -> None:
    """A batch gets its prefix before its first command runs, as far as its keys fit."""
    long_name = b"k" * 5_000
    ours.call(b"CLIENT", b"PREFIX", b"{a}:")
    writes = [
        [b"INCR", b"n"],
        [b"MSET", b"x", b"1", b"y", b"1"],
        *[[b"INCR", long_name]] * 2,
        [b"INCR", b"n"],
    ]
    changes = [[b"CLIENT", b"PREFIX", b"{bb}:"], [b"RESET"], [b"CLIENT", b"PREFIX", b"{a}:"]]
    ours.pipeline([*writes, *(each for change in changes for each in (change, *writes)), [b"RESET"]])

    assert ours.value(b"DBSIZE") == 12
    for prefix, count in ((b"{a}:", b"4"), (b"{bb}:", b"2"), (b"", b"2")):
        names = [prefix + each for each in (b"n", long_name, b"y")]
        assert ours.value(b"MGET", *names) == [count, count, b"1"]
