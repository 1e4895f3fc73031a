"""A group's router is cut off from its nodes, while its clients still reach it."""

import socket
import time
from contextlib import ExitStack

import pytest

from chaos.hosts import HUB, host, inside, set_firewall
from chaos.kernels import limits_retransmission_pauses
from tests.cluster.line_client import Connection
from tests.cluster.local import grapevine, process
from tests.cluster.namespaces import PORT, connect, holds, machines
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.alone, pytest.mark.failure_detection]

NODES, ROUTER = 1, 2
ENDPOINT = 7100
HALF_CUT_S = 3.6  # with doubling pauses, TCP would go on 6 s after such a cut


def start_group(stack, directory):
    members = [(NODES, PORT + at, ["node", "--cluster"]) for at in range(2)]
    members.append((ROUTER, PORT, ["router", "--set", f"router-primary-port={ENDPOINT}"]))
    for number, port, words in members:
        home = directory / f"{number}-{port}"
        home.mkdir()
        words += ["--bind", host(number), "--port", str(port), "--dir", str(home)]
        words += ["--join", f"{host(NODES)}:{PORT}", "--set", "protected-mode=no"]
        with inside(number):
            stack.enter_context(process(*words, log=home / "log"))

    stack.enter_context(inside(HUB))
    first = connect(stack, host(NODES))
    wait_until(lambda: holds(first, "CLUSTER", "INFO", wanted="cluster_voters:3"), "three voters")
    done = grapevine("scale", "--shards", "1", "--replicas", "1", "-u", f"redis://{host(NODES)}:{PORT}")
    assert done.returncode == 0, done.stderr


def test_the_tunnel_goes_on_after_the_cut_and_a_retry_runs_alone(tmp_path):
    def client(*lines):
        made = Connection(stack.enter_context(socket.create_connection((host(ROUTER), ENDPOINT), 30)))
        made.send(*lines)
        return made

    with machines(2), ExitStack() as stack:
        start_group(stack, tmp_path)
        relayed = client("INCR relayed")
        assert relayed.read() == 1

        for here, there in ((NODES, ROUTER), (ROUTER, NODES)):
            set_firewall(here, [f"INPUT -s {host(there)} -j DROP"])
        relayed.send("INCR relayed")
        impatient = client("INCR repeated")
        client("CLIENT REPLY OFF", "INCR quiet").socket.close()
        time.sleep(HALF_CUT_S)
        impatient.socket.close()
        retry = client("INCR repeated")
        time.sleep(HALF_CUT_S)
        for here in (NODES, ROUTER):
            set_firewall(here, [])
        healed_s = time.monotonic()

        assert retry.read() == 1
        assert time.monotonic() - healed_s < 1.5
        assert relayed.read() == 2
        assert time.monotonic() - healed_s < 1.5 or not limits_retransmission_pauses()
        assert [retry("GET repeated"), retry("GET quiet")] == [b"1", b"1"]
