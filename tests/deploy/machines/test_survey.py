"""What keeps `drain` and `remove` from taking a machine out, and who may take over from it."""

from dataclasses import replace

import pytest

from client.topology import Address
from deploy.machines.survey import _names_of, divide
from deploy.operations.primaries import failovers_to_drain
from tests.support.views import node_views

# Two primaries, and their replicas.
A, B, C, D = ADDRESSES = [Address(f"10.0.0.{number}", 7000) for number in range(1, 5)]
FIT = {"grapevine_data_complete": "1", "master_link_status": "up"}
HEALTHY = {view.address: replace(view, info=FIT) for view in node_views(ADDRESSES)}


def with_dead(*dead):
    failed = frozenset({"fail"})
    lines = tuple(replace(each, flags=failed) if each.address in dead else each for each in HEALTHY[A].lines)
    return {at: "refused" if at in dead else replace(view, lines=lines) for at, view in HEALTHY.items()}


def telling(address, **fields):
    return HEALTHY | {address: replace(HEALTHY[address], info=FIT | fields)}


@pytest.mark.parametrize(
    ("seen", "obstacle"),
    [
        (HEALTHY, ""),
        (telling(C, grapevine_disk_failure="full"), ""),
        (telling(D, grapevine_disk_failure="full"), "cannot write its files"),
        (with_dead(D), "do not answer"),
        (with_dead(C), ""),
        (with_dead(C, D), ""),
        (with_dead(C, A), f"no replica has taken over from {A}"),
        (HEALTHY | {C: "refused"}, "have not declared it dead"),
    ],
)
def test_only_a_machine_that_the_cluster_can_do_without_may_go(seen, obstacle):
    assert [obstacle in each for each in divide(seen, {C.host}).obstacles] == [True] * bool(obstacle)


def test_a_named_machine_includes_its_dead_router():
    found = divide(telling(C, machine="m", grapevine_routers_down=f"r@{C.host}:1,s@{D.host}:1"), {"m"})
    assert ([each.address for each in found.here], list(found.dead)) == ([C], ["r"])


@pytest.mark.parametrize(
    ("seen", "successors"),
    [
        (HEALTHY, [C]),
        (telling(C, grapevine_promotable="0"), []),
        (telling(C, grapevine_last_choice="1"), []),
        (telling(C, master_link_status="down"), []),
        (telling(C, machine=A.host), []),
        (telling(A, grapevine_in_sync="n0"), []),
    ],
)
def test_only_a_fit_replica_elsewhere_takes_over(seen, successors):
    assert [each.successor.address for each in failovers_to_drain(seen.values(), A.host)] == successors


def test_a_member_that_was_lost_long_ago_is_removed_where_it_is_remembered():
    found = divide(telling(C, grapevine_members_lost="r@2001:db8::9:1,s@2001:db8::8:1"), {"2001:db8::9"})
    assert found.lost == {"r": ("2001:db8::9", 1)}
    assert [each.address for each in found.remembering("r")] == [C]


@pytest.mark.parametrize("field", ["grapevine_routers_down", "grapevine_members_lost"])
async def test_a_name_leads_to_the_rest_of_a_machine_that_is_partly_removed(field):
    seen = telling(C, grapevine_removed_from="127.0.0.1,localhost", **{field: "r@127.0.0.1:1"})
    found = divide(seen, await _names_of("localhost", seen, even_former=True))
    assert list(found.dead | found.lost) == ["r"]


@pytest.mark.parametrize("is_of_app", [False, True])
def test_an_ill_router_is_no_obstacle_on_an_applications_host(is_of_app):
    at = Address("10.0.0.9", 6379)
    seen = telling(A, grapevine_app_routers=str(at) * is_of_app)
    seen[at] = replace(HEALTHY[D], id="", address=at, role="router", info={"grapevine_disk_failure": "full"})
    assert bool(divide(seen, {C.host}).obstacles) != is_of_app
