"""Which router the Sentinel ports of a drop-in name, and when that changes."""

from dataclasses import replace

import pytest

from gossip.topology import MemberView
from node.config.config import Config
from router.sentinel_choice import Choice, Chooser, Offer
from router.sentinel_view import Instance, group_of_router, instance_of, news
from tests.support.views import topology_of

PATIENCE_MS = 3_000
DEAD = {"status": "dead"}
ROUTERS = {name: MemberView(name, name, 6379, 0, "router", started_ms=at) for at, name in enumerate("cba")}
OFFERS = dict.fromkeys(ROUTERS, Offer(is_drop_in=True))


def named(chooser, now_ms=0, offers=OFFERS, **changes):
    members = {name: replace(each, **changes.get(name, {})) for name, each in ROUTERS.items()}
    chooser.review(members, offers, now_ms, PATIENCE_MS)
    return chooser.choice.router


@pytest.fixture
def chooser():
    return Chooser(lambda _: False)


def test_a_silent_router_is_replaced_after_the_patience_and_for_good(chooser):
    assert named(chooser) == "c"
    assert [named(chooser, now_ms, c=DEAD) for now_ms in (0, 2_999, 3_000)] == ["c", "c", "b"]
    assert named(chooser, 9_000) == "b"


@pytest.mark.parametrize("interruption", [named, Chooser.note_cut_off])
def test_the_patience_begins_anew_after_an_answer_or_our_own_cut(chooser, interruption):
    assert named(chooser) == named(chooser, c=DEAD) == "c"
    interruption(chooser)
    assert named(chooser, 9_000, c=DEAD) == "c"


@pytest.mark.parametrize(
    "change",
    [
        {"c": DEAD},
        {"c": {"status": "left"}},
        {"c": {"promotable": False}},
        {"offers": OFFERS | {"c": Offer()}},
    ],
)
def test_a_router_that_cannot_serve_is_replaced_at_once_and_never_chosen(change):
    running, new = Chooser(lambda _: True), Chooser(lambda _: True)
    assert named(running) == "c"
    assert named(running, **change) == named(new, **change) == "b"


def test_a_new_port_adopts_the_choice_even_of_a_router_that_it_has_not_reached(chooser):
    assert named(chooser, offers={"c": OFFERS["c"]}) == "c"
    assert named(chooser, offers={"b": Offer(is_drop_in=True, choice=Choice("a", 2))}) == "a"


@pytest.mark.parametrize(("own", "other"), ["ab", "ba"])
def test_ports_that_chose_at_the_same_time_agree(chooser, own, other):
    assert named(chooser, offers={own: OFFERS[own]}) == own
    assert named(chooser, offers=OFFERS | {other: Offer(is_drop_in=True, choice=Choice(other, 1))}) == "b"


@pytest.mark.parametrize(
    ("settings", "ports"),
    [
        ("port=1", [6379, 6379]),
        ("router-own-port=9 port=1", [1, 1]),
        ("router-own-port=9 port=0 tls-port=2", [2, 2]),
        ("router-own-port=9 port=1 tls-port=2", [1, 2]),
    ],
)
def test_clients_get_the_announced_or_else_the_shared_port(settings, ports):
    config = Config.load(None, ["router-mode=proxy", "router-hide-cluster=yes", *settings.split()])
    offer = Offer.of(config, Choice("a", 3))
    assert Offer.from_info(dict(offer.info_fields())) == offer
    router = offer.for_clients(ROUTERS["a"])
    assert [instance_of(router, "ip", secure=secure).port for secure in (False, True)] == ports


def test_a_switch_reports_the_old_router_as_down():
    topology = topology_of({"s": "a"}, ())
    events = dict(news(*(group_of_router(topology, "m", Instance(each, each, 1), 1) for each in "xy")))
    assert (events["+sdown"], events["+switch-master"]) == ("master m x 1", "m x 1 y 1")
