"""The line of `status` about the loss of a machine."""

from dataclasses import replace

import pytest

from client.inspection.machine_loss import loss_trouble, machine_loss
from client.topology import Address
from tests.support.views import node_views


def cluster(hosts, voters):
    """The third node copies the first, and the fourth the second. `voters` has a digit for each."""
    views = node_views([Address(host, 7000 + at) for at, host in enumerate(hosts.split())])
    return {
        view.address: replace(
            view, info={"grapevine_is_voter": votes, "grapevine_voters": str(voters.count("1"))}
        )
        for view, votes in zip(views, voters, strict=True)
    }


@pytest.mark.parametrize(
    ("hosts", "voters", "answer"),
    [
        ("a b c a", "1110", "yes: any one of 3"),
        ("a b c a", "1101", "no: without a, 1 of 3 voters are no majority"),
        ("a b b a", "1111", "no: without a, 2 of 4 voters are no majority"),
        ("a b c b", "1110", "no: without b, shard 2 has no copy that can lead"),
        ("127.0.0.1 127.0.0.2 127.0.0.3 127.0.0.4", "1110", "no: all members that answer run on one"),
    ],
)
def test_each_shard_needs_a_copy_and_the_voters_a_majority(hosts, voters, answer):
    assert str(machine_loss(cluster(hosts, voters))) == f"can I lose a machine? {answer}"


def test_a_replica_without_its_link_is_no_copy_and_an_unknown_vote_leaves_it_open():
    views = cluster("a b c d", "1110")
    last = max(views)
    assert machine_loss({**views, last: replace(views[last], link_up=False)}).is_survived is False
    assert machine_loss({**views, last: replace(views[last], info={})}).is_survived is None


@pytest.mark.parametrize(
    ("machines", "is_survived"),
    [("x,y,z,x", True), ("x,y,x,z", False), ("x,y,z,", None), ("unknown,,,", None), ("a,b,,", True)],
)
def test_names_of_machines_count_instead_of_addresses(machines, is_survived):
    views = cluster("a b c d", "1110")
    for view, machine in zip(views.values(), machines.split(","), strict=True):
        view.info["machine"] = machine
    assert machine_loss(views).is_survived is is_survived


@pytest.mark.parametrize(
    ("hosts", "voters", "lost", "is_problem"),
    [
        ("a b c a", "1110", "", False),
        ("a b b a", "1110", "", True),
        ("a b c b", "1110", "", True),
        ("a a a a", "1110", "", False),
        ("a a a a", "1110", "a", False),
        ("a a a a", "1110", "a,b", True),
        ("127.0.0.1 127.0.0.2 127.0.0.3 127.0.0.4", "1110", "127.0.0.5", False),
    ],
)
def test_only_a_cluster_on_one_machine_may_depend_on_one(hosts, voters, lost, is_problem):
    views = cluster(hosts, voters)
    views[min(views)].info["grapevine_lost_machines"] = lost
    assert bool(loss_trouble(views, machine_loss(views))) is is_problem


def test_a_router_elsewhere_leaves_a_cluster_on_one_machine_healthy():
    views = cluster("a a a a", "1110")
    far = Address("b", 6379)
    views[far] = replace(views[max(views)], address=far, role="router", id="", primary_id="")
    loss = machine_loss(views)
    assert (loss.is_survived, loss_trouble(views, loss)) == (False, "")
