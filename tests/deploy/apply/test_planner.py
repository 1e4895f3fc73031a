"""The planner leads a simulated fleet to each file, through interruptions and lost hosts."""

import math
from collections import Counter
from dataclasses import replace
from random import Random

import pytest

from client.topology import Address
from deploy.apply.facts import Host, Source
from deploy.apply.planner import make_plan
from deploy.apply.steps import Restart, Scale, StopSource, Switch
from deploy.machines.layout import Layout
from gossip.shape import Shape
from tests.deploy.apply.fleet import Wish, World, files_of

HOSTS = [f"10.0.0.{number}" for number in range(1, 10)]


def wish_for(machines, shards=1, replicas=1, witnesses=(), apps=(), routers=1, **more):
    shape = Shape(shards, replicas)
    zones, witnesses, apps = ({host: host for host in each} for each in (machines, witnesses, apps))
    nodes = math.ceil(shape.nodes / len(zones))
    return Wish(
        Layout(zones, nodes=nodes, routers=routers, witnesses=witnesses, app_hosts=apps), shape, **more
    )


def plan_for(world, wish, *, switches=False):
    return make_plan(wish.goal(switches=switches), world.look(wish))


def run(world, wish, *, switches=False, effects_max=math.inf):
    """Returns the plan, or None after an interruption."""
    plan = plan_for(world, wish, switches=switches)
    if not plan.refusals:
        world.folders |= wish.layout.hosts.keys()
    effects = (effect for step in plan.steps for effect in world.effects(step, wish))
    for count, _ in enumerate(effects):
        world.check()
        if count >= effects_max:
            return None

    if any(isinstance(each, Scale) and each.forms for each in plan.steps):
        return run(world, wish, switches=switches, effects_max=effects_max)
    return plan


def made(wish, **facts):
    world = World(**facts)
    assert not run(world, wish).refusals
    return world


def edited(wish, rng):
    layout = wish.layout
    parts = {"machines": [*layout.zones], "witnesses": [*layout.witnesses], "apps": [*layout.app_hosts]}
    for _ in range(rng.randrange(3)):
        host = rng.choice(HOSTS[:-1])
        parts = {name: [each for each in hosts if each != host] for name, hosts in parts.items()}
        for name in rng.choice(
            [["machines"], ["machines"], ["witnesses"], ["apps"], ["machines", "apps"], []]
        ):
            parts[name].append(host)

    numbers = {"shards": wish.shape.shards, "replicas": wish.shape.replicas, "routers": layout.routers}
    numbers |= {"revision": wish.revision}
    numbers[rng.choice([*numbers])] = rng.randint(1, 3)
    parts["machines"] = parts["machines"] or [*layout.zones]
    parts["witnesses"] = [each for each in parts["witnesses"] if each not in parts["machines"]]
    return wish_for(**parts, **numbers, source_host=wish.source_host, has_source=wish.has_source)


def assert_matches(world, wish):
    wanted = {
        each.address: files_of(each, wish) for each in wish.members if each.address.host not in world.off
    }
    running = {
        at: each.started_with for at, each in world.installed.items() if at.host in world.folders - world.off
    }
    assert running == wanted
    assert {
        at for at in world.members if at.host not in world.off & wish.layout.hosts.keys()
    } == wanted.keys()
    assert (world.shape, world.folders) == (wish.shape, wish.layout.hosts.keys())


@pytest.mark.parametrize("seeds", [range(20), pytest.param(range(20, 320), marks=pytest.mark.long)])
def test_any_series_of_files_and_interruptions_ends_in_the_last_file(seeds):
    seen = Counter()
    for seed in seeds:
        rng = Random(seed)
        wish = wish_for(HOSTS[:3], apps=HOSTS[-1:])
        world = World()
        if rng.random() < 0.3:
            wish = replace(wish, has_source=True, source_host=rng.choice([HOSTS[-1], ""]))
            world.source = Source.WRITABLE

        for _ in range(8):
            wanted = edited(wish, rng)
            switches = rng.random() < 0.3
            if world.shape and rng.random() < 0.2:
                world.off = {rng.choice(HOSTS[:-1])}
            if rng.random() < 0.3:  # the user gives this file up half way
                run(world, edited(wish, rng), switches=switches, effects_max=rng.randrange(20))
            while not (plan := run(world, wanted, switches=switches, effects_max=rng.randrange(40))):
                seen["interrupted"] += 1
                if rng.random() < 0.5:
                    world.recover()

            seen.update(type(each).__name__ for each in plan.steps)
            seen["refused"] += bool(plan.refusals)
            if not plan.refusals:
                wish = wanted
                assert plan_for(world, wish, switches=switches).steps == [], seed
                if not plan.waiting:
                    assert_matches(world, wish)
            world.off = set()
            world.recover()
    assert len(seen.keys() - {"StopSource"}) == 12, seen  # that one needs a fault inside the switch
    assert seen["refused"] < 3 * len(seeds)


def test_only_what_differs_restarts():
    world = made(wish_for(HOSTS[:3], shards=3))
    assert plan_for(world, wish_for(HOSTS[:4], shards=4)).steps[1:] == [Scale(Shape(4, 1), forms=False)]

    changed = wish_for(HOSTS[:3], shards=3, revision=1)
    while not run(world, changed, effects_max=7):
        world.recover()
    assert world.restarts == 9


def test_the_host_of_the_source_gets_its_router_only_for_the_switch():
    wish = wish_for(HOSTS[:3], apps=HOSTS[3:5], has_source=True, source_host=HOSTS[3])
    world = made(wish, source=Source.WRITABLE)
    assert (bool(world.on(HOSTS[3])), bool(world.on(HOSTS[4])), world.follow_mode) == (
        False,
        True,
        "following",
    )

    names = [type(each).__name__ for each in run(world, wish, switches=True).steps]
    assert names == ["Provision", "Switch"]


def test_a_switch_that_ends_half_way_is_finished_by_the_next_run():
    wish = wish_for(HOSTS[:3], apps=HOSTS[3:4], has_source=True, source_host=HOSTS[3])
    last_steps = set()
    for effects_max in range(6):
        world = made(wish, source=Source.WRITABLE)
        run(world, wish, switches=True, effects_max=effects_max)
        last_steps.update(run(world, wish, switches=True).steps[-1:])
        assert (world.follow_mode, world.source) == ("none", Source.SILENT)
    assert last_steps == {Switch(HOSTS[3]), StopSource(HOSTS[3])}


def test_an_applications_host_that_is_off_is_skipped():
    world = made(wish_for(HOSTS[:3], apps=HOSTS[3:4]))
    world.off = {HOSTS[3]}
    plan = run(world, wish_for(HOSTS[:3], apps=HOSTS[3:4], revision=1))
    assert (world.restarts, plan.warnings[0].partition(":")[0]) == (6, "10.0.0.4 is off, so it is skipped")


@pytest.mark.parametrize(
    ("off", "wish", "reason"),
    [
        ([2], wish_for(HOSTS[:3]), "take it out of the file"),
        ([1, 2], wish_for([HOSTS[0], *HOSTS[3:5]]), "no majority"),
        ([0, 1, 2], wish_for(HOSTS[3:6]), "may have the cluster's data"),
        ([], wish_for(HOSTS[:2]), "would cost the majority"),
        ([], wish_for(HOSTS[3:6]), "could not find the cluster"),
        ([], wish_for(HOSTS[1:4], apps=HOSTS[:1]), "10.0.0.1 votes"),
        ([], Wish(replace(wish_for(HOSTS[:3]).layout, port=7100), Shape(1, 1)), "has port 7000"),
        (
            [],
            Wish(replace(wish_for(HOSTS[:3]).layout, router_port=6380), Shape(1, 1)),
            "has router-port 6379",
        ),
    ],
)
def test_a_plan_that_cannot_work_has_no_step(off, wish, reason):
    world = made(wish_for(HOSTS[:3]))
    world.off = {HOSTS[number] for number in off}
    plan = plan_for(world, wish)
    assert (plan.steps, reason in plan.refusals[0]) == ((), True), plan


@pytest.mark.parametrize(
    ("source", "has_keys", "reason"),
    [
        (Source.SILENT, False, "cannot be copied"),
        (Source.LOCKED, True, "cannot be copied"),
        (Source.FENCED, False, "takes no writes"),
        (Source.WRITABLE, True, "both the source and the cluster"),
    ],
)
@pytest.mark.parametrize("apps_before", [[], HOSTS[3:4]], ids=["a new host", "a host with a router"])
def test_a_source_is_neither_stopped_nor_copied_in_doubt(source, has_keys, reason, apps_before):
    world = made(wish_for(HOSTS[:3], apps=apps_before))
    world.source = source
    world.has_keys = has_keys
    wish = wish_for(HOSTS[:3], apps=HOSTS[3:4], has_source=True, source_host=HOSTS[3])
    assert reason in plan_for(world, wish, switches=True).refusals[0]


def test_only_a_switch_stops_the_source_even_if_both_are_empty():
    wish = wish_for(HOSTS[:3], apps=HOSTS[2:3], has_source=True, source_host=HOSTS[2])
    fleet = replace(
        made(replace(wish, has_source=False)).look(wish), source=Source.FENCED, source_is_empty=True
    )

    assert make_plan(wish.goal(switches=True), fleet).steps == [StopSource(HOSTS[2])]
    waiting = make_plan(wish.goal(switches=False), fleet)
    assert (waiting.steps, "add --switch" in waiting.warnings[0]) == ([], True)


def test_the_source_cannot_leave_the_file_before_its_switch():
    wish = wish_for(HOSTS[:3], apps=HOSTS[3:4], has_source=True, source_host=HOSTS[3])
    world = made(wish, source=Source.WRITABLE)

    assert "put the line source back" in plan_for(world, wish_for(HOSTS[:3], apps=HOSTS[3:4])).refusals[0]


def test_a_running_host_is_not_forgotten_while_ssh_fails():
    wish = wish_for(HOSTS[:3])
    fleet = made(wish_for(HOSTS[:4])).look(wish)
    fleet.hosts[HOSTS[3]] = Host(HOSTS[3], "Permission denied")

    (refusal,) = make_plan(wish.goal(switches=False), fleet).refusals
    assert refusal == "10.0.0.4 still runs, and cannot be cleared: Permission denied"


def test_an_only_copy_gets_a_replica_before_it_restarts():
    world = made(wish_for(HOSTS[:3], replicas=0))

    def plan(replicas):
        wish = wish_for(HOSTS[:3], replicas=replicas, revision=1)
        fleet, primary = world.look(wish), Address(HOSTS[0], 7000)
        fleet.cluster.members[primary] = replace(fleet.cluster.members[primary], is_only_copy=True)
        return make_plan(wish.goal(switches=False), fleet)

    assert "would lose its data" in plan(0).refusals[0]
    assert [type(each) for each in plan(1).steps[-2:]] == [Scale, Restart]
