"""Which nodes the old server may copy. Its way back began in history A."""

import pytest

from node.replication.history import History, StreamPosition
from node.replication.way_back import may_copy, user_for

A, B, C = (letter * 40 for letter in "abc")
SNAPSHOT, AOF = StreamPosition(A, 10), StreamPosition(A, 10, logged=True)
# The server's position; the node's history, offset and files; whether the server may copy it.
CASES = {
    "first sync": (("?", -2), History(A), 10, None, True),
    "failover": ((A, 20), History(B, A, 10), 30, None, True),
    "empty restart": ((A, 20), History(B), 30, None, False),
    "crash with an AOF": ((A, 20), History(B, A, 10), 30, AOF, True),
    "final snapshot": ((A, 10), History(B, A, 10), 30, SNAPSHOT, True),
    "older snapshot": ((A, 20), History(B, A, 10), 30, SNAPSHOT, False),
    "older snapshot, no role yet": ((A, 20), History(A), 10, SNAPSHOT, False),
    "snapshot from before a failover": ((B, 20), History(C, A, 10), 30, SNAPSHOT, False),
    "older snapshot, caught up": ((A, 20), History(B, A, 19), 30, SNAPSHOT, True),
}


@pytest.mark.parametrize("case", CASES)
def test_the_old_server_copies_only_what_continues_its_data(case):
    position, *node, is_allowed = CASES[case]
    assert may_copy(user_for(A), StreamPosition(*position), *node) == is_allowed
    assert may_copy("default", StreamPosition(*position), *node)
