"""One odd pod harms only itself. The members are real, on loopback addresses; their names are made up."""

from random import Random
from types import SimpleNamespace

import pytest
import trio

from client.ports import free_port
from deploy.kubernetes import peer_search
from deploy.kubernetes.peer_search import PeerSearch
from deploy.kubernetes.pod import _leave_if_scaled_away
from gossip.service import SelfMeta, Service
from gossip.topology import SLOTS_REGISTER
from tests.gossip.village import PATIENT
from tests.support.waiting import until


class Pods:
    def __init__(self, nursery, directory):
        self._nursery, self._directory, self._port = nursery, directory, free_port()
        self.lookups, self.advised = 0, set()

    async def resolve(self, name, like):
        self.lookups += 1
        return [f"127.0.0.{int(name[5:-5]) + 2}"]

    async def start(self, number, *, founds=False):
        me = SelfMeta(f"127.0.0.{number + 2}", self._port)
        service = Service(PATIENT, me, self._directory / str(number), Random(number))
        await self._nursery.start(service.run)
        if founds:
            await service.propose(SLOTS_REGISTER, lambda _: ((0, 16_383, "s"),))
        return service

    def search(self, service, count):
        search = PeerSearch(service, ("pods", self._port), count, lambda *_: self.advised.add(service))
        self._nursery.start_soon(search.run)


@pytest.fixture
async def pods(nursery, tmp_path, monkeypatch):
    made = Pods(nursery, tmp_path)
    monkeypatch.setattr(peer_search, "resolve", made.resolve)
    return made


async def test_the_search_for_a_pod_without_a_process_slows_down(pods):
    pods.search(await pods.start(0, founds=True), 2)
    began_s = trio.current_time()
    await until(lambda: pods.lookups > 2 * 3)  # those are at 0, 0.1 and 0.3 s
    assert trio.current_time() - began_s > 0.65


async def test_only_the_pod_with_a_foreign_volume_is_blamed_and_no_new_pod_joins_it(pods):
    odd, first = await pods.start(0, founds=True), await pods.start(1, founds=True)
    second = await pods.start(2)
    await second.meet("127.0.0.3", first.bus_port)
    for service in (first, second, odd):
        pods.search(service, 4)
    await until(lambda: odd.join_error)
    new = await pods.start(3)
    pods.search(new, 4)
    await until(lambda: new.topology.slots_version)
    assert new.cluster_id == first.cluster_id
    assert pods.advised == {odd}
    assert [each.join_error for each in (first, second, new)] == [None] * 3


@pytest.mark.parametrize(("replicas", "leaves"), [(0, False), (2, True), (3, False)])
async def test_a_router_leaves_only_if_it_is_scaled_away(pods, monkeypatch, replicas, leaves):
    async def get(path, _limit_s):
        assert path.endswith("/statefulsets/cache-router")
        return {"spec": {"replicas": replicas}}

    monkeypatch.setattr("socket.gethostname", lambda: "cache-router-2")
    router = await pods.start(0)
    await _leave_if_scaled_away(router, SimpleNamespace(namespace="shop", get=get))
    assert router.core.detector.leaving is leaves
