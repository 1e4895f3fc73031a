"""A start never renames the files of a server that still saves there."""

from unittest.mock import Mock

import pytest
import trio

from client.ports import free_port
from deploy import processes
from deploy.drop_in import running_redis
from deploy.drop_in.running_redis import is_redis_running
from node.config.config import Config
from node.persistence.redis_files import RedisFiles
from tests.support.in_process import start_node, start_scripted


@pytest.fixture
def redis(tmp_path):
    return RedisFiles.of(Config.load(None, [f"dir={tmp_path}"]))


@pytest.fixture
def add_process(tmp_path, monkeypatch):
    """Adds a process to a /proc that has no others."""
    for module in (running_redis, processes):
        monkeypatch.setattr(module, "PROC", tmp_path / "proc")

    def add(name, folder, title):
        (process := tmp_path / "proc" / "12").mkdir(parents=True)
        (process / "comm").write_text(name)
        (process / "cmdline").write_text(f"{name} {title}\0")
        (process / "cwd").symlink_to(folder)

    return add


@pytest.mark.parametrize(
    ("name", "folder", "title", "is_running"),
    [
        ("redis-server", ".", "*:{}", True),
        ("valkey-server", ".", "unixsocket:/run/socket", True),
        ("redis-server", "proc", "*:{}", False),
        ("bash", ".", "*:{}", False),
    ],
)
def test_a_redis_is_known_by_its_name_directory_and_port(
    tmp_path, redis, add_process, monkeypatch, name, folder, title, is_running
):
    add_process(name, tmp_path / folder, title.format(port := free_port()))
    monkeypatch.setattr(running_redis, "call", Mock(side_effect=AssertionError))
    assert is_redis_running(redis, {port}, "") == is_running


@pytest.mark.parametrize(
    ("name", "password", "is_running"),
    [("dump.rdb", "secret", True), ("other.rdb", "secret", False), ("other.rdb", "", True)],
)
async def test_one_at_another_port_is_asked_for_its_file(
    tmp_path, nursery, redis, add_process, name, password, is_running
):
    _, address = await start_node(nursery, tmp_path, f"dbfilename={name}", "requirepass=secret")
    add_process("redis-server", tmp_path, f"*:{address.port}")
    assert await trio.to_thread.run_sync(is_redis_running, redis, {free_port()}, password) == is_running


@pytest.mark.parametrize("name", ["dump.rdb", "other.rdb"])
async def test_a_stand_alone_node_is_found_by_its_lock(tmp_path, nursery, redis, name):
    await start_node(nursery, tmp_path, f"dir={tmp_path}", f"dbfilename={name}")
    assert is_redis_running(redis, (), "") == (name == "dump.rdb")


@pytest.mark.parametrize("told", ["dir", "dbfilename"])
async def test_a_server_at_either_port_that_tells_half_of_its_path_may_own_it(nursery, redis, told):
    address = await start_scripted(nursery, lambda line: {told: "other"} if line.endswith(told) else {})
    assert await trio.to_thread.run_sync(is_redis_running, redis, {free_port(), address.port}, "")
