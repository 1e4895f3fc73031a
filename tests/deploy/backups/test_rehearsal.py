"""Before a restore deletes keys, it knows that the backup is whole and that each shard has room."""

import hashlib
import time
from dataclasses import replace
from unittest.mock import Mock

import pytest

from client.errors import Failed
from client.topology import Address
from deploy.backups import rehearsal
from deploy.backups.backup_files import BackupSource, find_source
from deploy.backups.rehearsal import loaded_bytes, rehearse
from foundation.slots import slot_of
from node.backups.primaries import Primary
from node.backups.restore_order import RestoreOrder
from node.databases import SNAPSHOT_FIELD
from node.engine.data.hidden_databases import ARRIVED
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import CLUSTER_DATABASES, SnapshotWriter
from node.engine.structures.whole_databases import prefix_of
from tests.deploy.backups.parts import HALVES, Progress
from tests.support.foreign_formats import length, snapshot, text

VALUE_BYTES = 100_000
DAY_MS = 86_400_000
UNLIMITED = (-1, -1)
REPLACE = RestoreOrder(replaces=True)


def primaries(*rooms):
    """Two shards, as BACKUP RESTORE CHECK describes them. `rooms`: each one's memory, and its limit."""
    usual = {"cluster": 1, "databases": 1, "database-count": 3, "spread": "0", "spread-is-set": 1}
    usual["spare-bytes"] = -1
    return [
        Primary(
            Address("shard", number),
            None,
            usual | {"slots": slots, "room-bytes": room, "room-bytes-max": most},
        )
        for number, (slots, (room, most)) in enumerate(zip(HALVES.values(), rooms, strict=True))
    ]


def source_of(directory, keyspace, aux):
    with SnapshotWriter(keyspace, aux, limit_bytes=1 << 22) as writer:
        while writer.step(1 << 22):
            pass
        (directory / "dump.rdb").write_bytes(writer.take())
    return find_source([directory / "dump.rdb"])


@pytest.fixture
def source(tmp_path):
    """Three values for the first shard, one for the second, one in database 1, and one that has expired."""
    keyspace, now_ms = Keyspace(clock_ms=0), int(time.time() * 1000)
    assert slot_of(b"b") < 8192 <= slot_of(b"a")
    for name in (b"{b}1", b"{b}2", b"{b}3", b"a"):
        keyspace.set(0, name, bytes(VALUE_BYTES), expire_ms=now_ms + DAY_MS)
    keyspace.set(1, b"small", b"1")
    keyspace.set(0, b"expired", bytes(2 * VALUE_BYTES), expire_ms=now_ms - DAY_MS)
    return source_of(tmp_path, keyspace, {})


def test_each_shard_needs_room_for_its_own_keys(source):
    large, small = 4 * VALUE_BYTES, 2 * VALUE_BYTES

    def outcome(*rooms):
        keys, doubts = rehearse(source, REPLACE, primaries(*rooms), Progress())
        return keys, [each.split()[0] for each in doubts]

    assert outcome((large, large), (small, small)) == outcome(UNLIMITED, UNLIMITED) == (5, [])
    assert outcome((large, large), (0, small)) == (5, ["shard:1"])
    assert outcome((small, -1), (0, -1)) == (5, ["shard:0"])
    for rooms, shard in ((((small, small), UNLIMITED), "shard:0"), ((UNLIMITED, (0, 0)), "shard:1")):
        with pytest.raises(Failed, match=f"does not fit: {shard}"):
            outcome(*rooms)


@pytest.mark.parametrize("is_guest", [False, True])
def test_beside_the_nodes_the_portions_are_small_and_add_up_to_the_same(source, monkeypatch, is_guest):
    emptied = Mock(wraps=rehearsal._empty)
    for name, value in (("GUEST_PORTION_BYTES", 0), ("STEP_BYTES", 500), ("_empty", emptied)):
        monkeypatch.setattr(rehearsal, name, value)
    monkeypatch.setattr(rehearsal, "is_guest", lambda: is_guest)
    shards = primaries((3 * VALUE_BYTES, 4 * VALUE_BYTES), UNLIMITED)
    assert len(rehearse(source, REPLACE, shards, reported := Progress())[1]) == 1
    assert (emptied.call_count > 1, reported.parts[-1]) == (is_guest, 1)
    assert 4 * VALUE_BYTES < loaded_bytes(source) < 5 * VALUE_BYTES


def test_every_shard_must_have_the_databases_of_the_backup(source):
    shards = primaries(UNLIMITED, UNLIMITED)
    for shard, count in zip(shards, (2, 1), strict=True):
        shard.facts |= {"cluster": 0, "databases": count}
    assert rehearse(source, REPLACE, shards[:1], Progress()) == (5, [])
    with pytest.raises(Failed, match="database 1"):
        rehearse(source, REPLACE, shards, Progress())


@pytest.mark.parametrize(("databases", "shard"), [(None, 1), (frozenset({1}), 0)])
def test_keys_are_weighed_where_the_layout_after_the_restore_puts_them(tmp_path, databases, shard):
    """Only a restore of all databases adopts the backup's spread-databases."""
    keyspace = Keyspace(clock_ms=0)
    keyspace.set(1, b"a", b"1")
    source = source_of(tmp_path, keyspace, {SNAPSHOT_FIELD: b"0 1"})
    assert slot_of(prefix_of(1)) < 8192 <= slot_of(b"a")
    shards = primaries((0, 0), (0, 0))
    for each in shards:
        each.facts |= {"databases": 2, "spread-is-set": 0}
    with pytest.raises(Failed, match=f"does not fit: shard:{shard}"):
        rehearse(source, replace(REPLACE, databases=databases), shards, Progress())


def test_a_shard_that_gets_nothing_needs_no_room(source):
    order = replace(REPLACE, databases=frozenset({2}))
    assert rehearse(source, order, primaries((0, 0), (0, 0)), Progress()) == (0, [])


def test_keys_that_are_expired_or_unwanted_count_for_the_manifest(source, saved):
    known = find_source([saved]).parts[0].known
    content = source.parts[0].path.read_bytes()
    order, shards = replace(REPLACE, databases=frozenset({0})), primaries(UNLIMITED, UNLIMITED)

    def listing(keys):
        entry = replace(known, keys=keys, sha256=hashlib.sha256(content).hexdigest())
        return BackupSource("backup", (replace(source.parts[0], known=entry),) * 2)

    assert rehearse(listing(6), order, shards, Progress()) == (8, [])
    with pytest.raises(Failed, match="holds 6 keys, but the manifest lists 7"):
        rehearse(listing(7), order, shards, Progress())


def test_a_value_that_spans_several_steps_counts_once(tmp_path, monkeypatch):
    large_set = b"\2" + length(2_000) + b"".join(text(b"member %d" % each) for each in range(2_000))
    (tmp_path / "dump.rdb").write_bytes(snapshot(large_set))
    source = find_source([tmp_path / "dump.rdb"])
    whole_bytes = loaded_bytes(source)
    monkeypatch.setattr(rehearsal, "STEP_BYTES", 1_000)
    assert loaded_bytes(source) == pytest.approx(whole_bytes, rel=0.2)


def test_the_file_of_a_node_may_have_keys_of_arriving_slots(tmp_path):
    keyspace = Keyspace(cluster=True, databases=2, hidden=4, clock_ms=0)
    keyspace.set(ARRIVED * 2 + 1, b"hidden", b"1")
    shards = primaries(UNLIMITED, UNLIMITED)
    for each in shards:
        each.facts |= {"databases": 2, "spread": "0 1"}
    source = source_of(tmp_path, keyspace, {CLUSTER_DATABASES: b"2"})
    assert rehearse(source, REPLACE, shards, Progress())[1] == []
