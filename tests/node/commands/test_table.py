"""The command table against a real server's, and against itself."""

from typing import Any

import pytest

from bench.harness.samples import sample
from node.command_table import CommandSpec, KeySpec, command
from node.commands.command import describe, document
from node.commands.help import help_lines, written
from node.commands.syntax import NotationError, parse
from node.engine.requests.key_events import events_of
from node.engine.requests.reply import SetReply, Status
from tests.support.command_table import ALL, IN_7_0, facts, plain, tokens
from tests.support.newer_differences import NEWER, as_we_describe, differing_docs
from tests.support.oracle import Ours, Wire, decoded

# Cluster clients send these to all shards. The proxy answers them itself or asks the shards that it wrote to.
NO_FAN_OUT = {
    "ping",
    "info",
    "memory|compression",
    "memory|doctor",
    "memory|malloc-stats",
    "memory|purge",
    "memory|stats",
    "wait",
    "waitaof",
}


def syntax_tree(arguments: list[Any], known: set[str], fields: tuple[str, ...]) -> list[Any]:
    """An argument tree without version notes, and without options that have none of the `known` words."""
    return [
        {
            **{key: node[key] for key in fields if key in node},
            **(
                {"token": node["token"].replace('""', "")} if "token" in node else {}
            ),  # 7.2 writes "" for none
            "flags": sorted(node.get("flags", [])),
            "arguments": syntax_tree(node.get("arguments", []), known, fields),
        }
        for node in arguments
        if not tokens(node) or tokens(node) & known
    ]


# How clients of a cluster treat a command since Redis 7.2.
NEWER_TIPS = {
    "acl|deluser": ["request_policy:all_nodes", "response_policy:all_succeeded"],
    "acl|save": ["request_policy:all_nodes", "response_policy:all_succeeded"],
    "acl|setuser": ["request_policy:all_nodes", "response_policy:all_succeeded"],
    "msetnx": [],
    "randomkey": ["request_policy:all_shards", "response_policy:special", "nondeterministic_output"],
    "scan": ["nondeterministic_output", "request_policy:special", "response_policy:special"],
    "client|setname": ["request_policy:all_nodes", "response_policy:all_succeeded"],
    "config|resetstat": ["request_policy:all_nodes", "response_policy:all_succeeded"],
    "config|rewrite": ["request_policy:all_nodes", "response_policy:all_succeeded"],
    "latency|reset": ["request_policy:all_nodes", "response_policy:agg_sum"],
}


@pytest.mark.oracle
@pytest.mark.parametrize("name", sorted(IN_7_0))
def test_a_row_equals_the_real_servers(theirs: Wire, name: str) -> None:
    theirs.call(b"HELLO", b"3")
    row = decoded(theirs.call(b"COMMAND", b"INFO", name.encode()))[0]  # type: ignore[index]
    assert row is not None, f"a real server has no {name}"
    wanted = as_we_describe(theirs.version, facts(row))
    if name in NEWER_TIPS and not theirs.version.is_in(NEWER):
        wanted["tips"] = plain(SetReply([Status(tip.encode()) for tip in NEWER_TIPS[name]]))
    assert facts(describe(ALL[name])) == wanted


@pytest.mark.oracle
@pytest.mark.parametrize("name", sorted(IN_7_0))
def test_the_syntax_of_a_row_equals_the_real_servers(theirs: Wire, name: str) -> None:
    theirs.call(b"HELLO", b"3")
    its = plain(decoded(theirs.call(b"COMMAND", b"DOCS", name.encode())))[name]
    mine = plain(document(ALL[name]))
    differing = differing_docs(theirs.version, name)
    if "arguments" not in differing:
        fields = tuple(each for each in ("name", "type", "key_spec_index") if each not in differing)
        own, other = (syntax_tree(side.get("arguments", []), tokens(its), fields) for side in (mine, its))
        assert own == other
    for fact in {"since", "group", "deprecated_since"} - differing:
        assert mine.get(fact) == its.get(fact), fact
    assert mine["summary"] != its["summary"]  # our own words


@pytest.mark.oracle
def test_we_have_every_command_on_strings_and_on_the_connection(theirs: Wire) -> None:
    for category, later in {
        b"string": set(),
        b"bitmap": set(),
        b"connection": {"wait", "asking", "readonly", "readwrite"},
        b"transaction": set(),
    }.items():
        names = decoded(theirs.call(b"COMMAND", b"LIST", b"FILTERBY", b"ACLCAT", category))
        assert {name.decode() for name in names} - later <= ALL.keys()  # type: ignore[union-attr]


@pytest.mark.oracle
@pytest.mark.parametrize("filtered", [[], [b"FILTERBY", b"PATTERN", b"*"]])
def test_subcommands_are_listed(theirs: Wire, filtered: list[bytes]) -> None:
    mine, its = (decoded(side.call(b"COMMAND", b"LIST", *filtered)) for side in (Ours(), theirs))
    assert isinstance(mine, list)
    assert isinstance(its, list)
    assert {name.decode() for name in mine} == ALL.keys()
    assert {b"client", b"client|list"} <= {*mine} & {*its}


def test_rows_are_whole() -> None:
    for spec in ALL.values():
        assert spec.summary.endswith("."), spec.name
        assert spec.group, spec.name
        counted = any(keys.moves for keys in spec.key_specs)
        assert (spec.first_key > 0) == bool(spec.key_specs) or counted, spec.name
        assert bool(spec.deprecated_since) == bool(spec.replaced_by), spec.name
        parse(spec.arguments)
        if spec.subcommands:
            assert help_lines(spec)[0].startswith(spec.name.upper())
            assert spec.handler is not None or spec.arity == -2, spec.name


def missing_facts(spec: CommandSpec) -> list[str]:
    """The fields that this kind of command must set and does not."""
    writes_keys = "write" in spec.flags and bool(spec.key_specs or spec.get_keys)
    several_keys = spec.get_keys is not None or spec.first_key != spec.last_key
    needed = {
        "event": writes_keys,
        "retry": writes_keys,
        "proxy": several_keys and "pubsub" not in spec.flags,
        "fan_out": "request_policy:all_shards" in spec.tips and spec.name not in NO_FAN_OUT,
        "timeout": "blocking" in spec.flags or spec.proxy == "written_shards",
        "secrets": "password:" in spec.arguments,
    }
    return [field for field, required in needed.items() if required and getattr(spec, field) is None]


def test_no_command_lacks_a_fact_that_notifications_proxy_or_logs_need() -> None:
    assert {name: missing_facts(spec) for name, spec in ALL.items() if missing_facts(spec)} == {}


def test_a_new_row_without_its_facts_is_caught() -> None:
    bare = command(
        "new", -3, "write", group="string", since="1.0.0", summary="New.", tips="request_policy:all_shards",
        keys=[KeySpec("OW update", last=-2)], arguments="key:key... password:string",
    )  # fmt: skip
    assert missing_facts(bare) == ["event", "retry", "proxy", "fan_out", "secrets"]


def test_subscribers_get_an_event_for_every_row_that_promises_one() -> None:
    for spec in ALL.values():
        if spec.event is not None and spec.event.source == "row":
            words = sample(spec, options=True)
            keys = [(0, words[at], True) for at in spec.key_positions(words)]
            events = events_of(spec, words, keys * 2, {}, {}, [])  # MOVE writes its key twice
            assert events, spec.name
            assert all(kind in set("g$lshztdn") and name for kind, name, _, _ in events), spec.name


def test_every_command_has_an_implementation(ours: Ours) -> None:
    for name in ALL:
        found = ours.engine.registry.get(name)
        assert found is not None
        if found.spec.engine_module:
            ours.engine.registry.load(found.spec.engine_module)
        assert found.is_compiled or found.handler is not None or found.children, name


@pytest.mark.parametrize(
    ("name", "words", "positions"),
    [
        ("get", "GET k", [1]),
        ("mget", "MGET a b c", [1, 2, 3]),
        ("mset", "MSET a 1 b 2", [1, 3]),
        ("mset", "MSET a 1 b", [1, 3]),
        ("rename", "RENAME a b", [1, 2]),
        ("object|freq", "OBJECT FREQ k", [2]),
        ("ping", "PING k", []),
        ("sort", "SORT store ALPHA", [1]),
        ("sort", "SORT k STORE d BY store ALPHA", [1, 3]),
        ("sort", "SORT k STORE d STORE store ALPHA", [1, 5]),
        ("georadius", "GEORADIUS k 0 0 1 m STORE store ASC", [1, 7]),
        ("xreadgroup", "XREADGROUP COUNT 1 GROUP streams c STREAMS k >", [7]),
    ],
)
def test_keys_are_found_among_the_arguments(name: str, words: str, positions: list[int]) -> None:
    assert ALL[name].key_positions(words.encode().split()) == positions


def test_key_runs_must_touch_or_be_computed() -> None:
    row = {"group": "x", "summary": "x.", "since": "1.0.0"}
    with pytest.raises(ValueError, match="key runs must touch"):
        command("odd", 4, "", keys=[KeySpec("RO"), KeySpec("RO", begin=3)], **row)
    with pytest.raises(ValueError, match=r"must be named 'a\|...'"):
        command("a", -2, "", subcommands=[command("b|c", 2, "", **row)], **row)


def test_flags_imply_categories() -> None:
    spec = CommandSpec("x", 1, frozenset({"write", "admin", "fast"}), categories=frozenset({"own"}))
    assert spec.categories == {"own", "write", "admin", "dangerous", "fast"}


@pytest.mark.parametrize(
    ("notation", "name", "kind", "shown"),
    [
        ("key:key", "key", "key", "<key>"),
        ("[NX]", "nx", "pure-token", "[NX]"),
        ("key:key...", "key", "key", "<key> [<key> ...]"),
        ("[EX seconds:integer]", "seconds", "integer", "[EX <seconds>]"),
        ("c=(NX | XX)", "c", "oneof", "(NX | XX)"),
        ("[c=(NX | XX)]", "c", "oneof", "[NX | XX]"),
        ("[GET x=(a:string b:string) +...]", "x", "block", "[GET <a> <b> [GET <a> <b> ...]]"),
        ("kv=(key:key value:string)...", "kv", "block", "<key> <value> ..."),
        ("AUTH up=(u:string p:string)", "up", "block", "AUTH <u> <p>"),
        ("ip:port:string", "ip:port", "string", "<ip:port>"),
    ],
)
def test_argument_notation_is_parsed_and_shown_in_help(
    notation: str, name: str, kind: str, shown: str
) -> None:
    (argument,) = parse(notation)
    assert (argument.name, argument.kind) == (name, kind)
    assert written(argument) == shown


@pytest.mark.parametrize(
    "notation",
    ["[a:string", "a:nonsense", "x=a:string", "x=(a:string", "]", "a:string )", "[a:string b:string]", "..."],
)
def test_wrong_notation_is_named(notation: str) -> None:
    with pytest.raises(NotationError):
        parse(notation)


def test_the_version_is_the_packages() -> None:
    import tomllib
    from pathlib import Path

    from node.version import GRAPEVINE_VERSION

    project = tomllib.loads(Path("pyproject.toml").read_text())
    assert project["project"]["version"] == GRAPEVINE_VERSION
