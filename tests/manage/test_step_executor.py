"""What the manager's steps do to real nodes, and when a group counts as whole."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from unittest.mock import AsyncMock, create_autospec

import pytest
import trio

from client.call import Refused
from client.inspection import node_view
from client.ports import free_port
from client.tls import present_tls
from client.topology import Address
from deploy.local.access.tls_files import ca_file
from deploy.spec.plan import MEMCACHED, ClusterPlan
from manage import steps
from manage.encryption import offered
from manage.observed_group import ObservedGroup, ObservedNode
from manage.platform import Platform, PlatformStatus, Process
from manage.settings import ManagerSettings
from manage.state import AppliedConfig, Restart
from manage.step_executor import StepExecutor
from tests.manage.groups import SINGLE, Prod
from tests.support.certificates import Authority
from tests.support.in_process import TIMEOUT_MS, call, code_of, pipeline, start_node, start_scripted
from tests.support.views import node_views

ADDRESSES = [Address("127.0.0.1", port) for port in range(1, 5)]  # of hand-made views; nobody connects


@pytest.fixture
def plan(tmp_path, monkeypatch):
    patient = partial(node_view.observe_all, timeout_ms=TIMEOUT_MS)  # the machine may be busy
    monkeypatch.setattr("manage.step_executor.observe_all", patient)
    return ClusterPlan(2, 1, 7000, 0, tmp_path / "prod")


def executor_at(plan, *addresses):
    platform = create_autospec(Platform, instance=True)
    platform.find.return_value = PlatformStatus(
        True, True, bool(addresses), tuple(Process(f"h{at}", each, at) for at, each in enumerate(addresses))
    )
    platform.reach.side_effect = lambda _: addresses[0]
    platform.token_file.return_value = str(plan.directory / "keys")
    return StepExecutor(ManagerSettings(plan.directory.parent, ""), platform)


async def test_new_rules_replace_the_old_ones(nursery, tmp_path, plan):
    _, address = await start_node(nursery, tmp_path)
    executor = executor_at(plan, address)
    for users in (
        {"app": "on >old ~* &* +@all", "gone": "on >old"},
        {"app": "on >new ~a +get +publish", "gone": None},
    ):
        assert (
            await executor.perform(steps.ApplyConfig(plan, AppliedConfig(), {}, users)) == steps.StepOutcome()
        )
    replies = await pipeline(
        address, "AUTH gone old", "AUTH app old", "AUTH app new", "GET a", "GET b", "DEL a", "PUBLISH c m"
    )
    assert list(map(code_of, replies)) == ["WRONGPASS", "WRONGPASS", b"OK", None, *["NOPERM"] * 3]


async def test_parameters_reach_every_process_and_the_file(nursery, tmp_path, plan):
    nodes, addresses = zip(*[await start_node(nursery, tmp_path) for _ in range(2)], strict=True)
    executor, config = executor_at(plan, *addresses), AppliedConfig(token_users=["app"])
    assert (
        await executor.perform(steps.ApplyConfig(plan, config, {"timeout": "77"}, {})) == steps.StepOutcome()
    )
    executor.platform.configure.assert_awaited_once_with(plan, config)
    for node in nodes:
        assert (node.config.integer("timeout"), node.config.text("iam-key-file")) == (
            77,
            str(plan.directory / "keys"),
        )
    refused = await executor.perform(steps.ApplyConfig(plan, config, {"timeout": "soon"}, {}))
    assert "timeout" in refused.error
    assert not refused.final


async def test_parameters_do_not_count_as_applied_if_no_process_was_found(plan):
    outcome = await executor_at(plan).perform(steps.ApplyConfig(plan, AppliedConfig(), {"timeout": "7"}, {}))
    assert outcome == steps.StepOutcome("parameter timeout: cannot find all processes", applied=("file",))


async def test_one_failed_item_or_process_blocks_no_other(nursery, tmp_path, plan):
    node, address = await start_node(nursery, tmp_path)
    parameters, users = {"hz": "often", "timeout": "7"}, {"bad": "+nosuch", "good": "on nopass"}
    step = steps.ApplyConfig(
        plan, AppliedConfig(parameters), parameters | {"reset-in-a-newer-version": ""}, users
    )
    outcome = await executor_at(plan, address).perform(step)
    assert outcome.applied == ("file", "parameter timeout", "parameter reset-in-a-newer-version", "user good")
    assert ("parameter hz: " in outcome.error, "user bad: " in outcome.error) == (True, True)
    executor = executor_at(plan, address, Address("127.0.0.1", free_port()))
    executor.platform.configure.side_effect = Refused("the pod is too small")
    outcome = await executor.perform(
        steps.ApplyConfig(plan, AppliedConfig(), {"timeout": "8", "maxmemory": "1gb"}, {"good": None})
    )
    assert (outcome.applied, node.config.integer("timeout"), node.config.integer("maxmemory")) == (
        ("user good",),
        8,
        0,
    )


async def test_a_snapshot_is_taken_once(nursery, tmp_path, plan):
    _, address = await start_node(nursery, tmp_path)
    executor, step = executor_at(plan, address), steps.Save(plan, "last", "last")
    first = await executor.perform(step)
    assert first.saved.shard_slots == ("0-16383",)
    assert abs(first.saved.taken_s - int((await call(address, "TIME"))[0])) < 600
    await call(address, "SET later v")
    assert await executor.perform(step) == first
    assert (await executor.perform(replace(step, folder="other"))).saved.shard_bytes > first.saved.shard_bytes
    without_keys = await executor.perform(replace(step, folder="sealed", encrypts=True))
    assert (without_keys.saved, without_keys.final) == (None, True)


async def test_each_step_reaches_the_platform_and_reports_its_failure(plan):
    executor = executor_at(plan)
    for step in (
        steps.Start(plan, AppliedConfig()),
        steps.End(Restart("h0", 1)),
        steps.Relaunch(plan),
        steps.Stop(plan),
        steps.Encrypt(plan, AppliedConfig(), "required"),
        steps.Scale(plan, 1, 1, AppliedConfig()),
        steps.Erase(plan),
    ):
        method = getattr(executor.platform, type(step).__name__.lower())
        method.side_effect = [Refused("no"), OSError(28, "full", "file"), OSError(28, "full")]
        for text in ("no", "file: full", f"{plan.directory.parent}: full"):
            assert await executor.perform(step) == steps.StepOutcome(text)


async def test_a_promotion_is_never_forced(nursery, plan):
    received = []
    address = await start_scripted(nursery, lambda command: received.append(command) or ["master"])
    await executor_at(plan, address).perform(steps.Promote(address))
    assert received == ["CLUSTER FAILOVER", "ROLE"]


@pytest.mark.parametrize(
    ("at", "change", "troubles"),
    [
        (0, {"replicas_online": 0}, ("1 of 2 replicas are in sync",)),
        (0, {"writes_refused": "OOM"}, ("127.0.0.1:1 refuses writes: OOM",)),
        (2, {"writes_refused": "READONLY"}, ()),
        (3, {"role": "router"}, ("1 of 2 replicas are in sync",)),
        (3, {"loading": True}, ("unhealthy: node-4 (loading)",)),
    ],
)
async def test_a_group_is_healthy_only_with_every_replica_in_sync(plan, monkeypatch, at, change, troubles):
    views = [replace(view, pid=9) for view in node_views(ADDRESSES)]
    views[at] = replace(views[at], **change)
    monkeypatch.setattr(
        "manage.step_executor.observe_all", AsyncMock(return_value={each.address: each for each in views})
    )
    observed = await executor_at(plan, *ADDRESSES).observe(plan)
    assert (observed.troubles, observed.healthy) == (troubles, not troubles)
    assert (observed.nodes["h0"], observed.nodes["h2"]) == (
        ObservedNode(9, "primary", 0, "0-8191"),
        ObservedNode(2, "replica", 0),
    )


@pytest.mark.parametrize(
    ("change", "warnings"),
    [
        ({"data_bytes": 9, "data_bytes_max": 10}, 0),
        ({"data_bytes": 11, "data_bytes_max": 10}, 1),
        ({"info": {"evicted_keys": "1"}}, 1),
    ],
)
async def test_an_event_says_that_a_restored_snapshot_does_not_fit(plan, monkeypatch, change, warnings):
    prod = Prod(SINGLE)
    prod.ask("CreateSnapshot", SnapshotName="last")
    prod.settle()
    copy = {"ReplicationGroupId": "copy", "ReplicationGroupDescription": "", "SnapshotName": "last"}
    prod.call("CreateReplicationGroup", **copy)
    views = dict(zip(ADDRESSES, node_views(ADDRESSES), strict=True))
    views[ADDRESSES[1]] = replace(views[ADDRESSES[1]], **change)
    monkeypatch.setattr("manage.step_executor.observe_all", AsyncMock(return_value=views))
    observed = await executor_at(plan, *ADDRESSES).observe(plan)
    prod.reconciler.on_observed(prod.reconciler.state.groups["copy"], observed=observed, now_s=prod.now_s)
    messages = [each["Message"] for each in prod.call("DescribeEvents")["Events"]]
    assert "Replication group copy created" in messages
    assert sum("does not fit into the memory of copy" in each for each in messages) == warnings


async def test_memcached_nodes_need_no_cluster(nursery, tmp_path, plan):
    plan = replace(plan, engine=MEMCACHED, replicas=0)
    assert await executor_at(plan).observe(plan) == ObservedGroup(there=True, launched=True)
    assert (await executor_at(plan, (await start_node(nursery, tmp_path))[1]).observe(plan)).healthy


async def test_the_manager_falls_back_to_plain_text_only_while_a_group_changes_to_tls(
    tmp_path, plan, monkeypatch
):
    views = dict(zip(ADDRESSES, node_views(ADDRESSES), strict=True))

    async def observe_all(addresses):
        answering = ADDRESSES[:2] if present_tls() else ADDRESSES[:3]
        return {each: views[each] if each in answering else "silent" for each in addresses}

    async def secure():
        return {host: node.secure for host, node in (await executor.observe(plan)).nodes.items()}

    monkeypatch.setattr("manage.step_executor.observe_all", observe_all)
    executor, certificate = (
        executor_at(plan, *ADDRESSES),
        await trio.Path(Authority(tmp_path, "ca").file).read_bytes(),
    )
    for file in (ca_file(tmp_path), ca_file(plan.directory)):
        file.parent.mkdir(parents=True)
        file.write_bytes(certificate)
    assert await secure() == {"h0": True, "h1": True}
    offered(plan.directory).mkdir()
    assert await secure() == {"h0": True, "h1": True, "h2": False}
    assert present_tls() is not None
    await executor.perform(steps.Stop(replace(plan, directory=tmp_path / "plain")))
    assert present_tls() is None
