"""Corners of scripts, logins, subscriptions and statistics that Redis's clients and tools rely on."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.engines import answers, commands, info
from tests.support.oracle import NodeServer, Ours, RedisServer, Wire, decoded
from tests.support.peers import needs
from tests.support.protocol import request
from tests.support.waiting import wait_until


class Redis6(RedisServer):
    def command(self, directory: Path) -> list[str]:
        return super().command(directory)[:-2]  # it has no enable-debug-command


@pytest.fixture(scope="module")
def server() -> Iterator[NodeServer]:
    with NodeServer() as running:
        yield running


def fields_of(line: object) -> dict[str, str]:
    assert isinstance(line, bytes)
    return dict(pair.split("=", 1) for pair in line.decode().split())


@pytest.mark.parametrize(
    ("code", "counted"),
    [
        ("return redis.error_reply('MINE text')", "MINE"),
        ("return redis.error_reply('')", "ERR"),
        ("return {err = 'a\\r\\nb c'}", "ERR"),
        ("error({err = 'MINE text'})", "MINE"),
        ("return redis.call('incr', 'set')", "WRONGTYPE"),
        ("return redis.pcall('incr', 'set')", "WRONGTYPE"),
    ],
)
def test_the_error_of_a_script_counts_once(ours: Ours, code: str, counted: str) -> None:
    answers(ours, "SADD set 1")
    assert ours.call(b"EVAL", code.encode(), b"0").startswith(b"-")
    shown = info(ours)
    assert {name: text for name, text in shown.items() if "errorstat" in name} == {
        f"errorstat_{counted}": "count=1"
    }
    assert shown["cmdstat_eval"].endswith("failed_calls=1")


def test_a_script_gets_an_unsorted_set_in_alphabetical_order(ours: Ours) -> None:
    _, members = answers(ours, "SADD s c aa b a|EVAL \"return redis.call('sort', 's', 'by', '_')\" 0")
    assert members == [b"a", b"aa", b"b", b"c"]


@pytest.mark.parametrize("name", ['"sums"', "'sums'"])
def test_a_librarys_name_may_stand_in_quotes(ours: Ours, name: str) -> None:
    code = f"#!lua name={name}\nredis.register_function('one', function() return 1 end)"
    assert ours.value(b"FUNCTION", b"LOAD", code.encode()) == b"sums"
    assert ours.call(b"FUNCTION", b"LOAD", code.replace("sums", "two words").encode()).startswith(b"-ERR")


def test_a_script_cannot_ask_for_the_permissions_of_half_a_command(ours: Ours) -> None:
    assert b"Wrong number of args" in ours.call(b"EVAL", b"return redis.acl_check_cmd('eval', 'x')", b"0")


def test_a_read_only_script_tracks_what_it_reads_and_not_what_it_declares(ours: Ours) -> None:
    client = ours.connect()
    client.feed(b"HELLO 3\r\nCLIENT TRACKING ON\r\n")
    client.feed(request([b"EVAL_RO", b"return redis.call('get', KEYS[1])", b"2", b"read", b"declared"]))
    answers(ours, "MSET read 1 declared 1")
    assert client.feed(b"PING\r\n") == b">2\r\n$10\r\ninvalidate\r\n*1\r\n$4\r\nread\r\n+PONG\r\n"


def test_only_the_last_auth_of_a_hello_counts(ours: Ours) -> None:
    answers(ours, "ACL SETUSER a on >pw +@all|ACL SETUSER b on >pw +@all")
    assert answers(ours, "HELLO 2 AUTH nobody x AUTH b pw AUTH a pw|ACL WHOAMI")[1] == b"a"
    assert answers(ours, "HELLO 2 AUTH b pw AUTH nobody x|ACL WHOAMI")[1] == b"a"


def test_the_acl_log_names_the_refused_command(ours: Ours) -> None:
    answers(ours, "ACL SETUSER a on nopass +@all -get|AUTH a x|GET k")
    ((entry,),) = answers(ours, "ACL LOG")
    assert fields_of(entry[entry.index(b"client-info") + 1])["cmd"] == "get"


@pytest.mark.parametrize("command", [b"SUBSCRIBE", b"PSUBSCRIBE", b"SSUBSCRIBE"])
def test_subscriptions_are_accepted_above_maxmemory(ours: Ours, command: bytes) -> None:
    subscriber = ours.connect()
    subscriber.feed(command + b" old\r\n")
    ours.engine.evictor.set_limit(1)
    assert subscriber.feed(command + b" new\r\n").endswith(b":2\r\n")
    assert subscriber.feed(command.replace(b"SUBSCRIBE", b"UNSUBSCRIBE") + b" old\r\n").endswith(b":1\r\n")


@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru"])
def test_a_limit_that_no_key_fits_into_refuses_the_first_write(ours: Ours, policy: str) -> None:
    ours.engine.evictor.set_policy(policy)
    ours.engine.evictor.set_limit(1)
    for words in commands("SET k v|EVAL \"redis.call('set', 'k', 'v')\" 0|EVAL '#!lua\nreturn 1' 0"):
        assert ours.call(*words).startswith(b"-OOM")


def test_info_answers_after_a_reset_of_statistics_above_maxmemory(server: NodeServer) -> None:
    with server.connect() as wire:
        wire.pipeline(commands("SET k v|CONFIG SET maxmemory-policy noeviction maxmemory 1"))
        wait_until(lambda: info(wire)["current_eviction_exceeded_time"] != "0")
        _, reply, _ = wire.pipeline(commands("CONFIG RESETSTAT|INFO stats|CONFIG SET maxmemory 0"))
    assert b"total_eviction_exceeded_time:0\r\n" in reply


def test_client_list_counts_watched_keys_commands_and_bytes(server: NodeServer) -> None:
    def listed(wire: Wire, id: bytes) -> list[int]:
        fields = fields_of(decoded(wire.call(b"CLIENT", b"LIST", b"ID", id)))
        return [int(fields[name]) for name in ("watch", "tot-cmds", "tot-net-in", "tot-net-out")]

    sent = commands("CLIENT ID|WATCH a b|EVAL \"redis.call('ping')\" 0|BLPOP none 0")
    with server.connect() as wire, server.connect() as other:
        replies = wire.pipeline(sent[:3])
        wire.send(request(sent[3]))
        wait_until(lambda: info(other)["blocked_clients"] == "1")
        wanted = [2, 4, len(b"".join(map(request, sent))), len(b"".join(replies))]
        assert listed(other, replies[0][1:-2]) == wanted
    with server.connect() as wire:
        assert fields_of(decoded(wire.call(b"CLIENT", b"INFO")))["tot-cmds"] == "0"


def test_the_full_view_of_a_stream_has_the_idempotency_fields(ours: Ours) -> None:
    _, full = answers(ours, "XADD s 1 f v|XINFO STREAM s FULL")
    assert full[14:18] == [b"idmp-duration", 100, b"idmp-maxsize", 100]
    assert len(full) == 30


@pytest.mark.oracle
@needs("redis-6.2")
def test_groups_of_redis_6_get_the_count_of_entries_read(ours: Ours) -> None:
    with Redis6(peer="redis-6.2") as old, old.connect() as wire:
        wire.pipeline(
            commands("XADD s 1 f v|XADD s 2 f v|XGROUP CREATE s a 0|XGROUP CREATE s b 1|XGROUP CREATE s c $")
        )
        payload = decoded(wire.call(b"DUMP", b"s"))
    ours.call(b"RESTORE", b"s", b"0", payload)
    assert [group[group.index(b"entries-read") + 1] for group in ours.value(b"XINFO", b"GROUPS", b"s")] == [
        0,
        1,
        2,
    ]
