"""The audit log of one node. tests/cluster/test_audit.py has the proxy, memcached and the console."""

import logging

import pytest

from node.recorders.audit_log import COMMAND_CHARS_MAX, ENTRIES_MAX, WINDOW_LINES_MAX, WINDOW_MS, AuditLog
from tests.support.oracle import Ours


def logged(ours: Ours, *lines: str) -> list[str]:
    ours.pipeline([line.encode().split() for line in lines])
    return [entry.command + " !" * (entry.result == "refused") for entry in reversed(ours.audit.newest())]


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (["flushall async", "swapdb 0 1"], ["FLUSHALL async", "SWAPDB 0 1"]),
        (["multi", "flushdb", "exec", "multi", "flushall", "discard"], ["FLUSHDB"]),
        (["config set timeout 5 masterauth secret"], ["CONFIG SET timeout 5 masterauth (redacted)"]),
        (["grapevine config local masterauth secret"], ["GRAPEVINE config local masterauth (redacted)"]),
        (
            [f"acl setuser ann on >secret #{'a' * 64} <secret ~a:* +get", "acl deluser ann secret"],
            ["ACL SETUSER ann on (redacted) (redacted) (redacted) ~a:* +get", "ACL DELUSER ann (redacted)"],
        ),
        (["set a 1", "del a", "config get port"], []),
        (
            ["flushall now", "config set masterauht secret"],
            ["FLUSHALL now !", "CONFIG SET (redacted) (redacted) !"],
        ),
        (
            ["acl setuser default -flushall -get", "flushall", "get a"],
            ["ACL SETUSER default -flushall -get", "FLUSHALL !"],
        ),
        (
            ["acl setuser default -config", "config set masterauth secret"],
            ["ACL SETUSER default -config", "CONFIG SET !"],
        ),
        (["acl setuser default db=1", "flushall"], ['ACL SETUSER default "db=1"', "FLUSHALL !"]),
        (["function delete none", "shutdown never"], ["FUNCTION DELETE none !", "SHUTDOWN never !"]),
    ],
)
def test_changes_are_logged_without_secrets(lines: list[str], expected: list[str]) -> None:
    ours = Ours()
    assert logged(ours, *lines) == expected
    assert ours.session.notes is None  # notes would slow down its later commands


def test_a_script_is_logged_with_its_caller(caplog: pytest.LogCaptureFixture) -> None:
    ours = Ours()
    logged(ours, "acl setuser ann on >word +@all", "auth ann word")
    caplog.clear()
    with caplog.at_level(logging.INFO):
        logged(ours, "eval redis.call('select',3);redis.call('flushdb') 0")
    assert caplog.messages == ["user=ann client=127.0.0.1:1 db=3 result=ok command: FLUSHDB"]
    [[_, *fields]] = ours.value(b"auditlog", b"get", b"1")
    assert fields == [b"ann", b"127.0.0.1:1", 3, b"ok", b"FLUSHDB"]


def test_functions_are_logged_without_their_code() -> None:
    ours = Ours()
    ours.call(b"function", b"load", b"#!lua name=shop\nredis.register_function('f', function() end)")
    ours.call(b"function", b"restore", ours.value(b"function", b"dump"), b"flush")
    assert logged(ours) == ['FUNCTION LOAD "name=shop"', "FUNCTION RESTORE (redacted) flush"]


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        ("a:1 password secret user ann replace", "a:1 PASSWORD (redacted) USER ann REPLACE"),
        ("a:1 pasword secret", "(redacted)"),
        ("redis://:secret@a:1", "(redacted)"),
    ],
)
def test_the_source_of_a_follower_is_logged_without_its_password(line: str, shown: str) -> None:
    row = Ours().engine.registry.get("follow").spec.subcommand(b"start")
    assert b" ".join(row.audited(f"follow start {line}".encode().split())).decode() == f"FOLLOW START {shown}"


def test_any_bytes_make_one_short_line() -> None:
    ours = Ours()
    ours.call(b"auditlog", b"delete-by-pattern", b'a\r\nuser=b "\xff\x1b')
    ours.call(b"acl", b"setuser", b"ann", *[b"~" + b"\x1b" * 10_000] * 100)
    escaped, long = logged(ours)
    assert escaped == r'AUDITLOG DELETE-BY-PATTERN "a\x0d\x0auser=b \x22\xff\x1b"'
    assert len(long) < COMMAND_CHARS_MAX
    assert long.endswith('\\x1b"... ... (99 more arguments)')


def test_a_flood_is_bounded_and_hides_nothing_else() -> None:
    now_us = 0
    audit = AuditLog(lambda: now_us)
    audit.add("acl|deluser", b"ann", "a:1", 0, "ACL DELUSER bob")
    written = [audit.add("flushdb", b"ann", "a:1", 0, "FLUSHDB") for _ in range(2 * WINDOW_LINES_MAX)]
    assert sum(written) == WINDOW_LINES_MAX
    assert audit.add("flushall", b"ann", "a:1", 0, "FLUSHALL")
    assert (len(audit.newest()), audit.newest()[-1].command) == (ENTRIES_MAX, "ACL DELUSER bob")
    now_us += WINDOW_MS * 1000
    assert audit.add("flushdb", b"ann", "a:1", 0, "FLUSHDB")
