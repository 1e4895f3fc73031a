"""A backup that the nodes keep is copied whole or not at all, and outlasts the nodes that leave."""

import errno
import os
import shutil
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from client.errors import Failed
from client.inspection.node_view import observe
from client.ports import free_port
from client.topology import Address
from deploy.apply.facts import Cluster, Process
from deploy.apply.harms import harms_by_leaving
from deploy.backups import kept_backups
from deploy.backups.backup_files import find_source
from deploy.backups.hand_over import hand_over_backups, stranded_backups
from deploy.backups.kept_backups import copy, find_kept, parameter_at
from deploy.backups.verify import verify
from deploy.commands.plain_screen import PlainScreen
from deploy.machines.removal import _Removal
from deploy.machines.survey import ROUTERS_DOWN, Survey
from gossip.shape import Shape
from node.backups.kept import Inventory
from node.backups.local_backup import make_kept
from node.persistence.file_keys import MAGIC
from tests.deploy.backups.parts import Progress, contents, key_file
from tests.node.follow.clusters import run, start_ours
from tests.support.in_process import TIMEOUT_MS, call, start_node, start_scripted
from tests.support.views import node_views

NAME = "monday"


async def copying(address, target, name=NAME, keys=None, **options):
    """Why it has failed, or ''."""
    reported = Progress()
    status = await trio.to_thread.run_sync(partial(copy, address, name, target, reported, keys, **options))
    assert (status, len(reported.notes)) == (len(reported.failures), 1 - status)
    return "".join(reported.failures)


def folder_of(tmp_path, address):
    return tmp_path / str(address.port) / "backups" / NAME


async def start_keeping(nursery, tmp_path, *settings):
    _, address = await start_node(nursery, tmp_path, *settings)
    await call(address, "SET a 1")
    await make_kept([address], NAME)
    return address


async def test_only_backups_that_need_a_node_that_is_down_are_named(nursery, tmp_path):
    staying, down = addresses = (await start_ours(nursery, tmp_path, 2)).addresses
    await make_kept(addresses, NAME)
    views = [await observe(each, TIMEOUT_MS) for each in addresses]
    folders = [folder_of(tmp_path, down).parent]
    assert await stranded_backups(views[:1], []) == []
    assert await stranded_backups(views[:1], ["b"], [tmp_path / "none"]) == []
    for known in (None, folders):
        (finding,) = await stranded_backups(views[:1], ["b"], known)
        assert (finding.destroys, finding.text.endswith(f"restored: {NAME}")) == (True, True)

    await call(staying, f"BACKUP ADOPT {views[1].id}")
    assert await stranded_backups(views[:1], ["b"]) == await stranded_backups(views[:1], ["b"], folders) == []

    await call(staying, "ACL SETUSER default -backup")
    (finding,) = await stranded_backups(views[:1], ["b"])
    assert (finding.destroys, "NOPERM" in finding.text) == (True, True)


async def test_remove_asks_about_the_backups_of_a_dead_node_but_not_of_a_router(nursery, tmp_path, capsys):
    addresses = (await start_ours(nursery, tmp_path, 2)).addresses
    await make_kept(addresses, NAME)
    staying, down = await observe(addresses[0], TIMEOUT_MS), {"b": addresses[1]}
    script = PlainScreen()
    script.asks = True

    async def goes_on(view, dead, lost, agreed=()):
        found, shape = Survey([], [view], dead, lost, []), Shape(1, 0)
        return await _Removal("old", found, view, shape, shape, script, trio.Event()).propose(agreed)

    for dead, lost in ((down, {}), ({}, down)):
        assert not await goes_on(staying, dead, lost)
        said = capsys.readouterr().err
        assert (f"cannot be restored: {NAME}" in said, "add --yes" in said) == (True, True), said

    # The plan of `apply` has asked already, in the same words.
    file = SimpleNamespace(members=[], shape=Shape(1, 0))
    cluster = Cluster({down["b"]: Process("node", answers=False), addresses[0]: Process("node")}, None)
    planned = await harms_by_leaving(file, cluster, {staying.address: staying})
    assert [each.destroys for each in planned] == [True]
    assert await goes_on(staying, down, {}, planned)

    assert await goes_on(replace(staying, info={**staying.info, ROUTERS_DOWN: f"b@{down['b']}"}), down, {})
    script.asks = False  # as with --yes
    assert await goes_on(staying, down, {})


async def test_a_copy_has_every_part_also_after_its_node_has_handed_it_over(nursery, tmp_path):
    staying, leaving = addresses = (await start_ours(nursery, tmp_path, 2)).addresses
    await run(staying, "SET a 1", "SET b 1", "SET {b}c 1")
    await make_kept(addresses, NAME)
    assert await copying(staying, tmp_path / "first") == ""
    assert verify([tmp_path / "first"], None, Progress()) == 0
    parts = find_source([tmp_path / "first"]).parts
    assert [(each.path.name, each.known.keys) for each in parts] == [("shard-1.rdb", 2), ("shard-2.rdb", 1)]

    taker, giver = [await observe(each, TIMEOUT_MS) for each in addresses]
    (failure,) = await hand_over_backups([giver], [], Progress())
    assert str(leaving) in failure

    reported = Progress()
    await call(staying, "ACL SETUSER default -backup|adopt")
    await hand_over_backups([giver, giver], [taker], reported)
    assert [str(leaving) in each for each in reported.notes] == [True, True]
    assert folder_of(tmp_path, leaving).exists()

    await call(staying, "ACL SETUSER default +@all")
    await hand_over_backups([giver], [taker], Progress())
    assert not folder_of(tmp_path, leaving).exists()
    assert await copying(leaving, tmp_path / "second") == ""
    assert contents(tmp_path / "second") == contents(tmp_path / "first")

    (folder_of(tmp_path, staying) / "shard.rdb").unlink()
    for dry_run in (True, False):
        assert "is incomplete" in await copying(staying, tmp_path / "third", dry_run=dry_run)
    assert not list(tmp_path.glob("third*"))


async def test_a_part_that_has_changed_on_its_node_is_not_copied(nursery, tmp_path):
    node = await start_keeping(nursery, tmp_path)
    await call(node, "SET a 2")
    await make_kept([node], "tuesday")
    folder = folder_of(tmp_path, node)
    shutil.copy(folder.with_name("tuesday") / "shard.rdb", folder)
    assert "its checksum differs" in await copying(node, tmp_path / "copy")
    assert "there is no backup friday" in await copying(node, tmp_path / "copy", "friday")
    assert not list(tmp_path.glob("copy*"))


async def test_a_copy_replaces_only_the_remains_of_another(nursery, tmp_path, monkeypatch):
    node = await start_keeping(nursery, tmp_path)
    assert await copying(node, tmp_path / "copy", dry_run=True) == ""
    assert not list(tmp_path.glob("copy*"))

    (tmp_path / "copy.partial").mkdir()
    (tmp_path / "copy.partial/shard-7.rdb").touch()
    assert await copying(node, tmp_path / "copy") == ""
    assert sorted(os.listdir(tmp_path / "copy")) == ["manifest.json", "shard-1.rdb"]
    for dry_run in (True, False):
        assert "already exists" in await copying(node, tmp_path / "copy", dry_run=dry_run)
    assert f"cannot write {tmp_path}/copy/shard-1.rdb:" in await copying(
        node, tmp_path / "copy/shard-1.rdb/x"
    )

    monkeypatch.setattr("os.fsync", Mock(side_effect=OSError(errno.EIO, "broken")))
    assert await copying(node, tmp_path / "other") == f"cannot write {tmp_path}/other: broken"


async def test_a_copy_is_encrypted_like_its_node_unless_told_otherwise(nursery, tmp_path):
    node = await start_keeping(nursery, tmp_path, f"encryption-key-file={key_file(tmp_path / 'keys', 'a')}")
    for name, keys in (("sealed", None), ("plain", "")):
        assert await copying(node, tmp_path / name, keys=keys) == ""
        assert {each.startswith(MAGIC) for each in contents(tmp_path / name).values()} == {keys is None}


async def test_a_node_that_does_not_tell_does_not_pass_for_one_without_backups(nursery, tmp_path):
    node = await start_keeping(nursery, tmp_path)
    assert (list((await find_kept(node)).backups), await parameter_at(node, "hz")) == ([NAME], "10")
    assert await parameter_at(node, "unknown") == ""

    await call(node, "ACL SETUSER default -backup -config")
    assert await parameter_at(node, "hz") == ""
    with pytest.raises(Failed, match="cannot list the backups"):
        await find_kept(node)
    with pytest.raises(Failed):
        await find_kept(Address("127.0.0.1", free_port()))


@pytest.mark.parametrize(("backups", "refusing"), [({}, []), ({NAME: None}, ["a node refuses"])])
async def test_a_listing_names_the_silent_nodes_and_leaves_the_routers_out(monkeypatch, backups, refusing):
    node, router = node_views([Address("node", 1), Address("router", 1)])
    node, router = replace(node, routers=("silent router",)), replace(router, role="router")
    seen = {"node": node, "router": router, "silent node": "it is silent", "silent router": "so is it"}
    monkeypatch.setattr(kept_backups, "discover", AsyncMock(return_value=(node, seen)))
    monkeypatch.setattr(
        kept_backups, "take_inventory", AsyncMock(return_value=Inventory(backups, [], refusing))
    )
    assert (await find_kept(node.address)).silent == ["it is silent"]
    kept_backups.take_inventory.assert_called_once_with({"node": node.id})


@pytest.mark.parametrize("reply", [7, ["name"], ["name", 7]])
async def test_a_parameter_that_is_no_text_is_not_told(nursery, reply):
    assert await parameter_at(await start_scripted(nursery, lambda _: reply), "name") == ""


@pytest.mark.parametrize("has_primary", [True, False])
async def test_primaries_take_the_parts_if_there_are_any_and_only_what_they_name_is_dropped(
    nursery, has_primary
):
    asked = []

    async def member(name, reply, owned=()):
        address = await start_scripted(nursery, lambda line: asked.append(f"{name}: {line}") or reply)
        return Mock(id=name, address=address, owned=owned)

    leaving = [
        await member("empty", []),
        await member("old", [NAME, "manifest"]),
        await member("new", [NAME, "manifest"]),
    ]
    staying = [await member("first", [NAME], owned=has_primary), await member("second", 0)]
    await hand_over_backups(leaving, staying, reporter := Mock())
    of_old = (
        ["first: BACKUP ADOPT old", f"old: BACKUP DROP {NAME}"]
        if has_primary
        else ["second: BACKUP ADOPT old"]
    )
    assert [each for each in asked if "LIST" not in each] == [
        *of_old,
        "first: BACKUP ADOPT new",
        f"new: BACKUP DROP {NAME}",
    ]
    assert reporter.progress.call_count == 2
