"""INFO at a cluster's node: what it keeps follows each change, and it runs no Python."""

from pathlib import Path

import pytest

from client.topology import parse_fields
from node.engine.requests.dialled_host import DIALLED
from node.engine.requests.session import Session
from node.monitoring.info import render
from node.network.endpoints import info_for
from node.server import Node
from tests.node.cluster.parts import members
from tests.support.oracle import Ours
from tests.support.python_calls import python_calls
from tests.support.waiting import until

BY_THE_CLOCK = ("server_time_usec", "lru_clock", "grapevine_clock_steady_ms", "grapevine_clock_offset_ms")
BY_THE_CLOCK += ("grapevine_has_lease", "grapevine_follow_serving", "grapevine_reaches_majority")

# A command, and a field that it changes.
CHANGES = (
    ("GRAPEVINE CONFIG SET spread-databases 0", "grapevine_databases_setting", "0"),
    ("CONFIG SET hz 37", "configured_hz", "37"),
    ("ACL SETUSER copier on >secret +ping +replconf +psync", "grapevine_login_problem", ""),
    ("CONFIG SET masteruser copier masterauth other", "grapevine_login_problem",
     "its masterauth is not a password of its user"),
    ("CONFIG SET masterauth secret", "grapevine_login_problem", ""),
    ("ACL SETUSER copier -psync", "grapevine_login_problem", "its user may not run PSYNC"),
    ("ACL SETUSER copier off", "grapevine_login_problem", "its user is disabled"),
    ("ACL DELUSER copier", "grapevine_login_problem", "its masteruser does not exist"),
    ("CONFIG SET masteruser default", "grapevine_login_problem", ""),
    ("SET key value", "db0", "keys=1,expires=0,avg_ttl=0,subexpiry=0"),
)  # fmt: skip


def steady_fields(node: Node) -> list[tuple[str, str]]:
    """The sections that keep something between two requests."""
    fields = parse_fields(render(node, ["server", "cluster", "keyspace"]))
    return [(name, value) for name, value in fields.items() if name not in BY_THE_CLOCK]


def forget(node: Node) -> None:
    assert node.cluster is not None
    node.info_sources = None
    node.config._rendered = {}
    node.users._checked_login = None
    node.cluster._described = None


def calls_of_info(node: Node) -> list[str]:
    """Of Python functions, once the lines are kept. Renewing one part may change an owner of another."""
    session = Session(node.engine)
    with python_calls("ask") as calls:

        def ask() -> bytes:
            return session.feed(b"INFO\r\n")

        for _ in range(4):
            calls.clear()
            assert b"grapevine_has_lease:1" in ask()
    return calls[1:]


@pytest.mark.slow
async def test_info_runs_no_python_and_follows_each_change(tmp_path: Path) -> None:
    async with members(tmp_path) as cluster:
        primary, _ = await cluster.shard(replicas=1)
        node = primary.node
        assert node is not None
        await until(lambda: primary.cluster.shard_role.has_lease)
        assert calls_of_info(node) == []

        for command, name, value in CHANGES:
            assert not isinstance(reply := await primary.call(*command.split()), RuntimeError), reply
            shown = steady_fields(node)
            assert (name, value) in shown, command
            forget(node)
            assert steady_fields(node) == shown, command


def test_only_the_members_hosts_become_the_dialled_one(ours: Ours, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(DIALLED, "find", lambda _session: "192.0.2.7")
    text = (
        b"# Some\r\nmaster_host:HOST\r\nslave0:ip=HOST,port=1\r\nlistener0:bind=127.0.0.1\r\n"
        b"zone:master_host:127.0.0.1\r\ngrapevine_routers:HOST:1,HOST:2\r\n"
    )
    assert info_for(ours.session, text.replace(b"HOST", b"127.0.0.1")) == text.replace(b"HOST", b"192.0.2.7")
