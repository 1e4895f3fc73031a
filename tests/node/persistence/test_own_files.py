"""Stand-alone nodes that share a `dir`, and who may read the files that they write."""

import json
import os
import stat

import pytest

from client.ports import free_port
from client.resp import ErrorReply
from gossip.state import AlreadyRunning, StateDirectory
from node.config.config import Config, StartError
from node.config.own_paths import own_path
from node.persistence.file_locks import FileLocks
from tests.support.in_process import call, start_node
from tests.support.waiting import until


def config_of(directory, *settings):
    return Config.load(None, [f"dir={directory}", *settings])


def locks(directory, *settings):
    return FileLocks(config_of(directory, *settings)).held()


async def stop(node):
    node.stop()
    await until(lambda: not node.persistence.locks._descriptors)


@pytest.mark.parametrize(
    ("second", "remedy"),
    [([], "another dbfilename"), (["dbfilename=b.rdb", "appendonly=yes"], "another appenddirname")],
)
def test_files_that_are_in_use_are_refused(tmp_path, second, remedy):
    refusal = pytest.raises(StartError, match=f"process {os.getpid()}.*{remedy}")
    with locks(tmp_path, "appendonly=yes"), refusal, locks(tmp_path, *second):
        pass
    with locks(tmp_path, *second):
        pass


@pytest.mark.parametrize("own", ["appenddirname=b", "appendfilename=b.aof", "appendonly=no"])
def test_other_files_are_free(tmp_path, own):
    with locks(tmp_path, "appendonly=yes"), locks(tmp_path, "dbfilename=b.rdb", "appendonly=yes", own):
        pass


def test_a_member_has_its_directory_alone(tmp_path):
    with locks(tmp_path, "dbfilename=b.rdb"), pytest.raises(AlreadyRunning):
        StateDirectory(tmp_path)
    with (
        StateDirectory(tmp_path),
        pytest.raises(StartError, match="another dir"),
        locks(tmp_path, "dbfilename=b.rdb"),
    ):
        pass


@pytest.mark.parametrize(
    ("present", "is_ours"),
    [
        ([], True),
        (["b.rdb", "dump.rdb"], True),
        (["dump.rdb"], False),
        (["b.rdb", "grapevine-dump.rdb.lock"], False),
    ],
)
def test_the_plain_names_of_an_earlier_release_go_to_the_node_that_wrote_them(tmp_path, present, is_ours):
    names = ["namespaces.json", "replicaof.json", "backups/monday/manifest.json"]
    (tmp_path / "backups/monday").mkdir(parents=True)
    for name in (*present, *names):
        (tmp_path / name).touch()

    with locks(tmp_path, "dbfilename=b.rdb"):
        for name in names:
            assert (tmp_path / f"b.rdb.{name}").exists() == is_ours != (tmp_path / name).exists()


def test_the_owners_own_backups_stay(tmp_path):
    (tmp_path / "backups").mkdir()
    with locks(tmp_path, "dbfilename=b.rdb"):
        assert (tmp_path / "backups").exists()


def test_a_member_keeps_the_plain_names(tmp_path):
    config = config_of(tmp_path, "dbfilename=b.rdb", "cluster-enabled=yes")
    assert own_path(config, "backups") == tmp_path / "backups"


async def test_each_instance_keeps_its_own_data_and_namespaces(nursery, tmp_path):
    names = ("dump.rdb", "b.rdb", "c.rdb")
    for is_restart in (False, True):
        started = [await start_node(nursery, tmp_path, f"dir={tmp_path}", f"dbfilename={n}") for n in names]
        for name, (node, address) in zip(names, started, strict=True):
            await node.loaded.wait()
            if not is_restart:
                assert await call(address, f"NAMESPACE SET {name[0]} PREFIX {name[0]}:") == b"OK"
                await call(address, f"SET file {name}")
            assert await call(address, "GET file") == name.encode()
            assert list(node.namespaces.catalog.changes) == [name[0]]
        for node, _ in started:
            await stop(node)


async def test_a_node_leaves_its_neighbours_files_alone(nursery, tmp_path):
    await start_node(nursery, tmp_path, f"dir={tmp_path}", "appendonly=yes")
    note = {"command_line": f"127.0.0.1 {free_port()}", "replicaof": ""}
    (tmp_path / "replicaof.json").write_text(json.dumps(note))
    (tmp_path / "sync-7.rdb.new").touch()
    before = {
        each: each.read_bytes() for each in tmp_path.rglob("*") if each.suffix != ".aof" and each.is_file()
    }

    _, address = await start_node(nursery, tmp_path, f"dir={tmp_path}", "dbfilename=b.rdb")
    for command in ("CONFIG SET appendonly yes", "BGREWRITEAOF"):
        reply = await call(address, command)
        assert isinstance(reply, ErrorReply)
        assert "another appenddirname" in reply.text

    assert {each: each.read_bytes() for each in before} == before


def access(path):
    status = path.stat()
    return status.st_uid, status.st_gid, stat.S_IMODE(status.st_mode)


async def test_new_files_get_the_owner_and_mode_of_the_last(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path, f"dir={tmp_path}")
    dump = tmp_path / "dump.rdb"
    await call(address, "SAVE")
    assert access(dump)[2] == 0o600

    dump.chmod(0o660)
    if os.geteuid() == 0:
        os.chown(dump, 4242, 4343)
    wanted = access(dump)
    await call(address, "SAVE")
    assert access(dump) == wanted

    await call(address, "CONFIG SET appendonly yes")
    await until(lambda: node.persistence.log.has_all and not node.persistence.log.rewriting)
    dump.unlink()
    await call(address, "BGREWRITEAOF")
    await until(lambda: not node.persistence.log.rewriting)
    assert [access(each) for each in (tmp_path / "appendonlydir").iterdir()] == [wanted] * 3
