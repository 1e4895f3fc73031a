"""Files keep hidden and served databases apart when cluster-databases changes."""

import pytest

from node.engine.data.hidden_databases import ARRIVED, SERVED
from node.engine.data.rdb import CLUSTER_DATABASES, SLOTS_ARRIVING, Decoder, SnapshotError
from node.engine.requests.engine import Engine
from node.engine.requests.reply import CommandError
from node.slot_databases import databases_of_unmarked_log, shift_slots


def engine(databases):
    return Engine(cluster=True, cluster_databases=databases, hash_key=bytes(16), clock_ms=1)


def snapshot(written, number):
    """With the key `k` in database `number`. `written` 0: by a server without hidden databases."""
    name = SLOTS_ARRIVING if written == 1 else CLUSTER_DATABASES
    fact = b"\xfa%c%b\x01%d" % (len(name), name, written) if written else b""
    return b"REDIS0009%b\xfe%c\x00\x01k\x01v\xff" % (fact, number) + bytes(8)


@pytest.mark.parametrize(
    ("written", "number", "ours", "expected"),
    [(0, 2, 3, 2), (1, 1, 3, 3), (1, 2, 3, 6), (2, 1, 3, 1), (2, 5, 3, 7), (3, 6, 1, 2), (3, 4, 3, 4)],
)
def test_a_key_keeps_its_database_and_stage(written, number, ours, expected):
    keyspace = engine(ours).keyspace
    Decoder(keyspace, keep_expired=True).feed(snapshot(written, number))
    assert keyspace.get(expected, b"k") == b"v"


@pytest.mark.parametrize(("written", "number", "ours"), [(0, 3, 3), (3, 1, 1), (3, 5, 2), (1, 3, 4)])
def test_a_key_without_a_database_here_is_refused(written, number, ours):
    with pytest.raises(SnapshotError, match="cluster-databases"):
        Decoder(engine(ours).keyspace, keep_expired=True).feed(snapshot(written, number))


def test_migrations_in_an_older_members_log_do_not_end_up_in_clients_databases():
    node = engine(3)
    assert databases_of_unmarked_log(node, by_member=True, later=3) == 1
    assert databases_of_unmarked_log(node, by_member=False, later=1) == 1
    node.log_databases = databases_of_unmarked_log(node, by_member=False, later=0)
    with pytest.raises(CommandError, match="start once with cluster-databases 1"):
        shift_slots(node, ARRIVED, SERVED, [0])
