"""A dump never takes the path of a server that still saves there."""

import os
from dataclasses import replace
from unittest.mock import Mock

import pytest
import trio

from client.errors import Failed
from client.ports import free_port
from deploy.backups import dump_place
from deploy.backups.dump_place import check_writable, find_neighbours, is_still_served, last_place
from deploy.local import processes
from deploy.local.wanted_cluster import UpOptions
from node.config.config import Config
from tests.support.dump_files import NAME, DropInFiles
from tests.support.in_process import start_node, start_scripted


@pytest.fixture
def add_process(tmp_path, monkeypatch):
    """Adds a process to a /proc that has no others."""
    for module in (dump_place, processes):
        monkeypatch.setattr(module, "PROC", tmp_path / "proc")

    def add(name, folder, title):
        (process := tmp_path / "proc" / "12").mkdir(parents=True)
        (process / "comm").write_text(name)
        (process / "cmdline").write_text(f"{name} {title}\0")
        (process / "cwd").symlink_to(folder)

    return add


@pytest.mark.parametrize(
    ("name", "folder", "title", "has_owner", "warnings"),
    [
        ("redis-server", ".", "*:{}", True, 0),
        ("valkey-server", ".", "unixsocket:/run/socket", False, 1),
        ("redis-server", "proc", "*:{}", False, 0),
        ("bash", ".", "*:{}", False, 0),
    ],
)
def test_a_redis_is_known_by_its_name_directory_and_port(
    tmp_path, add_process, name, folder, title, has_owner, warnings
):
    add_process(name, tmp_path / folder, title.format(port := free_port()))
    found = find_neighbours(str(tmp_path / NAME), Config.load(None, [f"port={port}"]))
    assert (found.has_owner, len(found.warnings)) == (has_owner, warnings)
    assert found.may_have_owner == (has_owner or warnings > 0)


@pytest.mark.parametrize(
    ("name", "password", "has_owner", "warnings"),
    [(NAME, "secret", True, 0), ("other.rdb", "secret", False, 0), (NAME, None, False, 1)],
)
async def test_one_at_another_port_is_asked_for_its_file(
    tmp_path, nursery, add_process, name, password, has_owner, warnings
):
    _, address = await start_node(nursery, tmp_path, f"dbfilename={name}", "requirepass=secret")
    add_process("redis-server", tmp_path, f"*:{address.port}")
    redis = password and Config.load(None, [f"port={free_port()}", f"requirepass={password}"])
    found = await trio.to_thread.run_sync(find_neighbours, str(tmp_path / NAME), redis)
    assert (found.has_owner, len(found.warnings)) == (has_owner, warnings)


@pytest.mark.parametrize("told", ["dir", "dbfilename"])
async def test_a_server_at_either_port_that_tells_half_of_its_path_may_own_it(tmp_path, nursery, told):
    address = await start_scripted(nursery, lambda line: {told: "other"} if line.endswith(told) else {})
    redis = Config.load(None, [f"port={free_port()}", f"tls-port={address.port}"])
    assert await trio.to_thread.run_sync(is_still_served, str(tmp_path / NAME), redis)


def test_a_redis_without_a_port_is_asked_nowhere(tmp_path, add_process, monkeypatch):
    add_process("redis-server", tmp_path, "unixsocket:/run/socket")
    monkeypatch.setattr(dump_place, "call", Mock(side_effect=AssertionError))
    assert find_neighbours(str(tmp_path / NAME), None).warnings


def test_only_the_ports_that_the_file_of_redis_names_are_asked(tmp_path, monkeypatch):
    monkeypatch.setattr(dump_place, "can_bind", can_bind := Mock(return_value=True))
    for settings in ([], ["port=0"]):
        assert not is_still_served(str(tmp_path / NAME), Config.load(None, settings))
    can_bind.assert_not_called()


def test_a_directory_must_admit_both_entering_and_writing(tmp_path, monkeypatch):
    for denied in (os.W_OK, os.X_OK):  # root may do both anywhere
        monkeypatch.setattr(os, "access", lambda _, mode, denied=denied: not mode & denied)
        with pytest.raises(Failed, match="cannot write the dump"):
            check_writable(str(tmp_path / NAME))


def test_a_first_start_does_not_vouch_for_the_file_in_the_dumps_place(tmp_path):
    assert last_place(UpOptions(tmp_path), None, str(tmp_path / NAME), NAME).is_disputed


def test_a_copy_that_has_its_own_dump_or_no_known_origin_is_not_refused(tmp_path, monkeypatch):
    original = DropInFiles(tmp_path)
    monkeypatch.chdir(original.directory)
    for stored in (replace(original.record, keeps_path=False), replace(original.record, directory="")):
        assert last_place(UpOptions(tmp_path), stored, stored.redis_path, NAME) == stored


def test_a_path_that_no_start_has_named_is_refused():
    with pytest.raises(Failed, match="--config"):
        check_writable("")


def test_a_copy_is_refused_only_while_its_original_has_the_same_dump(tmp_path):
    original = DropInFiles(tmp_path)
    stored, other_path = original.record, str(tmp_path / "other.rdb")
    (tmp_path / "copy").mkdir()

    def place(redis_path, **options):
        return last_place(UpOptions(tmp_path / "copy", **options), stored, redis_path, NAME)

    assert place(other_path) == replace(stored, redis_path=other_path, is_disputed=True)
    assert place(stored.redis_path, keeps_dump_path=False).redis_path == ""
    for change in ({"keeps_path": False}, {"keeps_path": True, "redis_path": other_path}):
        original.change_record(**change)
        assert place(stored.redis_path) == stored
