"""What a definition means on each kind of node."""

import pytest

from node.config.config import Config
from node.config.namespace_definitions import from_text
from node.config.parameter_kinds import BadValue
from node.namespaces.layout import Layout

CLUSTER, GROUP = "cluster-enabled=yes", "replication-group=yes"
SHARD = Layout({0, 1}, [2, 3], 1000)


def definitions(*lines):
    return [each for line in lines for each in from_text(line).values()]


@pytest.mark.parametrize(
    ("settings", "own", "whole"),
    [
        ("", "0123", ""),
        ("router-mode=proxy", "0123", ""),
        (GROUP, "0123", ""),
        (f"{GROUP} router-mode=proxy", "0123", "123"),
        (f"{GROUP} router-proxy-port=1", "0123", "123"),
        (CLUSTER, "0", "123"),
        (f"{CLUSTER} cluster-databases=2", "01", "23"),
        (f"{CLUSTER} spread-databases=1", "1", "023"),
    ],
)
def test_which_databases_are_stored_under_a_prefix(settings, own, whole):
    layout = Layout.of(Config.load(None, ["databases=4", *settings.split()]))
    assert ["".join(map(str, sorted(each))) for each in layout[:2]] == [own, whole]


@pytest.mark.parametrize(("ram", "memory_bytes"), [("0", 0), ("64mb", 192 << 20)])
def test_the_tier_counts_as_memory_only_beside_maxmemory(tmp_path, ram, memory_bytes):
    config = Config.load(None, [f"maxmemory={ram}", "tiering-max-bytes=128mb"])
    assert Layout.of(config).memory_bytes == memory_bytes


@pytest.mark.parametrize(
    ("lines", "limits"),
    [
        (["a DB 1 DEFAULT-TTL 2 MAX-TTL 3"], [("a", 1, (b"",), 0, True, 2000, 3000)]),
        (["a DB 2 PREFIX p MAXMEMORY 10% EVICT no"], [("a", 0, (b"{db2}:p",), 100, False, 0, 0)]),
        (["a DB 9"], [("a", 0, ())]),
        (["b PREFIX p", "a PREFIX p PREFIX q"], [("a", 0, (b"q",)), ("b", 0, (b"p",))]),
        (["a DB 0", "b DB 3"], [("a", 0, (b"",)), ("b", 0, (b"{db3}:",)), ("default", 0, (b"{db2}:",))]),
        (["a PREFIX {db2"], [("a", 0, (b"{db2",)), ("default", 0, (b"{db2}:",))]),
    ],
)
def test_the_engines_limits(lines, limits):
    found = SHARD.limits(definitions(*lines))
    assert [tuple(each)[: len(limits[0])] for each in found] == limits


@pytest.mark.parametrize(
    ("line", "refusal"),
    [
        ("b DB 4", "DB 4 is out of range: the databases are 0 to 3$"),
        ("b DB 1", "^DB 1 already belongs to namespace 'a'"),
        ("b DB 2 PREFIX p", "^the prefix .*p.* already belongs to namespace 'c'"),
        ("b DB 3 MAXMEMORY 1001", "exceeds the 1000 bytes"),
    ],
)
def test_what_does_not_fit_is_refused(line, refusal):
    def check(line):
        SHARD.check_places(definitions(line), definitions("a DB 1", "c PREFIX {db2}:p"))
        SHARD.check_quota(*definitions(line))

    check("b DB 3 MAXMEMORY 1000")
    with pytest.raises(BadValue, match=refusal):
        check(line)
