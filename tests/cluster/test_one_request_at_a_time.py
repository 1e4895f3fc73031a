"""A request is admitted once and runs to its end, whatever happens to its node's replicas, log or lease."""

import os
import signal
import socket
from contextlib import ExitStack, closing, contextmanager

import pytest

from chaos.faults.processes import freeze, prove, thaw
from client.topology import Address
from tests.cluster.local import running_cluster
from tests.support.live_files import read_files
from tests.support.long_commands import LONG, PATTERN, running
from tests.support.oracle import NodeServer, Wire
from tests.support.protocol import request
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.failure_detection]

PATIENCE_S = 60
TIMEOUT_MS = 300
# By the clock of the day, so that it lasts as long on a busy machine.
SPIN = (
    b"local function now() local t = redis.call('TIME') return t[1] * 1e3 + t[2] / 1e3 end"
    b" local stop = now() + ARGV[1] while now() < stop do end "
)
TRANSFER = b"redis.call('DECR', KEYS[1]) " + SPIN + b"return redis.call('INCR', KEYS[2])"
ACCOUNTS = b"{a}from", b"{a}to"


def transfer(form, duration_ms):
    """Commands whose last reply ends with the new balance of the second account."""
    if form == "script":
        return [[b"EVAL", TRANSFER, b"2", *ACCOUNTS, b"%d" % duration_ms]]
    pause = [b"EVAL", SPIN, b"0", b"%d" % duration_ms]
    return [[b"MULTI"], [b"DECR", ACCOUNTS[0]], pause, [b"INCR", ACCOUNTS[1]], [b"EXEC"]]


@contextmanager
def wire_to(port):
    with (
        socket.create_connection(("127.0.0.1", port), timeout=PATIENCE_S) as connection,
        closing(Wire(connection)) as wire,
    ):
        yield wire


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    settings = (
        "router-mode=proxy", "router-timeout-ms=60000", "write-durability=quorum", "write-quorum=1",
        f"write-quorum-timeout-ms={TIMEOUT_MS}", "busy-reply-threshold=0", "appendonly=yes",
        "cluster-node-timeout=3000",
    )  # fmt: skip
    directory = tmp_path_factory.mktemp("cluster")
    with running_cluster(directory, shards=1, replicas=2, settings=settings, secured=False) as found:
        yield found


@pytest.fixture
def primary(cluster):
    """With empty accounts."""
    cluster.whole(PATIENCE_S)
    port = cluster.primaries()[0].port
    with wire_to(port) as wire:
        wait_until(lambda: wire.call(b"MSET", ACCOUNTS[0], b"0", ACCOUNTS[1], b"0") == b"+OK\r\n")
    return port


@contextmanager
def frozen(cluster, ports):
    with ExitStack() as stack:
        for port in ports:
            target = prove(Address("127.0.0.1", port), cluster.pid(port))
            freeze(target)
            stack.callback(thaw, target)
        yield


@pytest.mark.alone
@pytest.mark.parametrize(("form", "through_proxy"), [("script", True), ("exec", False)])
def test_a_transfer_outlasts_the_lease_and_the_quorums_timeouts(cluster, primary, form, through_proxy):
    """The write before it is still held when it halts."""
    commands = [[b"SET", b"{a}before", b"1"], *transfer(form, 2 * TIMEOUT_MS + 1500), [b"ECHO", b"after"]]
    node = cluster.node(primary)
    in_sync = node.info("cluster")["grapevine_in_sync"]
    with wire_to(cluster.router_port if through_proxy else primary) as wire:
        before, *_, last, after = wire.pipeline(commands)
    assert (before, last[-4:], after) == (b"+OK\r\n", b":1\r\n", b"$5\r\nafter\r\n")
    assert node.mget(ACCOUNTS) == [b"-1", b"1"]
    assert node.info("cluster")["grapevine_in_sync"] == in_sync


@pytest.mark.long
@pytest.mark.parametrize("form", ["script", "exec"])
def test_a_request_that_outlasts_a_lost_lease_is_whole_and_its_outcome_unknown(cluster, primary, form):
    with wire_to(primary) as wire, frozen(cluster, {*cluster.ports, cluster.router_port} - {primary}):
        *_, last = wire.pipeline(transfer(form, 4000))
    assert last.startswith(b"-UNKNOWN ")
    cluster.whole(PATIENCE_S)
    with wire_to(cluster.router_port) as wire:
        wait_until(lambda: wire.call(b"MGET", *ACCOUNTS).startswith(b"*"), within_s=PATIENCE_S)
        assert sum(map(int, cluster.node(cluster.router_port).mget(ACCOUNTS))) == 0


@pytest.mark.long
def test_endless_reads_on_the_replicas_do_not_prevent_a_failover(cluster, primary):
    cluster.node(primary).pipeline(False).sadd("{a}long", LONG).wait(2, 0).execute()
    replicas = set(cluster.ports) - {primary}
    with ExitStack() as stack:
        readers = [
            stack.enter_context(socket.create_connection(("127.0.0.1", each), 60)) for each in replicas
        ]
        for reader, port in zip(readers, replicas, strict=True):
            reader.sendall(b"READONLY\r\n" + request([b"SSCAN", b"{a}long", b"0", b"MATCH", PATTERN]))
            running(cluster.node(port), "sscan")
        stack.enter_context(frozen(cluster, [primary]))
        wait_until(
            lambda: any(cluster.node(port).info("replication")["role"] == "master" for port in replicas),
            "a new primary",
            within_s=PATIENCE_S,
            describe=cluster.logs,
        )
        assert all(b"-TRYAGAIN the request was stopped" in each.recv(1000) for each in readers)


@pytest.mark.parametrize("job", [b"BGREWRITEAOF", b"BGSAVE"])
def test_work_that_begins_during_a_script_leaves_the_log_whole(tmp_path, job):
    options = ("--dir", str(tmp_path), "--set=appendonly=yes", "--set=appendfsync=always")
    with NodeServer(*options) as server, server.connect() as wire:
        replies = wire.pipeline(
            [[job], *transfer("script", 100), *transfer("exec", 100), [b"SET", b"k", b"1"]]
        )
        assert replies[-1] == b"+OK\r\n"
        logs = b"".join(file.data for path, file in read_files(tmp_path).items() if path.match("*.incr.aof"))
        os.kill(server.pid, signal.SIGKILL)
    assert all(b"\r\n#" not in each.partition(b"EXEC")[0] for each in logs.split(b"MULTI")[1:])
    with NodeServer(*options) as server, server.connect() as wire:
        assert wire.call(b"MGET", *ACCOUNTS, b"k") == b"*3\r\n$2\r\n-2\r\n$1\r\n2\r\n$1\r\n1\r\n"
