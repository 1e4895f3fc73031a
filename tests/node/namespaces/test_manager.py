"""How changes of namespaces last, and reach members, replicas and following clusters."""

import json

import pytest

from gossip.register import ChangeRefused
from node.config.config import StartError
from node.config.own_paths import NAMESPACES_FILE
from node.config.parameter_kinds import BadValue
from node.engine.requests.engine import Engine
from node.namespaces import manager
from node.namespaces.manager import missing_namespaces, namespace_facts, resend_namespaces
from tests.node.follow.clusters import run, start_ours
from tests.support.in_process import call
from tests.support.oracle import Ours
from tests.support.waiting import until


def command(node, line):
    return node.value(*line.encode().split())


def names(node):
    catalog = node.namespaces.catalog
    return [each.name for each in catalog.definitions(catalog.changes)]


def test_a_file_of_another_format_stops_the_start(tmp_path):
    (tmp_path / NAMESPACES_FILE).write_text(json.dumps({"format": 2, "changes": ""}))
    with pytest.raises(StartError, match="it has format 2"):
        Ours(f"dir={tmp_path}").namespaces.read_file()


@pytest.mark.parametrize("has_file", [False, True])
@pytest.mark.parametrize("is_member", [False, True])
def test_a_member_says_that_it_ignores_the_file(tmp_path, caplog, is_member, has_file):
    if has_file:
        (tmp_path / NAMESPACES_FILE).touch()
    Ours(f"dir={tmp_path}", *["cluster-enabled=yes"] * is_member)
    assert ("a member ignores" in caplog.text) == (is_member and has_file)


def test_a_command_that_changes_nothing_writes_nothing(tmp_path):
    node = Ours(f"dir={tmp_path}")
    command(node, "NAMESPACE DEL absent")
    assert (list(tmp_path.iterdir()), namespace_facts(node.engine)) == ([], {})
    command(node, "NAMESPACE SET a DB 1")
    command(node, "NAMESPACE SET b DB 2")
    command(node, "NAMESPACE DEL b")
    assert namespace_facts(node.engine) == {b"namespaces-1": b"a DB 1"}


def test_a_snapshot_may_have_namespaces_that_the_node_lacks():
    theirs = Ours("namespace=gone DB 3")
    theirs.namespaces.take_decision("a DB 1")
    catalog = theirs.namespaces.catalog
    encoded = manager.to_text(catalog.after_delete(catalog.changes, "gone")).encode()
    assert [each.name for each in missing_namespaces(Ours().engine, encoded)] == ["a"]
    assert missing_namespaces(Ours("namespace=a DB 2").engine, encoded) == []


@pytest.mark.parametrize(
    ("settings", "decision", "warning"),
    [
        (["namespace=a DB 1"], "a DB 1", ""),
        (["namespace=a DB 1"], "b DB 2", ""),
        (["namespace=a DB 1"], "a DB 2", "line for namespace 'a' is ignored"),
        ([], "a DB 99", "no effect on this node: DB 99 is out of range"),
        (["maxmemory=10mb"], "a DB 1 MAXMEMORY 11mb", "no effect on this node: MAXMEMORY"),
        (["namespace=b DB 2"], "a DB 1 MAXMEMORY 10%", "no quota until maxmemory is set"),
        (["maxmemory=10mb"], "a DB 1 MAXMEMORY 10%", ""),
    ],
)
def test_a_decision_is_installed_with_one_warning_of_what_has_no_effect(caplog, settings, decision, warning):
    node = Ours(*settings)
    node.namespaces.take_decision(decision)
    command(node, "CONFIG SET tiering-max-bytes 0")
    node.namespaces.catalog.install(node.namespaces.catalog.changes)
    assert [warning in each for each in caplog.messages] == [True] * bool(warning)
    node.namespaces.take_decision(None)
    assert (node.namespaces.catalog.changes, namespace_facts(node.engine)) == ({}, {})


def test_the_stream_gets_each_change_once_and_again_for_a_reader_that_resumes(tmp_path, monkeypatch):
    node = Ours(f"dir={tmp_path}")
    effects = node.engine.effects

    def sent(act):
        before = effects.offset
        act()
        node.namespaces.tick()
        return effects.offset > before

    effects.activate()
    assert not sent(lambda: resend_namespaces(node.engine))
    assert sent(lambda: node.namespaces.take_decision("a DB 1"))
    assert not sent(lambda: node.namespaces.take_decision("a DB 1"))
    assert sent(lambda: resend_namespaces(node.engine))
    effects.deactivate()
    assert not sent(lambda: resend_namespaces(node.engine))
    assert sent(effects.activate)
    assert b"SELECT\r\n$1\r\n1" not in effects.read(effects.start, 1_000)
    monkeypatch.setattr(node, "is_replica", True)  # a replica passes on its primary's
    assert not sent(lambda: resend_namespaces(node.engine))


def test_a_replica_keeps_what_it_cannot_save_and_survives_what_it_cannot_read(tmp_path, caplog):
    node = Ours(f"dir={tmp_path}/missing")
    for encoded in (b"a DB 1", b"a DB 1", b"\xff"):
        node.namespaces.receive(encoded)
    assert (names(node), caplog.text.count("cannot keep the namespaces")) == (["a"], 2)


@pytest.mark.extended
async def test_members_share_a_change_and_take_none_from_their_stream(nursery, tmp_path):
    ours = await start_ours(nursery, tmp_path, 2)
    await run(ours.address, "NAMESPACE SET a PREFIX a:")
    assert "already belongs" in (await call(ours.addresses[1], "NAMESPACE SET b PREFIX a:")).text
    ours.nodes[0].namespaces.receive(b"c PREFIX c:")
    await run(ours.address, "NAMESPACE SET d PREFIX d:")
    assert list(map(names, ours.nodes)) == [["a", "d"], ["a", "d"]]

    def cannot_read(_text):
        raise BadValue("too new")

    ours.nodes[1].settings.applied.on_namespaces = cannot_read
    assert "has made the change, but" in (await call(ours.address, "NAMESPACE DEL a")).text
    assert names(ours.nodes[0]) == ["d"]


async def test_a_following_cluster_decides_on_its_sources_changes_until_that_succeeds(
    nursery, tmp_path, monkeypatch
):
    monkeypatch.setattr(manager, "RETRY_MS", 1)
    old, new = await start_ours(nursery, tmp_path, 1), await start_ours(nursery, tmp_path, 1)
    follower = new.nodes[0]
    await run(old.address, "NAMESPACE SET a PREFIX a:")
    await run(new.address, f"FOLLOW START {old.address}")
    await until(lambda: names(follower) == ["a"])
    change, failures = follower.settings.change_namespaces, [ChangeRefused("not now")]

    async def fails_once(edit):
        if failures:
            raise failures.pop()
        return await change(edit)

    monkeypatch.setattr(follower.settings, "change_namespaces", fails_once)
    await run(old.address, "NAMESPACE DEL a")
    await until(lambda: names(follower) == [])
    assert not failures
    await until(lambda: not follower.namespaces._is_proposing)
    await follower.settings.change_namespaces(lambda _text: "own PREFIX o:")
    follower.namespaces.tick()  # the source's changes count once
    assert not follower.namespaces._is_proposing

    async def fails_and_stops_following(_edit):
        await run(new.address, "FOLLOW STOP")
        raise ChangeRefused("not now")

    monkeypatch.setattr(follower.settings, "change_namespaces", fails_and_stops_following)
    follower.namespaces.receive(b"late PREFIX l:")
    await until(lambda: follower.namespaces._followed is None)
    assert names(follower) == ["own"]


def test_an_engine_without_a_node_has_no_namespaces_to_pass_on():
    assert namespace_facts(Engine(hash_key=bytes(16), clock_ms=0)) == {}
