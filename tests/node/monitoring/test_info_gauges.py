"""The fields of INFO that dashboards read follow what happens."""

from contextlib import ExitStack
from random import Random

import pytest

from node.monitoring.info import render
from tests.support.engines import info
from tests.support.oracle import NodeServer, decoded
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

FILL = 'EVAL "for i=1,%d do redis.call(%s) end" 0'
# What a client sends, and the gauges that are not 0 until it leaves.
GAUGES = {
    "BLPOP a b 0": {"blocked_clients": 1, "total_blocking_keys": 2},
    "XGROUP CREATE s g $ MKSTREAM|XREADGROUP GROUP g c BLOCK 0 STREAMS s >": {
        "blocked_clients": 1, "total_blocking_keys": 1, "total_blocking_keys_on_nokey": 1,
    },
    "WATCH a b c": {"watching_clients": 1, "total_watched_keys": 3},
    "INFO|SUBSCRIBE a b": {"pubsub_clients": 1},
}  # fmt: skip
LOGIN = "ACL SETUSER u on nopass +get +publish|AUTH u x|"
# By counter: what a client sends, and the count at least.
COUNTERS = {
    "acl_access_denied_auth": ("AUTH nobody x", 1),
    "acl_access_denied_cmd": (LOGIN + "DEL k", 1),
    "acl_access_denied_key": (LOGIN + "GET k", 1),
    "acl_access_denied_channel": (LOGIN + "PUBLISH c m", 1),
    "lazyfreed_objects": (FILL % (2000, "'SADD','big','m'..i") + "|UNLINK big", 1),
    "expired_keys_active": ("SET k v PX 1", 1),
    "expired_subkeys_active": ("HSET h f v g v|HPEXPIRE h 1 FIELDS 1 f", 1),
    "expired_time_cap_reached_count": (FILL % (20_000, "'SET',i,i,'PX',1"), 1),
    "expire_cycle_cpu_milliseconds": (FILL % (50_000, "'SET',i,i,'PX',1"), 2),
    "evicted_scripts": ("|".join(f'EVAL "return {number}" 0' for number in range(600)), 100),
    "dump_payload_sanitizations": ("RESTORE r 0 damaged", 1),
}


@pytest.fixture(scope="module")
def server():
    with NodeServer() as started:
        yield started


def send(wire, text):
    wire.send(text.replace("|", "\r\n").encode() + b"\r\n")


@pytest.mark.parametrize("text", GAUGES)
def test_a_gauge_rises_and_falls_with_its_client(server, text):
    names = set().union(*GAUGES.values())

    def raised():
        return {name: int(value) for name, value in info(watcher).items() if name in names and value != "0"}

    with server.connect() as watcher:
        with server.connect() as client:
            client.call(b"PING")
            assert raised() == {}  # it has been counted as idle once
            send(client, text)
            wait_until(lambda: raised() == GAUGES[text])
        wait_until(lambda: raised() == {})


@pytest.mark.parametrize("name", COUNTERS)
def test_a_counter_counts_from_its_reset(server, name):
    text, least = COUNTERS[name]
    with server.connect() as watcher, server.connect() as client:
        watcher.pipeline([[b"FLUSHALL"], [b"CONFIG", b"RESETSTAT"]])
        assert int(info(watcher)[name]) < least
        send(client, text)
        wait_until(lambda: int(info(watcher)[name]) >= least, name)


def test_each_round_trip_counts_a_read_a_write_and_its_time(server):
    with server.connect() as wire:
        before = info(wire)
        wire.call(b"PING")
        after = info(wire)
    for name in ("total_reads_processed", "total_writes_processed"):
        assert int(after[name]) - int(before[name]) == 2
    assert int(after["eventloop_duration_cmd_sum"]) > int(before["eventloop_duration_cmd_sum"])


def test_a_replica_counts_the_snapshot_and_the_stream(server):
    with NodeServer() as other, other.connect() as replica, server.connect() as primary:
        primary.pipeline([[b"FLUSHALL"], [b"SET", b"a", Random(1).randbytes(50_000)]])
        replica.call(b"REPLICAOF", b"127.0.0.1", b"%d" % server.port)
        wait_until(lambda: info(replica)["master_link_status"] == "up")
        primary.call(b"SET", b"b", bytes(50_000))
        wait_until(lambda: 100_000 < int(info(replica)["total_net_repl_input_bytes"]) < 110_000)


def test_stale_keys_and_hashes_with_expiring_fields(ours):
    ours.feed(b"SET a 1 EX 10\r\nSET b 1 EX 99\r\nHSET h f v\r\nHEXPIRE h 99 FIELDS 1 f\r\nHSET i f v\r\n")
    ours.engine.set_clock_ms(ours.engine.now_ms + 20_000)
    assert "expired_stale_perc:50.00\r\n" in render(ours, ["stats"])
    assert ",subexpiry=1\r\n" in render(ours, ["keyspace"])


@pytest.mark.parametrize(
    ("request_line", "hashes"),
    [
        ("HDEL h f", 0),
        ("HDEL h g", 1),
        ("HPERSIST h FIELDS 1 f", 0),
        ("HSET h f w", 0),
        ("HSETEX h FIELDS 1 f w", 0),
        ("HSETEX h KEEPTTL FIELDS 1 f w", 1),
        ("HGETEX h PERSIST FIELDS 1 f", 0),
        ("HGETDEL h FIELDS 1 f", 0),
        ("HEXPIRE h 0 FIELDS 1 f", 0),
        ("HINCRBY h f 1", 1),
        ("SET h text", 0),
        ("RENAME h i", 1),
        ("COPY h i", 2),
    ],
)
def test_a_hash_counts_only_while_a_field_has_a_ttl(ours, request_line, hashes):
    ours.feed(b"HSET h f 1 g 2\r\nHEXPIRE h 99 FIELDS 1 f\r\n")
    assert not ours.feed(request_line.encode() + b"\r\n").startswith(b"-")
    assert f",subexpiry={hashes}\r\n" in render(ours, ["keyspace"])


def test_a_client_list_made_in_steps_is_whole_and_keeps_its_place_in_a_pipeline(server):
    listing = [b"CLIENT", b"LIST", b"TYPE", b"normal"]
    with ExitStack() as stack:
        wires = [stack.enter_context(server.connect()) for _ in range(350)]
        ids = [b"id=%d" % decoded(wire.call(b"CLIENT", b"ID")) for wire in wires]
        alone, pong, *_, queued = wires[-1].pipeline([listing, [b"PING"], [b"MULTI"], listing, [b"EXEC"]])
        assert pong == b"+PONG\r\n"
        half_closed = wires[0].converse(b"CLIENT LIST TYPE normal\r\n")
    for text in (decoded(alone), decoded(queued)[0], decoded(half_closed)):
        assert [line.split()[0] for line in text.splitlines()][-350:] == ids
        assert b"flags=b" not in text
