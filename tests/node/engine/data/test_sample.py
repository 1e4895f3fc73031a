"""Random fields of a hash whose other fields have expired, and are not deleted yet."""

import pytest

from tests.support.engines import Clocked
from tests.support.halts import Intruders


def hash_with(live_count, expired_count):
    node = Clocked(hash_key=b"0123456789abcdef")
    for name, count, ttl_ms in ((b"live", live_count, b"9000"), (b"gone", expired_count, b"1")):
        pairs = [word for number in range(count) for word in (b"%b%d" % (name, number), b"v")]
        node.call(b"HSETEX", b"h", b"PX", ttl_ms, b"FIELDS", b"%d" % count, *pairs)
    node.advance(10)
    return node


@pytest.mark.parametrize("expired_count", [40, 4000])
def test_only_live_fields_are_picked(expired_count):
    picked = hash_with(40, expired_count).value(b"HRANDFIELD", b"h", b"10")
    assert [field[:4] for field in set(picked)] == [b"live"] * 10


@pytest.mark.parametrize("count", [b"", b"1", b"-2"])
def test_the_search_for_a_live_field_can_halt(count):
    node = hash_with(4, 5000)
    intruders = Intruders(node)
    assert b"live" in intruders.feed(node.session, b"HRANDFIELD h %b\r\n" % count)
    assert intruders.halt_count > 20
