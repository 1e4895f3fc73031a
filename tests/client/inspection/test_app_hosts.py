"""A silent router on an application's host is a warning, and no fault."""

from dataclasses import replace

from client.inspection.app_hosts import app_host_warnings, without_silent_app_routers
from client.topology import Address
from tests.support.views import node_views

NODES = [Address(f"10.0.0.{host}", 7000) for host in range(1, 5)]
VOTER, OF_APP = Address("10.0.0.1", 6379), Address("10.0.0.9", 6379)


def listing(*living):
    info = {"grapevine_app_routers": str(OF_APP)}
    return {each.address: replace(each, info=info, routers=living) for each in node_views(NODES)}


def test_other_silent_members_still_count():
    seen = listing(VOTER, OF_APP) | dict.fromkeys((NODES[0], VOTER, OF_APP), "refused")
    assert list(without_silent_app_routers(seen)) == [*NODES, VOTER]


def test_it_is_named_until_gossip_declares_it_dead():
    assert [str(OF_APP) in each.text for each in app_host_warnings(listing(OF_APP))] == [True]
    assert list(app_host_warnings(listing())) == []
