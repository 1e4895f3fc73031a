"""The packed encodings in other servers' payloads."""

import pytest

from tests.support.oracle import Ours, RedisServer, decoded
from tests.support.peers import peers


@pytest.mark.parametrize("peer", peers("redis-7.0", "redis-8.8", "valkey-9"))
def test_elements_at_the_limits_of_a_back_length_are_read(peer: str) -> None:
    ours = Ours()
    with RedisServer(peer=peer) as server, server.connect() as theirs:
        for len_bytes in (125, 126, 16_377, 16_378, 16_379, 2_097_145, 2_097_146, 2_097_147):
            key, value = b"%d" % len_bytes, bytes(len_bytes)
            theirs.call(b"XADD", key, b"1-1", b"f", value)
            payload = decoded(theirs.call(b"DUMP", key))
            assert ours.call(b"RESTORE", key, b"0", payload) == b"+OK\r\n", len_bytes
            assert ours.value(b"XRANGE", key, b"-", b"+") == [[b"1-1", [b"f", value]]]
