"""Which writes WAIT speaks of, and when they are in doubt."""

from router.proxy.unconfirmed_writes import Demand, UnconfirmedWrites, groups_of


def test_groups_cover_both_ends_of_a_range():
    assert groups_of([(63, 64), (65, 65), (256, 319)]) == 0b10011
    assert groups_of([(0, 16_383)]) == 2**256 - 1


def test_a_confirmation_settles_only_demands_that_are_no_higher():
    record = UnconfirmedWrites()
    record.add(0b001)
    record.confirm(Demand(1))
    record.add(0b010)
    record.add(0b100)
    record.note_failure("s", 0b001)
    found = [record.lacking(each) for each in (Demand(1), Demand(2), Demand(0, 1, 0), Demand(1, 0, 1))]
    assert [(each.groups, each.is_doubtful) for each in found] == [(0b110, False), *[(0b111, True)] * 3]
    assert record.groups == 0b111
    record.note_failure("t", 0b010)
    assert record.lacking(Demand(1)).is_doubtful


def test_the_disk_of_a_failed_primary_settles_nothing():
    record = UnconfirmedWrites()
    record.add(1)
    record.confirm(Demand(0, own_disk=1))
    record.note_failure("s", 1)
    assert record.lacking(Demand(0, own_disk=1)).is_doubtful


def test_an_importing_shard_may_have_lost_only_the_writes_before_its_failure():
    record = UnconfirmedWrites()
    record.add(0b01)
    record.note_failure("target", 0)
    record.add(0b10)
    writes = record.lacking(Demand(1))
    writes.note_holder("target", 0b10)
    writes.note_holder("source", 0b11)
    assert not writes.is_doubtful
    writes.note_holder("target", 0b01)
    assert writes.is_doubtful
