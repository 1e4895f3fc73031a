"""The keys of some databases are set aside for a restore, and come back as they were if it fails."""

from itertools import combinations

import pytest

from node.backups.old_keys import set_databases_aside
from node.engine.data.audit import audit
from node.engine.data.database_layout import DatabaseLayout
from node.engine.data.digest import digest
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import Decoder, SnapshotWriter
from tests.support.oracle import Ours

CHOICES = [frozenset(each) for size in (1, 2, 3) for each in combinations(range(3), size)]


def fill(ours, layout, age, count):
    """Returns the stored places of each database's keys. Some share the slot of a whole database."""
    keyspace, places = ours.engine.keyspace, {}
    for number in range(3):
        prefix, database = (f"{{db{number}}}:", 0) if layout.is_whole(number) else ("", number)
        names = [f"{prefix}{age}-{n}{tag}".encode() for n in range(count) for tag in ("", "{db1}", "{db2}")]
        for name in names:
            keyspace.set(database, name, b"value")
        keyspace.expire_at(database, names[1], keyspace.now_ms + 1)
        places[number] = {(database, name) for name in names}
    return places


def stored(keyspace):
    return {
        (database, name)
        for database in range(keyspace.database_count)
        for slot in keyspace.filled_slots(database)
        for name in keyspace.keys_in_slot(database, slot, 1_000, ended=True)
    }


@pytest.mark.parametrize("spread", ["0", "1", "0 1", "none", None])
@pytest.mark.parametrize("is_freed", [False, True])
def test_only_the_chosen_databases_go_and_come_back(spread, is_freed):
    for numbers in CHOICES:
        ours = Ours("cluster-enabled=yes", "cluster-databases=3") if spread else Ours()
        layout = DatabaseLayout.parse(16, spread or "0 1 2")
        if spread:
            ours.engine.set_database_layout(layout)
        ours.engine.set_import_mode(True)  # as in a restore, which deletes no expired key
        keyspace = ours.engine.keyspace
        old = fill(ours, layout, "old", 20)
        keyspace.set_clock_ms(keyspace.now_ms + 2)
        before = (stored(keyspace), digest(keyspace))

        take_back = set_databases_aside(ours.engine, numbers)
        others = {place for number in old.keys() - numbers for place in old[number]}
        assert stored(keyspace) == others
        for number in numbers:
            for database, name in old[number]:
                keyspace.set(database, name + b"-restored", b"value")
        if is_freed:
            keyspace.drop_aside()
        take_back()

        assert stored(keyspace) == (others if is_freed else before[0])
        assert is_freed or digest(keyspace) == before[1]
        audit(keyspace)


@pytest.mark.parametrize("number", [0, 1])
@pytest.mark.parametrize("fails", [False, True])
def test_a_snapshot_that_began_earlier_has_the_old_keys(number, fails):
    ours, layout = Ours("cluster-enabled=yes"), DatabaseLayout.parse(16, "0")
    ours.engine.set_database_layout(layout)
    keyspace = ours.engine.keyspace
    fill(ours, layout, "old", 20)
    copy, before = Keyspace(cluster=True, databases=1, hidden=2, clock_ms=keyspace.now_ms), digest(keyspace)

    with SnapshotWriter(keyspace, {}, limit_bytes=1 << 20) as writer:
        take_back = set_databases_aside(ours.engine, frozenset({number}))
        (take_back if fails else keyspace.drop_aside)()
        while writer.step(1 << 20):
            pass
        decoder = Decoder(copy, keep_expired=True)
        decoder.feed(writer.take())
    assert (decoder.key_count, digest(copy)) == (180, before)
