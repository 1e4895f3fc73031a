"""What the manager deletes in Kubernetes, and in which order it scales. The API is a list of objects."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from client.call import Refused
from client.errors import Failed
from client.topology import Address
from deploy.kubernetes.retry import ApiError
from deploy.local.plan import MEMCACHED
from manage.kubernetes import pods as module
from manage.kubernetes.manifests import RESTORES, VERSION
from manage.kubernetes.pod_state import number_of
from manage.observed_group import ObservedGroup, ObservedNode
from manage.platform import PlatformStatus
from manage.settings import Kubernetes, ManagerSettings
from manage.state import AppliedConfig, Restart
from manage.steps import Scaled, Start, StepOutcome
from node.version import GRAPEVINE_VERSION
from tests.manage.pod_namespace import NAME, Namespace


@pytest.fixture
def space(tmp_path, monkeypatch):
    space = Namespace(tmp_path)
    monkeypatch.setattr(module, "Upkeep", lambda *_: space)
    monkeypatch.setattr(module, "take_detour", Mock())
    for name in ("reach_shape", "call_ok", "fill"):
        monkeypatch.setattr(module, name, space.record)
    for name in ("FORM_S", "END_S"):
        monkeypatch.setattr(module, name, 5)
    space.pods = module.Pods(
        ManagerSettings(tmp_path, "secret"), Kubernetes("caches", "image"), space, beside_pods=True
    )
    return space


async def test_scaling_in_moves_the_data_first_and_deletes_only_the_volumes_of_removed_pods(
    space, autojump_clock
):
    assert (await space.scale(2)).scaled == Scaled(2, 0, (6380, 6381), 3)
    assert space.events == ["ip0: 2 shards without replicas", "2 pods", f"delete data-{NAME}-2"]


@pytest.mark.parametrize("shards", [4, 11])
async def test_scaling_out_starts_the_pods_first_and_deletes_nothing(space, autojump_clock, shards):
    assert (await space.scale(shards, first_shards=1)).scaled.first_shards == 1
    assert space.events == [f"{shards} pods", f"ip0: {shards} shards without replicas"]
    assert space.pods.reach(Address(space.plan.pod_host(f"{NAME}-3"), 1)) == Address("ip3", 1)


async def test_no_pod_goes_while_its_slots_cannot_move(space, autojump_clock, monkeypatch):
    monkeypatch.setattr(module, "reach_shape", AsyncMock(side_effect=Failed("no majority")))
    with pytest.raises(Refused, match="no majority"):
        await space.scale(2)
    assert space.events == []


@pytest.mark.parametrize(
    ("shards", "engine", "status"),
    [(2, "redis", {"podIP": "ip"}), (3, "redis", {}), (3, MEMCACHED, {"podIP": "ip"})],
)
async def test_no_volume_goes_until_exactly_the_wanted_pods_run(
    space, autojump_clock, shards, engine, status
):
    space.stuck, space.objects["Pod", f"{NAME}-1"]["status"] = True, status
    with pytest.raises(Refused, match="nodes have a pod"):
        await space.scale(shards, engine=engine)
    assert space.events[-1] == f"{shards} pods"


async def test_memcached_clients_get_time_to_forget_a_node(space, autojump_clock, monkeypatch):
    monkeypatch.setattr(module, "HEARD_S", 100)
    await space.scale(2, engine=MEMCACHED)
    assert space.events[:3] == ["ip0: CONFIG", "ip1: CONFIG", "2 pods"]
    assert trio.current_time() > 100


@pytest.mark.parametrize("verb", ["kill", "delete"])
async def test_a_restart_ends_only_the_container_that_was_meant(space, autojump_clock, verb):
    host, number = space.plan.pod_host(f"{NAME}-1"), number_of(space.objects["Pod", f"{NAME}-1"])
    await space.pods.end(Restart(host, number + 1))
    assert space.events == []
    for _ in range(2):
        await space.pods.end(Restart(host, number, kill=verb == "kill"))
    assert space.events == [f"{verb} {NAME}-1"]
    space.get = AsyncMock(side_effect=ApiError(403, "forbidden"))
    with pytest.raises(ApiError):
        await space.pods.end(Restart(host, number))


async def test_stopping_keeps_the_volumes_and_erasing_keeps_other_groups(space, autojump_clock):
    others = {key for key in space.objects if "other" in key[1]}
    assert await space.pods.stop(space.plan) == StepOutcome("its pods have not stopped yet")
    assert space.events == [f"delete {NAME}"]
    assert await space.pods.find(space.plan) == PlatformStatus(there=False, running=True)
    space.objects = {key: item for key, item in space.objects.items() if key[0] != "Pod" or key in others}
    assert await space.pods.stop(space.plan) == StepOutcome()
    await space.pods.erase(space.plan)
    assert space.objects.keys() == others
    assert [path.name for path in space.plan.directory.parent.iterdir()] == ["other"]


async def test_a_silent_api_does_not_mean_that_a_group_is_gone(space, autojump_clock):
    space.list = AsyncMock(side_effect=Refused("silent"))
    assert await space.pods.find(space.plan) == PlatformStatus(True, True, True, troubles=("silent",))


async def test_a_group_counts_as_launched_with_our_version_and_its_data(space, autojump_clock):
    space.objects["Pod", f"{NAME}-1"]["status"] = {}
    found = await space.pods.find(replace(space.plan, port=7000))
    assert (found.there, found.launched, found.troubles) == (True, True, (f"the pod {NAME}-1 is not ready",))
    assert [str(each.address) for each in found.processes] == ["ip0:7000", "ip2:7000", "ip0:6379"]
    await space.pods.relaunch(space.plan)
    assert not (await space.pods.find(space.plan)).launched
    await space.annotate("StatefulSet", NAME, {VERSION: GRAPEVINE_VERSION, RESTORES: "yes"})
    found = await space.pods.find(space.plan)
    assert (found.launched, found.troubles[-1]) == (False, module.COMES)


async def test_a_client_that_connects_to_an_available_group_finds_its_service_routed(space, autojump_clock):
    assert not (await space.pods.find(space.plan)).troubles  # a restarted manager does not wait
    (ready,) = space.objects["Pod", f"{NAME}-0"]["status"]["conditions"]
    ready["status"] = "False"
    assert "not ready" in (await space.pods.find(space.plan)).troubles[0]
    await trio.sleep(60)
    ready["status"] = "True"
    for _ in range(2):
        assert "Services" in (await space.pods.find(space.plan)).troubles[0]
        await trio.sleep(1)
    assert not (await space.pods.find(space.plan)).troubles


async def test_only_a_group_that_waits_for_its_snapshot_is_flushed(space, autojump_clock, monkeypatch):
    monkeypatch.setattr(module, "find_source", lambda *_: "snapshot")
    observed = ObservedGroup(
        nodes={"a": ObservedNode(1, "primary", 0), "b": ObservedNode(2, "replica", 0)},
        troubles=(module.COMES,),
    )
    step = Start(space.plan, AppliedConfig(), ("file",))
    await space.pods.start(replace(step, restore=()), AsyncMock(return_value=observed))
    with pytest.raises(Refused, match="not restored yet"):
        await space.pods.start(step, AsyncMock(return_value=replace(observed, troubles=())))
    assert space.events == ["3 pods"] * 2
    await space.pods.start(step, AsyncMock(return_value=observed))
    assert space.events[3:] == ["a: FLUSHALL", "a: FUNCTION", "a: snapshot", "3 pods"]


async def test_a_snapshot_that_cannot_be_read_fails_the_creation(space, tmp_path):
    observed = ObservedGroup(nodes={"a": ObservedNode(1, "primary", 0)}, troubles=(module.COMES,))
    step = Start(space.plan, AppliedConfig(), (str(tmp_path / "gone.rdb"),))
    outcome = await space.pods.start(step, AsyncMock(return_value=observed))
    assert ("gone.rdb" in outcome.error, outcome.final) == (True, True)


async def test_pods_get_token_keys_when_these_change(space, autojump_clock):
    for users, updates in (([], 0), (["a"], 1), (["a"], 1), (["b"], 2)):
        await space.pods.renew_token_keys(space.plan, AppliedConfig(token_users=users))
        assert len(space.events) == updates


def test_free_memory_is_what_the_limit_leaves(space):
    for info, free in (
        ({"maxmemory": "9", "used_memory": "2"}, 7),
        ({"limit_maxbytes": "9", "bytes": "3"}, 6),
        ({"bytes": "3"}, 0),
        ({"maxmemory": "9"}, 9),
        ({}, 0),
    ):
        assert space.pods.memory_metrics(info) == {"FreeableMemory": free, "SwapUsage": 0}


async def test_a_long_scaling_lets_a_revocation_have_its_turn(space, autojump_clock, monkeypatch):
    async def moving(*_):
        await trio.sleep_forever()

    monkeypatch.setattr(module, "reach_shape", moving)
    with trio.fail_after(120), pytest.raises(Refused, match="still moving"):
        await space.scale(2)
    assert space.events == []
