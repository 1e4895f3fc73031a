"""Several routers beside other programs: they share no port with those, and start although some are taken."""

import json
import socket

import pytest

from client.ports import free_port
from deploy.local.record import existing_record
from tests.cluster.local import grapevine, launched

pytestmark = pytest.mark.slow

TWO = ("--port", "0", "--shards", "1", "--replicas", "0", "--routers", "2", "--fork")


def sharing(port):
    """A listener like that of another cluster's router."""
    return socket.create_server(("127.0.0.1", port), reuse_port=True)


def run(directory, *words):
    done = grapevine(*words, "--dir", str(directory), timeout_s=300)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.extended
def test_up_refuses_the_reader_port_of_another_cluster(tmp_path):
    with sharing(port := free_port()):
        settings = ("--router-mode", "proxy", "--set", f"router-reader-port={port}")
        status, said = run(tmp_path, "up", "--dry-run", *TWO, *settings)
    assert (status, f"port {port} is taken" in said) == (1, True), said


@pytest.mark.extended
def test_a_restart_refuses_the_port_of_another_cluster(tmp_path):
    with launched(tmp_path, *TWO), sharing(port := free_port()):
        before = existing_record(tmp_path)
        status, said = run(tmp_path, "restart", "--force", "--set", f"router-proxy-port={port}")
        assert (status, f"port {port} is taken" in said) == (1, True), said
        assert existing_record(tmp_path).settings == before.settings

        own = f"router-proxy-port={before.plan(tmp_path).proxy_port}"
        status, said = run(tmp_path, "restart", "--force", "--dry-run", "--set", own)
        assert status == 0, said


@pytest.mark.extended
def test_no_router_is_added_whose_http_port_is_taken(tmp_path):
    with sharing(port := free_port()):
        status, said = run(tmp_path, "up", "--dry-run", *TWO, "--set", f"http-port={port + 1}")
    assert (status, f"port {port} is taken" in said) == (1, True), said


@pytest.mark.long
def test_up_replaces_own_ports_that_were_taken_meanwhile(tmp_path):
    with launched(tmp_path, *TWO):
        record = existing_record(tmp_path)
        assert run(tmp_path, "down")[0] == 0
        with sharing(record.own_ports[0]), sharing(record.own_ports[1]):
            status, said = run(tmp_path, "up", "--detach")
        assert (status, f"because {record.own_ports[1]} is taken" in said) == (0, True), said
        ports = existing_record(tmp_path).own_ports
        assert set(ports).isdisjoint(record.own_ports)
        assert not (tmp_path / f"router-{record.own_ports[1]}").exists()

        assert run(tmp_path, "scale", "--routers", "2")[0] == 0
        found = json.loads(grapevine("status", "--json", "--port", str(record.router_port)).stdout)
        routers = {each["address"] for each in found["members"] if each["role"] == "router"}
        assert (found["healthy"], routers) == (True, {f"127.0.0.1:{port}" for port in ports})
