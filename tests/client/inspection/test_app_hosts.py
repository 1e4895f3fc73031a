"""A silent router on an application's host is a warning, and no fault."""

from dataclasses import replace

from client.errors import Obstacle, Reason
from client.inspection.app_hosts import app_host_warnings, servers_among, without_silent_app_routers
from client.inspection.discovery import explain_missing_tls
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


def test_no_operation_waits_for_one_that_has_answered():
    views = list(listing().values())
    routers = [replace(views[0], address=each, role="router") for each in (VOTER, OF_APP)]
    assert servers_among([*views, *routers]) == [*NODES, VOTER]


def test_status_at_the_plain_port_does_not_advise_another_port_of_the_loopback():
    info = {"grapevine_local_port": "6379", "listener2": "name=tls,bind=10.0.0.9,port=6380"}
    view = replace(node_views(NODES)[0], address=Address("127.0.0.1", 6379), info=info)
    assert "Use -u rediss://MACHINE:6380 --cacert" in explain_missing_tls(
        view, dict.fromkeys(NODES, Reason("reset", Obstacle.CLOSED))
    )


def test_it_is_named_until_gossip_declares_it_dead():
    assert [str(OF_APP) in each.text for each in app_host_warnings(listing(OF_APP))] == [True]
    assert list(app_host_warnings(listing())) == []
