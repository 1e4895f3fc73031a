"""The size of a slot, which decides whether a full sync replaces it at once."""

from node.follow import staged_copy
from tests.support.oracle import COLD, Ours
from tests.support.protocol import request
from tests.support.tiering import value_of


def test_values_on_disk_are_counted_only_while_the_slot_may_be_small(monkeypatch):
    ours = Ours(*COLD)
    session, keyspace = ours.connect(), ours.engine.keyspace
    session.feed(request([b"SET", b"k", value_of(0, 20_000)]))
    session.feed(request([b"EXISTS", b"other"]))  # values move to disk before a command
    (slot,) = keyspace.filled_slots(0)
    ram_bytes = keyspace.slot_bytes(0, slot)
    assert staged_copy._slot_bytes([(keyspace, 0)], slot) >= ram_bytes + 20_000
    monkeypatch.setattr(staged_copy, "ATOMIC_BYTES_MAX", ram_bytes - 1)
    assert staged_copy._slot_bytes([(keyspace, 0)], slot) == ram_bytes
