"""Each counter of INFO moves by what happened, as redis-server's does, and CONFIG RESETSTAT puts it back."""

from __future__ import annotations

import resource
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path

import pytest

from client.topology import parse_fields
from node.engine.data.field_expiry import expire_fields
from node.monitoring.info import render
from tests.support.engines import info
from tests.support.oracle import NodeServer, Ours, RedisServer, Server, Wire, decoded
from tests.support.protocol import request
from tests.support.waiting import wait_until

# What counts events in both. Bytes of replies differ: INFO itself is one.
COUNTERS = (
    "total_connections_received",
    "total_commands_processed",
    "total_net_input_bytes",
    "rejected_connections",
    "expired_keys",
    "evicted_keys",
    "keyspace_hits",
    "keyspace_misses",
    "unexpected_error_replies",
    "total_error_replies",
    "rdb_changes_since_last_save",
)
SCENES = {
    "a connection": "PING",
    "hits and misses": "SET k v|GET k|GET k|GET n|EXISTS k n|MGET k n n",
    "writes that read": "SET k v|GETSET k w|GETDEL k|GETDEL k|SET c 1|INCR c",
    "errors": "SET k v|LPUSH k a|NOSUCH|GET|INCR k|SET k",
    "a transaction": "MULTI|SET k v|GET k|EXEC|MULTI|NOSUCH|EXEC",
    "subcommands": "CLIENT GETNAME|CLIENT NOSUCH|CONFIG GET port|OBJECT ENCODING n",
    "deletions": "SET a 1|SET b 2|DEL a b n|SET a 1|FLUSHALL",
    "an expired key that is asked for": "SET k v PX 1|wait|GET k",
    "an expired key that nobody asks for": "SET k v PX 1|SET j v PX 1|gone",
}


def play(wire: Wire, scene: str) -> None:
    for line in filter(None, scene.split("|")):
        if line == "wait":
            wait_until(lambda: decoded(wire.call(b"PTTL", b"k")) == -2, "the key to expire")
        elif line == "gone":
            wait_until(lambda: decoded(wire.call(b"DBSIZE")) == 0, "the keys to leave")
        else:
            wire.call(*line.encode().split())


def moved(server: Server, scene: str) -> dict[str, object]:
    """What one scene changes, on a connection of its own."""
    with server.connect() as watcher:
        watcher.call(b"FLUSHALL")
        before = info(watcher)
        with server.connect() as wire:
            play(wire, scene)
        after = info(watcher)
    changes: dict[str, object] = {name: int(after[name]) - int(before[name]) for name in COUNTERS}
    for name in sorted(after):
        if name.startswith(("errorstat_", "cmdstat_")):
            changes[name] = _counts(after[name], before.get(name, ""))
    return {name: change for name, change in changes.items() if change and any(_numbers(change))}


def _counts(after: str, before: str) -> dict[str, int]:
    old = dict(part.split("=") for part in before.split(",") if part)
    parts = [part.split("=") for part in after.split(",")]
    return {name: int(value) - int(old.get(name, 0)) for name, value in parts if not name.startswith("usec")}


def _numbers(change: object) -> Iterator[object]:
    yield from change.values() if isinstance(change, Mapping) else (change,)


@pytest.mark.slow
@pytest.mark.oracle
@pytest.mark.parametrize("name", SCENES)
def test_counters_move_as_those_of_redis(
    node_server: NodeServer, redis_server: RedisServer, name: str
) -> None:
    ours, theirs = moved(node_server, SCENES[name]), moved(redis_server, SCENES[name])
    if "expired" in name:
        for changes in (ours, theirs):
            for asked in (
                "total_commands_processed",
                "total_net_input_bytes",
                "cmdstat_pttl",
                "cmdstat_dbsize",
                "keyspace_hits",
            ):
                changes.pop(asked, None)  # as many questions as it took
            changes.pop("rdb_changes_since_last_save")  # to Redis a key that expires is no change
    assert ours == theirs


def test_evicted_keys_are_those_that_are_missing(ours: Ours) -> None:
    ours.engine.evictor.set_policy("allkeys-lru")
    ours.engine.evictor.set_limit(200_000)
    replies = ours.pipeline([[b"SET", b"%d" % number, b"v" * 1000] for number in range(1000)])
    assert set(replies) == {b"+OK\r\n"}
    left = ours.value(b"DBSIZE")
    assert isinstance(left, int)
    assert 100 < left < 200
    assert f"\r\nevicted_keys:{1000 - left}\r\n" in render(ours, ["stats"])
    assert "\r\nexpired_keys:0\r\n" in render(ours, ["stats"])


@pytest.mark.slow
def test_refused_and_accepted_connections(node_server: NodeServer) -> None:
    with node_server.connect() as wire, ExitStack() as stack:
        before = info(wire)
        stack.callback(wire.call, b"CONFIG", b"SET", b"maxclients", b"10000")
        present = int(before["connected_clients"])
        wire.call(b"CONFIG", b"SET", b"maxclients", b"%d" % (present + 1))
        stack.enter_context(node_server.connect()).call(b"PING")
        for _ in range(3):
            with node_server.connect() as refused:
                refused.converse(b"")
        after = info(wire)
        assert int(after["rejected_connections"]) - int(before["rejected_connections"]) == 3
        assert int(after["total_connections_received"]) - int(before["total_connections_received"]) == 1
        assert after["maxclients"] == str(present + 1)


@pytest.mark.slow
def test_clients_that_are_cut_off_are_counted_by_why(node_server: NodeServer) -> None:
    asks, reads_not = "client_query_buffer_limit_disconnections", "client_output_buffer_limit_disconnections"
    with node_server.connect() as wire, ExitStack() as stack:
        usual = (b"client-query-buffer-limit", b"1gb", b"client-output-buffer-limit", b"normal 0 0 0")
        stack.callback(wire.call, b"CONFIG", b"SET", *usual)
        wire.call(
            b"CONFIG",
            b"SET",
            b"client-query-buffer-limit",
            b"1mb",
            b"client-output-buffer-limit",
            b"normal 1mb 0 0",
        )
        wire.call(b"SET", b"big", b"v" * 1_000_000)
        before = info(wire)
        with node_server.connect() as greedy:
            greedy.send(request([b"GET", b"big"]) * 100)
            wait_until(
                lambda: _moved(before, info(wire), (asks, reads_not)) == [0, 1], "the one that reads not"
            )
        with node_server.connect() as long:
            long.converse(b"*1000000\r\n" + b"$1\r\nx\r\n" * 900_000)
        assert _moved(before, info(wire), (asks, reads_not)) == [1, 1]
        wire.call(b"DEL", b"big")


@pytest.mark.slow
def test_clients_are_counted_by_what_they_do(node_server: NodeServer) -> None:
    names = ("connected_clients", "blocked_clients", "clients_in_timeout_table", "watching_clients")
    with node_server.connect() as wire, ExitStack() as stack:
        wire.call(b"FLUSHALL")
        before = info(wire)
        idle, waits, waits_long, watches = (stack.enter_context(node_server.connect()) for _ in range(4))
        idle.call(b"PING")
        waits.send(request([b"BLPOP", b"k", b"100"]))
        waits_long.send(request([b"BLPOP", b"k", b"0"]))
        watches.call(b"WATCH", b"k", b"j")
        wait_until(lambda: _moved(before, info(wire), names) == [4, 2, 1, 1], "all of them")


def test_fields_that_expire_are_no_keys(ours: Ours) -> None:
    ours.pipeline([[b"HSET", b"h", b"a", b"1", b"b", b"2"], [b"HPEXPIRE", b"h", b"1", b"FIELDS", b"1", b"a"]])
    wait_until(lambda: ours.value(b"HGET", b"h", b"a") is None, "a field to expire")
    expire_fields(ours.engine.keyspace, 100)
    assert ours.value(b"HLEN", b"h") == 1
    counted = parse_fields(render(ours, ["stats"]))
    assert (counted["expired_subkeys"], counted["expired_keys"]) == ("1", "0")


def _moved(before: Mapping[str, str], after: Mapping[str, str], names: Iterable[str]) -> list[int]:
    return [int(after[name]) - int(before[name]) for name in names]


@pytest.mark.slow
def test_resetstat_puts_every_counter_back() -> None:
    """A replica and an eviction have moved what a single client cannot."""
    with NodeServer() as primary, primary.connect() as wire:
        with NodeServer() as replica, replica.connect() as its:
            its.call(b"REPLICAOF", b"127.0.0.1", b"%d" % primary.port)
            wait_until(lambda: info(wire).get("connected_slaves") == "1", "a replica")
            wait_until(lambda: info(its)["master_link_status"] == "up", "its link")
        wire.call(b"CONFIG", b"SET", b"maxmemory", b"100kb", b"maxmemory-policy", b"allkeys-s3fifo")
        wire.pipeline([[b"SET", b"%d" % number, b"v" * 1000] for number in range(300)])
        play(wire, "|".join(SCENES.values()))
        moving = [*COUNTERS, "total_net_output_bytes", "total_net_repl_output_bytes", "sync_full"]
        moving += ["eventloop_cycles", "eventloop_duration_sum"]
        for name in ("rdb_changes_since_last_save", "rejected_connections", "unexpected_error_replies"):
            moving.remove(name)
        wait_until(lambda: all(info(wire)[name] != "0" for name in moving), "all of them to count")
        wire.call(b"CONFIG", b"RESETSTAT")
        after = info(wire)
        still = {name: int(after[name]) for name in moving if after[name] != "0"}
        # This very conversation goes on.
        for name, most in (
            ("total_commands_processed", 2),
            ("total_net_input_bytes", 100),
            ("total_net_output_bytes", 100),
            ("eventloop_cycles", 100),
            ("eventloop_duration_sum", 200_000),
        ):
            assert still.pop(name, 0) <= most, name
        assert still == {}


class FewFiles(NodeServer):
    """A node whose system lets it have 200 open files."""

    def command(self, directory: Path) -> list[str]:
        return ["prlimit", "--nofile=200:200", *super().command(directory)]


@pytest.mark.extended
def test_more_clients_than_open_files() -> None:
    assert resource.getrlimit(resource.RLIMIT_NOFILE)[1] >= 200
    with FewFiles() as server, server.connect() as wire:
        possible = int(info(wire)["maxclients"])
        assert 50 < possible < 200
        for wanted in (b"5000", b"10000"):
            said = wire.call(b"CONFIG", b"SET", b"maxclients", wanted)
            assert said.endswith(b"specified number of clients, try with %d\r\n" % possible), said
        assert wire.call(b"CONFIG", b"SET", b"maxclients", b"50") == b"+OK\r\n"
        assert b"try with" in wire.call(b"CONFIG", b"SET", b"maxclients", b"5000")
        assert info(wire)["maxclients"] == "50"
