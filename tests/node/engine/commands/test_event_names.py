"""The keyspace events of a command follow its options, whatever its tags and members are called."""

import re

import pytest

from tests.support.engines import answers
from tests.support.oracle import Ours


@pytest.mark.parametrize(
    ("line", "events"),
    [
        ("SET k v TAGS 1 ifeq", [b"set"]),
        ("SET k v TAGS 2 a ex", [b"set"]),
        ("SET k v TAGS 1 ifeq EX 100", [b"set", b"expire"]),
        ("ZADD k 1 incr 2 b", [b"zadd"]),
        ("ZADD k nx incr 2 b", [b"zincr"]),
    ],
)
def test_a_name_is_not_taken_for_an_option(line, events):
    ours = Ours()
    ours.engine.observer.notify("Eg$z")
    listener = ours.connect()
    listener.feed(b"PSUBSCRIBE *\r\n")
    answers(ours, line)
    assert re.findall(rb"@0__:(\w+)", listener.feed(b"")) == events
