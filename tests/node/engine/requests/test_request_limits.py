"""A member refuses requests that could outlast its lease."""

from types import SimpleNamespace

import pytest

from node.commands import all_commands
from node.config.config import Config
from node.engine.requests.request_limits import ARGUMENTS_ALWAYS_ACCEPTED, size_refusal
from tests.support.oracle import Ours

ROWS = [spec for spec in all_commands() if "admin" not in spec.flags]


def process(*, member=True):
    return SimpleNamespace(cluster=object() if member else None, config=Config.load(None, []))


def test_every_command_has_a_limit_on_a_member_and_none_elsewhere():
    member, alone = process(), process(member=False)
    for spec in ROWS:
        assert b"could cause a failover" in size_refusal(member, spec, 5_000_000, 0), spec.name
        assert size_refusal(member, spec, ARGUMENTS_ALWAYS_ACCEPTED, 1000) is None, spec.name
        assert size_refusal(alone, spec, 5_000_000, 1 << 29) is None, spec.name


@pytest.mark.parametrize(
    ("name", "count"),
    [("mset", 4_096_000), ("info", 256_000), ("client", 256_000), ("watch", 256_000), ("blpop", 256_000)],
)
def test_the_number_of_arguments(name, count):
    (spec,) = (each for each in ROWS if each.name == name)
    assert size_refusal(process(), spec, 1 + count, 0) is None
    assert b"more than %d arguments" % count in size_refusal(process(), spec, 2 + count, 0)


def test_the_size_of_an_element_is_limited_in_every_collection_and_no_string():
    member = process()
    refused = {spec.name for spec in ROWS if size_refusal(member, spec, 3, 256_000_001)}
    assert refused >= {"sadd", "hset", "rpush", "zadd", "xadd", "geoadd"}
    assert refused.isdisjoint({"set", "append", "restore", "sismember"})
    assert not any(size_refusal(member, spec, 3, 256_000_000) for spec in ROWS)


def test_an_element_is_measured_also_if_it_lies_in_the_input():
    """So it does behind a command that has waited."""
    ours = Ours()
    ours.cluster, ours.config = object(), SimpleNamespace(integer=lambda _name: 1)
    assert b"an element above 256000 bytes" in ours.call(b"RPUSH", b"list", bytes(256_001))


def test_config_get_tries_only_so_many_patterns_on_every_parameter():
    ours, patterns = Ours(), [b"%d*" % number for number in range(4096)]
    found = ours.call(b"CONFIG", b"GET", b"hz")
    assert ours.call(b"CONFIG", b"GET", *patterns[1:], *[b"h?"] * 5000) == found
    assert b"at most 4096 patterns" in ours.call(b"CONFIG", b"GET", *patterns, b"h?")
