"""`grapevine backup` succeeds only with a whole backup, replaces nothing, and encrypts as the nodes do."""

import errno
import os
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from client.errors import Failed, NotYet
from client.ports import free_port
from client.topology import Address
from deploy.backups import backup as module
from deploy.backups import nodes_key, single_file
from deploy.backups.backup import Members, backup, describe_save, find_primaries
from deploy.backups.backup_files import files_with, find_source
from deploy.backups.nodes_key import find_key_file, find_key_file_if_here
from deploy.backups.single_file import claimed
from deploy.backups.verify import verify
from node.backups.primaries import close_all
from node.persistence.file_keys import MAGIC
from node.snapshots.disk import Files
from tests.deploy.backups.parts import Progress, contents, key_file
from tests.node.follow.clusters import run, start_ours
from tests.support.in_process import call, start_node
from tests.support.views import node_views

in_thread = trio.to_thread.run_sync
both_forms = pytest.mark.parametrize("name", ["backup", "backup.rdb"])


@pytest.fixture
async def node(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path)
    await call(address, "MSET a secret b secret")
    return address


@pytest.fixture
def out(tmp_path):
    return tmp_path / "out"


def nobody():
    return Address("127.0.0.1", free_port())


async def outcome(command, address, path, *more):
    """The exit status, and all that was said."""
    reported = Progress()
    status = await in_thread(command, address, path, reported, *more)
    assert status == len(reported.failures)
    return status, "\n".join([*reported.failures, *reported.notes])


@both_forms
async def test_a_backup_appears_whole_and_is_never_written_over(node, out, name):
    status, said = await outcome(backup, node, out / name)
    assert (status, said.startswith(f"{out / name}: 2 keys"), "\n" in said) == (0, True, False)
    assert (os.listdir(out), (out / name).is_file()) == ([name], name.endswith(".rdb"))
    assert verify([out / name], None, Progress()) == 0

    before = contents(out)
    await call(node, "FLUSHALL")
    status, said = await outcome(backup, node, out / name)
    assert (status, "already exists" in said, contents(out)) == (1, True, before)


@pytest.mark.parametrize(("name", "culprit"), [("backup", "its-name"), ("backup.rdb", None)])
async def test_a_backup_that_the_disk_does_not_take_leaves_nothing(node, out, monkeypatch, name, culprit):
    monkeypatch.setattr(Files, "sync", Mock(side_effect=OSError(errno.EIO, "broken", culprit)))
    status, said = await outcome(backup, node, out / name)
    assert (status, os.listdir(out)) == (1, [])
    assert said.startswith(f"cannot write {culprit or out / name}: broken")


async def test_the_progress_of_a_file_follows_its_keys(node, out, monkeypatch):
    monkeypatch.setattr("node.backups.redis_file.HEAD_STEP_BYTES", 1)
    await in_thread(backup, node, out / "backup.rdb", reported := Progress())
    assert reported.parts[0] < reported.parts[-1] == 1
    await call(node, "FLUSHALL")
    assert (await outcome(backup, node, out / "empty.rdb"))[0] == 0


async def test_a_directory_is_a_directory_by_any_name(node, out):
    (out / "backup.rdb").mkdir(parents=True)
    assert (await outcome(backup, node, out / "backup.rdb"))[0] == 0
    assert find_source([out / "backup.rdb"]).manifest.keys == 2


async def test_a_file_that_appears_meanwhile_is_not_replaced(node, out, monkeypatch):
    async def merge(*arguments):
        await real(*arguments)
        (out / "backup.rdb").write_text("another's")

    real = single_file.merge
    monkeypatch.setattr(single_file, "merge", merge)
    assert (await outcome(backup, node, out / "backup.rdb"))[0] == 1
    assert contents(out) == {"backup.rdb": b"another's"}


def test_one_backup_at_a_time_claims_a_name_that_is_free(out):
    with claimed(out / "a.rdb", Files()), claimed(out / "b.rdb", Files()):
        with pytest.raises(Failed, match="another backup"), claimed(out / "a.rdb", Files()):
            pass
        (out / "b.rdb.grapevine-lock").unlink()
    (out / "a.rdb").symlink_to("nowhere")
    with pytest.raises(Failed, match="already exists"), claimed(out / "a.rdb", Files()):
        pass
    assert os.listdir(out) == ["a.rdb"]


async def test_a_file_names_the_keys_that_it_lacks(node, out, monkeypatch):
    monkeypatch.setattr(single_file, "describe_left_out", lambda _: "the file lacks 1 key")
    assert (await outcome(backup, node, out / "backup.rdb"))[1].startswith("warning: the file lacks 1 key\n")


async def test_a_dry_run_refuses_what_the_backup_would_and_writes_nothing(node, out, tmp_path):
    assert await outcome(describe_save, node, out) == (0, f"would save 2 keys of 1 shards to {out}")
    assert (await outcome(describe_save, node, tmp_path))[0] == 1
    assert (await outcome(describe_save, nobody(), out))[0] == 1
    assert not out.exists()


# ---- encryption


@both_forms
async def test_a_backup_is_encrypted_like_its_node_unless_told_otherwise(nursery, tmp_path, out, name):
    keys = key_file(tmp_path / "keys", "a")
    _, node = await start_node(nursery, tmp_path, f"encryption-key-file={keys}")
    await call(node, "SET a secret")

    assert "encrypted with" in (await outcome(backup, node, out / name))[1]
    assert all(each.startswith(MAGIC) for each in contents(out).values())
    assert [verify([out / name], None, Progress(), each) for each in (keys, "")] == [0, 1]

    assert "encrypted" not in (await outcome(backup, node, out / f"plain-{name}", ""))[1].replace(
        str(out), ""
    )
    assert verify([out / f"plain-{name}"], None, Progress()) == 0


async def test_only_a_file_that_encrypts_and_has_the_nodes_key_is_theirs(nursery, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    path = key_file(tmp_path / "keys", "a")
    _, node = await start_node(nursery, tmp_path, "encryption-key-file=keys")
    for keys in (["a"], ["b", "none", "a"]):
        key_file(tmp_path / "keys", *keys)
        assert await in_thread(find_key_file_if_here, node) == path

    for keys in (["b"], ["none", "a"], ["nonsense"]):
        key_file(tmp_path / "keys", *keys)
        with pytest.raises(Failed, match="not on this machine"):
            await in_thread(find_key_file, node)

    key_file(tmp_path / "keys", "a")
    await call(node, "ACL SETUSER default -config")
    assert (await outcome(backup, node, tmp_path / "out"))[0] == 1
    assert await in_thread(find_key_file_if_here, node) == ""


@pytest.mark.parametrize("reply", [[], [b"name"], [b"name", None], 7])
async def test_a_member_that_is_silent_or_names_no_file_does_not_pass_for_plain(monkeypatch, reply):
    view = replace(node_views([nobody(), nobody()])[0], files_key="0123abcd")
    monkeypatch.setattr(nodes_key, "discover", AsyncMock(return_value=(view, {1: "silent", 2: view})))
    monkeypatch.setattr(nodes_key, "call_ok", AsyncMock(return_value=reply))
    with pytest.raises(Failed, match="with key 0123abcd"):
        await in_thread(find_key_file, view.address)


def test_a_node_that_does_not_answer_does_not_pass_for_one_without_a_key():
    with pytest.raises(Failed):
        find_key_file(nobody())


def test_a_missing_key_file_does_not_make_a_backup_plain(tmp_path):
    with pytest.raises(Failed, match="cannot be read"):
        files_with(str(tmp_path / "keys"))


# ---- finding the primaries


async def primaries_of(members):
    primaries = await find_primaries(members)
    close_all(primaries)
    return [each.address for each in primaries]


async def test_a_backup_has_all_shards_of_the_cluster_at_which_it_began(nursery, tmp_path, out):
    ours = await start_ours(nursery, tmp_path, 2)
    await run(ours.address, "SET a 1", "SET b 1", "SET {b}c 1")
    assert "3 keys of 2 shards" in (await outcome(backup, ours.addresses[1], out))[1]
    assert [each.keys for each in find_source([out]).manifest.shards] == [2, 1]

    members = Members(ours.addresses[1])
    assert await primaries_of(members) == ours.addresses
    assert members.known == ours.addresses[::-1]
    members.known[0] = nobody()
    assert await primaries_of(members) == ours.addresses

    members.known = [(await start_ours(nursery, tmp_path, 1)).address]
    with pytest.raises(NotYet, match="another cluster"):
        await primaries_of(members)


@pytest.mark.parametrize(("others", "error"), [(0, Failed), (1, NotYet)])
async def test_silence_is_waited_out_only_after_the_cluster_has_answered(others, error):
    members = Members(named := nobody())
    members.learn(nobody() for _ in range(others))
    with pytest.raises(Failed, match=str(named)) as caught:
        await find_primaries(members)
    assert caught.type is error


async def test_a_cluster_without_slots_has_no_backup(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path, "cluster-enabled=yes")
    with pytest.raises(Failed, match="no slots yet"):
        await find_primaries(Members(address))


async def test_only_an_owners_backup_may_be_one_of_survivors(node, out, monkeypatch):
    async def begin_salvage(*_):
        raise Failed("asked for survivors")

    monkeypatch.setattr(module, "begin_salvage", begin_salvage)
    for name in ("backup", "backup.rdb"):
        assert await outcome(backup, node, out / name) == (1, "asked for survivors")
    assert (await module.save(node, out / "automatic", Progress())).keys == 2
