"""Somebody copies the directory of a running cluster and starts the copy."""

import os
import signal
import subprocess
import sys
from contextlib import ExitStack

import pytest

from chaos.launching import AttachedProcess
from client.ports import BUS_OFFSET, free_ports
from deploy.local.record import read_record
from gossip.state import STATE_FILE, decode_state, encode_state
from tests.cluster.local import HERE, bus_key_of, grapevine, running_cluster
from tests.support.live_files import copy_files
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.fixture(scope="module")
def live(tmp_path_factory):
    with running_cluster(
        tmp_path_factory.mktemp("live"), shards=1, replicas=2, restart=False, secured=False
    ) as cluster:
        cluster.whole()
        with cluster.client() as client:
            client.set("key", "kept")
        yield cluster


@pytest.fixture
def copy(live, tmp_path):
    return copy_files(live.directory, tmp_path / "copy")


def start(stack, kind, directory, port, *more):
    words = [kind, *(["--cluster"] if kind == "node" else []), "--port", str(port), "--dir", str(directory)]
    words += more
    child = AttachedProcess([sys.executable, "-m", "deploy.cli", *words], cwd=HERE, stderr=subprocess.PIPE)
    stack.enter_context(child)
    stack.callback(child.kill)
    return child


def assert_stops(child, original_port):
    _, errors = child.communicate(timeout=60)
    assert child.returncode == 1, errors
    assert "is a copy" in errors.splitlines()[-1]
    assert f"127.0.0.1:{original_port + BUS_OFFSET}" in errors.splitlines()[-1]
    assert "Traceback" not in errors


def assert_untouched(live):
    assert {line.address.port for line in live.whole().primaries()} <= set(live.ports)
    with live.client() as client:
        assert client.get("key") == b"kept"


@pytest.mark.parametrize("saved_address", [True, False], ids=["this-version", "version-0.5"])
@pytest.mark.long
def test_every_copied_member_stops_and_the_cluster_never_sees_it(live, copy, saved_address):
    members = read_record(live.directory).started
    ports = free_ports(len(members))
    with ExitStack() as stack:
        children = []
        for member, port in zip(members, ports, strict=True):
            if not saved_address:
                path = copy / member.name / STATE_FILE
                state = decode_state(path.read_bytes(), str(path))
                del state["address"]
                path.write_bytes(encode_state(state))
            children.append(start(stack, member.kind, copy / member.name, port))
        for member, child in zip(members, children, strict=True):
            assert_stops(child, member.port)
    assert_untouched(live)
    assert not any(f"127.0.0.1:{port}" in live.logs(1000) for port in ports)


@pytest.mark.long
def test_commands_on_the_copy_leave_the_original_alone(live, copy):
    before = [live.pid(port) for port in live.ports]
    started = grapevine("up", "--detach", "--dir", str(copy))
    assert started.returncode == 1
    assert str(live.port) in started.stdout + started.stderr
    assert grapevine("restart", "--dir", str(copy)).returncode == 1
    assert grapevine("scale", "--replicas", "1", "--dir", str(copy)).returncode == 1
    grapevine("down", "--dir", str(copy))
    assert [live.pid(port) for port in live.ports] == before
    assert_untouched(live)


def test_a_frozen_member_keeps_its_identity(live, copy):
    port = live.ports[-1]
    pid = live.pid(port)
    os.kill(pid, signal.SIGSTOP)
    with ExitStack() as stack:
        stack.callback(os.kill, pid, signal.SIGCONT)
        assert_stops(start(stack, "node", copy / f"node-{port}", free_ports(1).start), port)
    assert_untouched(live)


def test_a_stopped_member_may_move_and_then_its_old_directory_is_the_copy(live, tmp_path):
    port, moved_port = live.ports[-1], free_ports(1).start
    member_id = live.node(port).execute_command("CLUSTER MYID")
    live.node(port).shutdown()
    home = live.directory / f"node-{port}"
    wait_until(lambda: "fail" in nodes_line(live, member_id), "the member has gone")
    with ExitStack() as stack:
        moved = start(
            stack, "node", copy_files(home, tmp_path / "moved"), moved_port, bus_key_of(live.directory)
        )
        wait_until(lambda: f":{moved_port}@" in nodes_line(live, member_id), "the member has moved")
        assert_stops(start(stack, "node", home, port), moved_port)
        assert moved.poll() is None


def nodes_line(live, member_id):
    node = live.node(live.ports[0])
    node.set_response_callback("CLUSTER NODES", lambda reply, **_: reply)
    return next(
        each for each in node.execute_command("CLUSTER NODES").splitlines() if each.startswith(member_id)
    ).decode()
