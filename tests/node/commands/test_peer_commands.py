"""Compares COMMAND LIST and COMMAND DOCS with every installed peer, and names what is missing on purpose."""

from collections.abc import Iterator
from fnmatch import fnmatch

import pytest

from node.commands.command import describe, document
from tests.support.command_table import ALL, IN_7_0, facts, plain, tokens
from tests.support.newer_differences import VECTOR_SETS_LACK_ARITIES
from tests.support.oracle import RedisServer, Wire, decoded
from tests.support.peers import NEWEST, USUAL, peers

# Patterns for a command, or for a command and one of its options. docs/reference/compatibility.md has them.
MISSING = {
    "module|*load*": "modules cannot be loaded",
    "ar*": "the array type of Redis 8.8",
    "trimslots": "internal to slot migration between Redis nodes",
    "cluster|syncslots *": "internal to slot migration; our nodes have their own protocol",
}


@pytest.fixture(scope="module", params=peers(*USUAL, *NEWEST))
def peer(request: pytest.FixtureRequest) -> Iterator[Wire]:
    with RedisServer(peer=request.param) as server, server.connect() as wire:
        wire.call(b"HELLO", b"3")
        yield wire


def test_a_peers_client_finds_every_command_and_option(peer: Wire) -> None:
    missing = []
    for listed in plain(decoded(peer.call(b"COMMAND", b"LIST"))):
        name = listed.lower()  # Redis lists the commands of vector sets in upper case
        if name not in ALL:
            missing.append(name)
            continue
        theirs = plain(decoded(peer.call(b"COMMAND", b"DOCS", name.encode())))[listed]
        options = tokens(theirs) - tokens(plain(document(ALL[name])))
        missing += [f"{name} {option}" for option in options]
    assert sorted(each for each in missing if not any(fnmatch(each, known) for known in MISSING)) == []


def test_nothing_that_we_have_is_listed_as_missing() -> None:
    assert [name for name in ALL for known in MISSING if fnmatch(name, known)] == []


def test_cluster_clients_and_acl_rules_treat_newer_commands_as_on_the_peer(peer: Wire) -> None:
    different = {}
    # Like WAIT in Redis 7.0, our WAITAOF is not @blocking: that would change what existing ACL rules allow.
    for name in sorted(ALL.keys() - IN_7_0 - {"waitaof"}):
        (row,) = decoded(peer.call(b"COMMAND", b"INFO", name.encode()))
        if row is not None and ALL[name].group != "cluster":
            ours, theirs = facts(describe(ALL[name])), facts(row)
            if ALL[name].group == "vectorset":  # Redis gives them no category, so that -@write allows VADD
                theirs["categories"] = theirs["categories"] or ours["categories"]
                if peer.version.is_in(VECTOR_SETS_LACK_ARITIES):
                    theirs["arity"] = ours["arity"]
            for fact in ("arity", "positions", "categories"):
                if ours[fact] != theirs[fact]:
                    different[name, fact] = ours[fact], theirs[fact]
    assert different == {}


@pytest.mark.parametrize("peer", peers("valkey-9", *NEWEST), indirect=True)
def test_a_full_node_refuses_no_command_that_a_new_peer_serves(peer: Wire) -> None:
    names = [name for name, spec in ALL.items() if "denyoom" in spec.flags]
    rows = decoded(peer.call(b"COMMAND", b"INFO", *map(str.encode, names)))
    known = {name: facts(row) for name, row in zip(names, rows, strict=True) if row is not None}
    assert [name for name, row in known.items() if "denyoom" not in row["flags"]] == []
