"""On a disk with room for the nodes' saves alone, a drop-in takes every write, also through an upgrade."""

import os
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
import redis

from client.ports import free_port
from tests.cluster.two_versions import NEW, OLD, DropIn, needs_release
from tests.node.persistence.bad_disks import fill, small_disk
from tests.support.oracle import RedisServer
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]

MB = 1 << 20


@pytest.fixture
def server(tmp_path):
    with ExitStack() as stack:
        disk = stack.enter_context(small_disk(tmp_path / "disk", "50m"))
        yield DropIn(stack, disk / "redis", replicas=0)


def write(server, megabytes):
    with redis.Redis(*server.router) as client:
        for number in range(megabytes * 8):
            client.set(f"key:{number}", os.urandom(MB // 8))


def leave(server, megabytes):
    ballast = fill(server.folder)
    os.truncate(ballast, ballast.stat().st_size - megabytes * MB)
    return ballast


def said(server, *words, status=0):
    return " ".join(server.run(NEW, *words, status=status).split())


def save_with_redis(server):
    with RedisServer("--dir", str(server.folder)) as peer, redis.Redis(port=peer.port) as client:
        client.set("large", os.urandom(10 * MB))
        client.save()


def test_a_tight_take_over_that_fails_leaves_redis_its_dump(server):
    save_with_redis(server)
    leave(server, 25)

    port = free_port()
    options = ("--sentinel-port", port)

    with ThreadPoolExecutor() as pool:
        start = pool.submit(server.create, NEW, "shutdown-on-sigterm nosave", options=options)
        # The start has checked its ports by then, and the router opens this one only after the restore.
        wait_until(lambda: any(server.home.glob("node-*")), "the node's directory")
        with (
            socket.create_server(("127.0.0.1", port)),
            pytest.raises(AssertionError, match="own file is back"),
        ):
            start.result()
    assert [each.name for each in server.folder.glob("dump*")] == ["dump.rdb"]


def test_a_tight_take_over_leaves_no_old_data_for_the_backup_job(server):
    save_with_redis(server)
    leave(server, 25)

    server.create(NEW)
    assert [server.ask(each) for each in ("SET a 1", "SAVE")] == [True, True]
    assert {each.suffix for each in server.folder.glob("dump*")} == {".before-grapevine", ".taken-over"}


@needs_release
def test_an_upgrade_without_room_stops_before_it_changes_anything(server, tmp_path):
    server.old_options = ("--no-dump",)
    server.create(OLD.install(tmp_path / "installed"))
    write(server, 10)
    assert server.ask("SAVE") is True
    NEW.install(tmp_path / "installed")
    pids = server.field("process_id")

    ballast = leave(server, 4)
    assert "has 4.0 MB of space. Nothing was restarted" in said(server, "restart", status=1)
    assert server.field("process_id") == pids
    assert server.ask("SET a 1") is True

    ballast.unlink()
    leave(server, 13)
    server.run(NEW, "restart")
    assert server.field("grapevine_version") == {NEW.number}
    assert [server.ask(each) for each in ("SET b 1", "SAVE", "DBSIZE")] == [True, True, 82]

    assert "is kept as" not in server.cold_start(NEW)
    assert [server.ask(each) for each in ("SET c 1", "SAVE", "DBSIZE")] == [True, True, 83]
