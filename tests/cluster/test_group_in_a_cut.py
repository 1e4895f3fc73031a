"""A group's router is cut off from its nodes, while its clients still reach it."""

import re
import select
import socket
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from chaos.hosts import HUB, host, inside, set_firewall
from chaos.kernels import limits_retransmission_pauses
from client.resp import encode_command
from tests.cluster.line_client import Connection
from tests.cluster.local import grapevine, process
from tests.cluster.namespaces import PORT, connect, holds, machines
from tests.partitions.caught_replies import await_long_pause, cut_replies
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.alone, pytest.mark.failure_detection]

NODES, ROUTER = 1, 2
ENDPOINT = 7100
WAYS = {
    "tunnel": (ENDPOINT, "router-tunnels=yes"),
    "connection": (ENDPOINT, "router-tunnels=no"),
    "proxy": (PORT, "router-mode=proxy"),
}
OLD_VALUE = "old" * 400  # longer than anything that the router sends by itself
SPIN = """
local function now() local time = redis.call('TIME') return time[1] + time[2] / 1e6 end
local ends = now() + ARGV[1]
while now() < ends do end
"""
HALF_CUT_S = 3.6  # with doubling pauses, TCP would go on 6 s after such a cut


def start_group(stack, directory, *router_options):
    """Returns the router's process."""
    members = [(NODES, PORT + at, ["node", "--cluster"]) for at in range(2)]
    members.append((ROUTER, PORT, ["router", "--set", f"router-primary-port={ENDPOINT}", *router_options]))
    for number, port, words in members:
        home = directory / f"{number}-{port}"
        home.mkdir()
        words += ["--bind", host(number), "--port", str(port), "--dir", str(home)]
        words += ["--join", f"{host(NODES)}:{PORT}", "--set", "protected-mode=no"]
        with inside(number):
            started = stack.enter_context(process(*words, log=home / "log"))

    stack.enter_context(inside(HUB))
    first = connect(stack, host(NODES))
    wait_until(lambda: holds(first, "CLUSTER", "INFO", wanted="cluster_voters:3"), "three voters")
    done = grapevine("scale", "--shards", "1", "--replicas", "1", "-u", f"redis://{host(NODES)}:{PORT}")
    assert done.returncode == 0, done.stderr
    return started


def client_of(stack, number, port, *lines):
    made = Connection(stack.enter_context(socket.create_connection((host(number), port), 30)))
    made.send(*lines)
    return made


def primary_of(stack):
    """Its port, and a client of it."""
    nodes = {port: client_of(stack, NODES, port) for port in (PORT, PORT + 1)}
    (found,) = [(port, node) for port, node in nodes.items() if node("ROLE")[0] == b"master"]
    return found


def cut():
    for here, there in ((NODES, ROUTER), (ROUTER, NODES)):
        set_firewall(here, [f"INPUT -s {host(there)} -j DROP"])


def heal():
    for here in (NODES, ROUTER):
        set_firewall(here, [])


def blocked_count(node):
    return int(re.search(rb"\nblocked_clients:(\d+)", node("INFO clients"))[1])


def undelivered_bytes(port):
    """What the router's kernel still has for this port, on open and closed sockets."""
    with inside(ROUTER):
        rows = [line.split() for line in Path("/proc/thread-self/net/tcp").read_text().splitlines()[1:]]
    return sum(int(row[4].partition(":")[0], 16) for row in rows if row[2].endswith(f":{port:04X}"))


def test_the_tunnel_goes_on_after_the_cut_and_a_retry_runs_alone(tmp_path):
    def client(*lines):
        return client_of(stack, ROUTER, ENDPOINT, *lines)

    with machines(2), ExitStack() as stack:
        start_group(stack, tmp_path)
        relayed = client("INCR relayed")
        assert relayed.read() == 1

        cut()
        relayed.send("INCR relayed")
        impatient = client("INCR repeated")
        client("CLIENT REPLY OFF", "INCR quiet").socket.close()
        time.sleep(HALF_CUT_S)
        impatient.socket.close()
        retry = client("INCR repeated")
        time.sleep(HALF_CUT_S)
        heal()
        healed_s = time.monotonic()

        assert retry.read() == 1
        assert time.monotonic() - healed_s < 1.5
        assert relayed.read() == 2
        assert time.monotonic() - healed_s < 1.5 or not limits_retransmission_pauses()
        assert [retry("GET repeated"), retry("GET quiet")] == [b"1", b"1"]


@pytest.mark.known_failure(
    "the kernel delivers a killed router's write", match="^it went back", way=["connection"], ending=["kill"]
)
@pytest.mark.known_failure(
    "a node misses a reset", match="the talker's pop", way=["connection"], ending=["cut-off", "stop"]
)
@pytest.mark.parametrize("ending", ["cut-off", "stop", "kill"])
@pytest.mark.parametrize("way", WAYS)
def test_a_write_does_not_arrive_after_the_router_has_closed_its_client(tmp_path, way, ending):
    """This client has no timeout, so with Redis it would never send its write twice."""
    router_port, setting = WAYS[way]
    settings = [setting, "shutdown-timeout=1"]
    if ending == "cut-off":
        settings.append("cluster-node-timeout=3000")

    with machines(2), ExitStack() as stack:
        router = start_group(stack, tmp_path, *(f"--set={each}" for each in settings))
        port, primary = primary_of(stack)
        writer = client_of(stack, ROUTER, router_port)
        assert writer("SET record first") == b"OK"
        _, talker = (client_of(stack, ROUTER, router_port, "BLPOP jobs 0") for _ in range(2))
        wait_until(lambda: blocked_count(primary) == 2, "the workers to wait")

        cut()
        talker.send("PING")
        writer.send(f"SET record {OLD_VALUE}")
        wait_until(lambda: undelivered_bytes(port) >= len(OLD_VALUE), "the write to leave")
        if ending == "stop":
            router.terminate()
        elif ending == "kill":
            router.kill()
        assert b"+OK" not in writer.socket.makefile("rb").read()
        if ending != "cut-off":
            router.wait(30)
        assert primary("SET record new") == b"OK"

        heal()
        wait_until(lambda: not undelivered_bytes(port), "the router's kernel to have sent everything")
        assert primary("GET record") == b"new", "it went back to the old value"

        # A pop that stays behind would swallow the next job.
        wait_until(lambda: blocked_count(primary) <= 1, "the silent worker's pop to end", within_s=10)
        wait_until(lambda: blocked_count(primary) == 0, "the talker's pop to end", within_s=10)


def test_a_write_does_not_arrive_after_its_client_has_timed_out_in_each_of_several_cuts(tmp_path):
    """The client of the second cut has connected during the first."""
    with machines(2), ExitStack() as stack:
        start_group(stack, tmp_path)
        patient, writer = (client_of(stack, ROUTER, ENDPOINT) for _ in range(2))
        assert [patient("SET waits 0"), writer("SET record first")] == [b"OK"] * 2

        for count in (1, 2):
            cut()
            patient.send("INCR waits")
            writer.send("INCR runs", f"SET record {OLD_VALUE}")
            time.sleep(HALF_CUT_S)
            writer.socket.close()
            writer = client_of(stack, ROUTER, ENDPOINT, "INCR runs", "SET record new")
            time.sleep(HALF_CUT_S)
            heal()

            assert [writer.read(), writer.read()] == [count, b"OK"]
            assert patient.read() == count
            assert [patient("GET runs"), patient("GET record")] == [b"%d" % count, b"new"]


@pytest.mark.parametrize("has_request", [True, False], ids=["a-write", "only-a-job"])
def test_the_replies_that_a_cut_has_caught_come_soon_after_the_heal(tmp_path, has_request):
    """Otherwise their clients would time out, and repeat a write that has run, or lose a job."""
    with machines(2), ExitStack() as stack:
        start_group(stack, tmp_path)
        _, primary = primary_of(stack)
        worker, writer = clients = [client_of(stack, ROUTER, ENDPOINT, "PING") for _ in range(2)]
        assert [each.read() for each in clients] == [b"PONG"] * 2
        worker.send("BLPOP jobs 0")
        wait_until(lambda: blocked_count(primary) == 1, "the worker to wait")

        with cut_replies(NODES, ROUTER):
            if has_request:
                writer.send("INCR runs")
                wait_until(lambda: primary("GET runs") == b"1", "the write to run")
            assert primary(f"RPUSH jobs {'j' * 30_000}") == 1
        healed_s = time.monotonic()

        assert worker.read() == [b"jobs", b"j" * 30_000]
        assert not has_request or writer.read() == 1
        assert time.monotonic() - healed_s < 1

        # The tunnel stays in step while TCP delivers the same bytes, and afterwards.
        for count in range(1, 100):
            assert [worker("INCR first"), writer("INCR second")] == [count, count]
            time.sleep(0.05)


def test_a_late_write_does_not_run_while_its_reply_could_not_be_fetched(tmp_path):
    """The router's TCP recovers before the node's, and a large reply comes ahead of the write's."""
    with machines(2), ExitStack() as stack:
        start_group(stack, tmp_path)
        port, primary = primary_of(stack)
        primary(f"SET large {'x' * 100_000}")
        worker, reader, writer = clients = [client_of(stack, ROUTER, ENDPOINT, "PING") for _ in range(3)]
        assert [each.read() for each in clients] == [b"PONG"] * 3
        worker.send("BLPOP jobs 0")
        wait_until(lambda: blocked_count(primary) == 1, "the worker to wait")
        wait_until(lambda: not undelivered_bytes(port), "the node's machine to acknowledge that")

        cut()
        primary("RPUSH jobs job")
        time.sleep(4.5)
        for client, line in ((reader, "GET large"), (writer, "INCR runs")):
            client.send(line)
            time.sleep(0.05)
        await_long_pause(NODES, 5)
        heal()
        assert worker.read() == [b"jobs", b"job"]

        if select.select([writer.socket], [], [], 3)[0]:  # a kernel that retransmits every second
            assert writer.read() == 1
        else:
            writer.socket.close()
            assert client_of(stack, ROUTER, ENDPOINT, "INCR runs").read() == 1
        assert [len(reader.read()), reader("GET runs")] == [100_000, b"1"]


@pytest.mark.parametrize("before_heal_s", [0.4, 0.6, 0.75])
def test_a_retry_runs_alone_though_the_router_has_hardly_lost_a_packet(tmp_path, before_heal_s):
    """The write may be late enough for the node to hold the tunnel, whose question then waits for TCP."""
    with machines(2), ExitStack() as stack:
        start_group(stack, tmp_path)
        port, primary = primary_of(stack)
        worker, writer = clients = [client_of(stack, ROUTER, ENDPOINT, "PING") for _ in range(2)]
        assert [each.read() for each in clients] == [b"PONG"] * 2
        worker.send("BLPOP jobs 0")
        wait_until(lambda: blocked_count(primary) == 1, "the worker to wait")
        wait_until(lambda: not undelivered_bytes(port), "the node's machine to acknowledge that")

        cut()
        primary("RPUSH jobs job")
        await_long_pause(NODES, 5)
        writer.send("INCR runs")
        time.sleep(before_heal_s)
        heal()
        assert worker.read() == [b"jobs", b"job"]

        if not select.select([writer.socket], [], [], 2.5)[0]:
            writer.socket.close()
            writer = client_of(stack, ROUTER, ENDPOINT, "INCR runs")
        assert writer.read() == 1
        assert [worker("PING"), primary("GET runs")] == [b"PONG", b"1"]  # behind all that the tunnel has held


def test_a_write_does_not_run_after_its_retry_while_the_tunnel_waits_for_a_caught_reply(tmp_path):
    """The network is back, but the node's question about the cut is stuck behind that reply."""
    job = "j" * 1000
    with machines(2), ExitStack() as stack:
        start_group(stack, tmp_path)
        port, primary = primary_of(stack)
        worker, patient, writer = clients = [client_of(stack, ROUTER, ENDPOINT, "PING") for _ in range(3)]
        assert [each.read() for each in clients] == [b"PONG"] * 3
        worker.send("BLPOP jobs 0")
        wait_until(lambda: blocked_count(primary) == 1, "the worker to wait")

        cut()
        assert primary(f"RPUSH jobs {job}") == 1
        patient.send("PING")
        retry = client_of(stack, ROUTER, ENDPOINT, "PING")
        time.sleep(2)

        # Only the large reply stays lost, as it would until its next retransmission.
        set_firewall(ROUTER, [f"INPUT -p tcp --sport {port} -m length --length {len(job)}: -j DROP"])
        set_firewall(NODES, [])
        assert retry.read() == b"PONG"
        wait_until(lambda: not undelivered_bytes(port), "the patient's request to arrive")
        time.sleep(1)  # so the writer sends well after the cut

        writer.send("INCR runs", "SET record old")
        assert not select.select([writer.socket], [], [], 0.5)[0], "the node does not hold the tunnel"
        writer.socket.close()
        assert [retry("INCR runs"), retry("SET record new")] == [1, b"OK"]

        heal()
        assert [worker.read(), patient.read()] == [[b"jobs", job.encode()], b"PONG"]
        assert [patient("GET runs"), patient("GET record")] == [b"1", b"new"]


def test_only_the_last_of_many_attempts_runs(tmp_path):
    with machines(2), ExitStack() as stack:
        start_group(stack, tmp_path)
        for count, (attempt_count, timeout_s) in enumerate([(4, 0.5), (3, 1.0), (4, 1.0), (8, 0.2)], 1):
            patient, writer = (client_of(stack, ROUTER, ENDPOINT, "PING") for _ in range(2))
            assert [patient.read(), writer.read()] == [b"PONG"] * 2

            cut()
            patient.send("PING")
            writer.send("INCR runs")
            for _ in range(attempt_count - 1):
                time.sleep(timeout_s)
                writer.socket.close()
                writer = client_of(stack, ROUTER, ENDPOINT, "INCR runs")
            heal()

            assert [writer.read(), patient.read(), patient("GET runs")] == [count, b"PONG", b"%d" % count]


@pytest.mark.parametrize("threshold_ms", [100, 60_000], ids=["serves-others", "serves-nobody"])
def test_a_cut_during_a_script_drops_the_same_writes(tmp_path, threshold_ms):
    with machines(2), ExitStack() as stack:
        start_group(stack, tmp_path)
        _, primary = primary_of(stack)
        assert primary(f"CONFIG SET busy-reply-threshold {threshold_ms}") == b"OK"
        writer, quiet = (client_of(stack, ROUTER, ENDPOINT, "PING") for _ in range(2))
        assert [writer.read(), quiet.read()] == [b"PONG"] * 2

        cut()
        primary.socket.sendall(encode_command("EVAL", SPIN, 0, 5))
        writer.send("INCR repeated")
        quiet.send("CLIENT REPLY OFF", "INCR quiet")
        time.sleep(2)
        writer.socket.close()
        quiet.socket.close()
        heal()

        assert primary.read() is None
        wait_until(lambda: primary("GET quiet") == b"1", "the write without a reply to run")
        assert primary("GET repeated") is None
