"""What a restore deletes before it loads."""

import pytest

from node.backups.present_keys import delete_databases
from node.databases import layout_of
from tests.support.oracle import Ours


@pytest.mark.parametrize(("number", "name"), [(1, "{db1}:old"), (0, "in-the-slot-of-{db1}")])
def test_the_expired_keys_of_a_replaced_database_go_too(number, name):
    ours = Ours("cluster-enabled=yes")
    ours.engine.set_database_layout(layout_of(ours.config))
    keyspace = ours.engine.keyspace
    ours.engine.set_import_mode(True)  # as in a restore, which lets nothing expire
    keyspace.set(0, name.encode(), b"value")
    keyspace.expire_at(0, name.encode(), keyspace.now_ms + 1)
    keyspace.set_clock_ms(keyspace.now_ms + 2)
    assert (keyspace.size(0), keyspace.exists(0, name.encode())) == (1, False)

    delete_databases(ours.engine, [number])

    assert keyspace.size(0) == 0
