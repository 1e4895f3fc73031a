"""A peer is what it says, whatever its file is called."""

import pytest

from tests.support.newer_differences import known_reason
from tests.support.peers import SYSTEM, Version, needs, version


@pytest.mark.parametrize(
    ("output", "names"),
    [
        ("Redis server v=6.0.16 sha=0:0", {"redis-6.0"}),
        ("Redis server v=7.0.15 sha=0:0", {SYSTEM, "redis-7.0"}),
        ("Redis server v=8.0.2 sha=0:0", {SYSTEM}),
        ("Redis server v=8.10.0 sha=0:0", {SYSTEM}),
        ("Server v=7.2.5 sha=0:0", {SYSTEM}),
        ("Valkey server v=8.1.1 sha=0:0", {SYSTEM, "valkey-8"}),
    ],
)
def test_the_systems_server_counts_only_as_the_peers_that_it_is(tmp_path, monkeypatch, output, names):
    server = tmp_path / "redis-server"
    server.write_text(f"#!/bin/sh\necho {output}\n")
    server.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))

    asked = (SYSTEM, "redis-6.0", "redis-7.0", "redis-8", "redis-8.8", "valkey-8", "valkey-9")
    assert {name for name in asked if needs(name).args == (False,)} == names
    with pytest.raises(pytest.skip.Exception, match=r"^valkey-server-9 is not on PATH \(make peers\)$"):
        version("valkey-9")


def test_a_difference_is_known_only_for_its_versions():
    case = [b"SCAN", b""], b"*2\r\n$1\r\n0\r\n*0\r\n", b"-ERR invalid cursor\r\n"
    assert known_reason(Version("redis", "8.0.2"), *case)
    assert not known_reason(Version("redis", "7.0.15"), *case)
    assert not known_reason(None, *case)
