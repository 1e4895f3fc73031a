"""The router reads a node's report alike in both protocols."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from client.resp import ReplyParser
from node.engine.proxy.reply_values import read_values
from node.engine.requests.reply import Constant
from node.engine.requests.steps import at_once

LEAVES = st.binary(max_size=6) | st.integers(-(2**63), 2**63 - 1)
REPLIES = st.recursive(LEAVES, lambda inner: st.lists(inner) | st.dictionaries(st.binary(max_size=3), inner))


@given(REPLIES, st.sampled_from([2, 3]))
def test_it_reads_what_the_client_parses_in_resp2(value, resp):
    reply = Constant(lambda: value)
    assert [at_once(read_values(reply.encoded(resp)))] == ReplyParser().feed(reply.encoded(2))


def test_the_kinds_of_resp3():
    reply = b"*6\r\n,1.5\r\n#t\r\n_\r\n=6\r\ntxt:ab\r\n~1\r\n+OK\r\n$-1\r\n"
    assert at_once(read_values(reply)) == [b"1.5", 1, None, b"ab", [b"OK"], None]


@pytest.mark.parametrize("reply", [b"", b"\r\n", b"$5\r\nab\r\n", b"*2\r\n:1\r\n", b":x\r\n", b"*1\r\n" * 99])
def test_a_broken_reply_is_refused(reply):
    with pytest.raises(ValueError, match="a rep"):
        at_once(read_values(reply))
