"""The planner leads a simulated fleet to each file, through interruptions and lost hosts."""

import math
from collections import Counter
from contextlib import suppress
from dataclasses import replace
from itertools import count
from random import Random

import pytest

from client.topology import Address
from deploy.apply.facts import GOSSIP_KEY, PASSWORD, Host, Source
from deploy.apply.planner import Plan, make_plan
from deploy.apply.steps import Scale, Start, StopSource, Switch
from deploy.machines.layout import Layout
from gossip.shape import Shape
from tests.deploy.apply.fleet import BROKEN, HARMFUL, Stuck, Wish, World, files_of

HOSTS = [f"10.0.0.{number}" for number in range(1, 10)]
OLDER = "an older copy"
OVERRIDE = 7  # a value and a password that no file has


def wish_for(machines, shards=1, replicas=1, witnesses=(), apps=(), routers=1, **more):
    shape = Shape(shards, replicas)
    zones, witnesses, apps = ({host: host for host in each} for each in (machines, witnesses, apps))
    nodes = math.ceil(shape.nodes / len(zones))
    return Wish(
        Layout(zones, nodes=nodes, routers=routers, witnesses=witnesses, app_hosts=apps), shape, **more
    )


def plan_for(world, wish, *, switches=False, resets=False):
    return make_plan(wish.goal(switches=switches, resets=resets), world.look(wish))


def run(world, wish, *, switches=False, resets=False, effects_max=math.inf):
    """Returns the plan, or None after an interruption. Raises Stuck."""
    if world.is_older(wish):
        return Plan(refusals=[OLDER])
    fleet = world.look(wish)
    plan = make_plan(wish.goal(switches=switches, resets=resets), fleet)
    if not plan.refusals:
        world.begin(wish, fleet)

    effects = (effect for step in plan.steps for effect in world.effects(step, wish))
    for number, _ in enumerate(effects):
        world.check()
        if number >= effects_max:
            return None

    if any(isinstance(each, Scale) and each.forms for each in plan.steps):
        return run(world, wish, switches=switches, resets=resets, effects_max=effects_max)
    return plan


def names(plan):
    return [type(each).__name__ for each in plan.steps]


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
    numbers |= {"revision": wish.revision, "value": wish.value, "password": wish.password}
    for name in rng.sample([*numbers], 2):
        numbers[name] = rng.choice([1, 2, 3, HARMFUL] if name == "value" else [1, 2, 3])
    parts["machines"] = parts["machines"] or [*layout.zones]
    parts["witnesses"] = [each for each in parts["witnesses"] if each not in parts["machines"]]
    more = {"source_host": wish.source_host, "has_source": wish.has_source, "keys": wish.keys}
    return wish_for(**parts, **numbers, **more)


def next_keys(keys):
    """The stages of `--rotate gossip-key`."""
    if len(keys) == 1:
        return keys[0], f"{keys[0]}+"
    return keys[::-1] if keys[0] < keys[1] else keys[:1]


def assert_matches(world, wish):
    wanted = {
        each.address: files_of(each, wish) for each in wish.members if each.address.host not in world.off
    }
    folders = world.directory.folders
    here = {at: each for at, each in world.installed.items() if at.host in folders - world.off}
    assert {at: each.files for at, each in here.items()} == wanted
    assert {at: replace(each.loaded, password=wish.password) for at, each in here.items()} == wanted
    assert (world.passwords(), world.setting in (None, wish.value)) == ({wish.password}, True)
    assert {
        at for at in world.members if at.host not in world.off & wish.layout.hosts.keys()
    } == wanted.keys()
    assert (world.shape, folders) == (wish.shape, wish.layout.hosts.keys())


class Team:
    """Two workstations that take turns with one cluster. `wish`: the last file that was applied whole."""

    def __init__(self, rng, seen):
        self.rng, self.seen = rng, seen
        self.wish = wish_for(HOSTS[:3], apps=HOSTS[-1:])
        self.world = World()
        self.other = None  # the directory of the workstation that is not in use
        if rng.random() < 0.3:
            self.wish = replace(self.wish, has_source=True, source_host=rng.choice([HOSTS[-1], ""]))
            self.world.source = Source.WRITABLE

    def change_places(self):
        world = self.world
        latest = world.directory
        world.directory, self.other = self.other or latest.copy(), latest

        own = world.directory.last
        if own != latest.last:
            assert run(world, edited(own, self.rng)).refusals == [OLDER]
            self.seen["older"] += 1
            world.fetch(own)

    def give_up(self, wish, *, switches):
        """The user interrupts this file, or it fails."""
        with suppress(Stuck):
            run(self.world, wish, switches=switches, effects_max=self.rng.randrange(20))

    def apply(self, wish, *, switches):
        """Returns whether that has worked, through any number of interruptions."""
        world, rng, seen = self.world, self.rng, self.seen
        first = plan_for(world, wish, switches=switches)
        resets = any("--reset" in each for each in first.refusals)
        assert not resets or world.setting is not None or world.stored_password == OVERRIDE
        seen.update(names(plan_for(world, wish, switches=switches, resets=resets)))
        while not (plan := run(world, wish, switches=switches, resets=resets, effects_max=rng.randrange(40))):
            seen["interrupted"] += 1
            if rng.random() < 0.5:
                world.recover()

        seen.update(names(plan))
        seen["refused"] += bool(plan.refusals)
        if not plan.refusals:
            self.wish = wish
            assert plan_for(world, wish, switches=switches).steps == []
            if not plan.waiting:
                assert_matches(world, wish)
        return not plan.refusals

    def take_turn(self, *, is_settled):
        """Returns whether the hosts match the last file."""
        world, rng = self.world, self.rng
        switches = rng.random() < 0.3
        if world.shape and rng.random() < 0.5:
            self.change_places()
        if world.shape and rng.random() < 0.1:
            world.setting, world.stored_password = rng.choice(
                [(OVERRIDE, world.stored_password), (HARMFUL, world.stored_password), (None, OVERRIDE)]
            )

        wanted = edited(self.wish, rng)
        if is_settled and world.follow_mode != "following" and rng.random() < 0.3:
            wanted = replace(wanted, keys=next_keys(wanted.keys))
        elif world.shape and rng.random() < 0.2:
            world.off = {rng.choice(HOSTS[:-1])}

        if rng.random() < 0.4:
            abandoned = replace(edited(self.wish, rng), keys=wanted.keys)
            self.give_up(
                replace(abandoned, revision=BROKEN) if rng.random() < 0.3 else abandoned, switches=switches
            )

        is_settled = self.apply(wanted, switches=switches) and not world.off
        if world.directory.last:  # the secrets are in the directory, and stay there
            self.wish = replace(self.wish, keys=world.directory.last.keys)
        world.off = set()
        world.recover()
        return is_settled


@pytest.mark.parametrize("seeds", [range(20), pytest.param(range(20, 320), marks=pytest.mark.long)])
def test_any_series_of_files_workstations_and_interruptions_ends_in_the_last_file(seeds, subtests):
    seen = Counter()
    for seed in seeds:
        with subtests.test(seed=seed):
            team, is_settled = Team(Random(seed), seen), False
            for _ in range(8):
                is_settled = team.take_turn(is_settled=is_settled)
    assert len(seen.keys() - {"StopSource"}) == 18, seen  # that one needs a fault inside the switch
    assert seen["refused"] < 3 * len(seeds)


@pytest.mark.parametrize("seeds", [range(30), pytest.param(range(30, 500), marks=pytest.mark.long)])
def test_any_pair_of_edits_can_be_taken_back(seeds):
    for seed in seeds:
        rng = Random(seed)
        wish = wish_for(HOSTS[:4], shards=2, apps=HOSTS[-1:])
        world = made(wish)
        wrong = replace(edited(wish, rng), **rng.choice([{"revision": BROKEN}, {"value": HARMFUL}]))
        with suppress(Stuck):
            run(world, wrong, effects_max=rng.choice([math.inf, rng.randrange(30)]))
        assert len(world.hosts_with(BROKEN)) <= 1, seed

        refusals = run(world, wish).refusals
        if not any("votes: take it out" in each for each in refusals):  # that takes two runs
            assert not refusals, seed
            assert_matches(world, wish)


def test_a_value_changes_without_a_restart():
    world = made(wish_for(HOSTS[:3], shards=3))
    plan = run(world, wish_for(HOSTS[:3], shards=3, value=1))
    assert (str(plan.steps[3]), len(plan.steps), world.restarts) == (
        "reload 9 members: value '0' -> '1'",
        4,
        0,
    )


def test_one_host_restarts_before_the_others_get_their_files():
    world = made(wish_for(HOSTS[:2], witnesses=HOSTS[2:3]))
    plan = plan_for(world, wish_for([*HOSTS[:2], HOSTS[3]], witnesses=HOSTS[2:3], revision=1))
    assert names(plan) == ["Provision", "Restart", "Provision", "Provision", "Restart", "Provision", "Scale"]
    assert {each.host for each in plan.steps[1].addresses} == {plan.steps[0].host} == {HOSTS[0]}


@pytest.mark.parametrize(("value", "last"), [(2, ["Scale", "Reload"]), (0, ["Reload", "Scale"])])
def test_a_value_that_needs_room_waits_for_more_shards(value, last):
    world = made(wish_for(HOSTS[:3], value=1))
    assert names(plan_for(world, wish_for(HOSTS[:3], shards=2, value=value)))[-2:] == last


def test_it_still_waits_after_an_interruption_of_the_growth():
    world, wish = made(wish_for(HOSTS[:3], value=1)), wish_for(HOSTS[:3], shards=2, value=2)
    for effects_max in count():
        run(world, wish, effects_max=effects_max)
        if world.shape is None:
            break
    assert names(plan_for(world, wish)) == ["Scale", "Reload"]


def test_machines_that_came_with_a_harmful_value_can_leave_with_it():
    wish = wish_for(HOSTS[:3])
    world = made(wish_for(HOSTS[:5], value=HARMFUL))
    assert str(run(world, wish).steps[0]) == "set at once on 2 nodes: value '9' -> '0'"
    assert_matches(world, wish)


def test_a_value_that_costs_the_majority_can_be_taken_back():
    world = made(wish_for(HOSTS[:3], value=HARMFUL))

    def plan(wish):
        fleet = world.look(wish)
        fleet = replace(fleet, cluster=replace(fleet.cluster, no_majority="no majority"))
        return make_plan(wish.goal(switches=False), fleet)

    assert names(plan(wish_for(HOSTS[:3], shards=2))) == [*["Provision"] * 3, "Reload"]
    assert plan(wish_for(HOSTS[:3], shards=2, value=HARMFUL)).refusals == ["no majority"]


@pytest.mark.parametrize(
    ("override", "step"), [("setting", "ResetSettings"), ("stored_password", "SetUsers")]
)
def test_what_overrides_the_file_is_reset_only_on_request(override, step):
    wish = wish_for(HOSTS[:3])
    world = made(wish)
    setattr(world, override, OVERRIDE)

    assert "add --reset" in run(world, wish).refusals[0]
    assert names(run(world, wish, resets=True)) == [step]
    assert_matches(world, wish)


@pytest.mark.parametrize("effects_max", [0, math.inf])
def test_a_setting_that_stops_writes_is_reset_while_a_machine_leaves(effects_max):
    world, wish = made(wish_for(HOSTS[:4])), wish_for(HOSTS[:3], revision=1)
    world.setting = HARMFUL
    assert names(plan_for(world, wish, resets=True))[0] == "RelieveSettings"

    run(world, wish, resets=True, effects_max=effects_max)
    run(world, wish, resets=True)
    assert_matches(world, wish)
    assert world.setting is None


def test_a_stored_password_is_no_override_if_apply_has_set_it():
    world = made(wish_for(HOSTS[:3]))
    for password in (1, 2, 0):
        run(world, wish_for(HOSTS[:3], password=password), effects_max=0)
        assert not run(world, wish_for(HOSTS[:3], password=password)).refusals
    assert (world.passwords(), world.restarts) == ({0}, 0)


def test_the_password_of_an_abandoned_run_is_no_override():
    world = made(wish_for(HOSTS[:3]))
    run(world, wish_for(HOSTS[:3], password=1), effects_max=0)

    second = wish_for(HOSTS[:3], password=2)
    world.begin(second, world.look(second))
    assert not run(world, second).refusals
    assert_matches(world, second)


@pytest.mark.parametrize("has_crashed", [True, False], ids=["crashed", "not formed"])
def test_a_password_can_change_while_no_cluster_answers(has_crashed):
    world = World()
    run(world, wish_for(HOSTS[:3]), effects_max=math.inf if has_crashed else 6)
    if has_crashed:
        run(world, wish_for(HOSTS[:3], password=1))
        for each in world.installed.values():
            each.loaded = None

    wish = wish_for(HOSTS[:3], password=2)
    assert not run(world, wish).refusals
    assert_matches(world, wish)


def test_a_return_to_an_earlier_password_is_an_override_once_the_members_had_the_new_one():
    world, wish = made(wish_for(HOSTS[:3])), wish_for(HOSTS[:3], password=1)
    while run(world, wish).steps:
        pass

    world.stored_password = 0
    assert "add --reset" in run(world, wish).refusals[0]


@pytest.mark.parametrize("keys", [("new",), ("new", "key")])
def test_gossip_keys_that_skip_a_stage_are_refused(keys):
    world = made(wish_for(HOSTS[:3]))
    assert "could not talk to" in plan_for(world, wish_for(HOSTS[:3], keys=keys)).refusals[0]


@pytest.mark.parametrize(("secret", "is_refused"), [(GOSSIP_KEY, True), (PASSWORD, False)])
def test_the_gossip_key_does_not_rotate_while_a_host_is_off(secret, is_refused):
    wish = wish_for(HOSTS[:3], apps=HOSTS[3:4])
    world = made(wish)
    world.off = {HOSTS[3]}
    plan = make_plan(replace(wish.goal(switches=False), rotates=secret), world.look(wish))
    assert ["would miss the new key" in each for each in plan.refusals] == [True] * is_refused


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

    assert names(run(world, wish, switches=True)) == ["Provision", "Switch"]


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
    steps = names(plan(1))
    assert steps.index("Scale") < steps.index("Restart")


def test_a_stopped_cluster_starts_whole_before_an_edit_or_its_source_counts():
    wish = wish_for(HOSTS[:3])
    fleet = made(wish).look(wish)
    hosts = {
        name: replace(
            host, units=[replace(each, runs=False, answers=False, is_down=True) for each in host.units]
        )
        for name, host in fleet.hosts.items()
    }
    stopped = replace(fleet, hosts=hosts, cluster=None, source=Source.SILENT)

    (step,) = make_plan(replace(wish.goal(switches=False, resets=False), shape=Shape(1, 0)), stopped).steps
    assert step == Start(tuple((each.host, each.unit) for each in wish.members))
