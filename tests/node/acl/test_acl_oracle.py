"""Rules of users: random ones mean the same here and in redis-server."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.acl.rules import CATEGORIES, MODULE_CATEGORIES
from tests.support.oracle import Ours, RedisServer, Wire
from tests.support.peers import SYSTEM, needs
from tests.support.protocol import parse_reply

pytestmark = [
    pytest.mark.oracle,
    needs(SYSTEM),
]

COMMANDS = (
    [b"GET", b"a1"], [b"SET", b"a1", b"v"], [b"SET", b"a1", b"v", b"GET"], [b"MGET", b"a1", b"b1"],
    [b"RENAME", b"a1", b"b1"], [b"SORT", b"a1", b"STORE", b"b1"], [b"BITFIELD", b"a1", b"GET", b"u8", b"0"],
    [b"BITFIELD", b"b1", b"SET", b"u8", b"0", b"1"], [b"ZUNIONSTORE", b"c", b"2", b"a1", b"b1"],
    [b"XREAD", b"STREAMS", b"a1", b"b1", b"0", b"0"], [b"EVAL", b"return 1", b"1", b"a1"],
    [b"EVAL_RO", b"return 1", b"1", b"b1"], [b"OBJECT", b"ENCODING", b"a1"], [b"CONFIG", b"GET", b"x"],
    [b"CONFIG", b"SET", b"x", b"y"], [b"SELECT", b"0"], [b"SELECT", b"1"], [b"PING"], [b"AUTH", b"x"],
    [b"PUBLISH", b"a1", b"m"], [b"SUBSCRIBE", b"a1", b"b1"], [b"PSUBSCRIBE", b"a*"],
    [b"SPUBLISH", b"b1", b"m"],
    [b"UNSUBSCRIBE", b"zz"], [b"FLUSHALL"], [b"COPY", b"a1", b"b1"],
    [b"LMOVE", b"a1", b"b1", b"LEFT", b"LEFT"],
    [b"GETEX", b"a1"], [b"GETDEL", b"b1"], [b"DEL", b"a1", b"b1"], [b"CLIENT", b"ID"],
    [b"MEMORY", b"USAGE", b"a1"],
    [b"GEORADIUS", b"a1", b"0", b"0", b"1", b"m", b"STORE", b"b1"], [b"ACL", b"WHOAMI"],
    [b"BLPOP", b"a1", b"b1", b"0"],
)  # fmt: skip

globs = st.sampled_from(["a*", "b*", "a1", "b?", "*", "c", "[ab]1", ""])
names = st.sampled_from(sorted({command[0].decode().lower() for command in COMMANDS}))
rules = st.one_of(
    st.sampled_from(
        [
            "+@all",
            "-@all",
            "allkeys",
            "resetkeys",
            "allchannels",
            "resetchannels",
            "nocommands",
            "reset",
            "on",
        ]
    ),
    st.builds(
        "{}@{}".format, st.sampled_from("+-"), st.sampled_from(sorted({*CATEGORIES} - {*MODULE_CATEGORIES}))
    ),
    st.builds("{}{}".format, st.sampled_from("+-"), names),
    st.sampled_from(
        [
            "+config|get",
            "-config|set",
            "+select|1",
            "+SELECT|0",
            "-client|id",
            "+object|encoding",
            "+acl|whoami",
        ]
    ),
    st.sampled_from(["%RW", "%r"]),
    st.builds("{}{}".format, st.sampled_from(["~", "%R~", "%W~", "%rw~", "&"]), globs),
)
users = st.tuples(st.lists(rules, max_size=8), st.lists(st.lists(rules, max_size=4), max_size=2))


@pytest.fixture(scope="module")
def theirs():
    with RedisServer() as server, server.connect() as wire:
        yield wire


def reported(answer: bytes) -> tuple[str, ...]:
    """What a refusal names, in the words of either version."""
    text = parse_reply(answer)[0]
    if not isinstance(text, bytes) or text == b"OK":
        return ("OK",)
    quoted = text.split(b"'")[1]
    return (text.split()[-1].decode() if b"command" not in text else "command", quoted.decode())


@pytest.mark.extended
@settings(deadline=None)
@given(user=users)
def test_a_user_may_do_the_same(theirs: Wire, user: tuple[list[str], list[list[str]]]) -> None:
    own, others = user
    ours = Ours()
    said: list[bytes] = []
    for server in (ours, theirs):
        assert server.call(b"ACL", b"SETUSER", b"u", b"reset") == b"+OK\r\n"
    # Each rule alone: one that contradicts another is refused by both, and the rest goes on.
    for rule in [*own, *(f"({' '.join(each)})" for each in others if not {"reset", "on"} & set(each))]:
        made = [b"ACL", b"SETUSER", b"u", rule.encode()]
        assert (ours.call(*made)[:1] == b"+") == (theirs.call(*made)[:1] == b"+"), (rule, said)
        said.append(rule.encode())
    for command in COMMANDS:
        asked = [b"ACL", b"DRYRUN", b"u", *command]
        assert reported(ours.call(*asked)) == reported(theirs.call(*asked)), (said, command)
    # What ACL LIST tells of the user makes the same user again, there too.
    (line,) = [each for each in ours.value(b"ACL", b"LIST") if each.startswith(b"user u ")]
    words = line.split()[2:]
    assert ours.call(b"ACL", b"SETUSER", b"again", *words) == b"+OK\r\n"
    assert theirs.call(b"ACL", b"SETUSER", b"again", b"reset", *words) == b"+OK\r\n", line
    for command in COMMANDS:
        asked = [b"ACL", b"DRYRUN", b"again", *command]
        assert reported(ours.call(*asked))[0] == reported(theirs.call(*asked))[0], (line, command)
    theirs.call(b"ACL", b"DELUSER", b"u", b"again")
