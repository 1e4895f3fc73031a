"""A router that is told to stop while the nodes restart, or together with the other routers."""

import pytest
import trio

from deploy.kubernetes.retry import ApiError
from deploy.kubernetes.router_turn import CALM_S, LISTED_S, RETURN_S, RouterTurn
from deploy.kubernetes.stateful_set import StatefulSet
from gossip.shape import Shape, Wish
from tests.deploy.kubernetes.loopback_pods import LoopbackPods
from tests.support.views import topology_of

LIMIT_S = 600
# By second: the members that are down, the nodes' pods of the wanted revision, and whether that is new.
WRONG_IMAGE = {0: ("b", 1, True)}
ROLLOUT = {**WRONG_IMAGE, 20: ("", 1, True), 28: ("a", 2, True), 50: ("", 2, False)}
ROLLBACK = {**WRONG_IMAGE, 100: ("b", 1, False), 105: ("b", 2, False), 120: ("", 2, False)}


class World:
    """Gossip and the Kubernetes API, for the nodes a and b and the routers q and r."""

    namespace = "caches"
    id = "r"

    def __init__(self, strategy=None):
        self._strategy, self._version, self._changed = strategy or {}, 0, trio.Event()
        self.change("", 2, False)

    def change(self, down, updated, is_new):
        members = {
            name: {
                "kind": "node" if name in "ab" else "router",
                "status": "dead" if name in down else "alive",
            }
            for name in "abqr"
        }
        self._version += 1
        cluster = {"free": "qr", "voters": "aqr", "wish": Wish(Shape(1, 1)), "version": self._version}
        self.topology = topology_of({"s": "ab"}, [(0, 16383, "s")], **cluster, **members)
        self._status = {
            "observedGeneration": 1,
            "updatedReplicas": updated,
            "readyReplicas": len(set("ab") - set(down)),
            "currentRevision": "old",
            "updateRevision": "new" if is_new else "old",
        }
        self._changed.set()
        self._changed = trio.Event()

    async def wait_changed(self, _version):
        await self._changed.wait()
        return self.topology

    async def get(self, path, _limit_s):
        if not path.endswith("/readable"):
            raise ApiError(403, "forbidden")
        spec = {"replicas": 2, "updateStrategy": self._strategy}
        return {"metadata": {"generation": 1}, "spec": spec, "status": self._status}

    async def stop_s(self, story, name):
        """When a router begins to stop that is told to at second 5."""

        async def all_serve(routers):
            return {each.id: "serving" for each in routers}

        nodes, routers = StatefulSet(self, name), StatefulSet(self, name)
        turn = RouterTurn(self, nodes, routers, LIMIT_S, CALM_S, lambda: True, all_serve)
        began_s = trio.current_time() + RETURN_S + 1

        async def play():
            for at_s, state in story.items():
                await trio.sleep_until(began_s + at_s)
                self.change(*state)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(turn.run)
            nursery.start_soon(play)
            await trio.sleep_until(began_s + 5.5)
            unready_s = []
            await turn.wait(0, lambda _: unready_s.append(trio.current_time()))
            nursery.cancel_scope.cancel()
        return int(min([*unready_s, trio.current_time()]) - began_s)


@pytest.mark.parametrize(
    ("story", "with_api_s", "without_s"),
    [
        pytest.param({}, 5, 5, id="only the routers roll"),
        pytest.param(ROLLOUT, 50, 50 + CALM_S, id="rollout"),
        pytest.param(WRONG_IMAGE, 5 + LIMIT_S, LIMIT_S, id="wrong image"),
        pytest.param(ROLLBACK, 120, 120 + CALM_S, id="rollback"),
        pytest.param({0: ("b", 2, False), 9: ("", 2, False)}, 5, 9 + CALM_S, id="a deleted node"),
        pytest.param({**WRONG_IMAGE, 30: ("ab", 1, True)}, 30, 30, id="all nodes stop"),
        pytest.param({-RETURN_S: ("bq", 1, True)}, 5, 5, id="the only router"),
        pytest.param({0: ("q", 2, False), 30: ("", 2, False)}, 30, 30, id="the other router is replaced"),
        pytest.param({0: ("q", 2, False)}, RETURN_S, RETURN_S, id="the other router stays away"),
    ],
)
async def test_a_router_stops_after_the_nodes(autojump_clock, story, with_api_s, without_s):
    assert [await World().stop_s(story, name) for name in ("readable", "hidden")] == [with_api_s, without_s]


@pytest.mark.parametrize("strategy", [{"type": "OnDelete"}, {"rollingUpdate": {"partition": 1}}])
async def test_a_paused_rollout_holds_no_router(autojump_clock, strategy):
    assert await World(strategy).stop_s({0: ("", 1, True)}, "readable") == 5


class Routers:
    """Three routers whose pods return RESTART_S after their end, with one node. A question takes a while."""

    RESTART_S = 7

    def __init__(self):
        self.turns, self.unready_s, self._version, self._changed = {}, {}, 0, trio.Event()
        self._publish()

    def _publish(self):
        members = {
            name: {"kind": "router", "status": "alive" if name in self.turns else "dead"} for name in "pqr"
        }
        self._version += 1
        cluster = {"free": "pqr", "voters": "a", "version": self._version}
        self.topology = topology_of({"s": "a"}, [(0, 16383, "s")], **cluster, **members)
        self._changed.set()
        self._changed = trio.Event()

    async def wait_changed(self, _version):
        await self._changed.wait()
        return self.topology

    async def _ask(self, routers):
        await trio.sleep(0.01)
        stages = {each.id: self.turns[each.id].stage for each in routers if each.id in self.turns}
        await trio.sleep(0.01)
        return stages

    def start(self, name, nursery):
        world, unreadable = self, StatefulSet(None, "")

        class Member:
            id, wait_changed = name, world.wait_changed
            topology = property(lambda _: world.topology)

        self.turns[name] = RouterTurn(
            Member(), unreadable, unreadable, LIMIT_S, CALM_S, lambda: True, self._ask
        )
        self._publish()
        nursery.start_soon(self.turns[name].run)

    async def replace(self, name, at_s, nursery):
        await trio.sleep_until(at_s)
        await self.turns[name].wait(0, lambda _: self.unready_s.update({name: trio.current_time()}))
        del self.turns[name]
        assert trio.current_time() == pytest.approx(self.unready_s[name] + LISTED_S)
        self._publish()
        await trio.sleep(self.RESTART_S)
        self.start(name, nursery)


@pytest.mark.parametrize("gaps_s", [(0, 0, 0), (0, 0.005, 0.015), (0.015, 0.005, 0), (0, 0.5, 3), (3, 0, 0)])
async def test_of_routers_that_are_deleted_together_one_stays_until_a_new_one_is_listed(
    autojump_clock, gaps_s
):
    routers, deleted_s = Routers(), trio.current_time() + 2 * LISTED_S
    async with trio.open_nursery() as nursery:
        for name, gap_s in zip("pqr", gaps_s, strict=True):
            routers.start(name, nursery)
            nursery.start_soon(routers.replace, name, deleted_s + gap_s, nursery)
        await trio.sleep(LIMIT_S)
        nursery.cancel_scope.cancel()

    first_s, second_s, last_s = sorted(routers.unready_s.values())
    assert second_s < deleted_s + 5
    assert 0 <= last_s - (first_s + Routers.RESTART_S + 2 * LISTED_S) < 2


@pytest.mark.extended
def test_real_routers_that_are_told_to_stop_together_leave_in_turn(tmp_path):
    with LoopbackPods(tmp_path, 1, "router-mode=proxy") as pods:
        for number, kind in enumerate(("node", "node", "router", "router")):
            pods.start(number, kind=kind)
        pods.wait(lambda: pods.call(2, "SET", "key", "value") and pods.call(3, "GET", "key"), "a write")
        pods.wait(lambda: all(pods.page(number, "readyz") for number in range(4)), "all are ready")

        for number in (2, 3):
            pods.processes[number].terminate()
        (gone,) = pods.wait(
            lambda: [each for each in (2, 3) if not pods.page(each, "readyz")], "one is unready"
        )
        stays = 5 - gone
        assert pods.call(gone, "GET", "key") == b"value"
        pods.wait(lambda: pods.processes[gone].poll() == 0, "its stop")
        pods.start(gone, kind="router")
        pods.wait(lambda: pods.page(gone, "readyz"), "the new router")
        assert pods.call(stays, "GET", "key") == b"value"
        pods.wait(lambda: pods.processes[stays].poll() == 0, "the second stop")
        assert pods.call(gone, "GET", "key") == b"value"


@pytest.mark.extended
def test_a_router_serves_while_a_node_stays_away_and_stops_with_the_cluster(tmp_path):
    with LoopbackPods(tmp_path, 1, "router-mode=proxy") as pods:
        for number, kind in enumerate(("node", "node", "router", "router")):
            pods.start(number, kind=kind)
        pods.wait(lambda: all(pods.page(number, "readyz") for number in range(4)), "all are ready")
        pods.wait(lambda: pods.call(3, "SET", "key", "value"), "a write")

        def flags():
            return [line.split()[2] for line in pods.call(3, "GRAPEVINE", "CLUSTER", "NODES").splitlines()]

        pods.wait(lambda: pods.call(0, "CLUSTER INFO").get("cluster_shape_shards"), "the shape")
        pods.processes[1].terminate()  # its next image is mistyped
        pods.wait(lambda: any(each.endswith(b"fail") for each in flags()), "the router sees the stop")
        pods.processes[3].terminate()
        pods.wait(lambda: "the nodes restart first" in pods.log(), "the router waits")
        assert pods.wait(lambda: pods.call(3, "GET", "key"), "the key") == b"value"
        pods.wait(lambda: pods.page(3, "readyz"), "it is still ready")
        pods.kill(0)
        pods.wait(lambda: pods.processes[3].poll() == 0, "the router stops")
