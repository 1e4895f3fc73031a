"""`status` and `advise` say when a router is the bottleneck, and how to add one."""

import json
import os
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from client.inspection.node_view import observe
from client.ports import free_port
from client.resp import encode_command
from client.topology import Address
from deploy.advice import router_load
from deploy.advice.router_load import judge_loads, loads_since
from deploy.cli import main
from deploy.local.record import ClusterRecord, write_record
from tests.cluster.local import running_cluster
from tests.support.in_process import TIMEOUT_MS
from tests.support.views import node_views
from tests.support.waiting import LIMIT_S, wait_until

A, B, C = (Address(f"10.0.0.{number}", 6379) for number in (1, 2, 3))
POD, SETUP = {"grapevine_pod": "1"}, {"config_file": "/etc/grapevine/router-6379.conf"}
SIBLINGS, SHARED = [A._replace(port=port) for port in range(6400, 6432)], {"grapevine_shared_port": "6379"}


def said(loads, info):
    (view, *_) = node_views([Address("127.0.0.1", port) for port in range(1, 5)])
    routers = [replace(view, address=at, id="", role="router", info=info) for at in loads]
    return "".join(map(str, judge_loads(routers, loads)))


@pytest.mark.parametrize(
    ("loads", "info", "parts"),
    [
        (
            {A: 0.8},
            {},
            [f"the router {A} is the bottleneck: it uses 80%", "scale --routers 2 --dir DIR on its machine"],
        ),
        ({A: 1.02, B: 0.9}, POD, ["each uses at least 90%", "To add a router", "router.replicaCount=3"]),
        (
            {A: 1.02, B: 0.6, C: 0.6},
            SETUP,
            ["uses 100%", "To add a router, set routers = 2 in the cluster's file"],
        ),
        ({A: 0.9, B: 0.1}, POD, [f"the router {A} is", "spread the connections", "replicaCount=3"]),
        ({A: 0.9}, SETUP | {"machine": "host"}, ["containers cannot share a port"]),
        ({A: 0.9, B: 0.9}, {}, ["scale --routers 2 --dir DIR on its machine"]),
        (dict.fromkeys(SIBLINGS[:2], 0.9), SHARED, ["scale --routers 3"]),
        ({SIBLINGS[0]: 0.9, SIBLINGS[1]: 0.1}, SHARED, ["open more connections"]),
        (dict.fromkeys(SIBLINGS, 0.9), SHARED, ["on another machine"]),
    ],
)
def test_the_remedy_fits_the_cluster(loads, info, parts):
    text = said(loads, info)
    assert [each for each in parts if each not in text] == [], text


@pytest.mark.parametrize(
    ("fields", "remedy"),
    [({"own_ports": (6400, 6401, 6402)}, "scale --routers 4 --dir"), ({"routers": 2}, "--threads 3")],
)
def test_the_number_of_a_local_cluster_is_that_of_its_record(tmp_path, monkeypatch, fields, remedy):
    write_record(tmp_path, ClusterRecord(2, 0, 7000, 6379, **fields))
    monkeypatch.setattr(router_load, "cluster_directory", lambda _pid: str(tmp_path))
    assert remedy in said({Address("127.0.0.1", 6400): 0.9}, {})


def test_a_router_below_the_limit_is_no_bottleneck():
    assert said({A: 0.79, B: 0.0}, {}) == ""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory, settings = tmp_path_factory.mktemp("load"), ("router-mode=proxy", "appendonly=no")
    with running_cluster(directory, shards=1, replicas=0, settings=settings, secured=False) as cluster:
        yield cluster


@contextmanager
def loaded(port):
    """Sends pipelines of GET through the router, without a pause."""
    done, count = threading.Event(), 2_000
    missing = b"$-1\r\n" * count

    def send():
        with socket.create_connection(("127.0.0.1", port), LIMIT_S) as link, link.makefile("rb") as replies:
            while not done.is_set():
                link.sendall(encode_command("GET", "k") * count)
                assert replies.read(len(missing)) == missing

    with ThreadPoolExecutor(1) as pool:
        sender = pool.submit(send)
        try:
            yield
        finally:
            done.set()
            sender.result()


def kernel_s(pid):
    """The processor time of the main thread, as the kernel counts it."""
    user, system = Path(f"/proc/{pid}/task/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


@pytest.mark.slow
@pytest.mark.extended
def test_the_load_is_the_kernels(cluster):
    """The readings of the kernel and the clock enclose the router's, however busy the machine is."""
    address, ticks_s = Address("127.0.0.1", cluster.router_port), 0.04
    pid = trio.run(observe, address, TIMEOUT_MS).pid

    def reading():
        return time.monotonic(), kernel_s(pid)

    with loaded(address.port):
        outer_start, view, inner_start = reading(), trio.run(observe, address, TIMEOUT_MS), reading()
        wait_until(lambda: kernel_s(pid) - inner_start[1] > 0.3, "the router's work")
        inner_end, loads, outer_end = reading(), trio.run(loads_since, [view]), reading()
    least = (inner_end[1] - inner_start[1] - ticks_s) / (outer_end[0] - outer_start[0])
    most = (outer_end[1] - outer_start[1] + ticks_s) / (inner_end[0] - inner_start[0])
    assert 0 < least <= loads[address] <= most

    restarted = replace(view, info={**view.info, "run_id": "older"})
    assert trio.run(loads_since, [restarted, replace(view, address=Address("127.0.0.1", free_port()))]) == {}


@pytest.mark.slow
@pytest.mark.extended
def test_status_and_advise_name_a_loaded_router(cluster, monkeypatch, capsys):
    def run(*words):
        status = main([*words, "--port", str(cluster.port)])
        return status, capsys.readouterr().out

    for command in ("status", "advise"):
        assert "bottleneck" not in run(command)[1]

    # A busy machine gives no process most of a core.
    monkeypatch.setattr(router_load, "BUSY", 0.02)
    warning = f"the router 127.0.0.1:{cluster.router_port} is the bottleneck"
    with loaded(cluster.router_port):
        (status, text), (_, advice) = run("status"), run("advise")
        (listed,) = json.loads(run("advise", "--json")[1])["router_warnings"]
    assert status == 0
    assert text.startswith("healthy: 1 shard, 1 node, 1 router (see 1 warning below)")
    for each in (text, advice, listed):
        assert warning in each
        assert f"run grapevine scale --routers 2 --dir {cluster.directory}" in each
