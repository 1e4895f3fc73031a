"""Which held input shows that its client will not repeat it."""

import pytest

from client.resp import encode_command
from node.engine.sockets.leaving import asks_for_no_reply


@pytest.mark.parametrize(
    ("requests", "expected"),
    [
        (encode_command("GET", "k") + encode_command("client", "reply", "skip"), True),
        (b"CLIENT REPLY OFF\r\nINCR k\r\n", True),
        (b"get k\r\nincr k 1 noreply\r\n", True),
        (b"ms k 1 q T9\r\nv\r\n", True),
        (b"\x80\x11" + bytes(22), True),
        (encode_command("CLIENT", "REPLY", "ON"), False),
        (encode_command("SET", "k", "from noreply"), False),
        (b"md q\r\n", False),
        (b"\x80\x01" + bytes(22), False),
    ],
)
def test_each_way_to_turn_a_reply_off_is_found(requests, expected):
    assert asks_for_no_reply(requests) is expected
