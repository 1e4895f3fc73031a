"""The console's buttons: when they are refused, and what they send to which member."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
import trio
import trio.lowlevel
from trio.testing import wait_all_tasks_blocked

from client.inspection.node_view import observe_all, parse_view
from client.login import Login, acting_as
from client.resp import ErrorReply
from client.topology import Address
from console import command_box
from console.actions import ActionFailed, ConfirmedAction, parameters, plan, primaries
from console.authentication import HttpRefusal
from console.cluster import ClusterPages
from console.jobs import JOBS_MAX, JobReporter, Jobs
from console.pages import RunningCluster
from console.scaling import _check_rights, plan_scale
from console.sessions import LoginSession
from node.backups.local_backup import make_kept
from node.config.redis_conf import EFFECTIVE_PARAMETERS, EVERY_PARAMETER
from tests.node.follow.clusters import start_ours
from tests.support.in_process import HANG_UP, call, start_node, start_scripted
from tests.support.views import node_views

NAME = "slowlog-max-len"
NO = ErrorReply("ERR not here")
SECRETS = {row.name for row in EVERY_PARAMETER if row.secret}
ADDRESSES = [Address("127.0.0.1", port) for port in range(1, 5)]  # for plans that connect to nobody


def members_of(views):
    return {view.address: replace(view, data_bytes=100) for view in views}


def alone(*addresses):
    return members_of(parse_view(address, {}, None, (), ()) for address in addresses)


def cluster(at=0, last_slot=8191, **changes):
    views = node_views(ADDRESSES, last_slot)
    views[at] = replace(views[at], **changes)
    return members_of(views)


async def scripted(nursery, *replies):
    remaining = iter(replies)
    return await start_scripted(nursery, lambda line: "OK" if line.startswith("HELLO") else next(remaining))


@pytest.mark.parametrize(
    ("replies", "text"),
    [
        (([NAME, "3"], NO), r"^nothing has changed: \S+ not here"),
        (([NAME, "3"], HANG_UP), "^nothing has changed"),
        ((NO,), "not here"),
        (([],), r"unexpected reply \[\]"),
    ],
)
async def test_when_one_member_refuses_a_parameter_each_keeps_its_own_value(nursery, tmp_path, replies, text):
    nodes, addresses = zip(
        *[await start_node(nursery, tmp_path, f"{NAME}={old}") for old in (1, 2)], strict=True
    )
    action = plan(
        "parameter", {"name": NAME, "value": "77"}, alone(*addresses, await scripted(nursery, *replies))
    )
    with pytest.raises(ActionFailed, match=text):
        await action.do(None)
    assert [node.config.integer(NAME) for node in nodes] == [1, 2]


async def test_a_rollback_that_fails_names_the_member(nursery):
    stuck, refusing = await scripted(nursery, [NAME, "1"], "OK", NO), await scripted(nursery, [NAME, "2"], NO)
    with pytest.raises(ActionFailed, match=f"could not be rolled back on {stuck}: {refusing}: not here"):
        await plan("parameter", {"name": NAME, "value": "77"}, alone(stuck, refusing)).do(None)


async def test_a_parameter_is_set_at_the_members_that_answer(nursery, tmp_path):
    (node, address), silent = await start_node(nursery, tmp_path), await scripted(nursery)
    for value, shown in (("60 1", "60 1"), ("", "empty")):
        action = plan("parameter", {"name": "save", "value": value}, alone(address) | {silent: "no answer"})
        assert action.text.startswith(f"save becomes {shown} on all 1 ")
        assert action.text.endswith(f"keep their value: {silent}.")
        assert await action.do(None) == f"save is {shown} on 1 members."
        assert node.config.shown()["save"] == value


async def test_the_page_lists_every_parameter_except_secrets(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path, "tls-key-file-pass=hunter2", f"{NAME}=5")
    rows = await parameters(alone(address, await scripted(nursery, NO)) | {await scripted(nursery): "silent"})
    values = {row["name"]: row["values"] for row in rows}
    assert values.keys() == {row.name for row in EFFECTIVE_PARAMETERS} - SECRETS
    assert values.keys() >= {
        "appendonly",
        "tls-port",
        "client-allow",
        "snapshot-window",
        "notify-keyspace-events",
    }
    assert values[NAME] == {"5": [str(address)]}
    assert "hunter2" not in json.dumps(rows)
    assert await parameters(alone(await scripted(nursery, [1, "a", NAME, 1, "odd"]))) == []


@pytest.mark.parametrize(
    ("name", "value"),
    [("maxmemory", ""), ("maxmemory", "gb"), ("maxmemory-clients", ""), ("client-output-buffer-limit", "")],
)
def test_a_field_without_a_number_removes_no_limit(name, value):
    with pytest.raises(ActionFailed, match=f"{name} needs a"):
        plan("parameter", {"name": name, "value": value}, {})


def test_a_dialog_says_empty_only_for_a_value_that_becomes_empty():
    assert "becomes 0 (no limit)" in plan("parameter", {"name": "maxmemory", "value": "0"}, {}).text
    for row in EFFECTIVE_PARAMETERS:
        with suppress(ActionFailed):
            plan("parameter", {"name": row.name, "value": ""}, {})
            assert row.kind.show(row.kind.parse("", row.default)) == "", row.name


def test_every_password_is_marked_secret():
    texts = {row.name for row in EVERY_PARAMETER if isinstance(row.default, str)}
    assert {name for name in texts if name.endswith(("pass", "auth", "password", "secret"))} <= SECRETS


def test_secrets_and_start_up_parameters_cannot_be_set():
    for row in EFFECTIVE_PARAMETERS:
        change = partial(plan, "parameter", {"name": row.name, "value": row.kind.show(row.default)}, {})
        if row.secret or not row.runtime:
            with pytest.raises(ActionFailed, match="is unknown" if row.secret else "cannot change"):
                change()
        else:
            assert change().text.startswith(row.name)


@pytest.mark.parametrize(
    ("name", "members", "text"),
    [
        ("failover", cluster(3, role="primary"), "is not a replica"),
        ("failover", cluster(3, link_up=False), "no link"),
        ("failover", cluster(3, loading=True), "loading"),
        ("failover", cluster() | {ADDRESSES[1]: "silent"}, "shard 2 has no primary"),
        ("rebalance", cluster(last_slot=9) | {ADDRESSES[2]: "silent"}, "do not answer"),
        ("rebalance", cluster(last_slot=9, plain=True), "cluster mode is disabled"),
        ("rebalance", cluster(), "all 2 shards are already balanced"),
        ("backup", {ADDRESSES[0]: "silent"}, "nothing to back up"),
        ("backup", cluster() | {ADDRESSES[1]: "silent"}, "keys of 127.0.0.1:2 are out of reach"),
        ("backup", cluster(1, loading=True), "keys of 127.0.0.1:2 are out of reach"),
        ("backup", alone(ADDRESSES[0]) | {ADDRESSES[1]: "silent"}, "keys of 127.0.0.1:2 are out of reach"),
    ],
)
def test_a_button_is_refused_when_the_cluster_is_not_ready(name, members, text):
    with pytest.raises(ActionFailed, match=text):
        plan(name, {"node": str(ADDRESSES[3])}, members)


async def test_a_failover_goes_to_the_chosen_replica_and_is_never_forced(nursery):
    addresses = [await scripted(nursery) for _ in range(3)]
    addresses.append(await start_scripted(nursery, lambda command: ErrorReply(f"ERR got {command}")))
    action = plan("failover", {"node": str(addresses[3])}, members_of(node_views(addresses)))
    assert f"shard 2, and {addresses[1]} its replica" in action.text
    with pytest.raises(ActionFailed, match=r"got CLUSTER FAILOVER$"):
        await action.do(None)


async def test_an_empty_primary_gets_slots_and_has_no_part_in_a_backup(monkeypatch):
    members = cluster(3, role="primary", primary_id="")
    assert primaries(members) == ADDRESSES[:2]
    assert primaries(alone(ADDRESSES[0]) | cluster(cluster=False, role="replica")) == [ADDRESSES[1]]
    assert primaries(alone(ADDRESSES[0])) == [ADDRESSES[0]]
    backup, rebalance = plan("backup", {}, members), plan("rebalance", {}, members)
    assert (backup.long, rebalance.long) == (True, True)
    assert "at most 200 " in backup.text
    assert "1 of them have none yet" in rebalance.text
    assert "none yet" not in plan("rebalance", {}, cluster(last_slot=9)).text
    monkeypatch.setattr("console.actions.move_slots", move_slots := AsyncMock())
    await rebalance.do(None)
    assert {move.target for move in move_slots.call_args.args[0]} == {"n3"}


async def test_later_jobs_push_out_neither_a_running_nor_a_failed_one(nursery):
    jobs = Jobs()
    await nursery.start(jobs.run)

    async def fail(_):
        raise ActionFailed("no room")

    async def last(_):
        await trio.sleep_forever()

    async def succeed(_):
        return "done"

    for do in (last, fail, *[succeed] * (2 * JOBS_MAX)):
        await jobs.act("backup", ConfirmedAction("", do, long=True), {"sure": True})
        await wait_all_tasks_blocked()
    assert [each["state"] for each in jobs.to_json()] == [*["done"] * (JOBS_MAX + 1), "failed", "running"]


@pytest.mark.slow
async def test_a_key_analysis_outlasts_a_hidden_tab(nursery, tmp_path, monkeypatch):
    monkeypatch.setattr("console.cluster.CACHE_IDLE_S", 0)
    (_, address), jobs, session = await start_node(nursery, tmp_path), Jobs(), LoginSession(Login(), "")
    await nursery.start(jobs.run)
    handlers = ClusterPages(RunningCluster([address]), jobs).handlers
    await handlers["survey"](session, {"db": 1})
    with pytest.raises(HttpRefusal, match="analysis of database 1"):
        await handlers["survey"](session, {"db": 2})
    assert (await handlers["state"](session, {}))["survey"]["db"] == 1


async def test_in_a_cluster_the_form_makes_a_setting(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path, "cluster-enabled=yes")
    members = await observe_all([address], 20_000)
    await plan("parameter", {"name": NAME, "value": "77"}, members).do(None)
    assert (node.service.topology.settings.values(), node.config.show(NAME)) == ({NAME: "77"}, "77")
    with pytest.raises(ActionFailed, match="each process has its own"):
        plan("parameter", {"name": "zone", "value": "a"}, members)


async def test_a_user_who_may_not_ask_its_name_does_not_scale_as_the_default_user(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path)
    await _check_rights(address)
    await call(address, "ACL SETUSER auditor on >word +acl|dryrun")
    with acting_as(Login("auditor", "word")), pytest.raises(ActionFailed, match="may not scale"):
        await _check_rights(address)


@pytest.mark.slow
async def test_scaling_without_a_launcher_takes_the_backups_off_the_surplus_nodes(
    nursery, tmp_path, monkeypatch
):
    monkeypatch.setattr("deploy.operations.scale_remote.CALM_S", 0.1)
    ours = await start_ours(nursery, tmp_path, 1, replica=True)
    primary, surplus = ours.addresses
    await make_kept([primary], "monday")
    await call(surplus, f"BACKUP ADOPT {ours.nodes[0].service.id}")
    await call(primary, "BACKUP DROP monday")

    async def scale():
        action = await plan_scale({"shards": "1", "replicas": "0"}, await observe_all(ours.addresses))
        return await action.do(JobReporter({}))

    async def holders():
        return [each for each in ours.addresses if await call(each, "BACKUP LIST")]

    await call(primary, "ACL SETUSER default -backup|adopt")
    with pytest.raises(ActionFailed, match=f"do not stop the surplus nodes yet: .*{surplus}.*NOPERM"):
        await scale()
    assert await holders() == [surplus]

    await call(primary, "ACL SETUSER default +@all")
    assert (await scale()).startswith("The cluster has 1 shard")
    assert await holders() == [primary]


@pytest.mark.slow
async def test_a_command_with_a_key_runs_once_wherever_it_is_sent(nursery, tmp_path):
    ours = await start_ours(nursery, tmp_path, 2)
    run = ClusterPages(RunningCluster([ours.address]), Jobs()).handlers["run"]
    for count, node in enumerate(("", *map(str, ours.addresses), "primaries"), 1):
        found = await run(LoginSession(Login(), ""), {"line": "INCR a", "node": node})
        assert [each["text"] for each in found["replies"]] == [f"(integer) {count}"]


@pytest.mark.slow
async def test_the_command_box_stays_in_its_database(nursery, tmp_path):
    ours = await start_ours(nursery, tmp_path, 2)
    handler = ClusterPages(RunningCluster([ours.address]), Jobs()).handlers["run"]

    async def run(db, line):
        found = await handler(LoginSession(Login(), ""), {"line": line, "db": db, "sure": True})
        return " ".join(each["text"] for each in found["replies"])

    for db in range(5):
        assert await run(db, f"RPUSH queue{db} job") == "(integer) 1"
    assert await run(0, "FLUSHDB") == await run(1, "FLUSHDB") == "OK OK"
    for db in range(5):
        for line in ("KEYS *", "SCAN 0 COUNT 20000"):
            assert re.findall(r"queue\d", await run(db, line)) == [f"queue{db}"] * (db > 1)
    for wrong in (16, -1, "one"):
        with pytest.raises(HttpRefusal):
            await run(wrong, "SET a 1")


@pytest.mark.slow
async def test_the_console_outlives_the_member_that_it_was_given(nursery, tmp_path):
    ours = await start_ours(nursery, tmp_path, 2)
    running = RunningCluster([ours.address])
    await running.observe()
    with acting_as(Login("nobody", "wrong")):
        assert list(await running.observe()) == [ours.address]
    assert await call(ours.addresses[1], "ACL LOG") == []
    ours.nodes[0].ports.close()
    assert primaries(await running.observe()) == ours.addresses[1:]


@pytest.mark.slow
async def test_the_manual_names_the_permissions_to_view_a_replication_group(nursery, tmp_path):
    page = (Path(__file__).parents[2] / "docs/operate/console.md").read_text()
    rules = page.partition("To view a cluster")[2].partition("Other views")[0].split("`")[1::2]
    ours = await start_ours(nursery, tmp_path, 1, group=True)
    assert await call(ours.address, f"ACL SETUSER viewer on >word {' '.join(rules)}") == b"OK"
    with acting_as(Login("viewer", "word")):
        assert primaries(await RunningCluster([ours.address]).observe()) == [ours.address]
    assert await call(ours.address, "ACL LOG") == []


@pytest.mark.slow
async def test_the_command_box_stops_reading_a_huge_reply(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path)
    await call(address, "SETRANGE a 999999 x")
    assert len(await command_box.ask([b"MGET", *[b"a"] * 5], address)) == 5
    assert "exceeds 16.0 MB" in (await command_box.ask([b"MGET", *[b"a"] * 20], address)).text


@pytest.mark.slow
async def test_a_script_that_returns_a_redirect_runs_once(nursery, tmp_path):
    ours = await start_ours(nursery, tmp_path, 2)
    owner = ours.addresses[1]
    body = "redis.call('incr', KEYS[1]) return {err=ARGV[1]}"
    library = f"#!lua name=l\nredis.register_function('f', function(KEYS, ARGV) {body} end)"
    digest = await command_box.ask([b"SCRIPT", b"LOAD", body.encode()], owner)
    await command_box.ask([b"FUNCTION", b"LOAD", library.encode()], owner)
    for script in ((b"EVAL", body.encode()), (b"EVALSHA", digest), (b"FCALL", b"f")):
        for address, code in zip(ours.addresses, ("MOVED", "ASK"), strict=True):
            error = f"{code} 15495 {owner}"
            reply = await command_box.ask([*script, b"1", b"a", error.encode()], address)
            assert (await call(owner, "GETDEL a"), reply.text) == (b"1", error)
