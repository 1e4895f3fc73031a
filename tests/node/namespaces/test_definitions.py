"""NAMESPACE and the directive `namespace` on one node."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from client.resp import ErrorReply
from node.config.config import Config, ConfigError, StartError
from node.config.namespace_definitions import Definition, from_text, to_text
from node.config.own_paths import NAMESPACES_FILE
from node.config.siblings import LAUNCHER_LOCK
from node.namespaces.statistics import statistics
from node.server import Node
from tests.support.in_process import call, pipeline, start_node
from tests.support.oracle import Ours


def started(directory: Path, *settings: str) -> Ours:
    node = Ours(f"dir={directory}", *settings)
    node.namespaces.read_file()
    return node


def run(node: Ours, line: str):
    """The reply; a status or an error as its text."""
    reply = node.value(*line.encode(errors="surrogateescape").split(b" "))
    return reply.text.decode() if hasattr(reply, "text") else reply


def column(node, field: str) -> dict[str, int]:
    return {name: figures[field] for name, figures in statistics(node.engine).items()}


def test_a_definition_is_listed_enforced_and_replaced_whole(tmp_path: Path) -> None:
    node = started(tmp_path)
    run(node, "SET r:old 1")
    assert (column(node, "keys"), column(node, "writes")) == ({"default": 1}, {"default": 1})
    assert run(node, "INFO namespaces") == b""
    assert (
        run(node, "NAMESPACE SET büro prefix r: PREFIX \udcff MAXMEMORY 2GB DEFAULT-TTL 60 MAX-TTL 99")
        == "OK"
    )
    assert run(node, "NAMESPACE LIST")[1][1::2] == [0, [b"r:", b"\xff"], b"2gb", b"yes", 60, 99]
    run(node, "SET r:new 1")
    assert run(node, "TTL r:old") == -1
    assert 0 < run(node, "TTL r:new") <= 60
    assert run(node, "NAMESPACE STATS büro")[1][:2] == [b"keys", 2]
    run(node, "NAMESPACE SET büro DB 1 EVICT no")
    line = run(node, "INFO namespaces").decode().split()[-1]
    assert line.startswith("namespace_büro:keys=0,bytes=0,")
    assert line.endswith(",refusals=0,maxmemory=0,evict=no,counting=0")
    assert [run(node, "NAMESPACE DEL büro") for _ in range(2)] == [1, 0]
    assert node.engine.keyspace.namespaces is None
    assert run(node, "DBSIZE") == 2


BAD = {
    "SET b PREFIX a:": "already belongs to namespace 'a'",
    "SET b PREFIX x PREFIX x": "given twice",
    "SET b DB 1 DB 2": "given twice",
    "SET b DB 16": "out of range",
    "SET b DB -1": "whole number",
    "SET b DB 1 MAXMEMORY 11mb": "exceeds",
    "SET b DB 1 MAXMEMORY 101%": "up to 100%",
    "SET b DB 1 MAXMEMORY gb": "takes a size",
    "SET b DB 1 MAXMEMORY 99999999999999999gb": "takes a size",
    "SET b DB 1 EVICT maybe": "yes or no",
    "SET b DB 1 DEFAULT-TTL 2 MAX-TTL 1": "must not exceed",
    "SET b DB 1 MAX-TTL 9999999999": "whole number",
    "SET b DB 1 \r\n\udcff 1": "unknown option",
    "SET b DB": "needs a value",
    "SET b EVICT no": "needs a PREFIX or a DB",
    "SET b PREFIX ": "1 to 256 bytes",
    f"SET b PREFIX {'x' * 5_000}": "1 to 256 bytes",
    "SET b" + "".join(f" PREFIX {at}" for at in range(500)): "at most 64 prefixes",
    "SET \udcff DB 1": "UTF-8",
    **{f"SET {name} DB 1": "1 to 64 bytes" for name in ("", "a:b", "a,b", "a\n", "a\u2028", "ü" * 33)},
    "SET default DB 1": "reserved",
    "DEL default": "reserved",
    "STATS \udcff": "no such namespace",
    "STATS a a": "syntax",
}


def test_bad_input_gets_a_reason_and_changes_nothing(tmp_path: Path) -> None:
    node = started(tmp_path, "maxmemory=10mb", "namespace=a PREFIX a:")
    before = run(node, "NAMESPACE LIST")
    for line, reason in BAD.items():
        assert reason in run(node, f"NAMESPACE {line}"), line
    assert run(node, "NAMESPACE LIST") == before
    assert not (tmp_path / NAMESPACES_FILE).exists()


def test_the_number_and_the_size_of_namespaces_are_bounded(tmp_path: Path) -> None:
    def many(count: int, width: int) -> str:
        return "namespace=" + " ; ".join(f"n{at:04} PREFIX {at:0{width}}" for at in range(count))

    node = started(tmp_path, many(1_000, 4))
    assert "at most 1000 namespaces" in run(node, "NAMESPACE SET more DB 1")
    assert run(node, "NAMESPACE SET n0007 DB 1") == "OK"
    node = Ours(f"dir={tmp_path}", many(480, 240))
    assert "bytes together" in run(node, "NAMESPACE SET more DB 1")
    with pytest.raises(ConfigError, match="at most 1000 namespaces"):
        Config.load(None, [many(10_000, 4)])
    with pytest.raises(ConfigError, match="prefixes together"):
        Config.load(None, [many(900, 4).replace(" ; ", " PREFIX a PREFIX b PREFIX c PREFIX d ; ")])


@given(
    st.lists(st.binary(min_size=1) | st.sampled_from([b";", b"a ; b", b"#", b"'"]), max_size=4, unique=True)
)
def test_any_prefix_survives_its_text(prefixes: list[bytes]) -> None:
    words = tuple(each.decode(errors="surrogateescape") for each in prefixes if len(each) <= 256)
    changes = {"a": Definition("a", 3, words, "5%", False, 1, 2), "b": None}
    assert from_text(to_text(changes).encode().decode()) == changes


def test_commands_outlive_a_restart_and_override_only_their_own_lines(tmp_path: Path) -> None:
    lines = ("namespace=gone DB 1", "namespace=changed DB 2")
    node = started(tmp_path, *lines)
    run(node, "NAMESPACE DEL gone")
    run(node, "NAMESPACE SET changed PREFIX c: MAXMEMORY 1k")
    node = started(tmp_path, *lines, "namespace=later PREFIX c: PREFIX l:")
    run(node, "MSET c:1 1 c:2 1 l:1 1")
    assert column(node, "keys") == {"default": 0, "changed": 2, "later": 1}
    (tmp_path / NAMESPACES_FILE).write_text("{")
    with pytest.raises(StartError, match=NAMESPACES_FILE):
        started(tmp_path)


def test_a_change_that_cannot_be_saved_is_refused(tmp_path: Path) -> None:
    node = started(tmp_path / "missing")
    assert "cannot write" in run(node, "NAMESPACE SET a DB 1")
    assert run(node, "NAMESPACE LIST") == []


def test_lines_of_a_file_add_up_and_are_passed_on() -> None:
    for second in ("b DB 1", 'b PREFIX "x ; y"'):
        config = Config.load(None, piped=f"namespace a PREFIX a: EVICT no\nnamespace {second}")
        assert list(from_text(config.text("namespace"))) == ["a", "b"]
        assert Config.load(None, config.shared()).shared() == config.shared()
        assert Config.load(None, piped=config.lines({"namespace"})[0]).shared() == config.shared()
    with pytest.raises(StartError, match="already belongs to namespace 'a'"):
        Ours("namespace=a DB 1", "namespace=b DB 1")


def test_a_percentage_follows_maxmemory_and_a_size_stays() -> None:
    node = Ours("namespace=share DB 1 MAXMEMORY 10%", "namespace=size DB 2 MAXMEMORY 20m")
    for memory_bytes in (50_000_000, 10_000_000, 0):
        assert run(node, f"CONFIG SET maxmemory {memory_bytes}") == "OK"
        assert column(node, "maxmemory") == {"default": 0, "share": memory_bytes // 10, "size": 20_000_000}


async def test_a_copied_snapshot_names_the_namespaces_that_stay_behind(nursery, tmp_path, caplog) -> None:
    _, address = await start_node(nursery, tmp_path)
    await pipeline(address, "NAMESPACE SET jobs DB 1 EVICT no", "SAVE")
    (tmp_path / str(address.port) / "dump.rdb").rename(tmp_path / "dump.rdb")
    await start_node(nursery, tmp_path, f"dir={tmp_path}")
    assert "NAMESPACE SET for: jobs DB 1 EVICT no" in caplog.text


def test_the_commands_of_the_manual_are_accepted(tmp_path: Path) -> None:
    lines = (Path(__file__).parents[3] / "docs/use/namespaces.md").read_text().splitlines()
    node = started(tmp_path, *(each.replace(" ", "=", 1) for each in lines if each.startswith("namespace ")))
    assert list(column(node, "keys")) == ["default", "reports", "sessions"]
    assert {run(node, each) for each in lines if each.startswith("NAMESPACE SET")} == {"OK"}


@pytest.mark.parametrize(
    ("prefix", "remedy"),
    [
        ("sess:*", 'write "sess:"'),
        ("user:*:cart", 'write "user:"'),
        ("*", "give no prefix"),
        ("a:,b:", "no list"),
    ],
)
def test_a_prefix_that_looks_like_a_pattern_is_refused(tmp_path: Path, prefix: str, remedy: str) -> None:
    node = started(tmp_path)
    assert remedy in run(node, f"NAMESPACE SET a PREFIX {prefix}")
    assert run(node, "INFO namespaces") == b""

    (tmp_path / "redis.conf").write_text(f"namespace a PREFIX {prefix} EVICT no\n")
    with pytest.raises(ConfigError, match=f"redis.conf:1: .*{remedy}"):
        Config.load(tmp_path / "redis.conf")
    with pytest.raises(ConfigError, match=remedy):
        Config.load(None, [f"namespace=a PREFIX {prefix}"])


def test_keys_may_begin_with_what_looks_like_a_pattern(tmp_path: Path) -> None:
    node = started(tmp_path, "namespace=line LITERAL l*")
    assert run(node, "NAMESPACE SET a LITERAL a* PREFIX /page? PREFIX row[ PREFIX cn=a,ou=b") == "OK"
    run(node, "MSET a*1 1 ab 1 l*1 1 /page?1 1")
    assert column(node, "keys") == {"default": 1, "a": 2, "line": 1}
    assert Config.load(None, piped="\n".join(node.config.lines(["namespace"]))).text("namespace")


def test_a_pattern_that_a_release_has_stored_keeps_its_meaning(tmp_path: Path, caplog) -> None:
    stored = "old PREFIX sess:* PREFIX cart: EVICT no"
    (tmp_path / NAMESPACES_FILE).write_text(json.dumps({"format": 1, "changes": stored}))
    node = started(tmp_path)
    run(node, "MSET sess:1 1 sess:*1 1 cart:1 1")
    assert column(node, "keys") == {"default": 1, "old": 2}
    assert "is taken literally" in caplog.text
    assert node.namespaces.encoded == stored.encode()  # members of 0.13 read it

    # A restore defines it with its text.
    (definition,) = from_text(stored).values()
    (tmp_path / "target").mkdir()
    target = started(tmp_path / "target")
    assert run(target, f"NAMESPACE SET {definition}") == "OK"
    assert target.namespaces.encoded == stored.encode()


@pytest.mark.parametrize("writer", ["setup", "apply", "manage", "launcher"])
def test_a_pattern_in_a_configuration_of_0_13_opens_unchanged(tmp_path: Path, writer: str) -> None:
    """Members of both releases compare the text, and 0.13 cannot read LITERAL."""
    stored, own = "old PREFIX sess:* EVICT no", tmp_path / "node-7000"
    own.mkdir()
    if writer == "launcher":  # it passes on the settings of cluster.json
        (tmp_path / LAUNCHER_LOCK).touch()
        config = Config.load(None, [f"dir={own}", f"namespace={stored}"])
    else:
        (own / "7000.conf").write_text(f"# Written by grapevine {writer}.\nnamespace {stored}\n")
        config = Config.load(own / "7000.conf")

    assert config.show("namespace") == stored
    assert [each.prefixes for each in Node(config).namespaces.catalog.definitions({})] == [("sess:*",)]


def test_a_second_line_of_the_same_name_gets_a_warning(tmp_path: Path) -> None:
    lines = ("namespace=a PREFIX a: EVICT no", "namespace=b PREFIX b:", "namespace=a PREFIX c:")
    (warning,) = started(tmp_path, *lines).config.ignored()
    assert "an earlier line for the namespace 'a' is ignored" in warning


async def test_a_stand_alone_replica_gets_and_saves_the_changes(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    _, primary = await start_node(nursery, tmp_path, "repl-diskless-sync-delay=0")
    long_prefixes = " ".join(f"PREFIX {at:0200}" for at in range(8))
    await call(primary, f"NAMESPACE SET early {long_prefixes}")
    node, replica = await start_node(nursery, tmp_path, f"replicaof=127.0.0.1 {primary.port}")
    for command, names in (
        ("PING", ["early"]),
        ("NAMESPACE SET late DB 1 EVICT no", ["early", "late"]),
        ("NAMESPACE DEL early", ["late"]),
    ):
        reply, _, copies = await pipeline(primary, command, "SET k v", "WAIT 1 0")
        assert not isinstance(reply, ErrorReply)
        assert copies == 1
        for each in (node, started(tmp_path / str(replica.port))):
            assert list(column(each, "keys")) == ["default", *names]
