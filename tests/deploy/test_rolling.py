"""The checks before a rolling restart."""

from dataclasses import replace

import pytest

from client.topology import Address
from deploy.stopping import is_last_copy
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
