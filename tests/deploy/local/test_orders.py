"""The orders of commands, to a launcher of this version and of the last one."""

import json
import os
import signal
import socket
from contextlib import ExitStack

import pytest

from client.errors import Failed
from client.ports import free_ports
from deploy.local.orders import order
from deploy.local.record import existing_record
from deploy.processes import send_signal
from node.lifecycle.launcher_link import PACKET_BYTES, LauncherLink
from tests.cluster.local import kill_leftovers
from tests.cluster.two_versions import NEW, OLD, needs_release
from tests.support import timings
from tests.support.waiting import wait_until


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
        assert not (tmp_path / "wanted.tmp").exists()  # only a launcher of 0.12 gets its orders in a file
    finally:
        kill_leftovers(tmp_path)
