"""A router that is told to stop while the nodes restart."""

import pytest
import trio

from deploy.kubernetes.retry import ApiError
from deploy.kubernetes.router_turn import CALM_S, RouterTurn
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
        """When a router stops that is told to at second 5."""
        turn, began_s = RouterTurn(self, StatefulSet(self, name), LIMIT_S, CALM_S), trio.current_time() + 1

        async def play():
            for at_s, state in story.items():
                await trio.sleep_until(began_s + at_s)
                self.change(*state)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(turn.run)
            nursery.start_soon(play)
            await trio.sleep_until(began_s + 5.5)
            await turn.wait()
            nursery.cancel_scope.cancel()
        return int(trio.current_time() - began_s)


@pytest.mark.parametrize(
    ("story", "with_api_s", "without_s"),
    [
        pytest.param({}, 5, 5, id="only the routers roll"),
        pytest.param(ROLLOUT, 50, 50 + CALM_S, id="rollout"),
        pytest.param(WRONG_IMAGE, 5 + LIMIT_S, LIMIT_S, id="wrong image"),
        pytest.param(ROLLBACK, 120, 120 + CALM_S, id="rollback"),
        pytest.param({0: ("b", 2, False), 9: ("", 2, False)}, 5, 9 + CALM_S, id="a deleted node"),
        pytest.param({**WRONG_IMAGE, 30: ("ab", 1, True)}, 30, 30, id="all nodes stop"),
        pytest.param({0: ("bq", 1, True)}, 5, 5, id="the only router"),
    ],
)
async def test_a_router_stops_after_the_nodes(autojump_clock, story, with_api_s, without_s):
    assert [await World().stop_s(story, name) for name in ("readable", "hidden")] == [with_api_s, without_s]


@pytest.mark.parametrize("strategy", [{"type": "OnDelete"}, {"rollingUpdate": {"partition": 1}}])
async def test_a_paused_rollout_holds_no_router(autojump_clock, strategy):
    assert await World(strategy).stop_s({0: ("", 1, True)}, "readable") == 5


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
