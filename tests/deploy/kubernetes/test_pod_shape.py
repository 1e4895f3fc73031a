"""How pods that start and end change the wanted shape, and when a pod may leave the cluster."""

from __future__ import annotations

from collections import Counter
from types import SimpleNamespace

import pytest
import trio
from trio.testing import MockClock

from deploy.kubernetes import pod_rules, pod_shape
from deploy.kubernetes.fit import CHECK_INTERVAL_S, UNKNOWN_S, TooFewAnswers
from deploy.kubernetes.pod import _take_part
from deploy.kubernetes.pod_shape import (
    ASKED_S,
    BUSY_VOTES_S,
    STAY_S,
    VOTES_S,
    PodShape,
    until_nobody_is_redirected,
)
from deploy.kubernetes.retry import ApiError, with_retries
from deploy.kubernetes.stateful_set import ALLOW_EVICTION
from gossip.register import NoMajority
from gossip.shape import Shape, Wish, configured
from node.slots.shape_planner import ShapeStep, due
from tests.support.views import topology_of

TWO = Shape(2, 0)
HALVES = ((0, 8191, "s"), (8192, 16383, "t"))


def stayed_s(asks_s: float) -> float:
    """How long a pod stays whose clients ask for slots that were there during the first `asks_s` seconds."""
    errors: Counter[bytes] = Counter()

    async def ask() -> None:
        while trio.current_time() - began_s < asks_s:
            errors[b"MOVED"] += 1
            await trio.sleep(0.3)

    async def main() -> float:
        nonlocal began_s
        began_s = trio.current_time()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask)
            await until_nobody_is_redirected(errors)
            stayed = trio.current_time() - began_s
            nursery.cancel_scope.cancel()
        return stayed

    began_s = 0.0
    return trio.run(main, clock=MockClock(autojump_threshold=0))


def test_a_pod_stays_while_clients_have_to_be_sent_away() -> None:
    assert stayed_s(asks_s=0.0) <= 2 * ASKED_S
    assert 4.0 <= stayed_s(asks_s=4.0) <= 4.0 + 2 * ASKED_S


def test_a_pod_does_not_stay_for_clients_that_never_learn() -> None:
    assert stayed_s(asks_s=60.0) == STAY_S


@pytest.fixture(autouse=True)
def volume(tmp_path, monkeypatch):
    monkeypatch.setattr(Membership, "state_directory", tmp_path, raising=False)


class Membership:
    """The cluster as the member `c` sees it. `replicas`: of the StatefulSet; None if it may not be read."""

    id = "c"
    namespace = "caches"

    def __init__(self):
        self.replicas, self.majority, self.left, self.state = None, True, False, "alone"
        self.busy_until_s, self.events = 0, []
        self.settings = {"SHARDS": "2", "REPLICAS": "0", "SCALE_BY_POD_COUNT": "yes"}
        self.data_mb, self.limit, self.annotations = 0, "1000Mi", {}
        self.checks = 0
        self._changed = trio.Event()
        self._view = {"shards": {"s": "a", "t": "b"}, "ranges": HALVES, "free": "c", "version": 0}
        self.change(wish=Wish(TWO, asked=TWO))

    def change(self, **changes):
        self._view |= {**changes, "version": self._view["version"] + 1}
        self.topology = topology_of(**self._view)
        self._changed.set()
        self._changed = trio.Event()

    async def wait_changed(self, version):
        if version == self.topology.version:
            await self._changed.wait()
        return self.topology

    async def propose(self, register, change):
        await trio.sleep(0.01)
        if not self.majority:
            raise NoMajority(register, self.topology.voter_set, (), {}, unknown=False)
        wish = self.topology.wish
        self.change(wish=Wish.from_data(change(wish and wish.to_data())))

    async def leave(self):
        self.left = True

    async def get(self, path, limit_s):
        async def attempt():
            if trio.current_time() < self.busy_until_s:
                raise ApiError(429, "busy", "1")
            if self.replicas is None:
                raise ApiError(404, "not found")
            if path.endswith("/configmaps/my-settings"):
                if self.settings is None:
                    raise ApiError(403, "forbidden")
                return {"data": self.settings}
            node = {"name": "node", "envFrom": [{"configMapRef": {"name": "my-settings"}}]}
            node |= {"args": ["--memory-percent=50"], "resources": {"limits": {"memory": self.limit}}}
            template = {"spec": {"terminationGracePeriodSeconds": 3600, "containers": [node]}}
            spec = {"replicas": self.replicas, "template": template}
            return {"metadata": {"annotations": self.annotations}, "spec": spec}

        assert path.endswith(("/caches/statefulsets/my-cache", "/caches/configmaps/my-settings"))
        return await with_retries(attempt, limit_s)

    def pod(self, host="my-cache-2", asked=TWO):
        node = SimpleNamespace(
            engine=SimpleNamespace(errors_by_code={}),
            cluster=SimpleNamespace(election=self),
            persistence=SimpleNamespace(shutdown_requested=False),
        )
        return PodShape(
            node, self, host, asked, self, lambda reason, _: self.events.append(reason), self.shortage
        )

    async def shortage(self, shards, size):
        self.checks += 1
        if self.data_mb is None:
            raise TooFewAnswers("silence")
        return "too much" if self.data_mb > shards * (size.memory_bytes >> 20 or 500) else ""


@pytest.fixture
def cluster():
    return Membership()


@pytest.mark.parametrize(
    ("host", "replicas"),
    [("my-cache-2", 0), ("my-cache-0", 0), ("my-cache-2", 3), ("my-cache-1", None), ("laptop", 1)],
)
async def test_a_pod_that_comes_back_ends_at_once_and_changes_nothing(
    cluster, autojump_clock, host, replicas
):
    cluster.replicas, before = replicas, cluster.topology
    with trio.fail_after(0.001):
        await cluster.pod(host).before_end()
    assert cluster.topology is before
    assert not cluster.left


async def test_without_a_wanted_shape_no_pod_leaves(cluster, autojump_clock):
    cluster.change(wish=None)
    await cluster.pod().before_end()
    assert not cluster.left


@pytest.mark.parametrize("replicas", [2, None])
async def test_a_pod_beyond_the_last_leaves_once_clients_stop_asking(cluster, autojump_clock, replicas):
    cluster.replicas = replicas
    with trio.fail_after(5):
        await cluster.pod().before_end()
    assert (cluster.left, cluster.topology.wish) == (True, Wish(TWO, spare=("c",), asked=TWO))
    assert trio.current_time() >= ASKED_S


@pytest.mark.parametrize(
    "view",
    [
        {"voters": "abc"},
        {"shards": {"s": "a", "t": "c"}, "ranges": ((0, 16382, "s"), (16383, 16383, "t")), "free": ""},
        {"shards": {"s": "ca"}, "free": ""},
        {"shards": {"s": "ac"}, "free": "", "a": {"status": "dead"}},
    ],
    ids=["a vote", "slots", "the primary", "the last copy"],
)
async def test_a_pod_stays_while_something_depends_on_it(cluster, autojump_clock, nursery, view):
    free = {"shards": {"s": "a"}, "ranges": ((0, 16383, "s"),), "free": "c", "voters": "a", "a": {}}
    cluster.replicas = 1
    cluster.change(**free | view)
    nursery.start_soon(cluster.pod().before_end)
    await trio.sleep(3)
    assert (cluster.left, cluster.topology.wish.shape) == (False, Shape(1, 0))
    cluster.change(**free)
    await trio.sleep(3)
    assert cluster.left


async def test_a_pod_that_waits_logs_why_every_ten_seconds(cluster, autojump_clock, monkeypatch, caplog):
    caplog.set_level("INFO")
    monkeypatch.setattr(pod_rules, "due", lambda *_: ShapeStep(parts=(("c", ""),)))
    with trio.move_on_after(25):
        await cluster.pod().before_end()
    assert caplog.messages.count("cannot leave yet: 1 node to change role") == 2


@pytest.mark.parametrize(("replicas", "limit_s"), [(None, VOTES_S), (2, BUSY_VOTES_S)])
async def test_without_a_majority_a_pod_ends_and_stays_a_member(cluster, autojump_clock, replicas, limit_s):
    cluster.replicas, cluster.majority = replicas, False
    await cluster.pod().before_end()
    assert (cluster.left, trio.current_time()) == (False, limit_s)


@pytest.mark.parametrize(
    ("replicas", "state", "spare", "shards"),
    [
        (3, "following", ("c",), 3),
        (2, "alone", (), 2),
        (None, "alone", (), 2),
        (None, "following", (), 2),
        (None, "alone", ("c",), 2),
    ],
)
async def test_only_a_wanted_pod_makes_the_cluster_grow(
    cluster, autojump_clock, replicas, state, spare, shards
):
    cluster.replicas, cluster.state = replicas, state
    cluster.change(wish=Wish(TWO, spare=spare, asked=TWO))
    pod = cluster.pod()
    with trio.move_on_after(5):
        await pod.run()
    assert pod.counted.is_set()
    assert cluster.topology.wish == Wish(Shape(shards, 0), spare=("c",) if shards == 2 else (), asked=TWO)


@pytest.mark.parametrize("host", ["my-cache-1", "laptop"])
async def test_the_config_map_counts_once_all_slots_have_an_owner(cluster, autojump_clock, nursery, host):
    cluster.change(ranges=HALVES[:1])
    nursery.start_soon(cluster.pod(host, Shape(2, 1)).run)
    await trio.sleep(5)
    assert cluster.topology.wish.shape == TWO
    cluster.change(ranges=HALVES)
    await trio.sleep(5)
    assert cluster.topology.wish.shape == Shape(2, 1)
    cluster.change(wish=None)
    await trio.sleep(5)
    assert cluster.topology.wish is None


async def test_a_pod_that_leaves_does_not_offer_itself_again(cluster, autojump_clock, nursery):
    cluster.change(wish=Wish(Shape(1, 2), asked=TWO))
    cluster.replicas, pod = 2, cluster.pod()
    nursery.start_soon(pod.run)
    await trio.sleep(2)
    with trio.move_on_after(2):
        await pod.before_end()
    assert cluster.topology.wish.spare == ("c",)


@pytest.mark.parametrize(("outage_s", "leaves"), [(0.01, True), (1500, True), (9999, False)])
async def test_a_removed_pod_waits_for_a_busy_api_for_half_its_grace_period(
    cluster, autojump_clock, nursery, outage_s, leaves
):
    cluster.change(wish=Wish(Shape(3, 0), asked=TWO))
    cluster.replicas, cluster.busy_until_s, pod = 3, 50, cluster.pod()
    nursery.start_soon(pod.run)
    await trio.sleep(100)
    cluster.replicas, cluster.busy_until_s = 2, 100 + outage_s
    with trio.fail_after(1801):
        await pod.before_end()
    assert (cluster.left, cluster.events) == (leaves, ["Leaving"] * leaves)


async def test_a_pod_that_never_reached_the_api_ends_within_the_default_grace_period(cluster, autojump_clock):
    cluster.busy_until_s = 9999
    await cluster.pod("my-cache-1").before_end()
    assert (cluster.left, trio.current_time()) == (False, pytest.approx(15))


async def test_a_pod_that_returns_during_an_outage_makes_the_cluster_grow_later(cluster, autojump_clock):
    cluster.replicas, cluster.state, cluster.busy_until_s = 3, "following", 100
    with trio.move_on_after(120):
        await cluster.pod().run()
    assert cluster.topology.wish == Wish(Shape(3, 0), asked=TWO)


async def test_a_pod_that_cannot_leave_warns_every_five_minutes(cluster, autojump_clock, monkeypatch):
    monkeypatch.setattr(pod_shape, "POLL_INTERVAL_S", 10)
    cluster.change(voters="abc")
    with trio.move_on_after(700):
        await cluster.pod().before_end()
    assert cluster.events == ["Leaving", "LeaveDelayed", "LeaveDelayed"]


async def test_a_cluster_forms_although_a_founder_first_fails_to_claim_its_slots(cluster, autojump_clock):
    async def add_slots(slots):
        if cluster.state == "alone":
            cluster.state = "leading"
            cluster.change(shards={"s": "a", "t": "c"}, free="")
            raise NoMajority("slots", cluster.topology.voter_set, (), {}, unknown=False)
        cluster.change(ranges=(HALVES[0], (slots[0], slots[-1], "t")))

    cluster.change(shards={"s": "a"}, ranges=HALVES[:1], wish=None)
    node = SimpleNamespace(cluster=SimpleNamespace(election=cluster, add_slots=add_slots, replicate=None))
    with trio.move_on_after(5):
        await _take_part(node, cluster, TWO, cluster.pod())
    assert cluster.topology.ranges() == HALVES


def test_a_founder_whose_slots_went_to_another_becomes_a_replica():
    wish = Wish.from_data(configured(Shape(2, 1), 2)(None))
    topology = topology_of({"s": "ad", "t": "b", "u": "c"}, HALVES, wish=wish)
    assert due(topology, wish).parts == (("c", "b"),)


@pytest.mark.parametrize(
    ("settings", "shape", "events"),
    [
        ({"SHARDS": "2", "REPLICAS": "0"}, TWO, []),
        ({"SHARDS": "2", "REPLICAS": "0", "SCALE_BY_POD_COUNT": "yes"}, TWO, []),
        ({"SHARDS": "1", "REPLICAS": "1"}, Shape(1, 1), []),
        ({"SHARDS": "2", "REPLICAS": "1"}, Shape(2, 1), []),
        ({"SHARDS": "many"}, Shape(2, 1), []),
    ],
)
async def test_the_config_map_says_what_fewer_pods_mean(cluster, autojump_clock, settings, shape, events):
    cluster.change(shards={"s": "ac", "t": "bd"}, free="", wish=Wish(Shape(2, 1), asked=Shape(2, 1)))
    cluster.replicas, cluster.settings = 2, settings
    with trio.move_on_after(0.1):
        await cluster.pod(asked=Shape(2, 1)).before_end()
    assert (cluster.topology.wish.shape, cluster.events) == (shape, [*events, "Leaving"])


async def test_a_new_shape_needs_no_restart_and_old_arguments_do_not_undo_it(
    cluster, autojump_clock, nursery
):
    cluster.replicas = 2
    nursery.start_soon(cluster.pod("my-cache-0").run)
    await trio.sleep(5)
    cluster.settings = {"SHARDS": "1", "REPLICAS": "1"}
    await trio.sleep(5)
    assert cluster.topology.wish.shape == Shape(1, 1)
    nursery.start_soon(cluster.pod("my-cache-1").run)
    await trio.sleep(5)
    assert cluster.topology.wish.shape == Shape(1, 1)


async def test_a_pod_whose_shard_has_nowhere_to_go_stays_until_it_is_wanted_again(cluster, autojump_clock):
    cluster.change(shards={"s": "a", "t": "c"}, free="")
    cluster.replicas, cluster.settings = 1, {"SHARDS": "2", "REPLICAS": "0"}
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cluster.pod("my-cache-1").before_end)
        await trio.sleep(25)
        assert nursery.child_tasks
        cluster.replicas = 2
    assert (cluster.left, cluster.topology.wish.shape, trio.current_time() < 40) == (False, TWO, True)


@pytest.mark.parametrize(
    "step",
    [{"replicas": 1}, {"replicas": 1, "settings": {"SHARDS": "1", "REPLICAS": "0"}}, {"limit": "500Mi"}],
    ids=["kubectl scale", "fewer shards", "less memory"],
)
@pytest.mark.parametrize("answer", ["undo", "accept", "delete keys", "uninstall", "none"])
async def test_a_step_that_does_not_fit_is_announced_and_held(cluster, autojump_clock, nursery, step, answer):
    cluster.replicas, cluster.data_mb = 2, 700
    pod, ended = cluster.pod("my-cache-1"), trio.Event()

    async def end():
        await pod.before_end()
        ended.set()

    nursery.start_soon(pod.run)
    await trio.sleep(5)
    before = {name: getattr(cluster, name) for name in step}
    vars(cluster).update(step)
    nursery.start_soon(end)
    await trio.sleep(10)
    cluster.busy_until_s = 60  # an API that is out has not accepted anything
    await trio.sleep(100)
    assert (cluster.topology.wish.shape, set(cluster.events)) == (TWO, {"DataDoesNotFit"})
    assert not ended.is_set()
    assert cluster.checks <= 4  # two each by the pod's end and by its watch of the ConfigMap

    answers = {
        "undo": before,
        "accept": {"annotations": {ALLOW_EVICTION: "true"}},
        "delete keys": {"data_mb": 400},
        "uninstall": {"replicas": None},
        "none": {},
    }
    vars(cluster).update(answers[answer])
    await trio.sleep({"none": 1700, "delete keys": CHECK_INTERVAL_S + 10}.get(answer, 10))
    if "limit" in step or answer in ("undo", "uninstall"):
        assert (ended.is_set(), cluster.topology.wish.shape) == (True, TWO)
    else:
        assert ("Leaving" in cluster.events, cluster.topology.wish.shape) == (True, Shape(1, 0))


@pytest.mark.parametrize(
    ("data_mb", "limit", "waits_s"), [(2000, "1000Mi", 0), (2000, "1Gi", 0), (None, "500Mi", UNKNOWN_S)]
)
async def test_no_restart_or_repair_is_held(cluster, autojump_clock, data_mb, limit, waits_s):
    cluster.replicas, cluster.data_mb = 2, data_mb
    pod = cluster.pod("my-cache-0")
    await pod.stateful_set.stated()
    cluster.limit = limit
    await pod.before_end()
    assert (trio.current_time(), cluster.events) == (waits_s, [])
