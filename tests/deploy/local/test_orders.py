"""The orders of commands, to a launcher of this version and of the last one."""

import json
import os
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack

import pytest
import trio

from client.errors import Failed
from client.ports import free_ports
from deploy.local.orders import UNKNOWN_ORDER, Forking, LauncherFacts, launcher_facts, order
from deploy.local.record import ClusterRecord, existing_record, write_record
from deploy.processes import identify, send_signal
from node.lifecycle.launcher_link import PACKET_BYTES, LauncherLink, launcher_address
from tests.cluster.local import kill_leftovers
from tests.cluster.two_versions import NEW, OLD, needs_release
from tests.support import timings
from tests.support.waiting import wait_until

# A launcher of 0.12 knows no order of a command, and ends at SIGTERM.
OLDER_LAUNCHER = """
import json, socket, sys
door = socket.socket(fileno=int(sys.argv[1]))
while True:
    with door.accept()[0] as link:
        link.recv(65536)
        link.send(json.dumps([sys.argv[2]]).encode())
"""


@pytest.mark.parametrize("size", [4, PACKET_BYTES - 1, PACKET_BYTES, PACKET_BYTES + 1, 20 * PACKET_BYTES])
async def test_a_message_of_any_size_arrives_whole(nursery, size):
    near, far = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with near, far, ExitStack() as stack:
        sender, receiver = LauncherLink(near), LauncherLink(far)
        stack.callback(sender.close)
        stack.callback(receiver.close)
        word = "x" * (size - len(json.dumps([""])))

        async def send():
            await sender.send(word)
            await sender.send("next")

        nursery.start_soon(send)
        assert [await receiver.receive(), await receiver.receive()] == [[word], ["next"]]


async def test_an_order_without_a_launcher_fails(tmp_path):
    with pytest.raises(Failed, match="no launcher"):
        await order(tmp_path, "enable-cluster")


@pytest.mark.slow
def test_a_launcher_before_0_13_is_refused_and_can_be_stopped(tmp_path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as door:
        door.bind(launcher_address(tmp_path))
        door.listen()
        argv = [sys.executable, "-c", OLDER_LAUNCHER, str(door.fileno()), UNKNOWN_ORDER]
        launcher = subprocess.Popen(argv, pass_fds=[door.fileno()])

    with launcher, ExitStack() as stack:
        stack.callback(launcher.kill)
        record = ClusterRecord(1, 0, free_ports(1)[0], 0, formed=True, launcher=identify(launcher.pid))
        write_record(tmp_path, record)

        for words in (["restart"], ["scale", "--replicas=1", "--yes"]):
            assert "down and up" in NEW.run(*words, "--dir", tmp_path, status=1)
        NEW.run("down", "--dir", tmp_path)
        assert launcher.poll() == -signal.SIGTERM


@pytest.mark.slow
@pytest.mark.parametrize(
    ("version", "forking"),
    [(NEW, Forking.CURRENT), pytest.param(OLD, Forking.OUTDATED, marks=[needs_release, pytest.mark.long])],
    ids=["new", "old"],
)
def test_a_launcher_that_restarts_nothing_is_known_as_such(tmp_path, version, forking):
    shape = ("--shards=1", "--replicas=0", "--no-router", f"--port={free_ports(1)[0]}")
    try:
        version.run("up", "--detach", "--fork", "--no-restart", *shape, *timings.options(), "--dir", tmp_path)
        assert trio.run(launcher_facts, tmp_path) == LauncherFacts(restarts=False, forking=forking)
        assert "--no-restart" in NEW.run("restart", "--dir", tmp_path, status=1)
    finally:
        kill_leftovers(tmp_path)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")
async def test_only_the_own_user_and_root_are_served():
    os.seteuid(65534)
    try:
        near, far = socket.socketpair(type=socket.SOCK_SEQPACKET)
    finally:
        os.seteuid(0)

    with near, far:
        with pytest.raises(PermissionError):
            LauncherLink(near)
        LauncherLink(near, 65534).close()


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("version", [NEW, pytest.param(OLD, marks=needs_release)], ids=["new", "old"])
def test_every_order_reaches_the_launcher(tmp_path, version):
    def run(*words):
        NEW.run(*words, "--dir", tmp_path)
        return existing_record(tmp_path)

    ports = free_ports(3)
    shape = ("--cluster-mode=disabled", "--replicas=0", "--no-router", f"--port={ports[0]}")
    try:
        version.run("up", "--detach", "--fork", *shape, *timings.options(), "--dir", tmp_path)
        if version is NEW:
            for number in (signal.SIGUSR1, signal.SIGUSR2):
                send_signal(existing_record(tmp_path).launcher, number)
                wait_until(lambda name=number.name: name in (tmp_path / "launcher.log").read_text())
            assert existing_record(tmp_path).plain

        assert len(run("scale", "--replicas=1", "--yes").ports) == 2
        assert "hz=33" in run("restart", "--set=hz=33").settings
        assert not run("enable-cluster", "--yes").plain
        assert run("down", "--force").launcher is None
    finally:
        kill_leftovers(tmp_path)
