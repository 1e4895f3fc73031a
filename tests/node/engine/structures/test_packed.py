"""The packed encodings in other servers' payloads."""

import pytest

from node.engine.memory.crc64 import crc64
from tests.support.engines import answers
from tests.support.oracle import Ours, RedisServer, decoded
from tests.support.peers import SYSTEM, peers


@pytest.mark.parametrize("peer", peers(SYSTEM, "redis-8.8", "valkey-9"))
def test_elements_at_the_limits_of_a_back_length_are_read(peer: str) -> None:
    ours = Ours()
    with RedisServer(peer=peer) as server, server.connect() as theirs:
        for len_bytes in (125, 126, 16_377, 16_378, 16_379, 2_097_145, 2_097_146, 2_097_147):
            key, value = b"%d" % len_bytes, bytes(len_bytes)
            theirs.call(b"XADD", key, b"1-1", b"f", value)
            payload = decoded(theirs.call(b"DUMP", key))
            assert ours.call(b"RESTORE", key, b"0", payload) == b"+OK\r\n", len_bytes
            assert ours.value(b"XRANGE", key, b"-", b"+") == [[b"1-1", [b"f", value]]]


@pytest.mark.parametrize(("head", "width"), [(0xFE, 1), (0xC0, 2), (0xF0, 3), (0xD0, 4), (0xE0, 8)])
def test_a_ziplists_integers_keep_their_sign(head: int, width: int) -> None:
    numbers = [-(1 << 8 * width - 1), -1, (1 << 8 * width - 1) - 1]
    entries = b"".join(bytes([0, head]) + number.to_bytes(width, "little", signed=True) for number in numbers)
    ziplist = (len(entries) + 11).to_bytes(4, "little") + bytes(4) + b"\x03\x00" + entries + b"\xff"
    body = bytes([10, len(ziplist)]) + ziplist + b"\x09\x00"
    ours = Ours()
    ours.call(b"RESTORE", b"k", b"0", body + crc64(body).to_bytes(8, "little"))
    assert answers(ours, "LRANGE k 0 -1") == [[b"%d" % number for number in numbers]]
