"""The severity and text that the console shows for each health problem."""

from dataclasses import replace

import pytest

from client.inspection.cluster_view import build_rows
from client.topology import Address
from console.advice import advise
from tests.support.views import node_views

ADDRESSES = [Address("127.0.0.1", port) for port in range(1, 5)]  # of hand-made views; never connected
NO_EVICTION = {"data_bytes_max": 100, "info": {"maxmemory_policy": "noeviction"}}
CROSSSLOT = {
    "grapevine_crossslot_errors": "2",
    "grapevine_crossslot_last_time": "1",
    "grapevine_crossslot_last_command": "eval",
}


@pytest.mark.parametrize(
    ("at", "change", "levels", "first"),
    [
        (0, "refused", "bad warn warn", "Unserved slots: 0-8191."),
        (2, "refused", "warn warn", "node-3 does not answer: refused. 127.0.0.1:1 serves its shard."),
        (2, {"loading": True}, "warn warn", "Shard 1 has only one"),
        (0, {"writes_refused": "disk full"}, "bad", "node-1 refuses writes: disk full."),
        (0, {"info": {"aof_last_write_status": "err"}}, "warn", "node-1 cannot write its files"),
        (0, NO_EVICTION | {"data_bytes": 95}, "warn", "95 B of 100 B"),
        (0, NO_EVICTION | {"data_bytes": 100}, "bad", "100 B of 100 B"),
        (0, {"info": {"connected_clients": "9", "maxclients": "10"}}, "warn", "9 of 10"),
        (0, {"info": {"tls_server_cert_expires_in_seconds": "-1"}}, "bad", "has expired"),
        (0, {"info": {"tiering_state": "failed", "tiering_problem": "it hangs"}}, "bad", "dir: it hangs."),
        (0, {"info": {"tiering_file_system_full": "1"}}, "warn", "no space left in tiering-dir"),
        (0, {"info": CROSSSLOT}, "warn", "2 requests with CROSSSLOT, last EVAL"),
    ],
)
def test_an_operator_sees_the_most_severe_problem_first(at, change, levels, first):
    views = {view.address: view for view in node_views(ADDRESSES)}
    assert advise(views, build_rows(views)) == []
    views[ADDRESSES[at]] = change if isinstance(change, str) else replace(views[ADDRESSES[at]], **change)
    advice = advise(views, build_rows(views))
    assert [each.level for each in advice] == levels.split()
    assert first in advice[0].what
