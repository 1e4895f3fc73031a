"""The short run of the sweep of growth: no command makes more Python calls beside a crowd, or with more data.

`grapevine bench growth` also sees compiled code, by its processor time.
"""

import math
from contextlib import ExitStack, suppress

import pytest

from bench import growth
from bench.growth import REST, Case, Growth, Meter
from bench.harness import sites
from bench.harness.client import CommandRefused
from bench.harness.python_calls import PythonCalls
from bench.harness.sites import Site

COUNT = 80  # of each thing; far above the 33 calls of one more turn, which a slow command may cause
NOISE_CALLS = COUNT * 3 // 4  # a walk makes at least one call for each
NOISE_SHARE = 0.1
TRIES = 20  # on a busy machine, periodic work falls into most of them
ONLY_STAND_ALONE = {"move", "swapdb"}
WALKS = ["client|list", "pubsub|channels"]  # as in Redis
UNCOUNTED = (
    # They wait for a vote, so their counts include the periodic work of a time that varies.
    *("acl|setuser", "acl|deluser", "config|set", "ft.", "namespace|set"),
    # Their replies grow with what has run, and with how long that took.
    *("auditlog|get", "commandlog|get", "latency|", "slowlog|get"),
    "flush",  # it would delete the data
)


def costs_of(case: Case, meter: Meter, site: Site) -> list[float]:
    [costs] = case.measure(meter, (site,))
    return costs


def least_costs_of(case: Case, meter: Meter, site: Site) -> list[float]:
    """The first INFO costs more, and so does one that renews a primary's whole report."""
    tries = [costs_of(case, meter, site) for _ in range(growth.TRIES if case.name == "info" else 1)]
    return [min(each) for each in zip(*tries, strict=True)]


def grows(case: Case, meter: Meter, site: Site, before: list[float]) -> bool:
    scale = growth.REST_S * 100 if case.name == REST else 1
    least = [math.inf] * len(before)
    for _ in range(TRIES):
        least = list(map(min, least, costs_of(case, meter, site), strict=False))
        pairs = zip(before, least, strict=True)
        if not any(Growth("", *each).exceeds(1 + NOISE_SHARE, NOISE_CALLS / scale) for each in pairs):
            return False
    return True


@pytest.mark.slow
def test_every_command_has_a_request_and_none_grows(tmp_path):
    counter = PythonCalls(tmp_path / "calls")
    meter, cases = Meter(counter.of, NOISE_CALLS, calls=1), growth.cases()
    with ExitStack() as stack:
        with counter.hooked():
            shard, proxy, _ = stack.enter_context(sites.cluster(1, tmp_path))

        # The proxy answers some commands itself, so a node must be asked for those too.
        growth.prepare(proxy)
        before = {}
        for case in cases:
            is_forwarded = case.spec is not None and case.spec.key_specs
            for site in (
                (proxy,) if is_forwarded or case.name.startswith((REST, *UNCOUNTED)) else (proxy, shard)
            ):
                with suppress(CommandRefused):
                    before[case, site] = least_costs_of(case, meter, site)
        assert {each.name for each in cases} - {case.name for case, _ in before} == ONLY_STAND_ALONE

        growth.prepare(proxy)
        for kind in sites.CROWDS:
            stack.enter_context(sites.crowd(kind, proxy, COUNT))
        stack.enter_context(sites.keys_elsewhere(proxy, 100 * COUNT))
        grown = {
            case.name
            for (case, site), costs in before.items()
            if not case.name.startswith(UNCOUNTED) and grows(case, meter, site, costs)
        }

    assert sorted(grown) == WALKS


@pytest.mark.parametrize(
    ("name", "thing", "ours", "theirs", "is_allowed"),
    [
        ("info", "blocked", 50, 10, False),
        ("keys", "keys", 100, 100, True),
        ("keys", "keys", 1_000, 100, False),  # worse than linear
        ("tag", "keys", 100, None, False),
        ("dbsize", "shards", 100, 10, True),
        ("get", "shards", 100, 10, False),
        (REST, "idle", 30, 20, True),
        (REST, "idle", 100, 20, False),
    ],
)
def test_what_may_grow_from_a_cost_of_ten(name, thing, ours, theirs, is_allowed):
    [case] = (each for each in growth.cases() if each.name == name)
    proxy = Site("the proxy", port=1, pid=1, door=1, node_pids=(2,))
    peer = theirs and Growth("node", 10, theirs)
    assert growth.may_grow(case, thing, proxy, Growth("router", 10, ours), peer) == is_allowed


@pytest.mark.parametrize("name", ["psubscribe", "ssubscribe"])
@pytest.mark.parametrize("node_pids", [(), (2,)])
def test_a_subscription_may_grow_with_the_shards_only_at_the_proxy(name, node_pids):
    [case] = (each for each in growth.cases() if each.name == name)
    site = Site("", port=1, pid=1, door=1, node_pids=node_pids)
    assert growth.may_grow(case, "shards", site, Growth("", 10, 100), Growth("", 10, 10)) == bool(node_pids)
