"""Which pods a router deletes. The routers are p, q and r, and a is a node. A member's host is its name."""

import itertools

import pytest

from deploy.kubernetes.lost_router_rules import SILENT_ROUNDS, ListedPod, LostRouterRules
from tests.support.views import topology_of

ROUTERS = "pqr"


def seen(dead, **changes):
    members = {
        name: {
            "kind": "router" if name in ROUTERS else "node",
            "status": "dead" if name in dead else "alive",
            **changes.get(name, {}),
        }
        for name in f"a{ROUTERS}"
    }
    return topology_of({"s": "a"}, [(0, 16383, "s")], free=ROUTERS, **members)


def play(rules, dead="q", silent="q", majority=True, listed=ROUTERS, dead_after=None, **changes):
    """One round. Returns the names of the pods to delete."""
    probed = rules.to_probe(seen(dead, **changes))
    rules.note_round({each for each in probed if each.host in silent}, has_heard_majority=majority)

    after = seen(dead if dead_after is None else dead_after, **changes)
    pods = [ListedPod(name, f"uid-{name}", name) for name in listed]
    return "".join(pod.name for pod in rules.to_delete(after, pods))


LOST = {}
STORIES = {  # the rounds of the router p, and what it deletes in the last one
    "a lost machine": ([LOST] * 3, "q"),
    "two lost machines": ([{"dead": "qr", "silent": "qr"}] * 3, "qr"),
    "a hiccup": ([LOST] * 2, ""),
    "a frozen or ended process on a living machine": ([{"silent": ""}] * 5, ""),
    "the process ends, and then its machine": ([{"silent": ""}] * 2 + [LOST] * 3, "q"),
    "one answer between silences": ([LOST, LOST, {"silent": ""}, LOST, LOST], ""),
    "only suspected": ([{"q": {"status": "suspect"}}] * 5, ""),
    "we are cut off": ([{"dead": "aqr", "silent": "aqr", "majority": False}] * 5, ""),
    "we return from a partition": ([{"majority": False}] * 5 + [LOST], ""),
    "it returns while we ask the API": ([LOST, LOST, {"dead_after": ""}], ""),
    "it has returned between two rounds": ([LOST, LOST, {"q": {"incarnation": 1}}], ""),
    "we are not in the Services": ([{"listed": "qr"}] * 5, ""),
    "we enter the Services": ([{"listed": "q"}] * 5 + [LOST], "q"),
    "another member has its address": ([{"a": {"host": "q"}}] * 5, ""),
    "a lost node": ([{"dead": "a", "silent": "a", "listed": "apqr"}] * 5, ""),
}


@pytest.mark.parametrize("story", STORIES)
def test_only_the_pod_on_a_lost_machine_is_deleted(story):
    (*earlier, last), expected = STORIES[story]
    rules = LostRouterRules("p")
    assert [play(rules, **each) for each in earlier] == [""] * len(earlier)
    assert play(rules, **last) == expected


def test_a_router_that_is_out_of_the_services_costs_nothing_until_its_next_death():
    rules = LostRouterRules("p")
    play(rules, listed="pr")
    assert not rules.to_probe(seen("q"))
    assert [each.id for each in rules.to_probe(seen("q", q={"incarnation": 1}))] == ["q"]


def test_whatever_a_router_believes_it_leaves_a_pod_in_the_services():
    groups = ["".join(each) for size in range(4) for each in itertools.combinations(ROUTERS, size)]
    for dead, silent, listed, majority in itertools.product(groups, groups, groups, (True, False)):
        rules = LostRouterRules("p")
        deleted = {name for _ in range(SILENT_ROUNDS) for name in play(rules, dead, silent, majority, listed)}

        may_act = majority and "p" in listed
        assert deleted == (set(dead) & set(silent) & set(listed) - {"p"} if may_act else set())
        assert not listed or set(listed) - deleted
