"""The checks before a rolling restart."""

from dataclasses import replace

import pytest
import trio

from client.errors import Failed
from client.topology import Address
from deploy.operations import rolling
from deploy.operations.stopping import is_last_copy
from tests.support.views import node_views

ADDRESSES = [Address("127.0.0.1", port) for port in range(7000, 7004)]


@pytest.mark.parametrize(
    ("info", "alone"),
    [({"grapevine_promotable": "0"}, ADDRESSES[:1]), ({"grapevine_promotable": "1"}, []), ({}, [])],
    ids=["priority 0", "promotable", "older version"],
)
def test_a_replica_protects_its_primary_only_if_it_may_be_promoted(info, alone):
    views = node_views(ADDRESSES)
    views[2] = replace(views[2], info=info)
    assert [view.address for view in views if is_last_copy(view, views)] == alone


async def test_the_time_in_which_a_node_reads_its_files_does_not_count(monkeypatch, autojump_clock):
    async def observe_all(addresses, _timeout_ms):
        loading = "answers CLUSTER NODES with: LOADING Redis is loading the dataset in memory"
        return dict.fromkeys(addresses, loading if trio.current_time() < 100 else "Connection refused")

    monkeypatch.setattr(rolling, "observe_all", observe_all)
    monkeypatch.setattr(rolling, "POLL_S", 25)
    with pytest.raises(Failed, match="not healthy"):
        await rolling.wait_healthy({ADDRESSES[0]: "node"})
    assert autojump_clock.current_time() == 150  # the first poll that is over a minute after the last LOADING
